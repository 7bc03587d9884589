//! Responses that are streamed from a segment, or shared with the tail cache.

use super::*;
use purlin_base::env::rng::Seeded;
use purlin_base::env::spawn;
use purlin_base::protocol::records::BatchError;
use purlin_base::types::mutant::Mutant;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

fn sized(bytes: usize, letter: &str) -> Bytes {
    builder(2, &letter.repeat(bytes / 2)).build()
}

/// A log of one segment with batches of about these sizes, whose files are open.
fn backlog(sizes: impl IntoIterator<Item = usize>) -> (LogFixture, Log) {
    spawn::run_blocking_work_inline();
    let mut fixture = LogFixture::new();
    let sizes = Vec::from_iter(sizes);
    let segment_bytes = (sizes.iter().sum::<usize>() + 128 * KIB) as u32;
    fixture.config =
        LogConfig { segment_bytes, message_bytes_max: 8 << 20, ..LogConfig::default() };
    uncached(&mut fixture);
    let mut log = fixture.open();
    for bytes in sizes {
        append(&mut log, sized(bytes, "a"));
    }
    flush(&mut log);
    plan(&log, 0, 1).execute().expect("intact");
    (fixture, log)
}

fn forty_batches() -> (LogFixture, Log, Bytes) {
    let (fixture, log) = backlog([16 * KIB; 40]);
    let stored = plan(&log, 0, MIB).execute().expect("intact");
    (fixture, log, stored)
}

fn plan(log: &Log, from: i64, bytes_max: usize) -> ReadPlan {
    log.read(Offset(from), ALL, bytes_max, true).expect("in range")
}

fn begin(log: &Log) -> OutgoingRecords {
    plan(log, 0, MIB).stream(&Cursors::default()).expect("streamed")
}

/// All that a connection would write, which must be as much as was announced.
fn sent(outgoing: OutgoingRecords) -> Vec<u8> {
    let announced = outgoing.first.len() + outgoing.rest.iter().map(Part::bytes).sum::<usize>();
    let mut sent = outgoing.first.to_vec();
    for part in outgoing.rest {
        match part {
            Part::Memory(batches) => sent.extend_from_slice(&batches),
            Part::Stream(mut stream) => {
                let left = AtomicUsize::new(stream.bytes_left());
                let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
                let write = stream.write_to(&mut sent, &left, Duration::from_secs(600));
                runtime.expect("a runtime").block_on(write).expect("written");
                assert_eq!(left.into_inner(), 0);
            }
        }
    }
    assert_eq!(sent.len(), announced);
    sent
}

/// The number of batches before the padding, or `None` unless they are the first of `stored`.
fn right_batches(sent: &[u8], stored: &[u8]) -> Option<usize> {
    let mut batches = BatchIter::new(sent);
    let results: Vec<_> = batches.by_ref().collect();
    let is_padded = matches!(results.last(), Some(Err(BatchError::Truncated { .. })));
    (is_padded && stored.starts_with(&sent[..batches.position()])).then(|| results.len() - 1)
}

#[test]
fn a_stream_gives_what_a_whole_read_gives_without_waiting() {
    let mut rng = Seeded::new(purlin_base::testing::seed::get(1));
    let mut below = |bound: usize| rng.below(bound as u64) as usize;
    let sizes = [100, 5 * KIB, 20 * KIB, 300 * KIB];
    let sizes: Vec<_> =
        (0..700).map(|n| below(sizes[if n % 50 == 0 { 3 } else { n % 3 }])).collect();
    let (_fixture, log) = backlog(sizes);
    let cursors = Cursors::default();
    let end = log.log_end_offset().0;
    let mut readers = [0, 0];
    let mut streamed = 0;
    for turn in 0..200 {
        // Two readers continue from their cursors, and now and then seek into a batch.
        let from = &mut readers[turn % 2];
        if *from == end || below(5) == 0 {
            *from = below(end as usize) as i64;
        }
        let upto = if below(3) == 0 { Offset(*from + below(400) as i64) } else { ALL };
        let plan = log.read(Offset(*from), upto, below(3 * MIB), false).expect("in range");
        let whole = OutgoingRecords::from(plan.execute().expect("intact"));
        let Some(outgoing) = spawn::as_worker(true, || plan.stream(&cursors)) else {
            assert!(whole.first.is_empty(), "turn {turn} was not streamed");
            continue;
        };
        streamed += outgoing.rest.len();
        assert_eq!(outgoing.next, whole.next);
        assert!(spawn::as_worker(true, || sent(outgoing)) == whole.first, "turn {turn}");
        *from = whole.next.expect("records").0;
    }
    assert!(streamed > 50, "{streamed}");
}

#[test]
fn a_cursor_finds_its_place_without_the_index_but_not_after_a_truncation() {
    let (fixture, mut log) = backlog([16 * KIB; 300]);
    let cursors = Cursors::default();
    let next = plan(&log, 400, 200 * KIB).stream(&cursors).and_then(|outgoing| outgoing.next);
    let next = next.expect("streamed").0;
    let index = fixture.disk.open(&log_file(0).with_extension("index"), OpenMode::Write);
    index.expect("there").set_len(0).expect("emptied");
    assert!(plan(&log, next, 200 * KIB).stream(&Cursors::default()).is_none());
    let next = plan(&log, next, 200 * KIB).stream(&cursors).and_then(|outgoing| outgoing.next);
    let next = next.expect("streamed").0;

    log.truncate_to(Offset(10)).expect("truncated");
    while log.log_end_offset().0 < next + 10 {
        append_in(&mut log, sized(KIB, "b"), 1);
    }
    let whole = plan(&log, next, MIB).execute().expect("intact");
    assert!(sent(plan(&log, next, MIB).stream(&cursors).expect("streamed")) == whole);
}

