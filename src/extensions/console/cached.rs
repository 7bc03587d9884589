//! A short-lived cache of one value, so that requests that arrive close together share one load.

use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

/// The last loaded value, with the time at which its load ended.
pub(super) struct Cached<T>(Mutex<Option<(Instant, Arc<T>)>>);

impl<T> Default for Cached<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T> Cached<T> {
    pub(super) async fn clear(&self) {
        *self.0.lock().await = None;
    }

    /// Returns the cached value if it is younger than `age_ms`, and otherwise replaces it with the
    /// result of `load`. Other callers wait for a load that is under way.
    pub(super) async fn get<E>(
        &self,
        age_ms: u64,
        load: impl Future<Output = Result<T, E>>,
    ) -> Result<Arc<T>, E> {
        let mut slot = self.0.lock().await;
        match &*slot {
            Some((at, value)) if at.elapsed() < Duration::from_millis(age_ms) => {
                Ok(Arc::clone(value))
            }
            _ => {
                let value = Arc::new(load.await?);
                *slot = Some((Instant::now(), Arc::clone(&value)));
                Ok(value)
            }
        }
    }
}
