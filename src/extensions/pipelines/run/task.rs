//! Background work that must neither delay a pipeline nor outlive it.

use crate::limits::connect as limits;
use purlin_base::env::spawn;
use std::time::Duration;
use tokio::task::AbortHandle;

/// Awaits a step whose failure is harmless. Returns `None` if it takes longer than
/// `BEST_EFFORT_MS`.
pub(super) async fn best_effort<T>(step: impl Future<Output = T>) -> Option<T> {
    tokio::time::timeout(Duration::from_millis(limits::BEST_EFFORT_MS), step).await.ok()
}

/// A task that ends when this is dropped.
pub(super) struct Task(pub(super) AbortHandle);

impl Task {
    pub(super) fn start(
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        Self(spawn::spawn(name, work).abort_handle())
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}
