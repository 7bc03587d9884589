//! The signal that tells every task of a node to stop.

use tokio::sync::watch;

/// Starts the shutdown. A node has one.
#[derive(Debug)]
pub struct Trigger(watch::Sender<bool>);

/// Tells a task that the shutdown has begun. It is cheap to clone.
#[derive(Debug, Clone)]
pub struct Shutdown(watch::Receiver<bool>);

/// Creates a trigger, and the listener that it notifies.
#[must_use]
pub fn channel() -> (Trigger, Shutdown) {
    let (sender, receiver) = watch::channel(false);
    (Trigger(sender), Shutdown(receiver))
}

impl Trigger {
    /// Begins the shutdown. Doing it twice is harmless.
    pub fn begin(&self) {
        self.0.send_replace(true);
    }
}

impl Shutdown {
    /// Whether the shutdown has begun.
    #[must_use]
    pub fn has_begun(&self) -> bool {
        *self.0.borrow()
    }

    /// Runs `work`, and cancels it at the shutdown. This function returns only at the shutdown,
    /// even if `work` ends earlier.
    pub async fn bound(mut self, work: impl Future<Output = ()>) {
        tokio::select! {
            () = self.wait() => {}
            () = work => self.wait().await,
        }
    }

    /// Waits until the shutdown begins, or until the trigger is gone, which means the same.
    pub async fn wait(&mut self) {
        // An error means that the trigger was dropped: the node is gone, so stop too.
        let _ = self.0.wait_for(|begun| *begun).await;
    }
}
