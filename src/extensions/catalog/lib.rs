//! Keeps the cluster's catalog and restore point in the bucket.
//!
//! A node does so while it is the *keeper*:
//! the controller, unless that is cut off from the bucket.
//!
//! Invariants:
//! - Without a change, it sends no request to the bucket.
//! - What cannot be read keeps its last known value, also across a change of keeper.

mod consistent_cut;
mod describe;
mod ends;
mod failure;
mod laggards;
pub mod limits;
mod peers;
mod point;
mod reach;
pub mod saving;
mod slow;
mod sweep;
mod ties;
mod writer;

pub(crate) use ends::saved_ends;
pub(crate) use peers::prepare_removals;
pub use peers::serve_peer;

use crate::limits::{CATALOG_LOOK_MS, CATALOG_PAUSE_MS_MAX};
use peers::Call;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::sync::{Mutex, MutexGuard};
use purlin_base::env::{pulse, spawn};
use purlin_base::types::tier::TierSettings;
use purlin_broker::handles::Handles;
use purlin_metadata::Image;
use purlin_metadata::limits::METADATA_PROPOSAL_TIMEOUT_MS;
use purlin_registry::Registry;
use purlin_tiering::Tiering;
use purlin_tiering::limits::LOOK_MS;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use writer::Writer;

/// The pause after an update is at least this multiple of its working time.
const CATALOG_PAUSE_FACTOR: u32 = 10;
/// How long a failing restore point is tried again for a node that stops. Its leaderships have just
/// moved, so the coordinators may still be loading.
const FLUSH_RETRY_MS: u64 = 6_000;

/// A node's part in the catalog and the restore points. [`maintain`] runs it.
#[derive(Debug)]
pub struct CatalogService {
    handles: Arc<Handles>,
    tiering: Arc<Tiering>,
    /// The registry is set later, because it starts after this service is made.
    registry: OnceLock<Arc<Registry>>,
    pub shared: Shared,
}

impl CatalogService {
    pub fn new(handles: Arc<Handles>, tiering: Arc<Tiering>) -> Arc<Self> {
        Arc::new(Self { handles, tiering, registry: OnceLock::new(), shared: Shared::default() })
    }

    /// Names the registry whose schemas the catalog includes.
    pub fn use_registry(&self, registry: &Arc<Registry>) {
        self.registry.get_or_init(|| Arc::clone(registry));
    }
}

impl Deref for CatalogService {
    type Target = Handles;

    fn deref(&self) -> &Handles {
        &self.handles
    }
}

/// What the catalog's task shares with the rest of the node.
#[derive(Debug, Default)]
pub struct Shared {
    /// Whether the next update has to check the stored catalog.
    is_unverified: AtomicBool,
    stored: ends::StoredPoint,
    pub updates: Backlog,
    pub points: Backlog,
    pub removals: Backlog,
    /// Instructions for loading the records that only an earlier snapshot still has.
    pub last_copies: Backlog,
    /// Why this node alone cannot use the bucket.
    pub reach: Backlog,
    /// How many updates were requested.
    requested: watch::Sender<u64>,
    /// How many of those have ended, and whether the last succeeded.
    done: watch::Sender<(u64, bool)>,
}

impl Shared {
    /// Has the keeper check the stored catalog, and replace a damaged one.
    pub fn mark_unverified(&self) {
        self.is_unverified.store(true, Ordering::Relaxed);
    }
}

/// An ongoing problem: since when no attempt has succeeded, and why.
#[derive(Debug, Default)]
pub struct Backlog {
    since: Mutex<Option<(Instant, String)>>,
}

impl Backlog {
    fn lock(&self) -> MutexGuard<'_, Option<(Instant, String)>> {
        self.since.lock()
    }

    pub fn get(&self) -> Option<(Duration, String)> {
        self.lock().as_ref().map(|(since, cause)| (since.elapsed(), cause.clone()))
    }

    fn begin(&self) {
        self.lock().get_or_insert_with(|| (Instant::now(), "an update hangs".to_owned()));
    }

    fn end(&self, problem: Option<String>) {
        let mut backlog = self.lock();
        let since = backlog.take().map_or_else(Instant::now, |(since, _)| since);
        *backlog = problem.map(|problem| (since, problem));
    }
}

/// Returns the tier settings if this node has to write the catalog, and `None` otherwise.
fn duty(service: &CatalogService) -> Option<TierSettings> {
    let image = service.metadata.image();
    let node = service.node;
    (image.bucket_keeper() == Some(node) && service.tiering.bucket().is_some())
        .then(|| image.tier_settings(node, &service.statics()))
}

/// The metadata with all that was committed before the call.
async fn current_image(service: &CatalogService) -> Result<Arc<Image>, String> {
    let deadline = Instant::now() + Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);
    let barrier = service.metadata.advance_bounds(vec![std::iter::empty().collect()], deadline);
    barrier.await.map(|()| service.metadata.image()).map_err(|error| error.to_string())
}

/// Has a restore point taken, and uploads this node's records. The caller bounds the wait.
pub async fn flush(service: &Arc<CatalogService>) {
    let (is_taken, ()) = tokio::join!(request_point(service), service.tiering.flush());
    if !is_taken {
        purlin_base::warn!("stopping without a new restore point");
    }
    service.tiering.flush().await;
}

