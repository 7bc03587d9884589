//! A compacted log, what was written to it, and everything that happens to both.

use bytes::Bytes;
use purlin_base::env::clock::{Clock, ManualClock};
use purlin_base::env::disk::Disk;
use purlin_base::env::disk_memory::MemoryDisk;
use purlin_base::env::rng::Seeded;
use purlin_base::protocol::records::{BatchBuilder, Compression, ControlKind, ControlRecord};
use purlin_base::types::{
    LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs, TopicId,
};
use purlin_storage::compact::{CompactTarget, CompactionLimits, Expiry, compact};
use purlin_storage::{
    AppendError, Error, Log, LogConfig, OpenHints, Origin, RecoveryReport, SharedBounds,
    SharedResources,
};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

const START_MS: i64 = 1_700_000_000_000;
/// Producers with idempotence alone, and those with transactions, by id.
pub const PLAIN_PRODUCERS: i64 = 2;
const PRODUCERS: i64 = 4;

/// One record, or one marker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub key: String,
    /// None for a tombstone.
    pub value: Option<String>,
    pub time: TimestampMs,
    pub epoch: LeaderEpoch,
    /// The producer of a transactional record or of a marker.
    pub transactional: Option<i64>,
    /// What a marker says.
    pub marker: Option<ControlKind>,
}

/// One batch of an idempotent producer.
#[derive(Debug, Clone)]
pub struct Sent {
    pub producer: i64,
    pub first_sequence: i32,
    pub base: Offset,
    pub last: Offset,
    pub bytes: Bytes,
    /// Compaction may have forgotten it: it was not among the last five.
    pub forgotten: bool,
}

pub struct World {
    pub disk: MemoryDisk,
    pub clock: ManualClock,
    pub config: LogConfig,
    pub log: Option<Log>,
    /// Everything that the log may hold, by offset.
    pub history: BTreeMap<Offset, Entry>,
    /// First and last offset of every batch.
    batches: BTreeMap<Offset, Offset>,
    pub sent: Vec<Sent>,
    pub start: Offset,
    pub end: Offset,
    /// What a flush promised to keep; also the high watermark.
    pub promised: Offset,
    /// No round has looked at this offset or later ones.
    pub untouched_from: Offset,
    /// The high watermark of the last round: nothing below is ever cut.
    committed: Offset,
    /// When a tombstone was first compacted.
    pub seen_first: BTreeMap<Offset, TimestampMs>,
    /// Whether all keys fit into memory.
    pub keys_fit: bool,
    compacted_checkpoint: Option<Offset>,
    flushed_checkpoint: Option<Offset>,
    log_start_checkpoint: Option<Offset>,
    epoch: LeaderEpoch,
    pub rng: Seeded,
    serial: u64,
    is_dead: bool,
}

impl World {
    pub fn new(seed: u64) -> Self {
        let mut rng = Seeded::new(seed);
        let disk = MemoryDisk::new();
        disk.create_dir_all(Path::new("/data")).expect("make");
        disk.sync_dir(Path::new("/")).expect("sync");
        let config = LogConfig {
            segment_bytes: [500, 1_200, 3_000][rng.below(3) as usize],
            index_interval_bytes: [0, 200][rng.below(2) as usize],
            segment_roll_ms: if rng.chance(20) { 3_000 } else { i64::MAX },
            timestamp_after_ms_max: i64::MAX,
            compact: true,
            delete: rng.chance(20),
            delete_retention_ms: [0, 2_000, 20_000][rng.below(3) as usize],
            compaction_lag_ms_min: if rng.chance(15) { 1_500 } else { 0 },
            ..LogConfig::default()
        };
        Self {
            disk,
            clock: ManualClock::at(TimestampMs(START_MS)),
            config,
            log: None,
            history: BTreeMap::new(),
            batches: BTreeMap::new(),
            sent: Vec::new(),
            start: Offset::ZERO,
            end: Offset::ZERO,
            promised: Offset::ZERO,
            untouched_from: Offset::ZERO,
            committed: Offset::ZERO,
            seen_first: BTreeMap::new(),
            keys_fit: rng.chance(60),
            compacted_checkpoint: None,
            flushed_checkpoint: None,
            log_start_checkpoint: None,
            epoch: LeaderEpoch(0),
            rng,
            serial: 0,
            is_dead: false,
        }
    }

