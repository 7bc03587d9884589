//! Choosing topics for a backup or a restore.

use super::format::{Index, Snapshot};
use super::{Error, Store};
use glob::Pattern;

/// Topic names, or patterns with `*`, `?` and `[a-z]`. Without any, every topic is selected.
#[derive(Debug, Default)]
pub struct TopicFilter(pub Vec<Pattern>);

impl TopicFilter {
    pub(super) fn is_all(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn includes(&self, topic: &str) -> bool {
        self.is_all() || self.0.iter().any(|pattern| pattern.matches(topic))
    }

    pub(super) fn patterns(&self) -> Vec<String> {
        self.0.iter().map(ToString::to_string).collect()
    }

    /// The first pattern that matches no topic of the snapshot.
    pub(super) fn unmatched(&self, snapshot: &Snapshot) -> Option<&Pattern> {
        self.0
            .iter()
            .find(|pattern| !snapshot.topics.iter().any(|topic| pattern.matches(&topic.name)))
    }

    /// Reduces a snapshot, which is one backup, to the selected topics, with their group offsets
    /// and the schemas. Fails if a pattern matches no topic. With a selection, users, ACLs, quotas
    /// and the cluster's configs are left out, so that restoring a few topics does not bring back
    /// any that were deleted from the target cluster on purpose.
    pub(super) async fn narrow(&self, store: &Store, snapshot: &mut Snapshot) -> Result<(), Error> {
        if let Some(pattern) = self.unmatched(snapshot) {
            let cause =
                format!("snapshot {} has no topic that matches '{pattern}'", snapshot.number);
            let next = match self.newest_match(store).await {
                Some(number) => format!("--snapshot {number}, the newest that has it"),
                None => "a topic's name, or a pattern such as 'orders-*'".to_owned(),
            };
            return Err(Error::refused(cause, next));
        }
        self.retain(snapshot);
        Ok(())
    }

    /// As [`Self::narrow`], whether or not every pattern matches.
    pub(super) fn retain(&self, snapshot: &mut Snapshot) {
        if !self.is_all() {
            snapshot.topics.retain(|topic| self.includes(&topic.name));
            snapshot.clamp_group_offsets();
            (snapshot.access, snapshot.configs) = Default::default();
        }
    }

    /// Refuses a backup of selected topics if `--keep` would then delete an older snapshot that was
    /// taken with other patterns.
    pub(super) async fn check_keep(
        &self,
        store: &Store,
        index: &Index,
        keep: usize,
    ) -> Result<(), Error> {
        let dropped = index.snapshots.iter().rev().skip(keep.saturating_sub(1));
        for entry in dropped.filter(|_| !self.is_all()) {
            if store.snapshot(entry).await?.selected != self.patterns() {
                return Err(Error::refused(
                    format!(
                        "--keep would delete snapshot {}, which was taken of other topics",
                        entry.number
                    ),
                    "another directory for these topics",
                ));
            }
        }
        Ok(())
    }

    /// The number of the newest snapshot in which every pattern matches a topic.
    async fn newest_match(&self, store: &Store) -> Option<u32> {
        for entry in store.index().await.ok()?.snapshots.iter().rev() {
            if store.snapshot(entry).await.is_ok_and(|snapshot| self.unmatched(&snapshot).is_none())
            {
                return Some(entry.number);
            }
        }
        None
    }
}
