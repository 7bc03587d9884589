//! Ends `dev` with the test runner whose fixture started it, however that runner ends.
//!
//! A fixture is a parent process that reads the output itself. A script that starts `dev` to leave it running
//! redirects or pipes the output instead, or uses `nohup`.

use purlin_base::env::process::reading_parent;
use rustix::process::{Pid, getppid};
use std::time::Duration;

const POLL: Duration = Duration::from_millis(200);

/// The parent process that started `dev` as a test fixture.
pub(super) struct Fixture(Pid);

impl Fixture {
    /// Finds the parent that reads this process's output. Call it before anything is printed, while
    /// the parent is still waiting.
    pub(super) fn find() -> Option<Self> {
        reading_parent().map(Self)
    }

    pub(super) async fn ended(&self) {
        while getppid() == Some(self.0) {
            tokio::time::sleep(POLL).await;
        }
    }
}
