//! Flushes: what is on disk when, and what a failed one ends.

use super::flush::{FlushTarget, Flusher};
use super::*;
use std::io;
use std::sync::{Condvar, Mutex};

/// A log with its lock, as a partition holds it.
struct Target {
    log: Mutex<Log>,
    flushed: Condvar,
}

impl FlushTarget for Target {
    fn start_flush(&self) -> Option<FlushJob> {
        self.log.lock().expect("lock").flushing().start_flush()
    }

    fn finish_flush(&self, job: FlushJob, result: io::Result<()>) {
        // The log remembers a failure.
        let _ = self.log.lock().expect("lock").flushing().finish_flush(job, result);
        self.flushed.notify_all();
    }
}

impl Target {
    fn open(fixture: &LogFixture, number: usize) -> Arc<Self> {
        let disk: Arc<dyn Disk> = Arc::new(fixture.disk.clone());
        let clock: Arc<dyn Clock> = Arc::new(fixture.clock.clone());
        let dir = PathBuf::from(format!("/data/t-{number}"));
        let hints = OpenHints::default();
        let log = Log::open(disk, &dir, fixture.config.clone(), clock, hints).expect("open").0;
        Arc::new(Self { log: Mutex::new(log), flushed: Condvar::new() })
    }

    fn append(&self) -> Offset {
        append(&mut self.log.lock().expect("lock"), plain(1)).last_offset.next()
    }

    /// Waits for the flushed offset, or for the end of the log's life.
    fn wait(&self, upto: Offset) -> bool {
        let log = self.log.lock().expect("lock");
        let pending = |log: &mut Log| log.flushed_offset() < upto && log.failure().is_none();
        let log = self.flushed.wait_while(log, pending).expect("lock");
        log.flushed_offset() >= upto
    }
}

#[test]
fn one_flush_serves_all_that_was_appended_before_it_began() {
    let fixture = LogFixture::new();
    let mut log = fixture.open();
    for _ in 0..3 {
        append(&mut log, plain(1));
    }
    let job = log.flushing().start_flush().expect("dirty");
    assert_eq!(job.upto(), Offset(3));
    append(&mut log, plain(1));
    assert!(log.flushing().start_flush().is_none(), "one at a time");
    let result = job.run();
    assert_eq!(log.flushing().finish_flush(job, result).expect("flush"), Offset(3));
    assert_eq!(flush(&mut log), Offset(4));
    assert!(log.flushing().start_flush().is_none(), "nothing is dirty");
}

#[test]
fn a_truncation_lowers_what_a_flush_under_way_may_claim() {
    let fixture = LogFixture::new();
    let mut log = fixture.open();
    for _ in 0..5 {
        append(&mut log, plain(1));
    }
    let job = log.flushing().start_flush().expect("dirty");
    log.truncate_to(Offset(2)).expect("truncate");
    append_in(&mut log, plain(2), 1);
    let result = job.run();
    assert_eq!(log.flushing().finish_flush(job, result).expect("flush"), Offset(2));
}

#[test]
fn many_threads_and_many_logs_all_get_flushed() {
    let fixture = LogFixture::new();
    let flusher = Flusher::start(3).expect("threads");
    let targets: Vec<Arc<Target>> = (0..20).map(|number| Target::open(&fixture, number)).collect();
    for _ in 0..20 {
        let requested: Vec<Offset> = targets
            .iter()
            .map(|target| {
                let upto = target.append();
                flusher.request(Arc::clone(target) as Arc<dyn FlushTarget>);
                upto
            })
            .collect();
        for (target, upto) in targets.iter().zip(requested) {
            assert!(target.wait(upto));
        }
    }
    fixture.disk.crash(7);
    for number in 0..20 {
        let target = Target::open(&fixture, number);
        assert_eq!(target.log.lock().expect("lock").log_end_offset(), Offset(20));
    }
}

#[test]
fn a_panicking_target_does_not_stop_the_flusher() {
    struct Bomb;
    impl FlushTarget for Bomb {
        fn start_flush(&self) -> Option<FlushJob> {
            panic!("on purpose")
        }
        fn finish_flush(&self, _: FlushJob, _: io::Result<()>) {}
    }
    let fixture = LogFixture::new();
    let flusher = Flusher::start(1).expect("threads");
    flusher.request(Arc::new(Bomb));
    let target = Target::open(&fixture, 0);
    let upto = target.append();
    flusher.request(Arc::clone(&target) as Arc<dyn FlushTarget>);
    assert!(target.wait(upto));
}

/// Batches that are synced one by one: the file is longer than they are, and nobody notices.
#[test]
fn room_for_batches_to_come_is_no_loss() {
    let mut fixture = LogFixture::new();
    let length = |fixture: &LogFixture| {
        fixture.disk.open(&log_file(0), OpenMode::Read).and_then(|file| file.len()).expect("there")
    };
    let mut log = fixture.open();
    for _ in 0..5 {
        append(&mut log, plain(1));
        flush(&mut log);
    }
    let size = log.size_bytes();
    let long = length(&fixture);
    assert!(long > size, "{long}, {size}");
    append(&mut log, plain(1));
    assert_eq!(length(&fixture), long, "the next one fits in");
    flush(&mut log);
    drop(log);
    fixture.disk.crash(1);
    let (mut log, report) = fixture.open_reporting();
    assert_eq!(bases(&log).len(), 6);
    assert_eq!((report.truncated_bytes, report.lost_flushed), (0, false));
    assert_eq!(length(&fixture), log.size_bytes());

    // A log that was closed has none, nor has a segment that is not written to any more.
    for _ in 0..20 {
        append(&mut log, plain(1));
        flush(&mut log);
    }
    let end = log.log_end_offset();
    let first = length(&fixture);
    let second = log.segments[1].base();
    assert_eq!(first, log.segments[0].size);
    log.close().expect("closes");
    let total = |log: &Log| log.segments.iter().map(|segment| segment.size).sum::<u64>();
    let closed = total(&fixture.open());

    // A power cut takes back what was not synced, such as that a segment was cut to its batches.
    let file = fixture.disk.open(&log_file(0), OpenMode::Write).expect("open");
    file.set_len(first + 700).expect("longer");
    fixture.hints.flushed_checkpoint = Some(second);
    uncached(&mut fixture);
    let (log, report) = fixture.open_reporting();
    assert_eq!((log.log_end_offset(), report.truncated_bytes, total(&log)), (end, 0, closed));
    assert_eq!(bases(&log).len() as i64, end.0, "one after the other, across the segments");
}
