//! Starts tasks and threads whose panics are caught, counted and logged.
//!
//! Invariant: a panic in one connection or one partition ends that task alone. The count of
//! caught panics is a metric, and anything above zero is a bug.
//!
//! A *handover* moves an async worker's other tasks to another thread, so that the worker can block
//! without stalling them.

use super::wakeups;
use std::any::Any;
use std::cell::Cell;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{LockResult, Mutex, MutexGuard, TryLockError};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::task::JoinHandle;

/// The most attempts at a contended lock before an async worker hands its tasks to another thread.
const LOCK_SPINS_MAX: usize = 200;

/// The number of panics that have been caught.
static PANICS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static CAN_HAND_OVER: Cell<bool> = const { Cell::new(false) };
    /// The number of calls of [`in_place`] on this thread.
    static IN_PLACE_CALLS: Cell<u64> = const { Cell::new(0) };
    /// Whether [`run_blocking_work_inline`] was called.
    static RUNS_BLOCKING_WORK_INLINE: Cell<bool> = const { Cell::new(false) };
}

/// How many panics have been caught since the process started.
#[must_use]
pub fn panics_caught() -> u64 {
    PANICS.load(Ordering::Relaxed)
}

/// Counts a panic that was caught elsewhere, for instance on a flusher thread.
pub fn count_panic(task: &str, panic: &(dyn Any + Send)) {
    if is_shutdown_panic(panic) {
        return;
    }
    PANICS.fetch_add(1, Ordering::Relaxed);
    let message = panic_message(panic);
    crate::error!(task, message, "a task panicked; it was stopped, the node goes on");
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let owned = || panic.downcast_ref::<String>().map(String::as_str);
    panic.downcast_ref::<&str>().copied().or_else(owned).unwrap_or("no message")
}

/// Whether the runtime's shutdown caused this panic. A runtime that shuts down cannot cancel a task
/// inside [`in_place`]. Tokio ends that task with this panic at its next timer, which has the
/// effect of cancelling it.
fn is_shutdown_panic(panic: &(dyn Any + Send)) -> bool {
    panic_message(panic) == "A Tokio 1.x context was found, but it is being shutdown."
}

/// Keeps the process from printing the panics with which tokio ends tasks during its shutdown.
pub fn silence_shutdown_panics() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !is_shutdown_panic(panic.payload()) {
            print(panic);
        }
    }));
}

/// Runs `future` as a task of the current runtime. A panic inside ends the task with `None`.
pub fn spawn<F>(task: &'static str, future: F) -> JoinHandle<Option<F::Output>>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    // The future is boxed, so that the rest is compiled once for each output type, not for each
    // task.
    spawn_boxed(task, future.boxed())
}

/// A task that is aborted when this handle is dropped.
#[derive(Debug)]
pub struct AbortOnDrop<T>(pub JoinHandle<Option<T>>);

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Runs `future` as a task of another runtime, and waits for it.
pub async fn run_on<T: Send + 'static>(
    runtime: &tokio::runtime::Handle,
    task: &'static str,
    future: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let running = {
        let _runtime_guard = runtime.enter();
        spawn(task, future)
    };
    running.await.ok().flatten()
}

fn spawn_boxed<T: Send + 'static>(
    task: &'static str,
    future: BoxFuture<'static, T>,
) -> JoinHandle<Option<T>> {
    let caught = async move {
        match AssertUnwindSafe(future).catch_unwind().await {
            Ok(output) => Some(output),
            Err(panic) => {
                count_panic(task, panic.as_ref());
                None
            }
        }
    };
    #[expect(clippy::disallowed_methods, reason = "this is the one place that spawns")]
    tokio::spawn(caught)
}

/// Runs `work`, which may wait for a disk, on the runtime's pool for such work, so that it holds up
/// no other task. Returns `None` if it panicked, which is counted, or if the runtime is shutting
/// down.
pub async fn blocking<T: Send + 'static>(
    task: &'static str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let output = blocking_dyn(task, Box::new(move || Box::new(work()))).await?;
    output.downcast().ok().map(|output| *output)
}

type BoxedOutput = Box<dyn Any + Send>;

/// Implements `blocking`. It is not generic, so that tokio's code for it is compiled only once.
async fn blocking_dyn(
    task: &'static str,
    work: Box<dyn FnOnce() -> BoxedOutput + Send>,
) -> Option<BoxedOutput> {
    let caught = move || match std::panic::catch_unwind(AssertUnwindSafe(work)) {
        Ok(output) => Some(output),
        Err(panic) => {
            count_panic(task, panic.as_ref());
            None
        }
    };
    if RUNS_BLOCKING_WORK_INLINE.get() {
        return caught();
    }
    tokio::task::spawn_blocking(caught).await.ok().flatten()
}

