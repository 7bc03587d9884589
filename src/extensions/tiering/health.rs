//! What tiering adds to a node's health report and metrics.
//!
//! The *grace period* is the time for which the bucket keeps the objects of deleted records. A
//! deletion is *unsaved* if some of its records had not reached the bucket.

use crate::Tiering;
use purlin_admin_api::findings as codes;
use purlin_admin_api::health::Finding;
use purlin_base::metrics::Page;
use purlin_metadata::state::receipts::Coverage;

impl Tiering {
    /// Adds the metrics of tiering to `out`.
    pub fn export_metrics(&self, out: &mut Page) {
        self.status().export_metrics(out);
    }

    /// The names of the led partitions whose remote records could not be read.
    pub fn unreadable_partitions(&self) -> Vec<String> {
        let led = self.status().partitions.into_iter();
        let unreadable = led.filter(|partition| partition.unreadable.is_some());
        unreadable.map(|partition| partition.name.to_string()).collect()
    }

    /// Reports recent deletions that a restore cannot fully undo.
    pub fn unsaved_deletions(&self) -> Option<Finding> {
        let image = self.metadata.image();
        let now = self.host.clock.now();
        let state = image.state();
        let grace_ms = image.tier_settings(self.host.node, &self.host.statics()).grace_ms;
        // A receipt is the metadata's record of whether deleted records had reached the bucket. It
        // is written before a topic is deleted, which can still fail, so it is ignored while the
        // topic exists.
        let done = state
            .receipts()
            .iter()
            .filter(|(id, deletion)| !deletion.deletes_topic || state.topic_by_id(**id).is_none());
        let mut all = Vec::from_iter(done.map(|(_, deletion)| deletion));
        all.retain(|deletion| matches!(deletion.coverage, Coverage::Unsaved(..)));
        // The metadata keeps a receipt for as long as the bucket has the deleted records' objects,
        // because restores need it. The deletion is reported only during the grace period.
        all.retain(|deletion| now.0 < deletion.at.0.saturating_add_unsigned(grace_ms));
        let latest = all.iter().max_by_key(|deletion| deletion.at)?.unsaved_warning()?;
        let others = match all.len() - 1 {
            0 => String::new(),
            count => format!(", and likewise for {count} more"),
        };
        Some(codes::REMOTE_DELETION_UNSAVED.finding(format!(
        "a deletion cannot be fully undone, because {latest}{others}; this notice ends with the \
         grace period"
    )))
    }
}
