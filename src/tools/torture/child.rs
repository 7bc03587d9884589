//! Child processes that do not outlive their caller.

use std::process::Child;

/// A command that is killed when its caller gives up or is cancelled.
#[derive(Debug)]
pub(super) struct ChildGuard(pub(super) Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
