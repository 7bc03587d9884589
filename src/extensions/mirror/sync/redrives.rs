//! Decides when the position of a queue's redrive is copied. That position is in the dead-letter
//! topic, but describes records of the queue's own topics, so it is cut over together with them.

use super::group_configs::TopicsByGroup;
use super::late_writes;
use crate::error::Result;
use crate::node::Task;
use crate::source::Source;
use purlin_admin_api::queues::REDRIVE_PREFIX;
use purlin_base::types::TopicId;
use purlin_metadata::Image;
use purlin_metadata::state::mirror::Link;
use std::collections::{BTreeMap, BTreeSet};

/// Whether this is a redrive's group. A redrive advances it without joining it, in either cluster,
/// so the two clusters' positions are merged.
pub(crate) fn is_redrive_group(group: &str) -> bool {
    group.starts_with(REDRIVE_PREFIX)
}

/// The source's redrives, which send dead letters back to their queues.
#[derive(Default)]
pub(crate) struct Redrives {
    /// By the redrive's share group, the queue's topics in this cluster.
    targets: BTreeMap<String, Vec<TopicId>>,
    /// The dead-letter topics of the queues that are being promoted.
    needed: BTreeSet<String>,
    is_watch_failing: bool,
}

impl Redrives {
    pub(crate) fn among(queues: &TopicsByGroup<'_>, image: &Image, promoted: &[TopicId]) -> Self {
        let mut all = Self::default();
        for (group, dead_letter_topics) in queues {
            let Some(topics) =
                group.strip_prefix(REDRIVE_PREFIX).and_then(|queue| queues.get(queue))
            else {
                continue;
            };
            let ids = Vec::from_iter(
                topics.iter().filter_map(|topic| Some(image.topic_by_name(topic)?.id)),
            );
            if ids.iter().any(|id| promoted.contains(id)) {
                all.needed.extend(dead_letter_topics.iter().map(|topic| topic.to_string()));
            }
            all.targets.insert(group.to_string(), ids);
        }
        all
    }

    /// Whether the promotion has to copy the positions in this topic too.
    pub(crate) fn needs(&self, topic: &str) -> bool {
        self.needed.contains(topic)
    }

    /// Whether the redrive cannot have run here, so that its position may also follow the source
    /// backwards.
    pub(crate) fn is_at_source(&self, image: &Image, group: &str) -> bool {
        self.targets.contains_key(group)
            && self.links(image, group).all(|linked| linked.is_some_and(|link| link.phase.copies()))
    }

    /// Looks for late writes at the source. Call it after reading the positions, which may count
    /// them. It fails only in a promotion, which cannot leave a position for the next pass.
    pub(crate) async fn watch(&mut self, task: &Task, source: &Source) -> Result<()> {
        let image = task.node.image();
        let is_promoted = |group| self.links(&image, group).flatten().any(|link| link.is_promoted);
        if self.targets.keys().map(String::as_str).any(is_promoted) {
            match late_writes::watch(task, source).await {
                Err(error) if !self.needed.is_empty() => return Err(error),
                result => self.is_watch_failing = result.is_err(),
            }
        }
        Ok(())
    }

    /// Whether the source may count records that were sent too late to be copied. After a failover,
    /// nothing watches for those.
    pub(crate) fn is_overrun(&self, image: &Image, group: &str) -> bool {
        let mut moved = self.links(image, group).flatten().filter(|link| !link.phase.copies());
        moved.any(|link| !link.is_promoted || link.is_overrun || self.is_watch_failing)
    }

    fn links<'a>(&self, image: &'a Image, group: &str) -> impl Iterator<Item = Option<&'a Link>> {
        self.targets.get(group).into_iter().flatten().map(|id| image.state().mirrors().link(*id))
    }
}
