//! A semaphore that is fair among owners. Its permits are called turns. A free turn goes to the
//! owner who holds the fewest, and then to the one who has gone longest without a new one.

use super::sync::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The semaphore, which its clones share. The caller bounds the number of waiters.
#[derive(Debug, Clone)]
pub struct Turns(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    free: usize,
    per_owner: usize,
    /// The owners that hold a turn or wait for one.
    owners: BTreeMap<Arc<str>, Owner>,
    tickets: u64,
}

#[derive(Debug, Default)]
struct Owner {
    held: usize,
    /// The value of `tickets` when the owner arrived or last got a turn. The lowest has waited
    /// longest.
    since: u64,
    waiting: BTreeMap<u64, oneshot::Sender<()>>,
}

/// One permit, which is held until it is dropped.
#[derive(Debug)]
pub struct Turn {
    turns: Turns,
    owner: Arc<str>,
    ticket: u64,
}

impl State {
    fn grant(&mut self) {
        let may_go = |owner: &&mut Owner| owner.held < self.per_owner && !owner.waiting.is_empty();
        if self.free > 0
            && let Some(next) = self
                .owners
                .values_mut()
                .filter(may_go)
                .min_by_key(|owner| (owner.held, owner.since))
            && let Some((_, waiter)) = next.waiting.pop_first()
        {
            (self.free, self.tickets) = (self.free - 1, self.tickets + 1);
            (next.held, next.since) = (next.held + 1, self.tickets);
            // A waiter that has gone returns the turn when it is dropped.
            let _ = waiter.send(());
        }
    }
}

impl Turns {
    /// Creates `count` turns. With `per_owner` below `count`, no single owner can take them all.
    pub fn new(count: usize, per_owner: usize) -> Self {
        Self(Arc::new(Mutex::new(State {
            free: count,
            per_owner,
            owners: BTreeMap::new(),
            tickets: 0,
        })))
    }

    pub async fn take(&self, owner: &str) -> Turn {
        let (waiter, granted) = oneshot::channel();
        let turn = self.enqueue(owner.into(), waiter);
        let _ = granted.await;
        turn
    }

    fn enqueue(&self, owner: Arc<str>, waiter: oneshot::Sender<()>) -> Turn {
        let mut state = self.0.lock();
        state.tickets += 1;
        let ticket = state.tickets;
        let arrived = Owner { since: ticket, ..Owner::default() };
        state.owners.entry(Arc::clone(&owner)).or_insert(arrived).waiting.insert(ticket, waiter);
        state.grant();
        Turn { turns: self.clone(), owner, ticket }
    }

    /// The turns that are held.
    pub fn held(&self) -> usize {
        self.0.lock().owners.values().map(|owner| owner.held).sum()
    }
}

impl Turn {
    /// Whether this turn should be given up: an owner without a turn is waiting, and no owner holds
    /// more turns than this one.
    pub fn is_wanted(&self) -> bool {
        let state = self.turns.0.lock();
        let held = || state.owners.values().map(|owner| owner.held);
        held().min() == Some(0)
            && held().max() == state.owners.get(&self.owner).map(|owner| owner.held)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let state = &mut *self.turns.0.lock();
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
        let turns = Turns::new(3, 2);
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
