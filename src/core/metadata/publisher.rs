//! Publishes each applied state as an [`Image`], and notifies the subscribers.
//!
//! A subscriber always gets an image together with the delta from the last image that it got. If it
//! is slow, deltas are merged, so it misses nothing and needs no queue.
//!
//! The node reconciles its partition replicas with each image, in steps, and reports its progress
//! here so that callers can wait for it.

use super::image::Image;
use super::state::{Delta, State};
use purlin_base::env::sync::{Mutex, RwLock};
use purlin_base::types::{ClusterId, NodeId};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// The current image, and its subscribers.
#[derive(Debug)]
pub(super) struct Publisher {
    /// The current image. It has a lock of its own, because every request reads it.
    image: RwLock<Arc<Image>>,
    subscribers: Mutex<Subscribers>,
    /// The *applied count*: the number of Raft log entries that are applied in the image.
    applied: watch::Sender<u64>,
    /// The applied count as of the last entry that changed the state.
    changed: AtomicU64,
    /// The number of entries that this node's replicas reflect.
    reconciled: watch::Sender<u64>,
    /// When the current reconciliation step began. That is when this node's partitions last fell
    /// behind the image, or when the previous step finished.
    step_began: Mutex<Instant>,
    /// The applied count as of the last change of ACLs or users that the log held at startup.
    last_access_change_count: AtomicU64,
}

#[derive(Debug, Default)]
struct Subscribers {
    /// Whether the metadata has shut down, so that no more images will come.
    closed: bool,
    /// The pending changes of each subscriber.
    slots: Vec<Weak<PendingDelta>>,
}

/// The changes that one subscriber has not taken yet.
#[derive(Debug)]
struct PendingDelta {
    /// What changed since the subscriber last took an image.
    pending: Mutex<Option<Delta>>,
    notify: Notify,
}

impl Publisher {
    pub(super) fn new(cluster_id: ClusterId) -> Arc<Self> {
        Arc::new(Self {
            image: RwLock::new(Arc::new(Image::empty(cluster_id))),
            subscribers: Mutex::default(),
            applied: watch::Sender::new(0),
            changed: AtomicU64::new(0),
            reconciled: watch::Sender::new(0),
            step_began: Mutex::new(Instant::now()),
            last_access_change_count: AtomicU64::new(0),
        })
    }

    pub(super) fn image(&self) -> Arc<Image> {
        Arc::clone(&self.image.read())
    }

    pub(super) fn set_last_access_change_count(&self, count: u64) {
        self.last_access_change_count.store(count, Ordering::Release);
    }

    /// Whether the image has all changes of ACLs and users that the log held at startup. This node
    /// may have enforced them before its restart, so until then the image may allow again what was
    /// revoked.
    pub(super) fn has_applied_access(&self) -> bool {
        self.image().applied_count() >= self.last_access_change_count.load(Ordering::Acquire)
    }

    /// Publishes a newly applied state.
    pub(super) fn publish(&self, state: State, applied_count: u64, delta: Delta) {
        if !delta.is_empty() {
            if self.behind_since().is_none() {
                *self.step_began.lock() = Instant::now();
            }
            self.changed.store(applied_count, Ordering::Release);
        }
        let brokers = delta.brokers.clone();
        self.change(delta, |image| {
            let before = image.clone();
            image.state = state;
            image.digest = Arc::default();
            image.applied_count = applied_count;
            image.note_departures(&before, &brokers);
        });
        self.applied.send_replace(applied_count);
    }

    /// Records that this node's replicas reflect the image with `applied_count` entries.
    pub(super) fn set_reconciled(&self, applied_count: u64) {
        *self.step_began.lock() = Instant::now();
        self.reconciled.send_if_modified(|reconciled| {
            let grows = *reconciled < applied_count;
            *reconciled = applied_count.max(*reconciled);
            grows
        });
    }

    /// If the node's partitions are behind the image, returns when the current reconciliation step
    /// began.
    pub(super) fn behind_since(&self) -> Option<Instant> {
        let is_behind = *self.reconciled.borrow() < self.changed.load(Ordering::Acquire);
        is_behind.then(|| *self.step_began.lock())
    }

    /// Waits until this node's replicas reflect `applied_count` entries. There is no timeout.
    pub(super) async fn wait_reconciled(&self, applied_count: u64) {
        self.wait_applied(applied_count).await;
        // The node does not reconcile entries that change nothing, so wait only for the last
        // change.
        let changed = self.changed.load(Ordering::Acquire);
        let _ = self.reconciled.subscribe().wait_for(|reconciled| *reconciled >= changed).await;
    }

