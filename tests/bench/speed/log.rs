//! One partition's log on this machine's disk.

use crate::batch;
use bytes::Bytes;
use criterion::{BatchSize, Criterion, Throughput};
use purlin_base::env::clock::SystemClock;
use purlin_base::env::disk::RealDisk;
use purlin_base::protocol::records::Compression;
use purlin_base::types::{LeaderEpoch, Offset};
use purlin_storage::flush::{FlushJob, FlushTarget, Flusher};
use purlin_storage::limits::TAIL_CACHE_BYTES_MAX;
use purlin_storage::{Log, LogConfig, OpenHints, Origin, remove_dir};
use std::cell::RefCell;
use std::io;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};

const EPOCH: LeaderEpoch = LeaderEpoch(1);
/// A log that has grown so large is replaced, which is not measured.
const LOG_BYTES_MAX: u64 = 256 << 20;

fn open(dir: &Path) -> Log {
    let (disk, clock) = (Arc::new(RealDisk), Arc::new(SystemClock));
    Log::open(disk, dir, LogConfig::default(), clock, OpenHints::default()).expect("opens").0
}

fn delete(log: Log) {
    let dir = log.dir().to_owned();
    drop(log);
    remove_dir(&RealDisk, &dir).expect("deleted");
}

/// A copy that nobody else holds, as it comes from a connection.
fn received(batch: &Bytes) -> Bytes {
    Bytes::copy_from_slice(batch)
}

/// Check, stamp, write: no sync.
pub(crate) fn append(criterion: &mut Criterion) {
    let dir = tempfile::tempdir().expect("a directory");
    let mut group = criterion.benchmark_group("append");
    for (name, records) in [("1 KiB", 1), ("16 KiB", 16), ("1 MiB", 1000)] {
        let batch = batch(Compression::None, records);
        group.throughput(Throughput::Bytes(batch.len() as u64));
        let log = RefCell::new(open(&dir.path().join("speed-0")));
        let next = || {
            if log.borrow().size_bytes() > LOG_BYTES_MAX {
                delete(log.replace(open(&dir.path().join("speed-1"))));
                delete(log.replace(open(&dir.path().join("speed-0"))));
            }
            received(&batch)
        };
        group.bench_function(name, |bencher| {
            bencher.iter_batched(
                next,
                |batch| {
                    let mut log = log.borrow_mut();
                    log.append_as_leader(batch, EPOCH, Origin::Client).expect("appended")
                },
                BatchSize::NumIterations(8),
            );
        });
        delete(log.into_inner());
    }
}

/// A log as the flusher sees it, and who waits for it.
struct Target {
    log: Mutex<Log>,
    flushed: Condvar,
}

impl FlushTarget for Target {
    fn start_flush(&self) -> Option<FlushJob> {
        self.log.lock().expect("no panic").flushing().start_flush()
    }

    fn finish_flush(&self, job: FlushJob, result: io::Result<()>) {
        self.log.lock().expect("no panic").flushing().finish_flush(job, result).expect("synced");
        self.flushed.notify_all();
    }
}

impl Target {
    fn append(&self, batch: Bytes) -> Offset {
        let mut log = self.log.lock().expect("no panic");
        log.append_as_leader(batch, EPOCH, Origin::Client).expect("appended");
        log.log_end_offset()
    }

    fn wait(&self, upto: Offset) {
        let log = self.log.lock().expect("no panic");
        drop(self.flushed.wait_while(log, |log| log.flushed_offset() < upto).expect("no panic"));
    }
}

/// 1 KiB to each of some logs, or many times to one, until all of it is on disk.
pub(crate) fn flush(criterion: &mut Criterion) {
    let dir = tempfile::tempdir().expect("a directory");
    let flusher = Flusher::start(4).expect("threads");
    let mut group = criterion.benchmark_group("append and flush");
    let batch = batch(Compression::None, 1);
    for (logs, batches) in [(1, 1), (10, 1), (100, 1), (1, 100)] {
        let open = |number| Target {
            log: Mutex::new(open(&dir.path().join(format!("flush-{logs}-{batches}-{number}")))),
            flushed: Condvar::new(),
        };
        let targets: Vec<_> = (0..logs).map(open).map(Arc::new).collect();
        group.throughput(Throughput::Elements(logs * batches));
        group.bench_function(format!("{logs} logs, {batches} batches each"), |bencher| {
            bencher.iter(|| {
                let ends: Vec<_> = targets
                    .iter()
                    .map(|target| {
                        let mut end = Offset::ZERO;
                        for _ in 0..batches {
                            end = target.append(received(&batch));
                            flusher.request(Arc::clone(target) as Arc<dyn FlushTarget>);
                        }
                        end
                    })
                    .collect();
                targets.iter().zip(ends).for_each(|(target, end)| target.wait(end));
            });
        });
    }
}

/// 1 MiB from the cache of what came last, and from a segment.
pub(crate) fn read(criterion: &mut Criterion) {
    const BYTES: usize = 1 << 20;
    let dir = tempfile::tempdir().expect("a directory");
    let mut log = open(&dir.path().join("speed-0"));
    let batch = batch(Compression::None, 16);
    // What the cache cannot hold all of.
    while log.size_bytes() < 2 * TAIL_CACHE_BYTES_MAX as u64 {
        log.append_as_leader(received(&batch), EPOCH, Origin::Client).expect("appended");
    }
    let (end, last) = (log.log_end_offset(), Offset(log.log_end_offset().0 - 16));
    let mut group = criterion.benchmark_group("read");
    group.bench_function("newest batch, cached", |bencher| {
        bencher.iter(|| {
            let plan = log.read(last, end, BYTES, true).expect("planned");
            plan.chunks_if_cached().expect("in the cache")
        });
    });
    group.throughput(Throughput::Bytes(BYTES as u64));
    group.bench_function("1 MiB of a segment", |bencher| {
        bencher.iter(|| {
            let plan = log.read(Offset::ZERO, end, BYTES, true).expect("planned");
            assert!(plan.chunks_if_cached().is_none(), "on the disk alone");
            assert!(plan.execute().expect("read").len() > BYTES / 2);
        });
    });
}
