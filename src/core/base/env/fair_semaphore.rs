//! A semaphore that is fair among *owners*, the names under which callers ask for permits. A free
//! permit goes to the owner who holds the fewest, and then to the one who has gone longest without
//! a new one.

use super::sync::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The semaphore, which its clones share. The caller bounds the number of waiters.
#[derive(Debug, Clone)]
pub struct FairSemaphore(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    /// The number of permits that nobody holds.
    free: usize,
    /// The most permits that one owner may hold.
    per_owner: usize,
    /// The owners that hold a permit or wait for one.
    owners: BTreeMap<Arc<str>, Owner>,
    /// A counter that orders arrivals and grants.
    last_ticket: u64,
}

#[derive(Debug, Default)]
struct Owner {
    /// The number of permits that the owner holds.
    held: usize,
    /// The value of `last_ticket` when the owner arrived or last got a permit. The lowest has
    /// waited longest.
    waiting_since: u64,
    /// The owner's waiters, by the ticket that each got when it arrived.
    waiting: BTreeMap<u64, oneshot::Sender<()>>,
}

/// One permit, which is held until it is dropped.
#[derive(Debug)]
pub struct FairPermit {
    semaphore: FairSemaphore,
    owner: Arc<str>,
    /// Its key in the owner's `waiting` until it is granted, so that a drop can cancel the wait.
    ticket: u64,
}

impl State {
    /// Gives one free permit to the waiter whose turn it is, if there are both.
    fn grant(&mut self) {
        let is_eligible =
            |owner: &&mut Owner| owner.held < self.per_owner && !owner.waiting.is_empty();
        if self.free > 0
            && let Some(next) = self
                .owners
                .values_mut()
                .filter(is_eligible)
                .min_by_key(|owner| (owner.held, owner.waiting_since))
            && let Some((_, waiter)) = next.waiting.pop_first()
        {
            (self.free, self.last_ticket) = (self.free - 1, self.last_ticket + 1);
            (next.held, next.waiting_since) = (next.held + 1, self.last_ticket);
            // A failed send is ignored. The waiter was cancelled, and dropping its `FairPermit`
            // returns the permit.
            let _ = waiter.send(());
        }
    }
}

impl FairSemaphore {
    /// Creates `count` permits. With `per_owner` below `count`, no single owner can take them all.
    pub fn new(count: usize, per_owner: usize) -> Self {
        Self(Arc::new(Mutex::new(State {
            free: count,
            per_owner,
            owners: BTreeMap::new(),
            last_ticket: 0,
        })))
    }

    /// Waits for a permit on behalf of `owner`.
    pub async fn take(&self, owner: &str) -> FairPermit {
        let (waiter, granted) = oneshot::channel();
        let permit = self.enqueue(owner.into(), waiter);
        let _ = granted.await;
        permit
    }

    fn enqueue(&self, owner: Arc<str>, waiter: oneshot::Sender<()>) -> FairPermit {
        let mut state = self.0.lock();
        state.last_ticket += 1;
        let ticket = state.last_ticket;
        let new_owner = Owner { waiting_since: ticket, ..Owner::default() };
        state.owners.entry(Arc::clone(&owner)).or_insert(new_owner).waiting.insert(ticket, waiter);
        state.grant();
        FairPermit { semaphore: self.clone(), owner, ticket }
    }

    /// The number of permits that are held.
    pub fn held(&self) -> usize {
        self.0.lock().owners.values().map(|owner| owner.held).sum()
    }
}

impl FairPermit {
    /// Whether this permit should be given up: an owner without a permit is waiting, and no owner
    /// holds more permits than this permit's owner.
    pub fn is_wanted(&self) -> bool {
        let state = self.semaphore.0.lock();
        let held = || state.owners.values().map(|owner| owner.held);
        held().min() == Some(0)
            && held().max() == state.owners.get(&self.owner).map(|owner| owner.held)
    }
}

impl Drop for FairPermit {
    fn drop(&mut self) {
        let state = &mut *self.semaphore.0.lock();
        let Some(owner) = state.owners.get_mut(&self.owner) else { return };
        if owner.waiting.remove(&self.ticket).is_none() {
            (owner.held, state.free) = (owner.held - 1, state.free + 1);
        }
        if owner.held == 0 && owner.waiting.is_empty() {
            state.owners.remove(&self.owner);
        }
        state.grant();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[test]
    fn a_newcomer_goes_before_the_backlog_of_others_and_a_cancelled_wait_holds_nothing() {
        let turns = FairSemaphore::new(3, 2);
        let take = |owner| turns.take(owner).now_or_never();
        let [first, second, refused, other] = ["a", "a", "a", "b"].map(take);
        assert!(refused.is_none());
        let [mut backlog, mut newcomer] = ["a", "c"].map(|owner| turns.take(owner).boxed());
        assert!((&mut backlog).now_or_never().or((&mut newcomer).now_or_never()).is_none());
        assert_eq!([&first, &other].map(|turn| turn.as_ref().unwrap().is_wanted()), [true, false]);
        drop(first);
        assert!((&mut backlog).now_or_never().is_none() && newcomer.now_or_never().is_some());
        drop((backlog, second, other));
        assert!(turns.0.lock().owners.is_empty());
        assert_eq!(turns.0.lock().free, 3);
    }
}
