//! Random histories of three logs that share a write-ahead log, with kills, failing writes and
//! syncs, and power losses at any disk operation, including those of replay and recovery.

use super::super::compacting::{in_transaction, marker};
use super::*;
use crate::durability::barrier::Participant;
use purlin_base::env::spawn;
use purlin_base::protocol::records::ControlKind;

const LOG_COUNT: usize = 3;
const STEPS: usize = 250;

/// One log, and what it may hold after a crash.
struct Replica {
    log: Option<Log>,
    job: Option<FlushJob>,
    hints: OpenHints,
    /// A recovered log holds a prefix of these: each batch's end offset and bytes.
    batches: Vec<(Offset, Bytes)>,
    /// That prefix reaches at least this far.
    acked: Offset,
    epoch: i32,
    next_producer: i64,
}

struct World {
    node: Node,
    rng: Seeded,
    replicas: Vec<Replica>,
    /// Recoveries that began at a recovery checkpoint.
    resumed: usize,
    /// How often an append's bytes reach the segment before a sync needs them.
    write_percent: u64,
}

type Outcome<T = ()> = Result<T, String>;

fn text(error: impl ToString) -> String {
    error.to_string()
}

impl Replica {
    fn append(&mut self, batch: Bytes, origin: Origin) -> Outcome {
        let log = self.log.as_mut().ok_or("closed")?;
        let end = log.log_end_offset();
        let epoch = LeaderEpoch(self.epoch);
        let mut stamped = batch.to_vec();
        BatchHeader::stamp(&mut stamped, end, epoch);
        // A write that fails may still reach the disk.
        self.batches
            .push((BatchHeader::parse(&stamped).map_err(text)?.next_offset(), stamped.into()));
        spawn::as_worker(true, || log.append_as_leader(batch, epoch, origin))
            .map(drop)
            .map_err(text)
    }

    fn flush(&mut self) -> Outcome {
        let log = self.log.as_mut().ok_or("closed")?;
        if let Some(job) = self.job.take().or_else(|| log.flushing().start_flush()) {
            let result = job.run();
            self.acked = log.flushing().finish_flush(job, result).map_err(text)?;
            log.durability().record_flushed();
        }
        Ok(())
    }

    /// As a stream whose group has another log.
    fn flush_as_stream(&mut self) -> Outcome {
        let log = self.log.as_mut().ok_or("closed")?;
        if let Some(job) = log.flushing().start_segment_flush() {
            let participant = Participant::group(2).last();
            let result = job.run_with(participant);
            self.acked = log.flushing().finish_flush(job, result).map_err(text)?;
            log.durability().record_flushed();
        }
        Ok(())
    }

    fn truncate(&mut self, to: Offset) -> Outcome {
        self.acked = self.acked.min(to);
        self.hints.flushed_checkpoint = self.hints.flushed_checkpoint.map(|point| point.min(to));
        self.epoch += 1;
        self.log.as_mut().ok_or("closed")?.truncate_to(to).map_err(text)?;
        self.batches.retain(|(end, _)| *end <= to);
        Ok(())
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let mut node = Node::with(MetadataVersion::LATEST, WalBounds::SIMULATED);
        node.fixture.config.segment_bytes = 3000;
        let replica = |number| Replica {
            log: Some(node.open(number)),
            job: None,
            hints: node.fixture.hints.clone(),
            batches: Vec::new(),
            acked: Offset::ZERO,
            epoch: 0,
            next_producer: 1,
        };
        let replicas = (0..LOG_COUNT).map(replica).collect();
        Self {
            node,
            rng: Seeded::new(seed),
            replicas,
            resumed: 0,
            write_percent: [100, 30, 100, 0][seed as usize % 4],
        }
    }

