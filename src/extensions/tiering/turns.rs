//! Lets topics take turns for the resources that uploads share, so that a small topic never waits
//! for another's whole backlog.

use purlin_base::env::sync::Mutex;
use purlin_base::types::TopicId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The lock that a topic's waiters take in turn. Only its holder is in the shared queue.
type Gate = Arc<tokio::sync::Mutex<()>>;

/// Admits one waiter of each topic to a first-come, first-served queue.
#[derive(Debug, Default)]
pub(super) struct FairQueue {
    /// A gate for each topic that has a waiter.
    gates: Mutex<BTreeMap<TopicId, Gate>>,
}

impl FairQueue {
    /// Awaits `queue`, the future that acquires the shared resource, once the topic's earlier
    /// waiters have got the resource or given up.
    pub(super) async fn wait<T>(&self, topic: TopicId, queue: impl Future<Output = T>) -> T {
        let gate = Arc::clone(self.gates.lock().entry(topic).or_default());
        let waiter = Waiter { fair_queue: self, topic, gate: Some(gate) };
        let _turn = waiter.gate.as_ref().expect("invariant: only a drop takes it").lock().await;
        queue.await
    }
}

/// One call of `FairQueue::wait`. When the topic's last waiter finishes or is cancelled, its drop
/// removes the topic's gate.
struct Waiter<'a> {
    fair_queue: &'a FairQueue,
    topic: TopicId,
    gate: Option<Gate>,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut gates = self.fair_queue.gates.lock();
        drop(self.gate.take());
        if gates.get(&self.topic).is_some_and(|gate| Arc::strong_count(gate) == 1) {
            gates.remove(&self.topic);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use tokio::sync::Semaphore;

    #[test]
    fn a_topic_waits_for_one_upload_of_a_backlog() {
        let fair_queue = FairQueue::default();
        let link = Semaphore::new(0);
        let wait = |topic| Box::pin(fair_queue.wait(TopicId([topic; 16]), link.acquire()));
        let mut waiters = vec![wait(1), wait(1), wait(1), wait(2)];
        assert!(waiters.iter_mut().all(|waiter| waiter.now_or_never().is_none()));
        link.add_permits(2);
        let permits = Vec::from_iter(waiters.iter_mut().map(|waiter| waiter.now_or_never()));
        assert_eq!(Vec::from_iter(permits.iter().map(Option::is_some)), [true, false, false, true]);
        drop(waiters);
        assert!(fair_queue.gates.lock().is_empty());
    }
}
