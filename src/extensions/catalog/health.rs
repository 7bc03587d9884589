//! Produces this node's health findings (problems shown to the operator) about the bucket of tiered
//! storage. Besides tiering's own findings, they report a stale *catalog* (the description of the
//! cluster in the bucket) or a stale *restore point* (the offsets that a restore returns to).

use crate::CatalogService;
use crate::limits::CATALOG_STALE_MS;
use purlin_admin_api::findings as codes;
use purlin_admin_api::health::Finding;
use std::time::Duration;

impl CatalogService {
    /// All findings of this node about the bucket.
    pub fn findings(&self) -> Vec<Finding> {
        self.stale_finding().into_iter().chain(self.bucket_findings()).collect()
    }

    fn bucket_findings(&self) -> Vec<Finding> {
        let mut status = self.tiering.status();
        if self.metadata.image().state().bucket().is_cut_off(self.node) {
            // The error of this node's last probe is used if tiering has none, because a node that
            // is cut off from the bucket may lead no partition whose uploads would fail.
            status.problem = status.problem.or(self.shared.reach.get().map(|problem| problem.1));
        }
        // `removals` is the reason why unused snapshots cannot be deleted.
        status.cleanup_error =
            status.cleanup_error.or(self.shared.removals.get().map(|problem| problem.1));
        let mut findings = status.findings();
        // `last_copies` tells how to load the records that only an earlier snapshot still has. The
        // grace period is the time for which the bucket still keeps that snapshot.
        findings.extend(self.shared.last_copies.get().map(|(_, advice)| {
            codes::SNAPSHOT_LAST_COPY.finding(format!("until its grace period ends, {advice}"))
        }));
        findings.extend(self.tiering.unsaved_deletions());
        findings
    }

    /// Reports that the catalog or the restore point in the bucket is not current.
    fn stale_finding(&self) -> Option<Finding> {
        let retention_notice = self.retention_notice();
        let limit = Duration::from_millis(CATALOG_STALE_MS);
        // `updates` is the reason why catalog updates fail, and `points` the reason why restore
        // points are late. Each comes with how long it has lasted.
        let Some((age, cause)) = self.shared.updates.get().filter(|(age, _)| *age > limit) else {
            let (age, cause) = self.shared.points.get().filter(|(age, _)| *age > limit)?;
            let message = format!(
                "no restore point has saved every topic for {} s, so a restore would lack later \
             transactions, group offsets and snapshots: {cause}; check the other findings{retention_notice}",
                age.as_secs()
            );
            return Some(codes::RESTORE_POINT_STALE.finding(message));
        };
        let message = format!(
            "the catalog in the object store is {} s behind, so a restore would bring older offsets, \
         configs or users: {cause}; check the object store, and the leaders of internal topics{retention_notice}",
            age.as_secs()
        );
        Some(codes::REMOTE_CATALOG_STALE.finding(message))
    }

    /// The text to append to a finding about late restore points, if retention waits for them.
    fn retention_notice(&self) -> &'static str {
        let image = self.metadata.image();
        if !self.tiering.saves_deletions(&image)
            || !image.topics().any(|topic| image.has_snapshots(topic))
        {
            return "";
        }
        "; retention in topics with snapshots waits meanwhile, but `purlin topic delete-records` works"
    }
}
