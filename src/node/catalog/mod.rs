//! Keeps the cluster's catalog and restore point in the bucket, while this node is its *keeper*:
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
mod peers;
mod point;
mod reach;
mod slow;
mod sweep;
mod ties;
mod writer;

pub(super) use ends::saved_ends;
pub(super) use peers::{prepare_removals, serve_peer};

use super::running::Services;
use crate::limits::backup::{CATALOG_LOOK_MS, CATALOG_PAUSE_MS_MAX};
use peers::Call;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_base::env::sync::{Mutex, MutexGuard};
use purlin_base::types::tier::TierSettings;
use purlin_broker::limits::remote::LOOK_MS;
use purlin_metadata::Image;
use purlin_metadata::limits::METADATA_PROPOSAL_TIMEOUT_MS;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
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

/// What the catalog's task shares with the rest of the node.
#[derive(Debug, Default)]
pub(super) struct Shared {
    /// The next update reads the stored catalog first.
    is_unverified: AtomicBool,
    stored: ends::StoredPoint,
    pub(super) updates: Backlog,
    pub(super) points: Backlog,
    pub(super) removals: Backlog,
    /// How to load what only an earlier snapshot has.
    pub(super) last_copies: Backlog,
    /// Why this node alone cannot use the bucket.
    pub(super) reach: Backlog,
    /// How many updates were asked for.
    requested: watch::Sender<u64>,
    /// How many of those have ended, and whether the last succeeded.
    done: watch::Sender<(u64, bool)>,
}

impl Shared {
    /// Has the keeper check the stored catalog, and replace a damaged one.
    pub(super) fn mark_unverified(&self) {
        self.is_unverified.store(true, Ordering::Relaxed);
    }
}

/// Since when no attempt has succeeded, and why.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    since: Mutex<Option<(Instant, String)>>,
}

impl Backlog {
    fn lock(&self) -> MutexGuard<'_, Option<(Instant, String)>> {
        self.since.lock()
    }

    pub(super) fn get(&self) -> Option<(Duration, String)> {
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

/// The settings, while this node has to write the catalog.
fn duty(services: &Services) -> Option<TierSettings> {
    let image = services.metadata.image();
    let node = services.broker.node_id();
    (image.bucket_keeper() == Some(node) && services.tiering.bucket().is_some())
        .then(|| image.tier_settings(node, &services.reconciler.statics()))
}

/// The metadata with all that was committed before the call.
async fn current_image(services: &Services) -> Result<Arc<Image>, String> {
    let deadline = Instant::now() + Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);
    let barrier = services.metadata.advance_bounds(vec![std::iter::empty().collect()], deadline);
    barrier.await.map(|()| services.metadata.image()).map_err(|error| error.to_string())
}

/// Has a restore point taken, and uploads this node's records. The caller bounds the wait.
pub(super) async fn flush(services: &Arc<Services>) {
    let (is_taken, ()) = tokio::join!(request_point(services), services.tiering.flush());
    if !is_taken {
        purlin_base::warn!("stopping without a new restore point");
    }
    services.tiering.flush().await;
}

async fn forward_verification(services: &Arc<Services>) {
    let image = services.metadata.image();
    if let Some(keeper) = image.bucket_keeper().filter(|_| services.tiering.bucket().is_some()) {
        // Otherwise its next sweep does.
        let _ = peers::call(services, keeper, Call::Verify).await;
    }
}

/// Passes this node's requests for a restore point on to the keeper.
async fn relay_requests(services: &Arc<Services>) {
    loop {
        services.tiering.points().serve_requests(request_point(services)).await;
    }
}

/// Returns whether the point is current. The keeper may be changing, because another node
/// has just stopped.
async fn request_point(services: &Arc<Services>) -> bool {
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_millis(FLUSH_RETRY_MS) {
        let keeper = services.metadata.image().bucket_keeper();
        if let Some(keeper) = keeper
            && peers::call(services, keeper, Call::Flush).await.is_ok()
        {
            return true;
        }
        sleep(Duration::from_millis(LOOK_MS / 5)).await;
    }
    false
}

/// Updates the catalog now. Returns false if that failed, or is not this node's duty.
async fn flush_here(services: &Services) -> bool {
    let Some(settings) = duty(services) else { return false };
    let Shared { requested, done, .. } = &services.catalog;
    requested.send_modify(|count| *count += 1);
    let ticket = *requested.borrow();
    let mut done = done.subscribe();
    tokio::select! {
        ended = done.wait_for(|outcome| outcome.0 >= ticket) => ended.is_ok_and(|outcome| outcome.1),
        () = relieved(services, &settings) => false,
    }
}

/// Runs until the shutdown, on the data runtime.
pub(super) async fn maintain(services: Arc<Services>, stop: Shutdown) {
    tokio::select! {
        () = keep(Arc::clone(&services), stop) => {}
        () = reach::watch(&services) => {}
        () = relay_requests(&services) => {}
    }
}

async fn keep(services: Arc<Services>, mut stop: Shutdown) {
    while super::maintenance::next_round(Duration::from_millis(LOOK_MS), &mut stop).await {
        let Some(settings) = duty(&services) else {
            if services.catalog.is_unverified.swap(false, Ordering::Relaxed) {
                forward_verification(&services).await;
            }
            continue;
        };
        let own = Arc::clone(&services);
        let mut stop = stop.clone();
        let runtime = Handle::current();
        // A runtime that is abandoned drops this task before its timers, which would panic.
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
        services.catalog.updates.end(None);
        services.catalog.points.end(None);
        services.catalog.removals.end(None);
        services.catalog.stored.clear();
        services.catalog.last_copies.end(None);
    }
}

async fn relieved(services: &Services, settings: &TierSettings) {
    let prefix = || services.metadata.image().bucket_prefix();
    let before = prefix();
    while duty(services).is_some_and(|now| now.url == settings.url) && prefix() == before {
        sleep(Duration::from_millis(LOOK_MS)).await;
    }
}

async fn serve(services: &Arc<Services>) {
    let Shared { updates, requested, done, .. } = &services.catalog;
    let mut writer = None;
    let mut ticket = 0;
    let mut requested = requested.subscribe();
    let is_taking_point =
        |writer: &Option<Writer>| writer.as_ref().is_some_and(Writer::is_taking_point);
    while let Some(settings) = duty(services) {
        // A request needs a cut that is made after it.
        if !is_taking_point(&writer) {
            ticket = *requested.borrow();
        }
        let is_requested = ticket > done.borrow().0;
        updates.begin();
        let mut busy = Duration::ZERO;
        let update = async {
            let writer = match &mut writer {
                Some(writer) => writer,
                none => none.insert(Writer::take_over(services, &settings).await?),
            };
            writer.update(services, is_requested, &mut busy).await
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
