//! Lets a command wait for SIGINT and SIGTERM. The first interrupt asks for an orderly exit, and
//! the second for an immediate one.

use super::failure::Failure;
use purlin_base::env::spawn;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::Instant;

/// Interrupts this close together count as one, because the `timeout` command sends its signal both
/// to the process and to its process group.
const DEBOUNCE: Duration = Duration::from_millis(200);

/// Counts interrupts.
#[derive(Debug, Clone)]
pub struct Interrupts(watch::Receiver<u32>);

impl Interrupts {
    /// Installs the signal handlers, so that an interrupt no longer ends the process.
    pub fn listen() -> Result<Self, Failure> {
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        purlin_base::env::signals::take_over();
        let (sender, receiver) = watch::channel(0);
        drop(spawn::spawn("interrupts", async move {
            let mut last: Option<Instant> = None;
            loop {
                tokio::select! {
                    _ = interrupt.recv() => {}
                    _ = terminate.recv() => {}
                }
                if last.is_none_or(|last| last.elapsed() >= DEBOUNCE) {
                    sender.send_modify(|count| *count += 1);
                }
                last = Some(Instant::now());
            }
        }));
        Ok(Self(receiver))
    }

    /// Calls `act` once, at the first interrupt.
    pub fn on_first_interrupt(&self, act: impl FnOnce() + Send + 'static) {
        let mut interrupts = self.clone();
        drop(spawn::spawn("first interrupt", async move {
            interrupts.wait(1).await;
            act();
        }));
    }

    /// Waits until `count` interrupts have arrived. Returns at once if they already have.
    pub async fn wait(&mut self, count: u32) {
        if self.0.wait_for(|seen| *seen >= count).await.is_err() {
            // The listening task ended with its runtime, so no more interrupts will arrive.
            std::future::pending::<()>().await;
        }
    }
}
