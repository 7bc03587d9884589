//! Builds large responses a few at a time, without blocking the tasks that serve other clients.
//!
//! Invariant: a *turn*, which is a permit to use a thread, is held for one poll, never across a
//! wait.

use futures::future::BoxFuture;
use purlin_base::env::fair_semaphore::FairSemaphore;
use purlin_base::env::spawn;
use std::future::poll_fn;
use std::task::Poll;

/// Limits the threads that build responses whose size grows with the cluster.
#[derive(Debug)]
pub(super) struct ResponseBuilders {
    /// The turns. One kind of work gets at most half of them, rounded up, so that many requests of
    /// one kind leave turns for others.
    turns: FairSemaphore,
}

impl ResponseBuilders {
    pub(super) fn new(threads: usize) -> Self {
        Self { turns: FairSemaphore::new(threads, threads.div_ceil(2)) }
    }

    /// Waits for a turn, and then runs the blocking `work` on this thread.
    pub(super) async fn run<T>(&self, kind: &str, work: impl FnOnce() -> T) -> T {
        let _turn = self.turns.take(kind).await;
        spawn::in_place(work)
    }

    /// Runs the future `work` to its end. Each poll takes a turn, and `work` holds no turn while it
    /// waits between polls.
    pub(super) async fn drive<T>(&self, kind: &str, mut work: BoxFuture<'_, T>) -> T {
        loop {
            let turn = self.turns.take(kind).await;
            let poll =
                poll_fn(|context| Poll::Ready(spawn::in_place(|| work.as_mut().poll(context))));
            let polled = poll.await;
            drop(turn);
            if let Poll::Ready(output) = polled {
                return output;
            }
            // `work` has registered this task's waker, so yielding here loses no wake-up.
            futures::pending!();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn work_needs_a_turn_to_run_but_holds_none_while_it_waits() {
        let builders = ResponseBuilders::new(2);
        let (respond, response) = oneshot::channel::<u8>();
        let mut waiting = builders.drive("groups", response.boxed()).boxed();
        assert!(futures::poll!(&mut waiting).is_pending());
        assert_eq!(builders.turns.held(), 0);

        let turn = builders.turns.take("groups").await;
        respond.send(7).unwrap();
        assert!(futures::poll!(&mut waiting).is_pending());
        assert_eq!(builders.run("topics", || 1).await, 1, "another kind of work passes");
        drop(turn);
        assert_eq!(waiting.await, Ok(7));
    }
}
