//! Deletes from the bucket the snapshots and catalog parts that nothing references any more.
//!
//! The *catalog* describes the cluster, and lists its current and earlier (*kept*) restore points.
//! A *snapshot* has the records that were uploaded for a restore point. A *part* is a separate
//! object with a kept point or a large field of the catalog. The *keeper* is the node that writes
//! the catalog, and the *grace period* is how long deleted data stays in the bucket. An *orphan* is
//! a snapshot that the sweeper has never seen referenced, and so can find only by listing the
//! bucket. The ids of snapshots and parts have the type `ClusterId`, although they name no cluster.

use super::service::{CatalogService, current_image};
use crate::limits::CATALOG_STALE_MS;
use purlin_backup::Error;
use purlin_backup::tier::catalog::Catalog;
use purlin_backup::tier::parts::{Parts, read_point};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::ClusterId;
use purlin_bucket::Bucket;
use purlin_client_core::bulk::concurrently;
use purlin_remote::Store;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long a replaced snapshot stays, unless the grace period is shorter.
const SUPERSEDED_SNAPSHOT_MS_MAX: u64 = 3_600_000;
/// The most snapshots that one update of the catalog deletes.
const SNAPSHOT_REMOVALS_MAX: usize = 128;

/// Tracks which snapshots and catalog parts are still referenced, and deletes the others.
pub(super) struct Sweeper {
    cluster: ClusterId,
    snapshots: Store,
    bucket: Bucket,
    /// The ids of the snapshots and parts that the catalog itself references.
    roots: BTreeSet<ClusterId>,
    /// The snapshots of each kept point, by the id of the part that holds the point.
    snapshots_by_point: BTreeMap<ClusterId, Vec<ClusterId>>,
    /// All ids in `roots` and `snapshots_by_point`, which must not be deleted.
    referenced: BTreeSet<ClusterId>,
    /// For each unused id, when it was found unused, and the longest wait in ms before its
    /// deletion. The wait protects a restore or a copy of the bucket that is still reading it. An
    /// orphan waits for the whole grace period, because it may belong to a version of the catalog
    /// that has been lost.
    unused: BTreeMap<ClusterId, (Instant, u64)>,
    /// Whether a failed point or an earlier keeper may have left snapshots that only a listing
    /// finds.
    may_have_orphans: bool,
    /// Whether that listing is put off, because uploads for a later point would look like orphans.
    is_orphan_scan_postponed: bool,
    /// When the last sweep failed, or `None` if it succeeded.
    failed: Option<Instant>,
}

impl Sweeper {
    pub(super) fn new(cluster: ClusterId, bucket: Bucket, snapshots: Store) -> Self {
        Self {
            cluster,
            snapshots,
            bucket,
            roots: BTreeSet::new(),
            snapshots_by_point: BTreeMap::new(),
            referenced: BTreeSet::new(),
            unused: BTreeMap::new(),
            may_have_orphans: true,
            is_orphan_scan_postponed: false,
            failed: None,
        }
    }

    /// Makes a later sweep list the bucket to find orphans.
    pub(super) fn expect_orphans(&mut self) {
        self.may_have_orphans = true;
    }

    pub(super) fn postpone_orphan_scan(&mut self, is_postponed: bool) {
        self.is_orphan_scan_postponed = is_postponed;
    }

    /// Deletes the unused objects whose wait is over. `stored` must be the catalog as it is in the
    /// bucket, and no restore point may be in the making.
    pub(super) async fn sweep(
        &mut self,
        service: &CatalogService,
        stored: &Catalog,
        parts: &Parts,
        grace_ms: u64,
    ) {
        let Some(point) = &stored.point else { return };
        if self.failed.is_none_or(|at| at.elapsed() > Duration::from_millis(CATALOG_STALE_MS)) {
            let removed = match self.update_references(stored, parts).await {
                Ok(()) => self.remove(service, point.id, grace_ms).await,
                failed => failed,
            };
            // After a failure, sweeps pause for a while. The sweeper misses the catalog versions of
            // that time, and any snapshots that only they reference. The next attempt therefore
            // lists the bucket.
            self.may_have_orphans |= removed.is_err();
            self.failed = removed.is_err().then(Instant::now);

            service.shared.removals.end(removed.err());
        }
    }

