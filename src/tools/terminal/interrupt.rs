//! Interrupts (SIGINT, SIGTERM) as something to wait for: the first asks for an orderly end, the
//! second for any end.

use super::failure::Failure;
use purlin_base::env::spawn;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::Instant;

/// Interrupts that follow one another so quickly are one: `timeout` sends its signal to the process
/// and to the group that the process is in.
const SAME_WITHIN: Duration = Duration::from_millis(200);

/// Counts interrupts.
#[derive(Debug, Clone)]
pub struct Interrupts(watch::Receiver<u32>);

impl Interrupts {
    /// Takes interrupts over from the system, which would end the process at the first.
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
                if last.is_none_or(|last| last.elapsed() >= SAME_WITHIN) {
                    sender.send_modify(|count| *count += 1);
                }
                last = Some(Instant::now());
            }
        }));
        Ok(Self(receiver))
    }

    /// Does something once, at the first.
    pub fn at_first(&self, act: impl FnOnce() + Send + 'static) {
        let mut interrupts = self.clone();
        drop(spawn::spawn("first interrupt", async move {
            interrupts.wait(1).await;
            act();
        }));
    }

    /// Waits until so many interrupts came; a count that was reached before is there at once.
    pub async fn wait(&mut self, count: u32) {
        if self.0.wait_for(|seen| *seen >= count).await.is_err() {
            // The listener is gone with its runtime: none will come.
            std::future::pending::<()>().await;
        }
    }
}