#[test]
fn a_stream_pads_from_a_corrupt_batch_on_and_the_next_read_reports_it() {
    // The base offset, the length, the leader epoch, the format version and a value.
    for byte in [7, 9, 11, 15, 16, 500] {
        let (fixture, log, stored) = forty_batches();
        let outgoing = begin(&log);
        let flip =
            || fixture.disk.flip_bit(&log_file(0), (stored.len() / 40 * 25 + byte) as u64, 0);
        flip();
        assert_eq!(right_batches(&sent(outgoing), &stored), Some(25), "byte {byte}");
        assert!(plan(&log, 0, MIB).stream(&Cursors::default()).is_none(), "it pads only once");
        match plan(&log, 50, MIB).execute() {
            Ok(batches) => assert!(stored.ends_with(&batches), "byte {byte}"),
            Err(error) => assert!(matches!(error, Error::Corrupt { .. }), "{error}"),
        }
    }

    let (fixture, log, stored) = forty_batches();
    fixture.disk.flip_bit(&log_file(0), stored.len() as u64 / 2 + 500, 0);
    assert!(Mutant::StreamUnchecked.with(|| sent(begin(&log))) != stored);
    assert!(log.read(Offset(0), ALL, MIB, true).is_ok_and(|plan| plan.can_stream()), "unnoticed");
    assert!(
        plan(&log, 40, MIB).stream(&Cursors::default()).is_none(),
        "the first batch is corrupt"
    );
}

#[test]
fn a_stream_never_continues_into_records_that_replace_truncated_ones() {
    let right_after_truncation = || {
        let (_fixture, mut log, stored) = forty_batches();
        let outgoing = begin(&log);
        log.truncate_to(Offset(20)).expect("truncated");
        for _ in 10..40 {
            append(&mut log, sized(16 * KIB, "b"));
        }
        flush(&mut log);
        assert!(plan(&log, 0, MIB).can_stream(), "a truncation is no fault of the segment");
        right_batches(&sent(outgoing), &stored)
    };
    assert_eq!(right_after_truncation(), Some(1));
    assert_eq!(Mutant::StreamIgnoresMoves.with(right_after_truncation), None);
}

#[test]
fn a_stream_keeps_no_deleted_segment_and_outlives_no_log() {
    let (_fixture, mut log, stored) = forty_batches();
    let outgoing = begin(&log);
    let files = Arc::downgrade(&log.segments[0].files);
    append(&mut log, sized(200 * KIB, "b"));
    flush(&mut log);
    assert!(!log.raise_log_start(Offset(80)).expect("deleted").is_empty());
    assert_eq!(files.strong_count(), 0);
    assert_eq!(right_batches(&sent(outgoing), &stored), Some(1));

    let (_fixture, log, stored) = forty_batches();
    let outgoing = begin(&log);
    drop(log);
    assert_eq!(right_batches(&sent(outgoing), &stored), Some(1));
}

#[test]
fn appends_evicted_pages_and_huge_batches_do_not_end_a_stream() {
    let (fixture, mut log) = backlog([16 * KIB, 200 * KIB, 3 * MIB, 16 * KIB, 200 * KIB, 16 * KIB]);
    let whole = plan(&log, 0, 8 * MIB);
    let outgoing = whole.stream(&Cursors::default()).expect("streamed");
    append(&mut log, plain(1));
    let file = fixture.disk.open(&log_file(0), OpenMode::Read).expect("there");
    file.release_pages(100_000..101_000);
    assert!(sent(outgoing) == whole.execute().expect("intact"));
    assert!(plan(&log, 2, MIB).stream(&Cursors::default()).is_none(), "the first batch is evicted");
    let skipped = (0..100).position(|_| plan(&log, 6, MIB).can_stream());
    assert!(
        skipped.is_some_and(|count| count > 10),
        "after a miss, reads stop probing for a while"
    );
}

#[test]
fn consumers_share_large_cached_batches_and_get_small_ones_joined() {
    let mut fixture = LogFixture::new();
    fixture.config = LogConfig::default();
    let mut log = fixture.open();
    let appended = [100, 100, 8 * KIB, 8 * KIB, 100].map(|size| append(&mut log, sized(size, "a")));
    let cached = plan(&log, 0, MIB);
    assert_eq!(cached.shareable_upto(), Some(Offset(10)));
    let outgoing = cached.share().expect("cached");
    assert_eq!((outgoing.next, outgoing.rest.len()), (Some(Offset(10)), 3));
    for (part, batch) in outgoing.rest.iter().zip(&appended[2..]) {
        assert!(matches!(part, Part::Memory(sent) if sent.as_ptr() == batch.bytes.as_ptr()));
    }
    assert!(sent(outgoing) == cached.execute().expect("cached"));
}
