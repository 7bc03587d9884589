//! Keeps the cluster's catalog in the bucket while this node is the controller.
//!
//! Invariants:
//! - Without a change, it sends no request to the bucket.
//! - What cannot be read keeps its last known value, also across a change of controller.

mod describe;
mod writer;

use super::admin::Vitals;
use crate::env::shutdown::Shutdown;
use crate::env::spawn;
use crate::limits::backup::{CATALOG_LOOK_MS, CATALOG_PAUSE_FACTOR, CATALOG_PAUSE_MS_MAX};
use crate::limits::remote::LOOK_MS;
use crate::types::tier::TierSettings;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use writer::Writer;

/// Since when no update has been complete, and why.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    since: Mutex<Option<(Instant, String)>>,
    /// Ends the pause before the next update.
    asked: Notify,
    /// An update that was asked for has ended.
    done: Notify,
}

impl Backlog {
    fn lock(&self) -> MutexGuard<'_, Option<(Instant, String)>> {
        self.since.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn get(&self) -> Option<(Duration, String)> {
        self.lock().as_ref().map(|(since, cause)| (since.elapsed(), cause.clone()))
    }

    fn begin(&self) {
        self.lock().get_or_insert_with(|| (Instant::now(), "an update hangs".to_owned()));
    }

    fn end(&self, problem: Option<String>) {
        let mut backlog = self.lock();
        *backlog = backlog.take().map(|(since, _)| since).zip(problem);
    }
}

/// The settings, while this node has to write the catalog.
fn duty(vitals: &Vitals) -> Option<TierSettings> {
    let (image, node) = (vitals.metadata.image(), vitals.broker.node_id());
    (image.controller() == Some(node) && vitals.tiering.bucket().is_some())
        .then(|| image.tier_settings(node, &vitals.reconciler.statics()))
}

/// On the controller, updates the catalog now. The caller bounds the wait.
pub(super) async fn flush(vitals: &Vitals) {
    let Some(settings) = duty(vitals) else { return };
    vitals.catalog.asked.notify_one();
    tokio::select! {
        () = vitals.catalog.done.notified() => {}
        () = relieved(vitals, &settings) => {}
    }
}

/// Runs until the shutdown, on the data runtime.
pub(super) async fn maintain(vitals: Arc<Vitals>, mut stop: Shutdown) {
    loop {
        tokio::select! {
            () = stop.wait() => return,
            () = sleep(Duration::from_millis(LOOK_MS)) => {}
        }
        let Some(settings) = duty(&vitals) else { continue };
        let (own, mut stop, runtime) = (Arc::clone(&vitals), stop.clone(), Handle::current());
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
        vitals.catalog.end(None);
    }
}

async fn relieved(vitals: &Vitals, settings: &TierSettings) {
    let prefix = || vitals.metadata.image().bucket_prefix();
    let before = prefix();
    while duty(vitals).is_some_and(|now| now.url == settings.url) && prefix() == before {
        sleep(Duration::from_millis(LOOK_MS)).await;
    }
}

async fn serve(vitals: &Vitals) {
    let (mut writer, mut is_asked) = (None, false);
    while let Some(settings) = duty(vitals) {
        vitals.catalog.begin();
        let mut busy = Duration::ZERO;
        let update = async {
            let writer = match &mut writer {
                Some(writer) => writer,
                none => none.insert(Writer::take_over(vitals, &settings).await?),
            };
            writer.update(vitals, &mut busy).await
        };
        vitals.catalog.end(update.await.err());
        if is_asked {
            vitals.catalog.done.notify_one();
        }
        let interval = Duration::from_millis(CATALOG_LOOK_MS.min(settings.upload_interval_ms));
        let longest = Duration::from_millis(CATALOG_PAUSE_MS_MAX);
        let pause = (busy * CATALOG_PAUSE_FACTOR).clamp(interval, longest);
        is_asked = tokio::time::timeout(pause, vitals.catalog.asked.notified()).await.is_ok();
    }
}