    /// Brings `referenced` up to date. It reads each kept point once.
    async fn update_references(&mut self, stored: &Catalog, parts: &Parts) -> Result<(), String> {
        let mut roots = stored.snapshots();
        roots.extend(parts.ids().chain(stored.history.parts()));
        if roots == self.roots {
            return Ok(());
        }
        let bucket = &self.bucket;
        let cluster = self.cluster;
        let new = stored.history.parts().filter(|part| !self.snapshots_by_point.contains_key(part));
        let reads = new.map(|part| async move {
            match read_point(bucket, cluster, part).await {
                Err(Error::Corrupt { .. }) => Ok((part, None)),
                read => {
                    read.map(|point| (part, point.map(|point| Vec::from_iter(point.snapshots()))))
                }
            }
        });
        let read = concurrently(reads).await.map_err(|error| error.to_string())?;
        // If a kept point is unreadable, the ids that now look unused wait for the whole grace
        // period. Perhaps only the download failed, and the stored point still references them.
        let all_readable = read.iter().all(|(_, snapshots)| snapshots.is_some());
        self.snapshots_by_point.extend(
            read.into_iter().map(|(part, snapshots)| (part, snapshots.unwrap_or_default())),
        );
        self.snapshots_by_point.retain(|part, _| roots.contains(part));
        let referenced =
            roots.iter().chain(self.snapshots_by_point.values().flatten()).copied().collect_tree();
        let before = std::mem::replace(&mut self.referenced, referenced);
        self.mark_unused(before, if all_readable { SUPERSEDED_SNAPSHOT_MS_MAX } else { u64::MAX });
        self.roots = roots;
        Ok(())
    }

    fn mark_unused(&mut self, ids: impl IntoIterator<Item = ClusterId>, wait_ms_max: u64) {
        for id in ids.into_iter().filter(|id| !self.referenced.contains(id)) {
            self.unused.entry(id).or_insert((Instant::now(), wait_ms_max));
        }
    }

    /// Lists the bucket if orphans are expected, and deletes the unused ids whose wait is over.
    /// `point` is the id of the latest restore point.
    async fn remove(
        &mut self,
        service: &CatalogService,
        point: u64,
        grace_ms: u64,
    ) -> Result<(), String> {
        if self.may_have_orphans && !self.is_orphan_scan_postponed {
            let listed =
                self.snapshots.bucket().directories("").await.map_err(|error| error.to_string())?;
            self.mark_unused(
                listed.iter().filter_map(|directory| ClusterId::parse(directory)),
                u64::MAX,
            );
            self.may_have_orphans = false;
        }
        let due = self.unused.iter().filter(|(id, (since, ms))| {
            since.elapsed() >= Duration::from_millis(grace_ms.min(*ms))
                && !self.referenced.contains(id)
        });
        let due = Vec::from_iter(due.map(|entry| *entry.0).take(SNAPSHOT_REMOVALS_MAX));
        if due.is_empty() {
            return Ok(());
        }
        // Nothing is deleted unless this node is still the keeper, and `point` is still the latest.
        // The check comes after the listing, so the listing cannot include a later keeper's
        // snapshots.
        let image = current_image(service).await?;
        if point != image.state().bucket().point() || image.bucket_keeper() != Some(service.node) {
            return Ok(());
        }
        if !service.tiering.may_delete(self.cluster).await.map_err(|error| error.to_string())? {
            return Ok(());
        }
        let removals = due.iter().map(async |snapshot| {
            let objects = self
                .snapshots
                .clear(&snapshot.to_string())
                .await
                .map_err(|error| error.to_string())?;
            let reason = "no restore point needs them";
            purlin_base::info!(%snapshot, objects, reason, "deleted objects from the bucket");
            Ok::<_, String>(())
        });
        futures::future::try_join_all(removals).await?;
        self.unused.retain(|id, _| !due.contains(id));
        Ok(())
    }
}
