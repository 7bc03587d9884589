//! Writes new versions of the catalog, and removes old ones.
//!
//! The *catalog* describes the cluster in its bucket, and holds its *restore point*: the offsets of
//! all groups and partitions as of one moment. Each *version* is a new object, whose name begins
//! with a position in the metadata log. The *keeper* is the one node that writes them.

use super::describe::describe;
use super::point::{CatalogInputs, PointScheduler};
use super::service::{CatalogService, current_image};
use super::sweep::Sweeper;
use crate::limits::CATALOG_STALE_MS;
use purlin_backup::tier::catalog::{self, Catalog, Difference};
use purlin_backup::tier::parts::Parts;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::ClusterId;
use purlin_base::types::tier::TierSettings;
use purlin_bucket::{Bucket, ConnectOptions};
use purlin_remote::Store;
use purlin_tiering::limits::RETRY_MS;
use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// The least number of versions that stay in the bucket, so that a reader can fall back to an older
/// one if the newest is corrupt.
const VERSIONS_KEPT: usize = 2;

/// How long a replaced version stays, unless the *grace period*, for which deleted data stays in
/// the bucket, is shorter. An external tool that copies the bucket may have listed that version,
/// and not read it yet.
const REPLACED_VERSION_KEPT_MS: u64 = 600_000;

/// The state of one node's term as keeper of the catalog.
pub(super) struct Writer {
    bucket: Bucket,
    /// The cluster id that prefixes the names of this cluster's objects in the bucket.
    cluster: ClusterId,
    /// The last known content of the catalog.
    known: Catalog,
    /// Whether `known` is in the bucket. It starts false, so that this keeper always writes a
    /// version. An upload of the previous keeper that arrives late is then not the newest version.
    is_stored: bool,
    /// Counts this writer's versions, to order those with the same position.
    sequence: u64,
    /// The names of the versions in the bucket, or `None` if the bucket must be listed to learn
    /// them.
    versions: Option<BTreeSet<String>>,
    /// The lowest position for a version's name, above that of every stored version. It is needed
    /// for an *adopted* bucket, in which this cluster continues what another copy of the cluster
    /// has written. That copy's positions can be ahead of this metadata log.
    name_position_min: u64,
    /// Decides when a new restore point is due, and takes it.
    point_scheduler: PointScheduler,
    /// When the newest version was last known to exist.
    checked_at: Instant,
    /// The times at which this writer stored a version within the last `REPLACED_VERSION_KEPT_MS`,
    /// or the grace period if that is shorter. With three entries, the newest version and the three
    /// that were replaced stay in the bucket.
    replacement_times: VecDeque<Instant>,
    /// Deletes the *snapshots* (uploaded copies of a topic's records) and the `parts` that are no
    /// longer referenced.
    sweeper: Sweeper,
    /// The *parts* that are already stored. These are fields of the catalog that are kept as
    /// separate objects, so that the next version can reuse them.
    parts: Parts,
}

impl Writer {
    /// Begins a term as keeper, from the newest catalog in the bucket.
    pub(super) async fn take_over(
        service: &CatalogService,
        settings: &TierSettings,
    ) -> Result<Self, String> {
        // The writer opens its own connections, because a connection is driven by the async runtime
        // that opened it.
        let options = ConnectOptions {
            instance_credentials: settings.instance_credentials,
            retry_timeout: Duration::from_millis(RETRY_MS),
        };
        let bucket = Bucket::open(settings.url.as_deref().unwrap_or_default(), options)?;
        let cluster = service.metadata.image().bucket_prefix();
        let corrupt = std::cell::OnceCell::new();
        let skipped = |name: &str| drop(corrupt.set(name.to_owned()));
        let known = Catalog::newest(&bucket, cluster, skipped).await;
        let known = known.map_err(|error| error.to_string())?.unwrap_or_default();
        if let Some(name) = corrupt.get() {
            // A corrupt version is skipped only after updates have failed for a while, and if the
            // bucket works. Until then the download may be at fault, and falling back to an older
            // version would lose the newest restore point.
            let is_lasting = service
                .shared
                .updates
                .get()
                .is_some_and(|problem| problem.0 > Duration::from_millis(CATALOG_STALE_MS));
            if !is_lasting || service.tiering.probe().await.is_err() {
                return Err(format!("{name} is corrupt"));
            }
            purlin_base::warn!(name, "a version of the catalog is corrupt");
        }
        let versions =
            catalog::versions(&bucket, cluster).await.map_err(|error| error.to_string())?;
        let name_position_min =
            versions.last().map_or(0, |version| catalog::position(version).saturating_add(1));
        let parts = match versions.last() {
            Some(newest) => Parts::of_version(&bucket, cluster, newest).await,
            None => Parts::default(),
        };
        let mut point_scheduler = PointScheduler::default();
        point_scheduler.record_stored(&known);
        // This call commits a metadata entry, and so advances the log position. The names of new
        // versions then sort after those of every earlier keeper.
        current_image(service).await?;
        let snapshots = Store::standalone(bucket.clone(), options).snapshots(cluster);
        Ok(Self {
            bucket: bucket.clone(),
            cluster,
            known,
            is_stored: false,
            sequence: 0,
            versions: Some(versions),
            name_position_min,
            point_scheduler,
            checked_at: Instant::now(),
            replacement_times: VecDeque::new(),
            parts,
            sweeper: Sweeper::new(cluster, bucket, snapshots.map_err(|error| error.to_string())?),
        })
    }

