//! The other pipelines that write to a table.

use super::view::{POSITION_PREFIX, View};
use crate::commit::{Names, Position};

pub(crate) struct Neighbour {
    pub(crate) pipeline: String,
    /// The pipeline's position, which has no topics before its first commit, and after `connect
    /// delete`.
    pub(crate) position: Position,
    /// False for a position that a later release has stored.
    is_readable: bool,
    names: Names,
}

impl Neighbour {
    /// Whether its offsets are stored, so that it may come back to its rows.
    pub(crate) fn is_active(&self) -> bool {
        !self.is_readable || !self.position.topics().is_empty()
    }

    /// Whether the pipeline may read a topic outside `topics`. This is false for a pipeline of the
    /// same topics under a former name.
    pub(super) fn reads_beyond(&self, topics: &[String]) -> bool {
        let mut own = self.position.topics().into_values().flatten();
        !self.is_readable || own.any(|topic| !topics.contains(&topic))
    }

    pub(crate) fn has_written(&self, url: &str) -> bool {
        self.names.label(url).is_some()
    }
}

pub(super) fn of(view: &View) -> Vec<Neighbour> {
    let metadata = view.metadata();
    let access = &view.access;
    let neighbour = |(key, value): (&str, &str)| {
        let pipeline = key.strip_prefix(POSITION_PREFIX).filter(|name| *name != access.pipeline)?;
        let json = serde_json::from_str(value).unwrap_or_default();
        let position = Position::from_json(&json);
        Some(Neighbour {
            pipeline: pipeline.to_owned(),
            is_readable: position.is_some(),
            position: position.unwrap_or_default(),
            names: Names::new(pipeline, &metadata.string("table-uuid"), 0, &access.instance),
        })
    };
    metadata.properties().filter_map(neighbour).collect()
}
