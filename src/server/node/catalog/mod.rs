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
use tokio::time::{Instant, sleep};
use writer::Writer;

/// Since when no update has been complete, and why.
#[derive(Debug, Default)]
pub(super) struct Backlog(Mutex<Option<(Instant, String)>>);

impl Backlog {
    fn lock(&self) -> MutexGuard<'_, Option<(Instant, String)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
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
    while duty(vitals).is_some_and(|now| now.url == settings.url) {
        sleep(Duration::from_millis(LOOK_MS)).await;
    }
}

async fn serve(vitals: &Vitals) {
    let mut writer = None;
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
        let interval = Duration::from_millis(CATALOG_LOOK_MS.min(settings.upload_interval_ms));
        let longest = Duration::from_millis(CATALOG_PAUSE_MS_MAX);
        sleep((busy * CATALOG_PAUSE_FACTOR).clamp(interval, longest)).await;
    }
}
