//! Ends `dev` with the test runner whose fixture started it, however that runner ends.
//!
//! A fixture is a parent process that reads the output itself. A script that starts `dev` to leave it running
//! redirects or pipes the output instead, or uses `nohup`.

use super::command::ignores_hangup;
use rustix::process::{Pid, getpid, getppid};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

const POLL: Duration = Duration::from_millis(200);
/// In the mode of a link in `/proc/PID/fd`: the descriptor is open for writing.
const WRITABLE: u32 = 0o200;

pub(super) struct Fixture(Pid);

impl Fixture {
    /// Call it before anything is printed, while the parent still waits for that.
    pub(super) fn find() -> Option<Self> {
        // A test runner that itself runs under `nohup`, as on many CI agents, only passes that on.
        let parent = getppid().filter(|it| !ignores_hangup(getpid()) || ignores_hangup(*it))?;
        let output = fs::read_link("/proc/self/fd/1").ok()?;
        let descriptors = fs::read_dir(format!("/proc/{}/fd", parent.as_raw_nonzero())).ok()?;
        let mut same = descriptors
            .flatten()
            .filter(|it| fs::read_link(it.path()).is_ok_and(|target| target == output));
        let is_reader = match output.to_str()?.split_once(':')?.0 {
            "pipe" => {
                same.any(|it| it.metadata().is_ok_and(|it| it.permissions().mode() & WRITABLE == 0))
            }
            // Node uses a pair of sockets. A parent that has our end has only passed on its own output.
            "socket" => same.next().is_none(),
            _ => false,
        };
        is_reader.then_some(Self(parent))
    }

    pub(super) async fn ended(&self) {
        while getppid() == Some(self.0) {
            tokio::time::sleep(POLL).await;
        }
    }
}
