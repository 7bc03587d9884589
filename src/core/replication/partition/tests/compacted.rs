//! Compacted partitions, as readers, followers and DeleteRecords meet them.

use super::*;
use purlin_base::protocol::records::{BatchHeader, pack_records};
use purlin_storage::compact::{CompactionStats, Expiry};

pub(super) fn compacted() -> LogConfig {
    LogConfig {
        segment_bytes: 200,
        compact: true,
        delete: false,
        delete_retention_ms: 0,
        ..LogConfig::default()
    }
}

pub(super) fn keyed(producer: Option<(i64, i32)>, key: &str, value: Option<&str>) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    if let Some((id, sequence)) = producer {
        builder.set_producer(ProducerId(id), ProducerEpoch(0), Sequence(sequence));
    }
    builder.append(NOW, Some(key.as_bytes()), value.map(str::as_bytes), &[]);
    builder.build()
}

impl Fixture {
    pub(super) fn append_and_commit(&self, batch: Bytes) {
        self.partition.append(batch, Acks::Leader).expect("appended");
        self.flusher.flush_waiting();
    }

    fn compact(&self, pace: &mut dyn FnMut(u64) -> bool) -> Result<Option<CompactionStats>, Error> {
        self.partition.compaction().compact_below(None, 1 << 16, Expiry::Deferred, pace)
    }

    pub(super) fn copy(&self, epoch: i32, records: &[Bytes], high_watermark: i64) {
        let position = self.partition.following().fetch_position().expect("follows");
        let response = LeaderResponse::Records {
            high_watermark: Offset(high_watermark),
            log_start: Offset::ZERO,
            records: Bytes::from(records.concat()),
        };
        let applied = self.partition.following().append_from_leader(
            LeaderEpoch(epoch),
            position.end,
            response,
        );
        assert!(matches!(applied, Ok(Applied::Records { .. })), "{applied:?}");
        self.flusher.flush_waiting();
    }

    async fn records_from(&self, offset: i64, bytes_max: usize) -> Vec<(i64, i32)> {
        let request = ReadRequest { bytes_max, ..request(offset) };
        let response = self.partition.reads().read_from_any(request).expect("in range");
        let bytes = self.partition.reads().load(response.records).await.expect("undamaged");
        let batches = BatchIter::new(&bytes).map(|batch| batch.expect("whole").0);
        batches.map(|header| (header.base_offset.0, header.record_count)).collect()
    }
}

/// Offset and record count of what a read has to give: never does it end on a batch without records
/// while records follow, since kafkajs and older releases of Sarama would not get past it.
#[tokio::test]
async fn trap_5_empty_batches_never_end_an_answer() {
    let fixture = Fixture::led();
    fixture.partition.configure(compacted(), Settings::default());
    for sequence in 0..5 {
        fixture.append_and_commit(keyed(Some((9, sequence)), "a", Some("old")));
    }
    fixture.append_and_commit(keyed(None, "b", Some("value")));
    fixture.append_and_commit(keyed(None, "a", Some("new")));
    for _ in 0..4 {
        fixture.append_and_commit(keyed(None, "c", Some("a later segment")));
    }
    let due = fixture.partition.compaction().due().expect("looks").expect("dirty");
    assert!(due.ratio() > 0.9);
    let done = fixture.compact(&mut |_| true).expect("compacts");
    assert!(done.expect("something").records_removed >= 5);

    // Opened anew, so that nothing comes from the tail cache.
    let again = Fixture::on(fixture.disk.clone(), None);
    again.lead(4);
    again.flusher.flush_waiting();
    let all = again.records_from(0, 1 << 20).await;
    assert!(all.last().expect("records").1 > 0, "{all:?}");
    for offset in 0..=5 {
        let first = again.records_from(offset, 1).await;
        assert_eq!(first, [(5, 1)], "from {offset}, one batch at a time");
    }
}

/// A batch that holds offsets and an epoch alone.
fn without_records(base: i64, last: i64, epoch: i32) -> Bytes {
    let batch = keyed(None, "gone", None);
    let header = BatchHeader {
        base_offset: Offset(base),
        last_offset_delta: i32::try_from(last - base).expect("small"),
        leader_epoch: LeaderEpoch(epoch),
        record_count: 0,
        ..BatchHeader::parse(&batch).expect("a batch")
    };
    Bytes::from(pack_records(&header, &[]).expect("small"))
}