/// Makes [`blocking`] run its work on this thread from now on, so that a simulation is repeatable.
pub fn run_blocking_work_inline() {
    RUNS_BLOCKING_WORK_INLINE.set(true);
}

/// Lets [`in_place`] move the calling thread's other async tasks to another thread before it
/// blocks. Only the threads of a multi-threaded runtime may call this.
pub fn allow_handover() {
    CAN_HAND_OVER.set(true);
    super::memory::register_thread();
}

/// Runs `work`, which may wait for a disk, on this thread. An async worker first hands its other
/// tasks to another thread. That costs a wake-up, but nested calls are free.
pub fn in_place<T>(work: impl FnOnce() -> T) -> T {
    IN_PLACE_CALLS.set(IN_PLACE_CALLS.get() + 1);
    #[cfg(any(test, feature = "testing"))]
    let work = || as_worker(false, work);
    let mut work = Some(work);
    let mut output = None;
    // The work is passed as a `dyn` closure, so that tokio's `block_in_place` is compiled only
    // once.
    let run: &mut dyn FnMut() = &mut || output = work.take().map(|work| work());
    super::repoll::release_wake_queue();
    wakeups::suspended(
        || if CAN_HAND_OVER.get() { tokio::task::block_in_place(run) } else { run() },
    );
    output.expect("invariant: the work has run")
}