    /// Opens the log. An error can only come from a power cut.
    pub fn open(&mut self, clean: bool) -> Result<RecoveryReport, Error> {
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let clock: Arc<dyn Clock> = Arc::new(self.clock.clone());
        let bounds = SharedBounds {
            open_files_max: 3,
            tail_bytes_max: 300,
            page_window_bytes: 20_000,
            reserve_bytes: 0,
        };
        let hints = OpenHints {
            topic_id: Some(TopicId([9; 16])),
            flushed_checkpoint: self.flushed_checkpoint,
            log_start_checkpoint: self.log_start_checkpoint,
            clean_shutdown: clean,
            shared: Some(SharedResources::with_bounds(
                Arc::clone(&disk),
                Path::new("/data"),
                bounds,
            )),
            ..OpenHints::default()
        };
        let dir = Path::new("/data/t-0");
        let (mut log, report) = Log::open(disk, dir, self.config.clone(), clock, hints)?;
        if let Some(offset) = self.compacted_checkpoint {
            log.restore_compacted_offset(offset);
        }
        self.log = Some(log);
        Ok(report)
    }

    pub fn log(&mut self) -> &mut Log {
        self.log.as_mut().expect("the log is open")
    }

    fn trace(&self, what: &str) {
        if std::env::var_os("PURLIN_TRACE").is_some() {
            let compacted = self.log.as_ref().map(|log| log.compaction_progress().upto());
            eprintln!(
                "{what}: log {} to {}, {} promised, compacted to {compacted:?}",
                self.start, self.end, self.promised
            );
        }
    }

    /// Some errors of the disk cost a hint alone, and are told to nobody.
    pub fn has_power(&self) -> bool {
        self.disk.exists(Path::new("/data")).is_ok()
    }

    /// One random operation. False when the disk failed.
    pub fn step(&mut self) -> bool {
        self.act() && self.has_power()
    }

    fn act(&mut self) -> bool {
        self.clock.advance(self.rng.below(600) as i64);
        let roll = self.rng.below(100);
        self.trace(&format!("{roll}"));
        match roll {
            0..=24 => self.append(None),
            25..=34 => {
                let id = self.rng.below(PLAIN_PRODUCERS as u64) as i64;
                self.append(Some(id))
            }
            35..=49 => self.transact(),
            50..=64 => self.flush(),
            65..=84 => self.compact(),
            85..=87 => self.truncate(),
            88..=89 => self.raise_start(),
            90 => self.retain(),
            91..=93 => {
                let written =
                    !self.rng.chance(50) || self.log().checkpointer().checkpoint().is_ok();
                self.remember();
                written
            }
            94 => {
                self.epoch = self.epoch.next();
                let (epoch, end) = (self.epoch, self.end);
                self.log().epochs_mut().assign(epoch, end);
                true
            }
            95..=96 => self.restart(),
            _ => {
                self.check();
                true
            }
        }
    }

    /// What the node's checkpoint files say.
    fn remember(&mut self) {
        let log = self.log.as_ref().expect("open");
        self.flushed_checkpoint = Some(log.durability().recovery_point());
        self.log_start_checkpoint = Some(self.start);
        self.compacted_checkpoint = Some(log.compaction_progress().upto());
    }

    fn next_sequence(&self, id: i64) -> i32 {
        let last = self.sent.iter().rev().find(|sent| sent.producer == id);
        last.map_or(0, |sent| sent.first_sequence + sent.last.since(sent.base) as i32 + 1)
    }

    /// A few records of random keys, from a producer or from nobody.
    fn append(&mut self, producer: Option<i64>) -> bool {
        let codec = match self.rng.below(12) {
            0 => Compression::Gzip,
            1 => Compression::Lz4,
            2 => Compression::Zstd,
            _ => Compression::None,
        };
        let mut builder = BatchBuilder::new(codec);
        let transactional = producer.filter(|id| *id >= PLAIN_PRODUCERS);
        let base = self.end;
        let count = 1 + self.rng.below(4) as i64;
        for delta in 0..count {
            self.serial += 1;
            let key = format!("key-{}", self.rng.below(9));
            let filler = "x".repeat(self.rng.below(40) as usize);
            let value = (!self.rng.chance(18)).then(|| format!("{}-{filler}", self.serial));
            let time = self.clock.now().0 + self.rng.below(3_000) as i64 - 1_500;
            let time = TimestampMs(time);
            let bytes = value.as_deref().map(str::as_bytes);
            builder.append(time, Some(key.as_bytes()), bytes, &[]);
            let epoch = self.epoch;
            let entry = Entry { key, value, time, epoch, transactional, marker: None };
            self.history.insert(base.plus(delta), entry);
        }
        let last = base.plus(count - 1);
        if let Some(id) = producer {
            let sequence = self.next_sequence(id);
            builder.set_producer(ProducerId(id), ProducerEpoch(0), Sequence(sequence));
            builder.set_transactional(transactional.is_some());
            let sent = Sent {
                producer: id,
                first_sequence: sequence,
                base,
                last,
                bytes: builder.clone().build(),
                forgotten: false,
            };
            self.sent.push(sent);
        }
        self.append_bytes(builder.build(), base, last, Origin::Client)
    }

