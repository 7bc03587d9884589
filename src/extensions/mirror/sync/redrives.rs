//! Decides when a mirror copies the position of a redrive from the source cluster.
//!
//! A queue is a share group. Its *redrive* is another share group, which reads the dead-letter
//! topic and sends those records back to the queue's topics. The redrive's position thus tells
//! which records were added to the queue's topics, so the position must move to this cluster
//! together with those topics. Such a move is a *cut-over*: either a planned *promotion* or an
//! unplanned *failover*.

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

/// Whether this is a redrive's group. A redrive moves the group's position without joining the
/// group, and may run in either cluster. The positions of the two clusters are therefore merged.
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
    /// Whether the last call of `watch` failed to check the source for late writes.
    is_watch_failing: bool,
}

impl Redrives {
    /// Finds the redrives among the source's share groups. `promoted` has the topics that are being
    /// promoted now.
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

    /// Whether all of the queue's topics are still being copied. The redrive then cannot have run
    /// here, so its position may follow the source's even when that moves backwards.
    pub(crate) fn is_at_source(&self, image: &Image, group: &str) -> bool {
        self.targets.contains_key(group)
            && self.links(image, group).all(|linked| linked.is_some_and(|link| link.phase.copies()))
    }

    /// Looks for late writes: records that the source accepted after a promotion, and that were
    /// therefore not copied. Call it after reading the redrives' positions, because a position may
    /// count a late write as sent. A failed check is returned as an error only during a promotion,
    /// which cannot postpone copying a position until the mirror's next pass.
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

    /// Whether the redrive at the source may have sent records to the queue's topics too late for
    /// the mirror to copy them. Its position would then be past dead letters that this cluster's
    /// queue never got. This is assumed after a failover, because nothing looks for such records
    /// then.
    pub(crate) fn is_overrun(&self, image: &Image, group: &str) -> bool {
        let mut moved = self.links(image, group).flatten().filter(|link| !link.phase.copies());
        moved.any(|link| !link.is_promoted || link.is_overrun || self.is_watch_failing)
    }

    /// Returns the mirroring state of each topic that the redrive `group` sends to, or `None` for a
    /// topic that has no such state.
    fn links<'a>(&self, image: &'a Image, group: &str) -> impl Iterator<Item = Option<&'a Link>> {
        self.targets.get(group).into_iter().flatten().map(|id| image.state().mirrors().link(*id))
    }
}
