//! Lets the connections of a node receive huge frames one after the other, so that a follower's
//! memory does not grow with the number of its leaders.
//!
//! A frame is one message on a connection between nodes. It is *huge* if it exceeds the memory
//! budget that the connections share. A *lease* reserves bytes of that budget until it is dropped.
//!
//! Invariant: a frame's wait for its lease is shorter than the sender's timeout for a stalled
//! write, so the wait alone does not make the sender give up on the connection.

use super::frame::Frame;
use crate::limits::RPC_WRITE_STALL_MS_MAX;
use futures::future::BoxFuture;
use purlin_base::env::budget::{Budget, Lease};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::timeout;

/// How long a huge frame waits for its lease. After that, it is read without one.
const WAIT_MAX: Duration = Duration::from_millis(RPC_WRITE_STALL_MS_MAX / 5 * 4);

/// One connection's handle on the node's semaphore for huge frames. The default admits every frame
/// at once.
#[derive(Default)]
pub(super) struct FrameSemaphore {
    /// A frame that is larger than this budget leases all of it. Smaller frames need no lease.
    budget: Option<Budget>,
    admission: Admission,
}

/// Whether the frame that is arriving may be read.
#[derive(Default)]
enum Admission {
    /// No lease has been requested for the frame.
    #[default]
    NotRequested,
    /// The frame waits for its lease.
    Waiting(BoxFuture<'static, Option<Lease>>),
    /// The frame may be read. It has no lease if the wait timed out.
    Admitted(Option<Lease>),
}

impl FrameSemaphore {
    pub(super) fn new(budget: Option<Budget>) -> Self {
        Self { budget, admission: Admission::NotRequested }
    }

    /// Ready once the rest of a frame of `bytes` may be read.
    pub(super) fn poll_admit(&mut self, bytes: usize, cx: &mut Context<'_>) -> Poll<()> {
        if let (Admission::NotRequested, Some(budget)) = (&self.admission, &self.budget)
            && bytes > budget.bytes()
        {
            let budget = budget.clone();
            let wait = async move { timeout(WAIT_MAX, budget.take(bytes)).await.ok() };
            self.admission = Admission::Waiting(Box::pin(wait));
        }
        if let Admission::Waiting(wait) = &mut self.admission {
            self.admission = Admission::Admitted(ready!(wait.as_mut().poll(cx)));
        }
        Poll::Ready(())
    }

    pub(super) fn is_waiting(&self) -> bool {
        matches!(self.admission, Admission::Waiting(_))
    }

    /// Attaches the lease to the complete frame, which holds it until its records are dropped.
    pub(super) fn pass(&mut self, mut frame: Frame) -> Frame {
        if let Admission::Admitted(Some(lease)) = std::mem::take(&mut self.admission)
            && let Some(raw) = frame.raw.pop()
        {
            frame.raw.push(lease.attach(raw));
        }
        frame
    }
}
