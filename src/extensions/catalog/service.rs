//! The state that the catalog's task shares with the calls of other nodes and with the health
//! check.
//!
//! The *catalog* describes the cluster in its bucket, and holds its *restore point*: the offsets of
//! all groups and partitions as of one moment. The *keeper* is the one node that writes it.
//!
//! The *bucket* is the cluster's object store. A *snapshot* is an object with records that were
//! uploaded for a restore point.

use super::ends::StoredPoint;
use purlin_base::env::sync::{Mutex, MutexGuard};
use purlin_base::types::tier::TierSettings;
use purlin_broker::handles::Handles;
use purlin_metadata::Image;
use purlin_metadata::limits::METADATA_PROPOSAL_TIMEOUT_MS;
use purlin_registry::Registry;
use purlin_tiering::Tiering;
use purlin_tiering::limits::CHECK_INTERVAL_MS;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// A node's part in the catalog and the restore points. [`start`](crate::start) creates and runs it.
#[derive(Debug)]
pub struct CatalogService {
    /// The node's core services, such as its metadata.
    handles: Arc<Handles>,
    /// The service that moves records to the bucket.
    pub(super) tiering: Arc<Tiering>,
    /// The schema registry.
    pub(super) registry: Arc<Registry>,
    pub(super) shared: Shared,
}

impl CatalogService {
    pub(crate) fn new(
        handles: Arc<Handles>,
        tiering: Arc<Tiering>,
        registry: Arc<Registry>,
    ) -> Arc<Self> {
        Arc::new(Self { handles, tiering, registry, shared: Shared::default() })
    }

    /// Makes the keeper check the stored catalog at its next update, and replace the catalog if it
    /// is damaged.
    pub fn mark_unverified(&self) {
        self.shared.needs_verification.store(true, Ordering::Relaxed);
    }
}

impl Deref for CatalogService {
    type Target = Handles;

    fn deref(&self) -> &Handles {
        &self.handles
    }
}

/// What the catalog's task shares with the calls of other nodes and with the health check.
#[derive(Debug, Default)]
pub(super) struct Shared {
    /// Whether the next update has to check the stored catalog.
    pub(super) needs_verification: AtomicBool,
    /// The last restore point that this node knew to be in the bucket.
    pub(super) stored: StoredPoint,
    /// Why updates of the catalog fail.
    pub(super) updates: OngoingProblem,
    /// Why restore points are late, or leave out topics.
    pub(super) points: OngoingProblem,
    /// Why unused snapshots cannot be deleted.
    pub(super) removals: OngoingProblem,
    /// Set while an earlier snapshot has the only remaining copy of records that a log has lost.
    /// Its text tells the operator how to load them.
    pub(super) last_copies: OngoingProblem,
    /// Why this node cannot use the bucket, if the problem affects only this node.
    pub(super) reach: OngoingProblem,
    /// How many updates were requested.
    pub(super) requested: watch::Sender<u64>,
    /// How many requested updates have ended, and whether the last one succeeded.
    pub(super) done: watch::Sender<(u64, bool)>,
}

/// An ongoing problem: since when no attempt has succeeded, and why.
#[derive(Debug, Default)]
pub(super) struct OngoingProblem {
    /// When the problem began, and its latest cause. `None` if there is no problem.
    since: Mutex<Option<(Instant, String)>>,
}

impl OngoingProblem {
    fn lock(&self) -> MutexGuard<'_, Option<(Instant, String)>> {
        self.since.lock()
    }

    /// The problem's age and cause, if there is one.
    pub(super) fn get(&self) -> Option<(Duration, String)> {
        self.lock().as_ref().map(|(since, cause)| (since.elapsed(), cause.clone()))
    }

    /// Notes that an attempt begins. It counts as a problem until `end`, so that a hang is
    /// reported.
    pub(super) fn begin(&self) {
        self.lock().get_or_insert_with(|| (Instant::now(), "an update hangs".to_owned()));
    }

    /// Records an attempt's failure, or clears the problem with `None`. A problem that continues
    /// keeps its age.
    pub(super) fn end(&self, problem: Option<String>) {
        let mut current = self.lock();
        let since = current.take().map_or_else(Instant::now, |(since, _)| since);
        *current = problem.map(|problem| (since, problem));
    }
}

/// Returns the tier settings if this node has to write the catalog, and `None` otherwise.
pub(super) fn settings_if_keeper(service: &CatalogService) -> Option<TierSettings> {
    let image = service.metadata.image();
    let node = service.node;
    (image.bucket_keeper() == Some(node) && service.tiering.bucket().is_some())
        .then(|| image.tier_settings(node, &service.statics()))
}

/// Returns a metadata image that has every entry committed before the call.
pub(super) async fn current_image(service: &CatalogService) -> Result<Arc<Image>, String> {
    let deadline = Instant::now() + Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);
    // This proposes a change of no partitions, and waits until this node has applied it.
    let barrier = service.metadata.advance_bounds(vec![std::iter::empty().collect()], deadline);
    barrier.await.map(|()| service.metadata.image()).map_err(|error| error.to_string())
}

/// Updates the catalog now. Returns false if that failed, or is not this node's duty.
pub(super) async fn flush_locally(service: &CatalogService) -> bool {
    let Some(settings) = settings_if_keeper(service) else { return false };
    let Shared { requested, done, .. } = &service.shared;
    requested.send_modify(|count| *count += 1);
    let request_number = *requested.borrow();
    let mut done = done.subscribe();
    tokio::select! {
        ended = done.wait_for(|outcome| outcome.0 >= request_number) => ended.is_ok_and(|outcome| outcome.1),
        () = keeper_term_ended(service, &settings) => false,
    }
}

/// Waits until this node is no longer the keeper, or the bucket's URL or prefix changes.
pub(super) async fn keeper_term_ended(service: &CatalogService, settings: &TierSettings) {
    let prefix = || service.metadata.image().bucket_prefix();
    let before = prefix();
    while settings_if_keeper(service).is_some_and(|now| now.url == settings.url)
        && prefix() == before
    {
        sleep(Duration::from_millis(CHECK_INTERVAL_MS)).await;
    }
}
