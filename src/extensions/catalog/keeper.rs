//! The task that keeps the *catalog*, the description of the cluster in its bucket, up to date.
//!
//! One node, the *keeper*, writes the catalog. The keeper is the controller, unless the controller
//! cannot reach the bucket. The keeper also takes *restore points*, which save the offsets of all
//! groups and partitions as of one moment. Every node passes its requests for a restore point on to
//! the keeper.

use super::bucket_access;
use super::peers::{self, Call};
use super::service::{CatalogService, Shared, keeper_term_ended, settings_if_keeper};
use super::writer::Writer;
use crate::limits::{CATALOG_PAUSE_MS_MAX, CATALOG_UPDATE_INTERVAL_MS};
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::{coalesced_timer, spawn};
use purlin_broker::handles::Handles;
use purlin_registry::Registry;
use purlin_tiering::Tiering;
use purlin_tiering::limits::CHECK_INTERVAL_MS;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The pause after an update is at least this multiple of its working time.
const CATALOG_PAUSE_FACTOR: u32 = 10;
/// How long a stopping node repeats its request for a restore point. The first attempts may fail,
/// because the node's leaderships have just moved, and the new coordinators may still be loading.
const FLUSH_RETRY_MS: u64 = 6_000;

impl CatalogService {
    /// Requests a restore point, and uploads this node's records. The caller bounds the wait.
    pub async fn flush(self: &Arc<Self>) {
        let (is_taken, ()) = tokio::join!(request_point(self), self.tiering.flush());
        if !is_taken {
            purlin_base::warn!("stopping without a new restore point");
        }
        self.tiering.flush().await;
    }
}

/// Asks the keeper to check the stored catalog.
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
        sleep(Duration::from_millis(CHECK_INTERVAL_MS / 5)).await;
    }
    false
}

/// Starts this node's part in the catalog and the restore points, on the current runtime.
///
/// The handle serves calls at once. Updates begin when `ready` turns true, and end with the node's
/// shutdown.
pub fn start(
    handles: &Arc<Handles>,
    tiering: &Arc<Tiering>,
    registry: &Arc<Registry>,
    mut ready: watch::Receiver<bool>,
) -> (Arc<CatalogService>, tokio::task::JoinHandle<Option<()>>) {
    let service =
        CatalogService::new(Arc::clone(handles), Arc::clone(tiering), Arc::clone(registry));
    let running = maintain(Arc::clone(&service), handles.stop.clone());
    let task = spawn::spawn("catalog", async move {
        let is_ready = ready.wait_for(|is_ready| *is_ready).await.is_ok();
        if is_ready {
            running.await;
        }
    });
    (service, task)
}

/// Runs until the shutdown, on the data runtime.
async fn maintain(service: Arc<CatalogService>, stop: Shutdown) {
    tokio::select! {
        () = update_while_keeper(Arc::clone(&service), stop) => {}
        () = bucket_access::watch(&service) => {}
        () = relay_requests(&service) => {}
    }
}

/// Runs the catalog's updates whenever this node is the keeper.
async fn update_while_keeper(service: Arc<CatalogService>, mut stop: Shutdown) {
    loop {
        tokio::select! {
            () = stop.wait() => return,
            () = coalesced_timer::sleep(Duration::from_millis(CHECK_INTERVAL_MS)) => {}
        }
        let Some(settings) = settings_if_keeper(&service) else {
            if service.shared.needs_verification.swap(false, Ordering::Relaxed) {
                forward_verification(&service).await;
            }
            continue;
        };
        let shared_service = Arc::clone(&service);
        let mut stop = stop.clone();
        let runtime = Handle::current();
        // Dropping this sender stops the blocking thread below. The thread would panic if it used
        // the timers of a runtime that has shut down. A runtime drops this task, and with it the
        // sender, before it stops its timers.
        let (_cancel_on_drop, cancelled) = tokio::sync::oneshot::channel::<()>();
        // The updates run on a blocking thread, because comparing, encoding and signing a large
        // catalog would stall a runtime worker.
        let serving = move || {
            runtime.block_on(async {
                tokio::select! {
                    biased;
                    _ = cancelled => {}
                    () = stop.wait() => {}
                    () = keeper_term_ended(&shared_service, &settings) => {}
                    () = run_updates(&shared_service) => {}
                }
            });
        };
        spawn::blocking("catalog", serving).await;
        // This node is no longer the keeper, so it clears the status of the keeper's work.
        service.shared.updates.end(None);
        service.shared.points.end(None);
        service.shared.removals.end(None);
        service.shared.stored.clear();
        service.shared.last_copies.end(None);
    }
}

/// Updates the catalog repeatedly, until this node is no longer the keeper.
async fn run_updates(service: &Arc<CatalogService>) {
    // `updates` tracks the status of the updates. `requested` counts the requests for a restore
    // point, and `done` has the last request that was served, and whether it got a point.
    let Shared { updates, requested, done, .. } = &service.shared;
    let mut writer = None;
    let mut request_number = 0;
    let mut requested = requested.subscribe();
    let is_taking_point =
        |writer: &Option<Writer>| writer.as_ref().is_some_and(Writer::is_taking_point);
    while let Some(settings) = settings_if_keeper(service) {
        // A point that is already under way cannot serve a newer request.
        if !is_taking_point(&writer) {
            request_number = *requested.borrow();
        }
        let is_requested = request_number > done.borrow().0;
        updates.begin();
        let mut busy_time = Duration::ZERO;
        let update = async {
            let writer = match &mut writer {
                Some(writer) => writer,
                none => none.insert(Writer::take_over(service, &settings).await?),
            };
            writer.update(service, is_requested, &mut busy_time).await
        };
        updates.end(update.await.err());
        if !is_taking_point(&writer) {
            let has_point = writer.as_ref().is_some_and(|writer| !writer.has_point_failed());
            done.send_replace((request_number, has_point && updates.get().is_none()));
        }
        let interval =
            Duration::from_millis(CATALOG_UPDATE_INTERVAL_MS.min(settings.upload_interval_ms));
        let longest = Duration::from_millis(CATALOG_PAUSE_MS_MAX);
        let pause = (busy_time * CATALOG_PAUSE_FACTOR).clamp(interval, longest);
        let served = done.borrow().0;
        drop(tokio::time::timeout(pause, requested.wait_for(|count| *count > served)).await);
    }
}