#[cfg(any(test, feature = "testing"))]
thread_local! {
    static IS_WORKER: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work` with this thread marked as an async worker, or as not being one. A worker that uses
/// the in-memory disk outside of [`in_place`] panics.
#[cfg(any(test, feature = "testing"))]
pub fn as_worker<T>(is_worker: bool, work: impl FnOnce() -> T) -> T {
    let before = IS_WORKER.replace(is_worker);
    let output = work();
    IS_WORKER.set(before);
    output
}

/// Panics if `as_worker` has marked this thread as an async worker, which must not wait for a disk.
#[cfg(any(test, feature = "testing"))]
pub(super) fn assert_may_wait() {
    assert!(!IS_WORKER.replace(false), "an async worker waits for the disk");
}

/// Runs `work` through [`in_place`] if `may_wait`, and directly otherwise.
pub fn in_place_if<T>(may_wait: bool, work: impl FnOnce() -> T) -> T {
    if may_wait { in_place(work) } else { work() }
}

/// Saves handovers in recurring work that calls [`in_place`] either never or many times, such as a
/// request's appends. It predicts from the previous run whether to hand over once for all calls.
#[derive(Debug, Default)]
pub struct Handover {
    /// Whether the next run is expected to call `in_place` many times.
    is_expected: AtomicBool,
}

impl Handover {
    /// Runs `work`. If it called `in_place` more than twice last time, a single handover covers all
    /// of it.
    pub fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        in_place_if(self.is_expected.load(Ordering::Relaxed), || {
            let before = IN_PLACE_CALLS.get();
            let output = work();
            self.is_expected.store(IN_PLACE_CALLS.get() - before > 2, Ordering::Relaxed);
            output
        })
    }
}

/// Locks a mutex unless its holder keeps it for more than a few microseconds.
pub fn try_lock_spinning<T>(mutex: &Mutex<T>) -> Option<LockResult<MutexGuard<'_, T>>> {
    (0..LOCK_SPINS_MAX).find_map(|_| match mutex.try_lock() {
        Ok(guard) => Some(Ok(guard)),
        Err(TryLockError::Poisoned(poisoned)) => Some(Err(poisoned)),
        Err(TryLockError::WouldBlock) => {
            std::hint::spin_loop();
            None
        }
    })
}

/// Locks a mutex whose holder may be waiting for a disk, without stalling other tasks.
pub fn lock_in_place<T>(mutex: &Mutex<T>) -> LockResult<MutexGuard<'_, T>> {
    try_lock_spinning(mutex).unwrap_or_else(|| in_place(|| mutex.lock()))
}

/// Does `work` for every item, on up to `threads_max` threads of its own, and returns when all are
/// done. A panic is counted, and ends only the work on its item.
pub fn in_parallel<T: Send>(
    task: &'static str,
    threads_max: usize,
    items: Vec<T>,
    work: impl Fn(T) + Sync,
) {
    let threads = threads_max.min(items.len());
    let queue = super::sync::Mutex::new(items.into_iter());
    let run = || {
        loop {
            let item = queue.lock().next();
            let Some(item) = item else { return };
            if let Err(panic) = std::panic::catch_unwind(AssertUnwindSafe(|| work(item))) {
                count_panic(task, panic.as_ref());
            }
        }
    };
    if threads <= 1 {
        return run();
    }
    std::thread::scope(|scope| {
        for _ in 1..threads {
            scope.spawn(run);
        }
        run();
    });
}

/// Runs `work` on its own named thread. A panic is counted, and ends only that thread.
///
/// # Errors
/// When the system refuses another thread.
pub fn thread(
    name: &'static str,
    work: impl FnOnce() + Send + 'static,
) -> std::io::Result<std::thread::JoinHandle<()>> {
    std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        super::memory::register_thread();
        if let Err(panic) = std::panic::catch_unwind(AssertUnwindSafe(work)) {
            count_panic(name, panic.as_ref());
        }
    })
}

/// Makes a future on the thread that will run it.
pub type LocalWork = Box<dyn FnOnce() -> std::pin::Pin<Box<dyn Future<Output = ()>>> + Send>;

/// Runs `work` on a new thread with a runtime of its own. If that cannot start, `work` is dropped.
pub fn runtime_thread(name: &'static str, work: LocalWork) {
    let failed = move |error: std::io::Error| crate::error!(%error, name, "cannot start a thread");
    let run = move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(work()),
        Err(error) => failed(error),
    };
    thread(name, run).map_or_else(failed, drop);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_ends_its_task_and_is_counted() {
        let before = panics_caught();
        let outcome = spawn("test", async { panic!("on purpose") }).await.expect("joined");
        assert!(outcome.is_none());
        assert!(panics_caught() > before);
    }

    #[test]
    fn parallel_work_reaches_every_item_whatever_happens_to_one() {
        let sum = AtomicU64::new(0);
        let before = panics_caught();
        in_parallel("test", 3, (1..=100).collect(), |number: u64| {
            assert_ne!(number, 50, "on purpose");
            sum.fetch_add(number, Ordering::Relaxed);
        });
        assert_eq!(sum.load(Ordering::Relaxed), 5050 - 50);
        assert!(panics_caught() > before);
    }

    #[test]
    fn the_only_worker_runs_other_tasks_while_one_waits_in_place_or_for_its_lock() {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).on_thread_start(allow_handover).build().unwrap();
        let _runtime_guard = runtime.enter();
        let mutex = std::sync::Arc::new(Mutex::new(()));
        let (entered, has_entered) = std::sync::mpsc::sync_channel(2);
        let (release, released) = std::sync::mpsc::sync_channel(1);
        let held = mutex.clone();
        let is_inside = entered.clone();
        let writer = spawn("test", async move {
            in_place(|| {
                let _guard = lock_in_place(&held);
                is_inside.send(()).unwrap();
                released.recv_timeout(std::time::Duration::from_secs(60))
            })
        });
        has_entered.recv().unwrap();
        let reader = spawn("test", async move {
            entered.send(()).unwrap();
            lock_in_place(&mutex).is_ok()
        });
        has_entered.recv().unwrap();
        spawn("test", async move { release.send(()) });
        assert_eq!(runtime.block_on(writer).unwrap(), Some(Ok(())));
        assert_eq!(runtime.block_on(reader).unwrap(), Some(true));
    }

    #[test]
    fn a_task_that_outlives_its_runtime_in_place_ends_as_cancelled() {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        builder.worker_threads(1).enable_time();
        let runtime = builder.on_thread_start(allow_handover).build().unwrap();
        let (entered, has_entered) = std::sync::mpsc::sync_channel(1);
        let (release, released) = std::sync::mpsc::sync_channel(1);
        let (end, ended) = std::sync::mpsc::sync_channel(1);
        runtime.spawn(async move {
            in_place(|| {
                entered.send(()).unwrap();
                released.recv().unwrap();
            });
            // The timers stop once the last worker has.
            for _ in 0..6_000 {
                let timer =
                    || tokio::time::sleep(std::time::Duration::from_secs(60)).now_or_never();
                if let Err(panic) = std::panic::catch_unwind(timer) {
                    return end.send(is_shutdown_panic(panic.as_ref())).unwrap();
                }
                std::thread::sleep(std::time::Duration::from_millis(10));
            }
        });
        has_entered.recv().unwrap();
        // Another thread must have taken over the worker. Otherwise the task gets it back, and
        // keeps the timers alive.
        runtime.block_on(runtime.spawn(async {})).unwrap();
        runtime.shutdown_background();
        release.send(()).unwrap();
        assert_eq!(ended.recv(), Ok(true));
        assert!(!is_shutdown_panic(&"on purpose"));
    }

    #[tokio::test]
    async fn blocking_work_gives_its_result_or_is_counted() {
        assert_eq!(blocking("test", || 7).await, Some(7));
        let before = panics_caught();
        assert_eq!(blocking("test", || panic!("on purpose")).await, None::<()>);
        assert!(panics_caught() > before);
    }
}