    fn append_bytes(&mut self, bytes: Bytes, base: Offset, last: Offset, origin: Origin) -> bool {
        self.batches.insert(base, last);
        self.end = last.next();
        let epoch = self.epoch;
        match self.log().append_as_leader(bytes, epoch, origin) {
            Ok(appended) => {
                assert!(!appended.duplicate);
                assert_eq!((appended.base_offset, appended.last_offset), (base, last));
                true
            }
            Err(AppendError::Failed(_)) => false,
            Err(error) => panic!("refused: {error}"),
        }
    }

    /// Whether a producer has written since its last marker.
    fn is_in_transaction(&self, id: i64) -> bool {
        let last = self.history.values().rev().find(|entry| entry.transactional == Some(id));
        last.is_some_and(|entry| entry.marker.is_none())
    }

    /// Goes on with a transaction, or ends it.
    fn transact(&mut self) -> bool {
        let id = PLAIN_PRODUCERS + self.rng.below((PRODUCERS - PLAIN_PRODUCERS) as u64) as i64;
        if !self.is_in_transaction(id) || self.rng.chance(40) {
            return self.append(Some(id));
        }
        let kind = if self.rng.chance(40) { ControlKind::Abort } else { ControlKind::Commit };
        let marker = ControlRecord { kind, coordinator_epoch: 0 };
        let (time, base) = (self.clock.now(), self.end);
        let mut builder = BatchBuilder::new(Compression::None);
        builder.append(time, Some(&marker.key()), Some(&marker.value()), &[]);
        builder.set_producer(ProducerId(id), ProducerEpoch(0), Sequence::NONE);
        builder.set_transactional(true);
        builder.set_control(true);
        let entry = Entry {
            key: String::new(),
            value: None,
            time,
            epoch: self.epoch,
            transactional: Some(id),
            marker: Some(kind),
        };
        self.history.insert(base, entry);
        self.append_bytes(builder.build(), base, base, Origin::Coordinator)
    }

    fn flush(&mut self) -> bool {
        let Some(job) = self.log().flushing().start_flush() else {
            return self.log().failure().is_none();
        };
        let result = job.run();
        match self.log().flushing().finish_flush(job, result) {
            Ok(flushed) => {
                self.promised = self.promised.max(flushed);
                true
            }
            Err(_) => false,
        }
    }

    fn stable(&mut self) -> Offset {
        let promised = self.promised;
        self.log().last_stable_offset(promised)
    }

    fn compact(&mut self) -> bool {
        let stable = self.stable();
        self.untouched_from = self.untouched_from.max(stable);
        self.committed = self.committed.max(self.promised);
        let now = self.clock.now();
        for (offset, entry) in self.history.range(..stable) {
            if entry.value.is_none() {
                self.seen_first.entry(*offset).or_insert(now);
            }
        }
        for id in 0..PRODUCERS {
            let mine = self.sent.iter_mut().rev().filter(|sent| sent.producer == id);
            mine.skip(5).for_each(|sent| sent.forgotten = true);
        }
        // Seven keys at a time, or all.
        let keys_bytes_max = if self.keys_fit { 1 << 20 } else { 8 * 38 };
        let limits = CompactionLimits { stable, keys_bytes_max };
        let target = Busy { steps: RefCell::new(0), world: RefCell::new(self) };
        let done = compact(&target, &limits, Expiry::Below(Offset(i64::MAX)), &mut |_| true);
        self.trace(&format!("compacted: {done:?}"));
        match done {
            Ok(Some(done)) => {
                assert!(done.upto <= stable);
                self.check_unique();
                !self.is_dead
            }
            Ok(None) | Err(Error::Moved) => !self.is_dead,
            Err(error) => {
                // Nothing but the power can have failed.
                assert!(!matches!(error, Error::Corrupt { .. }), "{error}");
                false
            }
        }
    }

    /// What others do to the log between two steps of a compaction.
    fn interfere(&mut self) {
        if self.is_dead || self.log.is_none() || !self.rng.chance(12) {
            return;
        }
        let roll = self.rng.below(100);
        self.trace(&format!("meanwhile {roll}"));
        let alive = match roll {
            0..=49 => self.append(None),
            50..=69 => self.flush(),
            70..=79 => self.truncate(),
            80..=89 => self.raise_start(),
            90..=94 => self.retain(),
            _ => self.restart(),
        };
        self.is_dead = !alive;
    }