    /// An error is one of the disk, and ends the process.
    fn step(&mut self) -> Outcome {
        let disk = self.node.fixture.disk.clone();
        let rng = &mut self.rng;
        let number = rng.below(LOG_COUNT as u64) as usize;
        let replica = &mut self.replicas[number];
        match rng.below(100) {
            0..45 => {
                let count = if rng.chance(10) { 40 } else { 1 + rng.below(3) as i64 };
                let time = NOW - rng.below(1000) as i64;
                replica.append(
                    build(Compression::None, count, "value", time).build(),
                    Origin::Client,
                )?;
                if rng.chance(self.write_percent) {
                    // As the background writer does.
                    replica.log.as_ref().ok_or("closed")?.segments.write_staged().map_err(text)?;
                }
                if rng.chance(70) { replica.flush() } else { Ok(()) }
            }
            45..52 => {
                replica.next_producer += 1;
                replica.append(in_transaction(replica.next_producer, 0, "key"), Origin::Client)
            }
            52..58 => {
                let producers = replica.log.as_ref().ok_or("closed")?.producers();
                let open = producers.iter().find(|one| one.transaction_start.is_some());
                let kind = if rng.chance(50) { ControlKind::Abort } else { ControlKind::Commit };
                open.map_or(Ok(()), |one| {
                    replica.append(marker(one.producer_id.0, kind), Origin::Coordinator)
                })
            }
            58..63 => replica.flush(),
            63..68 => replica.flush_as_stream(),
            68..73 => {
                let log = replica.log.as_mut().ok_or("closed")?;
                replica.job = replica.job.take().or_else(|| log.flushing().start_flush());
                Ok(())
            }
            73..78 => {
                let kept = replica.batches.len().saturating_sub(1 + rng.below(4) as usize);
                replica.truncate(replica.batches[..kept].last().map_or(Offset::ZERO, |last| last.0))
            }
            78..84 => {
                replica.log.as_mut().ok_or("closed")?.checkpointer().checkpoint().map_err(text)
            }
            84..89 => self.checkpoint(),
            89..91 => self.node.shared.sync_durable_offsets(|_, _| true).map_err(text),
            91 => self.recreate(number),
            92 => {
                (replica.log, replica.job) = (None, None);
                self.open(number)
            }
            93 | 94 => {
                let kind = if rng.chance(50) { OpKind::SyncData } else { OpKind::Write };
                let path = if rng.chance(70) { ".wal" } else { ".log" };
                disk.fail(kind, path, rng.below(3), io::ErrorKind::Other);
                Ok(())
            }
            95..98 => {
                disk.cut_power_at(disk.changes() + rng.below(12));
                Ok(())
            }
            98 => {
                // A recovery checkpoint that describes several batches which were never flushed.
                for _ in 0..3 {
                    let batch = build(Compression::None, 20, "value", NOW).build();
                    replica.append(batch, Origin::Client)?;
                }
                let log = replica.log.as_mut().ok_or("closed")?;
                log.segments.write_staged().map_err(text)?;
                log.checkpointer().checkpoint().map_err(text)?;
                Err("crash".to_owned())
            }
            _ => Err("crash".to_owned()),
        }
    }

    /// As a node does it.
    fn checkpoint(&mut self) -> Outcome {
        for log in self.replicas.iter_mut().filter_map(|replica| replica.log.as_mut()) {
            log.checkpointer().checkpoint().map_err(text)?;
        }
        self.node.shared.checkpoint_wal().map_err(text)?;
        for Replica { log, hints, .. } in &mut self.replicas {
            let log = log.as_ref().ok_or("closed")?;
            log.durability().record_flushed();
            hints.flushed_checkpoint = Some(log.durability().recovery_point());
        }
        Ok(())
    }

    /// The replica is removed from the node, and assigned to it again.
    fn recreate(&mut self, number: usize) -> Outcome {
        let disk = &self.node.fixture.disk;
        let replica = &mut self.replicas[number];
        (replica.log, replica.job, replica.acked) = (None, None, Offset::ZERO);
        replica.hints.flushed_checkpoint = None;
        self.node
            .shared
            .sync_durable_offsets(|_, index| index.0 as usize != number)
            .map_err(text)?;
        let aside = Path::new(LOGS).join(format!("{}.deleted", disk.changes()));
        disk.rename(&dir_of(number), &aside).map_err(text)?;
        disk.sync_dir(Path::new(LOGS)).map_err(text)?;
        replica.batches.clear();
        self.open(number)
    }