async fn forward_verification(service: &Arc<CatalogService>) {
    let image = service.metadata.image();
    if let Some(keeper) = image.bucket_keeper().filter(|_| service.tiering.bucket().is_some()) {
        // If the call fails, the keeper's next periodic check covers it.
        let _ = peers::call(service, keeper, Call::Verify).await;
    }
}

/// Passes this node's requests for a restore point on to the keeper.
async fn relay_requests(service: &Arc<CatalogService>) {
    loop {
        service.tiering.points().serve_requests(request_point(service)).await;
    }
}

/// Asks the keeper for a restore point, and returns whether one was taken. It retries, because the
/// keeper changes when a node has just stopped.
async fn request_point(service: &Arc<CatalogService>) -> bool {
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_millis(FLUSH_RETRY_MS) {
        let keeper = service.metadata.image().bucket_keeper();
        if let Some(keeper) = keeper
            && peers::call(service, keeper, Call::Flush).await.is_ok()
        {
            return true;
        }
        sleep(Duration::from_millis(LOOK_MS / 5)).await;
    }
    false
}

/// Updates the catalog now. Returns false if that failed, or is not this node's duty.
async fn flush_here(service: &CatalogService) -> bool {
    let Some(settings) = duty(service) else { return false };
    let Shared { requested, done, .. } = &service.shared;
    requested.send_modify(|count| *count += 1);
    let ticket = *requested.borrow();
    let mut done = done.subscribe();
    tokio::select! {
        ended = done.wait_for(|outcome| outcome.0 >= ticket) => ended.is_ok_and(|outcome| outcome.1),
        () = relieved(service, &settings) => false,
    }
}

/// Runs until the shutdown, on the data runtime.
pub async fn maintain(service: Arc<CatalogService>, stop: Shutdown) {
    tokio::select! {
        () = keep(Arc::clone(&service), stop) => {}
        () = reach::watch(&service) => {}
        () = relay_requests(&service) => {}
    }
}

/// Runs the catalog's updates whenever this node is the keeper.
async fn keep(service: Arc<CatalogService>, mut stop: Shutdown) {
    loop {
        tokio::select! {
            () = stop.wait() => return,
            () = pulse::sleep(Duration::from_millis(LOOK_MS)) => {}
        }
        let Some(settings) = duty(&service) else {
            if service.shared.is_unverified.swap(false, Ordering::Relaxed) {
                forward_verification(&service).await;
            }
            continue;
        };
        let own = Arc::clone(&service);
        let mut stop = stop.clone();
        let runtime = Handle::current();
        // A runtime that shuts down drops this task, and so this sender, before its timers. That
        // stops the blocking thread, which would panic on using them.
        let (_held, cancelled) = tokio::sync::oneshot::channel::<()>();
        // Comparing, encoding and signing a large catalog would stall a worker.
        let serving = move || {
            runtime.block_on(async {
                tokio::select! {
                    biased;
                    _ = cancelled => {}
                    () = stop.wait() => {}
                    () = relieved(&own, &settings) => {}
                    () = serve(&own) => {}
                }
            });
        };
        spawn::blocking("catalog", serving).await;
        service.shared.updates.end(None);
        service.shared.points.end(None);
        service.shared.removals.end(None);
        service.shared.stored.clear();
        service.shared.last_copies.end(None);
    }
}

/// Waits until this node is no longer the keeper, or the bucket's URL or prefix changes.
async fn relieved(service: &CatalogService, settings: &TierSettings) {
    let prefix = || service.metadata.image().bucket_prefix();
    let before = prefix();
    while duty(service).is_some_and(|now| now.url == settings.url) && prefix() == before {
        sleep(Duration::from_millis(LOOK_MS)).await;
    }
}

async fn serve(service: &Arc<CatalogService>) {
    let Shared { updates, requested, done, .. } = &service.shared;
    let mut writer = None;
    let mut ticket = 0;
    let mut requested = requested.subscribe();
    let is_taking_point =
        |writer: &Option<Writer>| writer.as_ref().is_some_and(Writer::is_taking_point);
    while let Some(settings) = duty(service) {
        // A point that is already under way cannot serve a newer request.
        if !is_taking_point(&writer) {
            ticket = *requested.borrow();
        }
        let is_requested = ticket > done.borrow().0;
        updates.begin();
        let mut busy = Duration::ZERO;
        let update = async {
            let writer = match &mut writer {
                Some(writer) => writer,
                none => none.insert(Writer::take_over(service, &settings).await?),
            };
            writer.update(service, is_requested, &mut busy).await
        };
        updates.end(update.await.err());
        if !is_taking_point(&writer) {
            let has_point = writer.as_ref().is_some_and(|writer| !writer.has_point_failed());
            done.send_replace((ticket, has_point && updates.get().is_none()));
        }
        let interval = Duration::from_millis(CATALOG_LOOK_MS.min(settings.upload_interval_ms));
        let longest = Duration::from_millis(CATALOG_PAUSE_MS_MAX);
        let pause = (busy * CATALOG_PAUSE_FACTOR).clamp(interval, longest);
        let served = done.borrow().0;
        drop(tokio::time::timeout(pause, requested.wait_for(|count| *count > served)).await);
    }
}