    pub(super) fn is_taking_point(&self) -> bool {
        self.point_scheduler.is_pending()
    }

    pub(super) fn has_point_failed(&self) -> bool {
        self.point_scheduler.has_failed()
    }

    /// Stores what has changed, and fails if a part of the state could not be read or stored.
    /// `is_requested` says that a caller asked for this update, which is then not just a periodic
    /// one. Adds its working time to `busy`.
    pub(super) async fn update(
        &mut self,
        service: &Arc<CatalogService>,
        is_requested: bool,
        busy: &mut Duration,
    ) -> Result<(), String> {
        let schemas = async {
            let begun = Instant::now();
            let entries = service.registry.entries().await.ok()?;
            Some((entries, begun.elapsed()))
        };
        let now = service.clock.now();
        let (groups, schemas) = tokio::join!(service.coordinators.export(), schemas);
        let unavailable = match (groups.is_complete(), &schemas) {
            (false, _) => Some("a group coordinator is unavailable"),
            (true, None) => Some("the schema registry is unavailable"),
            (true, Some(_)) => None,
        };
        let begun = Instant::now();
        let image = service.metadata.image();
        let node = service.node;
        if image.bucket_keeper() != Some(node) {
            return Ok(());
        }
        let TierSettings { url, grace_ms, sweep_interval_ms, upload_interval_ms, .. } =
            image.tier_settings(node, &service.statics());
        let known = &self.known;
        let mut next = describe(&image, node, &service.statics(), now);
        next.set_groups(&groups.positions, known, |group| {
            groups.lacks(&service.coordinators, group)
        });
        let (schemas, schema_read_time) =
            schemas.unwrap_or_else(|| (known.schemas.clone(), Duration::ZERO));
        (next.schemas, next.taken_ms) = (schemas, now);
        next.partial_since_ms = unavailable.map(|_| known.partial_since_ms.unwrap_or(now));
        // Topics that exist here are dropped from the deleted ones. An adopted catalog can list a
        // topic that only another copy of the cluster has deleted.
        next.deleted = known
            .deleted
            .iter()
            .filter(|id| !next.topics.contains_key(*id))
            .cloned()
            .collect_tree();
        let in_grace = || image.state().bucket().deleted().keys().map(ToString::to_string);
        next.deleted.extend(in_grace());
        *busy += groups.busy.max(schema_read_time) + begun.elapsed();

        let inputs =
            CatalogInputs { image: &image, has_all_groups: groups.is_complete(), is_requested };
        self.update_points(service, inputs, &mut next, grace_ms, busy).await;
        next.taken_ms = self.known.taken_ms;
        // Chooses the smallest change that is worth a new version. A change of group offsets alone
        // waits for the next restore point, unless an update was requested or points are failing.
        let is_late = now.0.abs_diff(self.known.taken_ms.0) >= upload_interval_ms;
        let min_difference = match (is_requested, is_late, self.point_scheduler.has_failed()) {
            (true, ..) | (_, true, true) => Difference::Offsets,
            (_, true, false) => Difference::Groups,
            (_, false, _) => Difference::Contents,
        };
        let needs_verification = service.shared.needs_verification.swap(false, Ordering::Relaxed);
        let should_verify = is_requested
            || needs_verification
            || self.checked_at.elapsed() >= Duration::from_millis(sweep_interval_ms);
        // The stored catalog is checked even if a new version is due anyway, because that version
        // would reuse the separately stored fields (parts) that may be lost.
        let is_catalog_lost = if should_verify && self.is_stored {
            self.detect_lost_catalog().await
        } else {
            Ok(false)
        };
        let is_due =
            !self.is_stored || next.difference(&self.known) >= min_difference || is_catalog_lost?;

        if is_due {
            next.taken_ms = now;

            self.update_deleted_topics(&mut next).await;
            next.deleted.extend(in_grace());
            (self.known, self.is_stored) = (next, false);
            service.tiering.check_may_write(self.cluster).await?;
            self.sequence += 1;
            let name = catalog::version(
                self.cluster,
                image.applied_count().max(self.name_position_min),
                self.sequence,
                node,
            );
            let stored = self.store(name, grace_ms, busy).await;
            stored
                .inspect_err(|_| self.sweeper.expect_orphans())
                .map_err(|error| error.to_string())?;
        }
        let own_point = service.metadata.image().state().bucket().point();
        if let Some(point) = self.known.point.as_ref().filter(|point| point.id == own_point) {
            service.shared.stored.set(point);
        }
        let url = format!("{}/{}", url.unwrap_or_default(), self.cluster);
        // This reports the snapshots that hold the only remaining copy of records that a log has
        // lost.
        service.shared.last_copies.end(self.known.last_copies(&url));
        if self.point_scheduler.delay().is_none() {
            self.sweeper.postpone_orphan_scan(self.point_scheduler.has_unreferenced_uploads());
            self.sweeper.sweep(service, &self.known, &self.parts, grace_ms).await;
        }
        unavailable.map_or(Ok(()), |cause| Err(cause.to_owned()))
    }