    /// Waits until `applied_count` entries are applied. There is no timeout.
    pub(super) async fn wait_applied(&self, applied_count: u64) {
        // The wait cannot fail, because `self` owns the sender.
        let _ = self.applied.subscribe().wait_for(|count| *count >= applied_count).await;
    }

    /// Publishes which node is the controller (the Raft leader), if that has changed.
    pub(super) fn set_controller(&self, controller: Option<NodeId>) {
        if self.image().controller() != controller {
            let delta = Delta { controller: true, ..Delta::default() };
            self.change(delta, |image| image.controller = controller);
        }
    }

    /// The one place that changes the image, so that images and deltas stay in step: the
    /// subscribers are locked throughout.
    fn change(&self, delta: Delta, change: impl FnOnce(&mut Image)) {
        let mut subscribers = self.subscribers.lock();
        let mut next = Image::clone(&self.image());
        change(&mut next);
        *self.image.write() = Arc::new(next);
        if delta.is_empty() {
            return;
        }
        subscribers.slots.retain(|slot| {
            let Some(slot) = slot.upgrade() else { return false };
            slot.pending.lock().get_or_insert_default().merge(delta.clone());
            slot.notify.notify_one();
            true
        });
    }

    /// Tells every subscriber that nothing more will come.
    pub(super) fn close(&self) {
        let mut subscribers = self.subscribers.lock();
        subscribers.closed = true;
        for slot in subscribers.slots.drain(..).filter_map(|slot| slot.upgrade()) {
            slot.notify.notify_one();
        }
    }

    pub(super) fn subscribe(self: &Arc<Self>) -> Subscription {
        let mut subscribers = self.subscribers.lock();
        let everything = Delta::everything(self.image().state());
        let slot =
            Arc::new(PendingDelta { pending: Mutex::new(Some(everything)), notify: Notify::new() });
        if !subscribers.closed {
            subscribers.slots.push(Arc::downgrade(&slot));
        }
        drop(subscribers);
        Subscription { publisher: Arc::clone(self), slot }
    }
}

/// Yields each new image, with what changed since the previous one. A slow subscriber gets several
/// changes merged into one delta, and misses nothing.
#[derive(Debug)]
pub struct Subscription {
    publisher: Arc<Publisher>,
    slot: Arc<PendingDelta>,
}

impl Subscription {
    /// Waits for the next change. The first call returns at once, with a delta that names
    /// everything there is. `None` when the metadata has been shut down.
    pub async fn next(&mut self) -> Option<(Arc<Image>, Delta)> {
        loop {
            if let Some(change) = self.take() {
                return Some(change);
            }
            if self.publisher.subscribers.lock().closed {
                return self.take();
            }
            // `notify_one` stores a permit, so a change published since the check above is not
            // missed.
            self.slot.notify.notified().await;
        }
    }

    /// Takes the pending delta, if there is one, together with the image that it leads to.
    fn take(&self) -> Option<(Arc<Image>, Delta)> {
        let _subscribers_guard = self.publisher.subscribers.lock();
        let delta = self.slot.pending.lock().take()?;
        Some((self.publisher.image(), delta))
    }
}

#[cfg(test)]
mod tests {
    use super::super::state::tests::Script;
    use super::*;

    #[tokio::test]
    async fn a_slow_reader_gets_one_delta_for_everything_it_missed() {
        let publisher = Publisher::new(ClusterId([1; 16]));
        let mut script = Script::with_brokers(2);
        let publish = |script: &Script| {
            publisher.publish(script.state.clone(), script.index, script.delta.clone());
        };
        publish(&script);
        let mut reader = publisher.subscribe();
        let (first, everything) = reader.next().await.expect("open");
        assert_eq!(everything, Delta::everything(first.state()));

        let before = first.state().clone();
        for name in ["a", "b", "c"] {
            let topic = script.new_topic(name, 2, 1);
            let command = super::super::state::tests::create_topics(vec![topic], false);
            script.apply(super::super::Command::CreateTopics(command));
            publish(&script);
        }
        publisher.set_controller(Some(NodeId(1)));
        publisher.set_controller(Some(NodeId(1)));
        let (image, delta) = reader.next().await.expect("open");
        assert_eq!(image.state(), &script.state);
        let expected = Delta { controller: true, ..Delta::between(&before, &script.state) };
        assert_eq!(delta, expected);

        let waiting = tokio::time::timeout(std::time::Duration::from_millis(20), reader.next());
        assert!(waiting.await.is_err(), "nothing new");
        script.apply(super::super::Command::RegisterBroker(
            super::super::state::tests::registration(1, 2, true),
        ));
        publish(&script);
        publisher.close();
        assert!(reader.next().await.is_some(), "what came before the end is still delivered");
        assert!(reader.next().await.is_none());
        assert!(publisher.subscribe().next().await.is_some());
    }
}