    /// Cuts the log where a leader may ask for it: nowhere below the high watermark, and so never
    /// where it was compacted.
    fn truncate(&mut self) -> bool {
        let bases: Vec<Offset> =
            self.batches.range(self.committed..).map(|(base, _)| *base).rev().take(6).collect();
        let Some(to) = bases.get(self.rng.below(bases.len() as u64) as usize).copied() else {
            return true;
        };
        if to < self.start {
            return true;
        }
        self.promised = self.promised.min(to);
        let done = self.log().truncate_to(to).is_ok();
        if done {
            assert_eq!(self.log().log_end_offset(), to);
            self.settle_end(to);
        }
        done
    }

    fn settle_end(&mut self, end: Offset) {
        self.end = end;
        self.history.retain(|offset, _| *offset < end);
        self.batches.retain(|base, _| *base < end);
        self.sent.retain(|sent| sent.last < end);
        self.seen_first.retain(|offset, _| *offset < end);
        self.promised = self.promised.min(end);
        self.untouched_from = self.untouched_from.min(end);
        self.committed = self.committed.min(end);
        let lower = |checkpoint: &mut Option<Offset>| {
            *checkpoint = checkpoint.map(|offset| offset.min(end));
        };
        lower(&mut self.flushed_checkpoint);
        lower(&mut self.compacted_checkpoint);
        self.epoch = self.epoch.next();
    }

    fn raise_start(&mut self) -> bool {
        let stable = self.stable();
        let span = stable.since(self.start).clamp(0, 10) as u64;
        let to = self.start.plus(self.rng.below(span + 1) as i64);
        self.start = self.start.max(to);
        self.log().raise_log_start(to).is_ok()
    }

    fn retain(&mut self) -> bool {
        let (now, high_watermark) = (self.clock.now(), self.promised);
        let mut config = self.config.clone();
        config.retention_bytes = 4_000;
        self.log().set_config(config);
        let done = crate::log_world::retain(self.log(), now, high_watermark).is_ok();
        let config = self.config.clone();
        self.log().set_config(config);
        let start = self.log().log_start_offset();
        assert!(start == self.start || self.config.delete, "compacted records do not grow old");
        self.start = start;
        done
    }

    fn restart(&mut self) -> bool {
        let log = self.log.take().expect("open");
        let compacted = log.compaction_progress().upto();
        let clean = self.rng.chance(60);
        if clean {
            match log.close() {
                Ok(end) => assert_eq!(end, self.end),
                Err(_) => return false,
            }
            self.promised = self.end;
            self.flushed_checkpoint = Some(self.end);
            self.compacted_checkpoint = Some(compacted);
            // What a clean stop left needs no sync any more.
            self.disk.crash(self.rng.next_u64());
        } else {
            // The process died, the machine did not: every byte that was written is there.
            drop(log);
        }
        self.log_start_checkpoint = Some(self.start);
        // A round that was about to replace a segment leaves its mark, and the start looks there.
        let names = self.disk.list(Path::new("/data/t-0")).unwrap_or_default();
        let expects_scan = !clean || names.iter().any(|entry| entry.name.ends_with(".swap"));
        match self.open(clean) {
            Ok(report) => assert!(expects_scan || report.scanned_bytes == 0, "{report:?}"),
            Err(_) => return false,
        }
        self.promised = self.end;
        assert_eq!(self.log().log_end_offset(), self.end);
        assert_eq!(self.log().log_start_offset(), self.start);
        self.check();
        true
    }

    /// The power is cut, and the log opened again.
    pub fn crash(&mut self, seed: u64) {
        self.log = None;
        self.is_dead = false;
        self.disk.crash(seed);
        let report = self.open(false).expect("a log opens after every crash");
        assert_eq!(report.corrupt_batches, 0);
        let (start, end) = (self.log().log_start_offset(), self.log().log_end_offset());
        self.trace(&format!("crashed, {start} to {end} are left: {report:?}"));
        assert!(end >= self.promised, "{} was flushed, {end} is left", self.promised);
        assert!(end <= self.end && start <= self.start);
        self.start = start;
        self.settle_end(end);
        self.promised = end;
        self.check();
        self.check_retries();
    }
}

/// The log under compaction, with others at work between its steps.
struct Busy<'a> {
    steps: RefCell<u64>,
    world: RefCell<&'a mut World>,
}

impl CompactTarget for Busy<'_> {
    fn with_log<T>(&self, step: impl FnOnce(&mut Log) -> T) -> Option<T> {
        let mut world = self.world.borrow_mut();
        *self.steps.borrow_mut() += 1;
        if *self.steps.borrow() > 1 {
            world.interfere();
        }
        world.log.as_mut().map(step)
    }
}
