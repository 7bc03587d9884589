//! Lets `purlin dev` end when the test runner that started it as a fixture ends, even if that
//! runner is killed.
//!
//! `dev` counts as a fixture if its parent process reads its standard output directly. A script
//! that starts `dev` to leave it running redirects or pipes the output instead, or uses `nohup`.

use purlin_base::env::process::reading_parent;
use rustix::process::{Pid, getppid};
use std::time::Duration;

/// The time between two checks of whether the parent still runs.
const POLL: Duration = Duration::from_millis(200);

/// The parent process that started `dev` as a test fixture.
pub(super) struct Fixture(Pid);

impl Fixture {
    /// Finds the parent that reads this process's output. Call it before anything is printed, while
    /// the parent is still waiting.
    pub(super) fn find() -> Option<Self> {
        reading_parent().map(Self)
    }

    /// Waits until the parent has exited.
    pub(super) async fn ended(&self) {
        while getppid() == Some(self.0) {
            tokio::time::sleep(POLL).await;
        }
    }
}
