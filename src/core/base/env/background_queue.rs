//! A queue of background work, whose thread exists only while there are items.
//!
//! Invariant: items run one at a time. A panic is counted, and ends only the work on its item.

use super::spawn;
use super::sync::Mutex;
use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

/// The queued items. They are lost when the process ends, so a caller must add an item again after
/// a restart if it still matters.
pub struct BackgroundQueue<T> {
    name: &'static str,
    work: Box<dyn Fn(T) + Send + Sync>,
    state: Mutex<QueueState<T>>,
}

struct QueueState<T> {
    items: VecDeque<T>,
    /// Whether a thread is working through the items.
    has_worker: bool,
}

impl<T> fmt::Debug for BackgroundQueue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BackgroundQueue({:?}, {} waiting)", self.name, self.count())
    }
}

impl<T> BackgroundQueue<T> {
    /// How many items wait.
    #[must_use]
    pub fn count(&self) -> usize {
        self.state.lock().items.len()
    }
}

impl<T: Send + 'static> BackgroundQueue<T> {
    /// Creates an empty queue, whose thread will be called `name`.
    #[must_use]
    pub fn new(name: &'static str, work: impl Fn(T) + Send + Sync + 'static) -> Arc<Self> {
        let state = Mutex::new(QueueState { items: VecDeque::new(), has_worker: false });
        Arc::new(Self { name, work: Box::new(work), state })
    }

    /// Queues items. The queue has no bound, so the caller must limit their number.
    pub fn add(self: &Arc<Self>, items: impl IntoIterator<Item = T>) {
        let mut state = self.state.lock();
        state.items.extend(items);
        if state.items.is_empty() || state.has_worker {
            return;
        }
        let queue = Arc::clone(self);
        match spawn::thread(self.name, move || queue.run_worker()) {
            Ok(_) => state.has_worker = true,
            Err(error) => crate::warn!(%error, chore = self.name, "left for later"),
        }
    }

    fn run_worker(&self) {
        while let Some(item) = self.next() {
            // `in_parallel` is used only because it catches and counts a panic.
            spawn::in_parallel(self.name, 1, vec![item], &self.work);
        }
    }

    fn next(&self) -> Option<T> {
        let mut state = self.state.lock();
        let item = state.items.pop_front();
        state.has_worker = item.is_some();
        item
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::sync_channel;

    #[test]
    fn every_item_is_done_whatever_happens_to_one_and_whenever_it_comes() {
        let (done, seen) = sync_channel(1);
        let chores = BackgroundQueue::new("test", move |item| {
            assert_ne!(item, 2, "on purpose");
            done.send(item).expect("somebody listens");
        });
        chores.add([1, 2, 3]);
        assert_eq!((seen.recv(), seen.recv()), (Ok(1), Ok(3)));
        // Whether the thread is still there or not.
        for item in 4..100 {
            chores.add([item]);
            assert_eq!(seen.recv(), Ok(item));
        }
    }
}
