//! A memory budget whose queue does not make a small request wait behind many large ones.
//!
//! Requests are grouped into classes of similar size. Only one request of each class waits in the
//! budget's queue at a time. Within a class, the *owners* (the clients to which the requests are
//! accounted) take turns.

use purlin_base::env::budget::{Budget, Lease};
use purlin_base::env::fair_semaphore::FairSemaphore;
use std::sync::Arc;

const SIZE_CLASSES: usize = 16;

/// Sizes in one class differ by less than a factor of four.
pub(super) fn size_class(bytes: usize) -> usize {
    (bytes.max(1).ilog2() as usize / 2).min(SIZE_CLASSES - 1)
}

/// A memory budget that queues by size class and owner. Clones share the budget.
#[derive(Debug, Clone)]
pub(super) struct FairBudget {
    budget: Budget,
    /// Each size class has one permit. A request must hold its class's permit while it waits in the
    /// budget's queue.
    classes: Arc<[FairSemaphore; SIZE_CLASSES]>,
}

impl FairBudget {
    pub(super) fn new(bytes: usize) -> Self {
        let classes = Arc::new(std::array::from_fn(|_| FairSemaphore::new(1, 1)));
        Self { budget: Budget::new(bytes), classes }
    }

    pub(super) fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Takes `bytes`, or the whole budget if that is less.
    pub(super) async fn take(&self, owner: &str, bytes: usize) -> Lease {
        let _first_of_class = self.classes[size_class(bytes)].take(owner).await;
        self.budget.take(bytes).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    const MIB: usize = 1024 * 1024;

    /// How many of 20 earlier requests for the whole budget are served before a later one.
    async fn served_before(owner: &str, bytes: usize) -> usize {
        let budget = FairBudget::new(MIB);
        let held = budget.take("crowd", MIB).await;
        let mut backlog = Vec::from_iter((0..20).map(|_| budget.take("crowd", MIB).boxed()));
        for waiter in &mut backlog {
            assert!(futures::poll!(waiter).is_pending());
        }
        let mut later = budget.take(owner, bytes).boxed();
        drop(held);
        let mut served = 0;
        while futures::poll!(&mut later).is_pending() {
            drop(backlog.remove(0).await);
            served += 1;
        }
        served
    }

    #[tokio::test]
    async fn a_smaller_request_or_another_owner_passes_a_crowd() {
        // The runtime must not interrupt a waiter, which would look like a wait for memory.
        let served_before =
            |owner, bytes| tokio::task::coop::unconstrained(served_before(owner, bytes));
        assert!(served_before("crowd", MIB / 8).await <= 2);
        assert!(served_before("other", MIB).await <= 2);
        assert_eq!(served_before("crowd", MIB).await, 20);
    }
}
