//! The other pipelines that write to an Iceberg table. Each stores its *position*, which is its
//! offsets and its writer's epoch, in a property of the table.

use super::view::{POSITION_PREFIX, TableView};
use crate::commit::{FileNames, Position};

/// Another pipeline that has a position in the same table.
pub(crate) struct OtherPipeline {
    pub(crate) pipeline: String,
    /// The pipeline's position, which has no topics before its first commit, and after `connect
    /// delete`.
    pub(crate) position: Position,
    /// Whether the position could be parsed. It cannot if a newer release has stored it.
    is_readable: bool,
    /// Recognises the files that the pipeline has written, by their names.
    names: FileNames,
}

impl OtherPipeline {
    /// Whether the pipeline has stored offsets, and so may still update its rows.
    pub(crate) fn is_active(&self) -> bool {
        !self.is_readable || !self.position.topics().is_empty()
    }

    /// Whether the pipeline may read a topic outside `topics`. A renamed pipeline leaves a position
    /// under its old name, which looks like another pipeline's. The result is false for that
    /// position if it names only topics in `topics`.
    pub(super) fn may_read_other_topics(&self, topics: &[String]) -> bool {
        let mut stored_topics = self.position.topics().into_values().flatten();
        !self.is_readable || stored_topics.any(|topic| !topics.contains(&topic))
    }

    /// Whether the file at `url` has a name that this pipeline gives to its files.
    pub(crate) fn has_written(&self, url: &str) -> bool {
        self.names.label(url).is_some()
    }
}

/// Lists the pipelines that have a position in the table, except for the one that `view` belongs
/// to.
pub(super) fn of(view: &TableView) -> Vec<OtherPipeline> {
    let metadata = view.metadata();
    let access = &view.access;
    let other_pipeline = |(key, value): (&str, &str)| {
        let pipeline = key.strip_prefix(POSITION_PREFIX).filter(|name| *name != access.pipeline)?;
        let json = serde_json::from_str(value).unwrap_or_default();
        let position = Position::from_json(&json);
        Some(OtherPipeline {
            pipeline: pipeline.to_owned(),
            is_readable: position.is_some(),
            position: position.unwrap_or_default(),
            names: FileNames::new(pipeline, &metadata.string("table-uuid"), 0, &access.instance),
        })
    };
    metadata.properties().filter_map(other_pipeline).collect()
}
