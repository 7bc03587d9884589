//! Spliced reads, on a real file system.

use super::*;
use crate::env::disk::RealDisk;
use crate::env::splice::Pages;
use crate::limits::REMOVED_PIECE_BYTES;
use std::io::Read as _;
use std::net::{TcpListener, TcpStream};

const MIB: usize = 1024 * 1024;

fn load(log: &Log, from: i64, upto: Offset, bytes_max: usize) -> Result<Loaded, Error> {
    let mut plan = log.read(Offset(from), upto, bytes_max, true)?;
    plan.set_may_splice(true);
    plan.load()
}

/// The pages of a read, and what copying gives.
fn both(log: &Log, from: i64, upto: Offset, bytes_max: usize) -> (Pages, Bytes) {
    let plan = log.read(Offset(from), upto, bytes_max, true).expect("plan");
    let copied = plan.execute().expect("read");
    let Ok(Loaded::Spliced { pages, next }) = load(log, from, upto, bytes_max) else {
        panic!("the read from {from} was not spliced");
    };
    assert_eq!(Some(next), BatchIter::new(&copied).flatten().last().map(|it| it.0.next_offset()));
    (pages, copied)
}

fn arrives((mut pages, expected): (Pages, Bytes)) -> bool {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let sender = TcpStream::connect(listener.local_addr().expect("bound")).expect("connect");
    let mut received = Vec::new();
    std::thread::scope(|scope| {
        scope.spawn(move || while pages.send(&sender).expect("send") > 0 {});
        listener.accept().expect("accept").0.read_to_end(&mut received).expect("receive");
    });
    received == expected
}

/// One test, because the pipes are counted per process.
#[test]
fn a_socket_gets_the_verified_bytes_whatever_happens_to_the_file() {
    let root = tempfile::tempdir().expect("a directory");
    let (dir, disk): (_, Arc<dyn Disk>) = (root.path().join("t-0"), Arc::new(RealDisk));
    let bounds = SharedBounds { tail_bytes_max: 0, ..SharedBounds::default() };
    let shared = Some(Shared::with_bounds(Arc::clone(&disk), root.path(), bounds));
    let hints = OpenHints { shared, ..OpenHints::default() };
    let clock = Arc::new(ManualClock::at(TimestampMs(NOW)));
    let (mut log, _) = Log::open(disk, &dir, LogConfig::default(), clock, hints).expect("open");
    let batch = |bytes| builder(1, &"v".repeat(bytes)).build();
    for offset in 0..100 {
        append(&mut log, batch(if offset == 50 { 300_000 } else { 16_000 }));
    }
    let file = RealDisk.open(&dir.join(format!("{:020}.log", 0)), OpenMode::Write).expect("open");
    let is_copied = |from| matches!(load(&log, from, ALL, MIB), Ok(Loaded::Copied(_)));
    if file.pin_pages(0..1).is_none() {
        assert!(is_copied(0), "this system cannot splice");
        return;
    }
    for (from, upto, bytes_max) in [(0, ALL, MIB), (3, ALL, 4 * MIB), (7, Offset(30), MIB)] {
        assert!(arrives(both(&log, from, upto, bytes_max)), "from {from}");
    }
    assert!(is_copied(99), "a small read");

    let frozen: Vec<_> = (0..100).map_while(|_| file.pin_pages(0..1)).collect();
    assert!(is_copied(0), "all pipes are in use");
    drop(frozen);

    // The base offset, the leader epoch and a value of the batch at offset 20.
    for position in [7, 15, 9_000].map(|at| 20 * batch(16_000).len() as u64 + at) {
        let mut byte = [0];
        file.read_at(&mut byte, position).expect("read");
        file.write_all_at(&[byte[0] ^ 1], position).expect("corrupt");
        assert!(is_copied(0), "byte {position} is corrupt");
        file.write_all_at(&byte, position).expect("restore");
    }

    let under_way = both(&log, 0, ALL, MIB);
    log.truncate_to(Offset(40)).expect("truncate");
    append_in(&mut log, plain(100), 1);
    assert!(arrives(under_way), "after a truncation");

    let under_way = both(&log, 0, ALL, MIB);
    drop(log);
    file.set_len(REMOVED_PIECE_BYTES + 100_000).expect("grow");
    remove_dir(&RealDisk, &dir).expect("remove");
    assert!(arrives(under_way), "after a deletion");
}