    fn open(&mut self, number: usize) -> Outcome {
        let replica = &mut self.replicas[number];
        let (mut log, report) = self.node.try_open(number, &replica.hints).map_err(text)?;
        // Without an entry in `durable-offsets`, a torn write is skipped and later batches are kept.
        let mut at = Offset::ZERO;
        while at < log.log_end_offset() {
            let read = log.read(at, ALL, 1, true).and_then(|plan| plan.execute());
            assert!(!matches!(read, Err(Error::Corrupt { .. })), "log {number}: {read:?}");
            let header = BatchHeader::parse(&read.map_err(text)?).map_err(text)?;
            if is_filler(&header) {
                assert!(at >= replica.acked, "log {number} skips acknowledged records at {at}");
                replica.epoch += 1;
                replica.hints.flushed_checkpoint = None;
                log.truncate_to(at).map_err(text)?;
            }
            at = header.next_offset();
        }
        let end = log.log_end_offset();
        assert!(end >= replica.acked, "log {number} ends at {end}, before {}", replica.acked);
        assert!(
            log.corrupt_ranges()
                .all()
                .iter()
                .all(|corruption| corruption.kind == CorruptionKind::Suspect
                    && corruption.from == end)
        );
        let last_size = log.segments.back().map_or(0, |last| last.size);
        self.resumed += usize::from(report.scanned_bytes < last_size);
        let log = replica.log.insert(log);
        log.corruption_marks().forget_missing_tail().map_err(text)?;
        let mut at = Offset::ZERO;
        replica.batches.retain(|(next, _)| *next <= end);
        for (next, bytes) in &replica.batches {
            let read = log.read(at, *next, usize::MAX, true).and_then(|plan| plan.execute());
            assert_eq!(read.map_err(text)?, bytes, "log {number} at {at}");
            at = *next;
        }
        assert_eq!(at, end, "log {number} has records that were removed");
        replica.acked = end;
        Ok(())
    }

    /// Ends the process, with or without a power loss, and starts it until all logs are open.
    fn restart(&mut self) {
        loop {
            // A killed process drops nothing in order, and so writes nothing that is staged.
            let disk = self.node.fixture.disk.fork();
            self.node.fixture.disk = disk.clone();
            self.replicas.iter_mut().for_each(|one| (one.log, one.job) = (None, None));
            if disk.exists(Path::new(DATA)).is_err() || self.rng.chance(60) {
                disk.crash(self.rng.below(u64::MAX));
            }
            if self.rng.chance(30) {
                disk.cut_power_at(disk.changes() + self.rng.below(60));
            }
            self.node.start();
            if (0..LOG_COUNT).try_for_each(|number| self.open(number)).is_ok() {
                return self.compare_with_full_scan();
            }
        }
    }

    /// What recovery has derived equals what all batches say.
    fn compare_with_full_scan(&self) {
        for replica in &self.replicas {
            let mut fixture = LogFixture::new();
            fixture.config = self.node.fixture.config.clone();
            let mut expected = fixture.open();
            for (_, batch) in &replica.batches {
                expected.append_as_follower(batch.clone(), Origin::Replica).expect("append");
            }
            let derived = |log: &Log| {
                let aborted = log.segments().aborted_transactions(Offset::ZERO, ALL).ok()?;
                let newest = log.segments.iter().map(|one| one.max().ok().map(|max| max.timestamp));
                let newest = newest.collect::<Option<Vec<_>>>()?.into_iter().max();
                let stable = log.last_stable_offset(log.log_end_offset());
                Some((log.producers(), aborted, log.epochs_with_records(), stable, newest))
            };
            // `None` if the power is out again.
            if let Some(found) = replica.log.as_ref().and_then(derived) {
                assert_eq!(Some(found), derived(&expected));
            }
        }
    }
}

fn run(seed: u64) -> usize {
    let mut world = World::new(seed);
    for _ in 0..STEPS {
        if world.step().is_err() {
            world.restart();
        }
    }
    world.restart();
    world.resumed
}

#[test]
fn acknowledged_records_survive_and_removed_ones_stay_removed() {
    let mut resumed = 0;
    for seed in purlin_base::testing::seed::range(0..seeds()) {
        println!("PURLIN_TEST_SEED={seed}");
        resumed += run(seed);
    }
    assert!(resumed > 0, "no recovery began at a checkpoint");
}

fn seeds() -> u64 {
    std::env::var("PURLIN_WAL_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(30)
}

#[test]
fn every_planted_bug_is_detected() {
    use Mutant::*;
    for bug in [
        WalNotSynced,
        WalReleasedEarly,
        WalReplayNotSynced,
        WalOutlivesTruncation,
        WalOutlivesDeletion,
        UnsyncedCheckpointTrusted,
        StagedNotSynced,
        StreamNotSynced,
    ] {
        let fails = |seed: &u64| std::panic::catch_unwind(|| bug.with(|| run(*seed))).is_err();
        let seed = (0..500).find(fails).unwrap_or_else(|| panic!("{bug:?} survives"));
        println!("{bug:?} is detected with seed {seed}");
        run(seed);
    }
}
