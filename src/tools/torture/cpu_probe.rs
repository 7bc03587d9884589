//! Measures how long a torture run waits for a CPU, and records long waits in the run's history.
//! `check::starvation` uses them to excuse deadlines that were missed on an overloaded machine.
//!
//! For each sample, a dedicated thread sleeps and then computes briefly. Any time beyond the sleep
//! and the computation was spent waiting for a CPU. The thread takes no lock and makes no request
//! while it measures, so a cluster that hangs cannot delay it. It needs the computation because a
//! scheduler wakes a sleeper promptly even on a machine that is far overloaded.

use super::check::{CPU_WAIT, CpuWait};
use super::recorder::Recorder;
use purlin_base::env::{spawn, usage};
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// How long each sample sleeps.
const SLEEP: Duration = Duration::from_millis(500);
/// The CPU time that each sample uses after its sleep.
const WORK: Duration = Duration::from_millis(5);

/// Shorter waits are usual, and stay out of the history.
const WAIT_MIN: Duration = Duration::from_millis(25);

/// Samples until it is dropped.
#[derive(Debug)]
pub(super) struct CpuProbe {
    stop: SyncSender<()>,
    thread: Option<JoinHandle<()>>,
}

impl CpuProbe {
    pub(super) fn start(recorder: Arc<Recorder>) -> io::Result<Self> {
        let (stop, stopped) = sync_channel(1);
        let sample = move || {
            loop {
                let begun = Instant::now();
                let is_last = stopped.recv_timeout(SLEEP) != Err(RecvTimeoutError::Timeout);
                compute();
                let span = begun.elapsed();
                let wait = span.saturating_sub(SLEEP + WORK);
                if wait >= WAIT_MIN {
                    recorder.background_event(
                        CPU_WAIT,
                        &CpuWait { span_ms: ms(span), wait_ms: ms(wait) },
                    );
                }
                if is_last {
                    return;
                }
            }
        };
        Ok(Self { stop, thread: Some(spawn::thread("torture-cpu", sample)?) })
    }
}

impl Drop for CpuProbe {
    /// Waits for the last sample, which may cover the moment of a finding.
    fn drop(&mut self) {
        // The errors are ignored, because both calls fail only if the thread has ended already.
        let _ = self.stop.try_send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// Spins until this thread has used `WORK` of CPU time.
fn compute() {
    let begun = usage::thread_time();
    // The range excludes zero, so that the loop ends at once on a system that has no clock for a
    // thread's CPU time and reports zero.
    while (Duration::from_nanos(1)..begun + WORK).contains(&usage::thread_time()) {
        std::hint::spin_loop();
    }
}

fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