pub(super) fn stamped(base: i64, epoch: i32) -> Bytes {
    let mut batch = keyed(None, "key", Some("value")).to_vec();
    BatchHeader::stamp(&mut batch, Offset(base), LeaderEpoch(epoch));
    Bytes::from(batch)
}

/// A follower copies gaps and batches without records as they are, and serves readers past them,
/// from memory as from the disk. At the end of the log such a batch is all there is to send: it
/// takes readers to the end.
#[tokio::test]
async fn followers_copy_gaps_and_lead_readers_past_them() {
    let fixture = Fixture::idle();
    fixture.follow(2, 5);
    fixture.copy(5, &[without_records(0, 9, 3), stamped(20, 3), without_records(30, 39, 5)], 40);
    let position = fixture.partition.following().fetch_position().expect("follows");
    assert_eq!((position.end, position.last_epoch), (Offset(40), LeaderEpoch(5)));
    assert_eq!(fixture.records_from(0, 1 << 20).await, [(20, 1)]);
    assert_eq!(fixture.records_from(4, 1).await, [(20, 1)]);
    assert_eq!(fixture.records_from(15, 1).await, [(20, 1)], "from within a gap");
    assert_eq!(fixture.records_from(21, 1 << 20).await, [(30, 0)], "the end is near");
    assert_eq!(fixture.records_from(40, 1 << 20).await, []);
    let epochs = |requested| {
        let found =
            fixture.partition.lookups().epoch_end_offset_from_any(NO_CHECK, LeaderEpoch(requested));
        found.map(|(epoch, end)| (epoch.0, end.0)).expect("open")
    };
    assert_eq!((epochs(3), epochs(4), epochs(5)), ((3, 30), (3, 30), (5, 40)));
}

/// A replica that is truncated below what it has compacted cannot know which records it lacks:
/// those that the truncated records superseded. It copies everything anew.
#[test]
fn a_cut_below_what_was_compacted_begins_anew() {
    let fixture = Fixture::led();
    fixture.partition.configure(compacted(), Settings::default());
    fixture.append_and_commit(keyed(None, "a", Some("old")));
    for _ in 0..6 {
        fixture.append_and_commit(keyed(None, "a", Some("overtakes the first")));
    }
    fixture.compact(&mut |_| true).expect("compacts").expect("something");
    let compacted = fixture.partition.compaction().compacted_offset().expect("open");
    assert!(compacted > Offset(2));
    fixture.follow(2, 5);
    // The new leader has two records of epoch 3, and its own: an unclean election.
    let position = fixture.partition.following().fetch_position().expect("follows");
    let response = LeaderResponse::Diverging {
        epoch: LeaderEpoch(3),
        end: Offset(2),
        log_start: Offset::ZERO,
    };
    let applied =
        fixture.partition.following().append_from_leader(LeaderEpoch(5), position.end, response);
    assert!(matches!(applied, Ok(Applied::Truncated)), "{applied:?}");
    let position = fixture.partition.following().fetch_position().expect("follows");
    assert_eq!(position.end, Offset::ZERO, "its first record is gone, and the leader has it");
}

#[test]
fn records_of_a_topic_that_is_only_compacted_are_not_deleted() {
    let fixture = Fixture::led();
    fixture.partition.configure(compacted(), Settings::default());
    fixture.append_and_commit(keyed(None, "a", Some("1")));
    let refused = fixture.delete_records(1);
    assert!(matches!(refused, Err(Error::NotDeletable(_))), "{refused:?}");
    let both = LogConfig { delete: true, ..compacted() };
    fixture.partition.configure(both, Settings::default());
    assert_eq!(fixture.delete_records(1).expect("deleted"), Offset(1));
}

#[test]
fn a_partition_that_ends_during_a_round_ends_the_round() {
    let fixture = Fixture::led();
    fixture.partition.configure(compacted(), Settings::default());
    for _ in 0..8 {
        fixture.append_and_commit(keyed(None, "a", Some(&"x".repeat(60))));
    }
    let refused = fixture.compact(&mut |_| false).expect("no error");
    // So little is read that nobody is asked.
    assert!(refused.is_some());
    fixture.partition.close().expect("closes");
    assert_eq!(fixture.compact(&mut |_| true).expect("no error"), None);
    assert_eq!(fixture.partition.compaction().due().expect("no error"), None);
}
