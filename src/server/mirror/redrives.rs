//! How the position of a queue's redrive follows. It lies in the dead-letter topic, but describes
//! the records of the queue's own topics, so it moves when they do.

use super::group_configs::Readers;
use crate::metadata::Image;
use crate::metadata::state::mirror::Link;
use crate::types::TopicId;
use crate::types::queues::REDRIVE_PREFIX;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Redrives {
    /// By the redrive's share group, the queue's topics in this cluster.
    targets: BTreeMap<String, Vec<TopicId>>,
    /// The dead-letter topics of the queues that are being promoted.
    needed: BTreeSet<String>,
}

impl Redrives {
    pub(super) fn among(queues: &Readers<'_>, image: &Image, promoted: &[TopicId]) -> Self {
        let mut all = Self::default();
        for (group, letters) in queues {
            let Some(topics) = group.strip_prefix(REDRIVE_PREFIX).and_then(|it| queues.get(it))
            else {
                continue;
            };
            let ids =
                Vec::from_iter(topics.iter().filter_map(|it| Some(image.topic_by_name(it)?.id)));
            if ids.iter().any(|it| promoted.contains(it)) {
                all.needed.extend(letters.iter().map(|it| it.to_string()));
            }
            all.targets.insert(group.to_string(), ids);
        }
        all
    }

    /// Whether the promotion has to copy the positions in this topic too.
    pub(super) fn needs(&self, topic: &str) -> bool {
        self.needed.contains(topic)
    }

    /// Whether it cannot have run here, so that it also follows the source backwards.
    pub(super) fn is_at_source(&self, image: &Image, group: &str) -> bool {
        self.holds_for_all(image, group, |it| it.phase.copies())
    }

    /// Whether the source may count records that were sent too late to be copied.
    pub(super) fn is_overrun(&self, image: &Image, group: &str) -> bool {
        self.holds_for_all(image, group, |it| !it.phase.copies())
            && !self.holds_for_all(image, group, |it| !it.is_overrun)
    }

    fn holds_for_all(&self, image: &Image, group: &str, test: fn(&Link) -> bool) -> bool {
        let holds = |id: &TopicId| image.state().mirrors().link(*id).is_some_and(test);
        self.targets.get(group).is_some_and(|ids| ids.iter().all(holds))
    }
}