    /// Copies the known restore points into `next`. It also advances the work on a new point, and
    /// adds that point once it is complete.
    async fn update_points(
        &mut self,
        service: &Arc<CatalogService>,
        inputs: CatalogInputs<'_>,
        next: &mut Catalog,
        grace_ms: u64,
        busy: &mut Duration,
    ) {
        let known = &self.known;
        let problem = &service.shared.points;
        let now = service.clock.expiry_time(next.taken_ms);
        next.inherit_restore_points(known, grace_ms, now);
        problem.begin();
        self.point_scheduler.step(service, inputs, next, busy).await;
        next.history.expire(grace_ms, now);
        if self.point_scheduler.has_failed() {
            self.sweeper.expect_orphans();
        }
        problem.end(self.point_scheduler.delay().or_else(|| self.point_scheduler.lag()));
        let is_lasting =
            problem.get().is_some_and(|(age, _)| age > Duration::from_millis(CATALOG_STALE_MS));
        let is_reported = self.point_scheduler.has_failed() && (inputs.is_requested || is_lasting);
        next.point_failure = self
            .point_scheduler
            .delay()
            .and_then(|cause| known.point_failure.clone().or(is_reported.then_some(cause)));
    }

    /// Reads the newest version in the bucket, and returns true if it is missing, corrupt or not
    /// the known one. The stored parts are then not reused.
    async fn detect_lost_catalog(&mut self) -> Result<bool, String> {
        let stored = Catalog::newest(&self.bucket, self.cluster, |_| ())
            .await
            .map_err(|error| error.to_string())?;
        self.checked_at = Instant::now();
        let is_catalog_lost = stored.is_none_or(|catalog| catalog.taken_ms != self.known.taken_ms);
        if is_catalog_lost {
            purlin_base::error!("the catalog is missing or corrupt; writing it again");
            self.parts = Parts::default();
        }
        Ok(is_catalog_lost)
    }

    /// Updates the deleted topics of `next`. A head is an object that lists a partition's uploads.
    /// A topic stays listed as deleted until its heads are gone, because a restore would otherwise
    /// bring it back from them.
    async fn update_deleted_topics(&self, next: &mut Catalog) {
        if !next.deleted.is_empty()
            && let Ok(left) = self.bucket.directories(&format!("{}/heads", self.cluster)).await
        {
            next.deleted = left.into_iter().filter(|id| next.deleted.contains(id)).collect_tree();
        }
        let removed = self.known.topics.keys().filter(|id| !next.topics.contains_key(*id));
        next.deleted.extend(removed.cloned());
    }

    /// Uploads `known` as the version `name`, and removes the older versions that need not stay.
    async fn store(&mut self, name: String, grace_ms: u64, busy: &mut Duration) -> io::Result<()> {
        let versions = self.versions.take();
        let begun = Instant::now();
        let split = self.parts.split(&self.known)?;
        *busy += begun.elapsed();
        let bytes = self.parts.store(&self.bucket, self.cluster, &mut self.known, split).await?;
        self.bucket.put_private(&name, bytes).await?;
        self.is_stored = true;
        self.point_scheduler.record_stored(&self.known);
        self.replacement_times.push_back(Instant::now());
        self.replacement_times.retain(|at| {
            at.elapsed() < Duration::from_millis(grace_ms.min(REPLACED_VERSION_KEPT_MS))
        });
        // A failure leaves the catalog current, and the next version tries the removal again.
        match self.remove_older(versions, name).await {
            Ok(left) => self.versions = Some(left),
            Err(error) => {
                purlin_base::debug!(%error, "old versions of the catalog were not removed")
            }
        }
        Ok(())
    }

    /// Removes the versions before `newest` that need not stay, and returns those that are left.
    async fn remove_older(
        &self,
        versions: Option<BTreeSet<String>>,
        newest: String,
    ) -> io::Result<BTreeSet<String>> {
        let mut versions = match versions {
            Some(versions) => versions,
            None => catalog::versions(&self.bucket, self.cluster).await?,
        };
        versions.retain(|name| *name < newest);
        versions.insert(newest);
        let excess =
            versions.len().saturating_sub(VERSIONS_KEPT.max(self.replacement_times.len() + 1));
        let old: Vec<String> = (0..excess).filter_map(|_| versions.pop_first()).collect();
        self.bucket.remove(&old).await?;
        Ok(versions)
    }
}
