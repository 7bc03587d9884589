//! Streams are written once, and trickles share a sync, with the bounds of a real node.

use super::gaps::sized;
use super::staged::large_node;
use super::*;

/// Half of what the Java producer has in flight for a partition.
const STREAM_BYTES: usize = 40_000;

fn is_logged(log: &Log) -> bool {
    log.member.as_ref().is_some_and(|member| member.unsynced_from().is_some())
}

/// The bytes of records in the write-ahead log's files.
fn logged_bytes(node: &Node) -> u64 {
    let length = |path: &PathBuf| {
        let bytes = read_small(&node.room.disk, path).expect("read").expect("exists");
        let values = bytes.split(|byte| *byte != b'x').filter(|run| run.len() >= 100);
        values.map(|run| run.len() as u64).sum::<u64>()
    };
    node.wal_files().iter().map(length).sum()
}

#[test]
fn streams_are_written_once_and_trickles_beside_them_share_a_sync() {
    let (stream, trickle) = (sized(STREAM_BYTES), sized(100));
    for streams in [1, 6] {
        let node = large_node(false);
        let flusher = Flusher::manual(Arc::new(node.room.disk.clone()), Path::new(DATA));
        let targets = targets(&node, streams + 20);
        let round = || {
            for (number, target) in targets.iter().enumerate() {
                let batch = if number < streams { &stream } else { &trickle };
                append(&mut target.0.lock().expect("lock"), batch.clone());
                flusher.request(Arc::clone(target) as _);
            }
            flusher.flush_waiting();
        };
        (0..24).for_each(|_| round());
        node.shared.clear_wal().expect("clear");
        // The fifth sync would fail.
        node.room.disk.fail(OpKind::SyncData, ".wal", 4, io::ErrorKind::Other);
        (0..4).for_each(|_| round());
        assert_eq!((logged_bytes(&node), node.shared.wal_stats().rejections), (4 * 20 * 100, 0));
        for (number, target) in targets.iter().enumerate() {
            let log = target.0.lock().expect("lock");
            assert_eq!((log.is_flushed(), is_logged(&log)), (true, number >= streams));
        }
    }
}

#[test]
fn a_power_cut_loses_nothing_while_a_log_changes_its_route() {
    let (stream, trickle) = (sized(STREAM_BYTES), sized(100));
    for seed in crate::seed::range(0..40) {
        println!("PURLIN_TEST_SEED={seed}");
        let (mut rng, node) = (Seeded::new(seed), large_node(false));
        let (mut log, mut acknowledged) = (node.open(0), Vec::new());
        // Returns whether the batch went to the write-ahead log, or `None` without power.
        let mut write = |batch: &Bytes| {
            let stored =
                log.append_as_leader(batch.clone(), LeaderEpoch(0), Origin::Client).ok()?;
            let job = log.start_flush()?;
            let result = job.run();
            log.finish_flush(job, result).ok()?;
            log.record_flushed();
            acknowledged.extend_from_slice(&stored.bytes);
            Some(is_logged(&log))
        };
        let routes: Vec<_> = (0..12).filter_map(|_| write(&stream)).collect();
        assert_eq!((routes[1], routes[11], write(&trickle)), (true, false, Some(true)));
        node.room.disk.cut_power_at(node.room.disk.changes() + rng.below(40));
        while write(if rng.chance(60) { &stream } else { &trickle }).is_some() {}
        let log = node.recovered(seed);
        let read = log.read(Offset::ZERO, ALL, acknowledged.len(), true).expect("plan");
        assert!(read.execute().expect("read") == acknowledged);
    }
}
