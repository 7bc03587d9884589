//! Passes a thread's wake-ups to a tokio runtime as one batch.
//!
//! When a thread outside the runtime wakes a task, tokio wakes a worker to run the task, and that
//! worker wakes a second worker to look for more tasks. An I/O event wakes only the worker that
//! waits for I/O. So the thread queues its wakers here and writes to a pipe. A task inside the
//! runtime reads the pipe, and calls the queued wakers.
//!
//! Invariant: every waker is woken. Once the runtime's task has ended, the calling thread wakes
//! them itself.

use super::sync::Mutex;
use super::{spawn, wakeups};
use std::io::{self, PipeWriter, Write as _};
use std::sync::Arc;
use std::task::Waker;
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;

/// The most wakers that are queued for a busy runtime. The thread wakes further ones itself.
const WAITING_MAX: usize = 1024;

/// The handle through which a thread outside the runtime queues wakers, and notifies the runtime.
#[derive(Debug)]
pub struct BatchWaker {
    pipe: PipeWriter,
    /// `None` once the runtime's task has ended.
    waiting: Mutex<Option<Vec<Waker>>>,
}

/// The task that reads the pipe and wakes the queued wakers.
struct WakerTask(Arc<BatchWaker>);

impl Drop for WakerTask {
    fn drop(&mut self) {
        let unwoken = self.0.waiting.lock().take();
        unwoken.into_iter().flatten().for_each(Waker::wake);
    }
}

impl WakerTask {
    async fn serve(self, mut pipe: pipe::Receiver) {
        let mut wakers = Vec::new();
        // The buffer is larger than the one byte that is written, because a short read tells tokio
        // that the pipe is empty, which saves a second read.
        while let Ok(1..) = pipe.read(&mut [0; 8]).await {
            if let Some(waiting) = &mut *self.0.waiting.lock() {
                std::mem::swap(waiting, &mut wakers);
            }
            wakers.drain(..).for_each(Waker::wake);
        }
    }
}

impl BatchWaker {
    /// Starts the waking task on the current runtime. The task lasts as long as that runtime.
    pub fn install() -> io::Result<Arc<Self>> {
        let (sender, receiver) = pipe::pipe()?;
        let pipe = sender.into_nonblocking_fd()?.into();
        let batch_waker = Arc::new(Self { pipe, waiting: Mutex::new(Some(Vec::new())) });
        spawn::spawn("doorbell", WakerTask(Arc::clone(&batch_waker)).serve(receiver));
        Ok(batch_waker)
    }

    /// As [`wakeups::batched`], but the runtime does the waking.
    pub fn batched(&self, work: impl FnOnce()) {
        let mut wakers = wakeups::collect_wakers(work);
        let mut must_notify = false;
        if let Some(waiting) = &mut *self.waiting.lock() {
            let queued_before = waiting.len();
            waiting.extend(wakers.by_ref().take(WAITING_MAX - queued_before));
            must_notify = queued_before == 0 && !waiting.is_empty();
        }
        if must_notify && (&self.pipe).write_all(&[0]).is_err() {
            let unwoken = self.waiting.lock().as_mut().map(std::mem::take);
            unwoken.into_iter().flatten().for_each(Waker::wake);
        }
        wakers.for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::{SyncSender, sync_channel};
    use std::thread::{ThreadId, current};
    use std::time::Duration;

    struct Teller(SyncSender<ThreadId>);

    impl std::task::Wake for Teller {
        fn wake(self: Arc<Self>) {
            self.0.send(current().id()).unwrap();
        }
    }

    #[test]
    fn the_runtime_wakes_each_waker_once_and_after_its_end_the_thread_does() {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(2).enable_io().build().unwrap();
        let batch_waker = runtime.block_on(async { BatchWaker::install() }).unwrap();
        let (sender, woken) = sync_channel(4);
        let waker = Waker::from(Arc::new(Teller(sender)));
        let ring = || {
            batch_waker.batched(|| (0..3).for_each(|_| wakeups::wake(waker.clone())));
            woken.recv_timeout(Duration::from_secs(60)).unwrap()
        };
        (0..1_000).for_each(|_| assert_ne!(ring(), current().id()));
        drop(runtime);
        assert_eq!(ring(), current().id());
        assert!(woken.try_recv().is_err());
    }
}
