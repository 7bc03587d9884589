//! A queue of background work, whose thread exists only while there are items.
//!
//! Invariant: items run one at a time. A panic is counted, and ends only the work on its item.

use super::spawn;
use super::sync::Mutex;
use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

/// The queued items. They are lost when the process ends, so whoever adds an item must find it
/// again at the next start, or do without it.
pub struct Chores<T> {
    name: &'static str,
    work: Box<dyn Fn(T) + Send + Sync>,
    waiting: Mutex<Waiting<T>>,
}

struct Waiting<T> {
    items: VecDeque<T>,
    /// Whether a thread is working through the items.
    is_served: bool,
}

impl<T> fmt::Debug for Chores<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Chores({:?}, {} waiting)", self.name, self.count())
    }
}

impl<T> Chores<T> {
    /// How many items wait.
    #[must_use]
    pub fn count(&self) -> usize {
        self.waiting.lock().items.len()
    }
}

impl<T: Send + 'static> Chores<T> {
    /// Creates an empty queue, whose thread will be called `name`.
    #[must_use]
    pub fn new(name: &'static str, work: impl Fn(T) + Send + Sync + 'static) -> Arc<Self> {
        let waiting = Mutex::new(Waiting { items: VecDeque::new(), is_served: false });
        Arc::new(Self { name, work: Box::new(work), waiting })
    }

    /// Queues items. The queue has no bound, so the caller must limit their number.
    pub fn add(self: &Arc<Self>, items: impl IntoIterator<Item = T>) {
        let mut waiting = self.waiting.lock();
        waiting.items.extend(items);
        if waiting.items.is_empty() || waiting.is_served {
            return;
        }
        let myself = Arc::clone(self);
        match spawn::thread(self.name, move || myself.serve()) {
            Ok(_) => waiting.is_served = true,
            Err(error) => crate::warn!(%error, chore = self.name, "left for later"),
        }
    }

    fn serve(&self) {
        while let Some(item) = self.next() {
            spawn::in_parallel(self.name, 1, vec![item], &self.work);
        }
    }

    fn next(&self) -> Option<T> {
        let mut waiting = self.waiting.lock();
        let item = waiting.items.pop_front();
        waiting.is_served = item.is_some();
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
        let chores = Chores::new("test", move |item| {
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
