//! Handles SIGTERM and SIGINT in process 1 of a container, to which the kernel applies no default
//! action.

use super::spawn;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::signal::unix::{SignalKind, signal};

/// Whether `take_over` was called, after which the signals no longer end the process here.
static IS_HANDLED: AtomicBool = AtomicBool::new(false);

/// Makes these signals end process 1 as they end any other, until [`take_over`].
pub fn emulate_default_action() -> io::Result<()> {
    if std::process::id() != 1 {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let (mut terminate, mut interrupt) = {
        let _runtime_guard = runtime.enter();
        (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?)
    };
    let watch = async move {
        let kind = tokio::select! {
            _ = terminate.recv() => SignalKind::terminate(),
            _ = interrupt.recv() => SignalKind::interrupt(),
        };
        if !IS_HANDLED.load(Ordering::Relaxed) {
            // This is the exit code that a shell reports for a process that the signal has ended.
            std::process::exit(128 + kind.as_raw_value());
        }
    };
    spawn::thread("signals", move || runtime.block_on(watch)).map(drop)
}

/// Stops these signals from ending the process, because the caller now handles both.
pub fn take_over() {
    IS_HANDLED.store(true, Ordering::Relaxed);
}
