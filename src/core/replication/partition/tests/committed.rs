//! `read_committed` in every role, and reads of the committed prefix without a quorum.

use super::*;

const COMMITTED: Isolation = Isolation::ReadCommitted;
const LATER: TimestampMs = TimestampMs(NOW.0 + 1_000);

impl Fixture {
    /// A plain record at offset 0, and producer 9's open transaction at offset 1, written `LATER`.
    fn with_open_transaction() -> Self {
        let fixture = Self::led();
        fixture.append(Acks::Leader, &["plain"]).expect("appended");
        let mut open = BatchBuilder::new(Compression::None);
        open.set_producer(ProducerId(9), ProducerEpoch(0), Sequence(0));
        open.set_transactional(true);
        open.append(LATER, None, Some(b"open"), &[]);
        fixture.append_as_coordinator(open.build());
        fixture.flusher.flush_waiting();
        fixture
    }

    fn append_as_coordinator(&self, batch: Bytes) {
        self.partition.append_from(batch, Acks::Leader, Origin::Coordinator).expect("appended");
    }

    /// The offset after the records of a read.
    async fn end_of(&self, read: Result<ReadResult, Error>) -> Option<Offset> {
        next_offset(
            &self.partition.reads().load(read.expect("reads").records).await.expect("loads"),
        )
    }
}

fn committed(offset: i64) -> ReadRequest {
    ReadRequest { isolation: COMMITTED, ..request(offset) }
}

#[tokio::test]
async fn transactions_scenario_18_an_unreplicated_marker_releases_nothing() {
    let fixture = Fixture::with_open_transaction();
    fixture.append_as_coordinator(marker(ControlKind::Commit));
    let partition = &fixture.partition;
    assert_eq!(fixture.end_of(partition.reads().read(committed(0))).await, Some(Offset(1)));
    fixture.follow(2, 4);
    assert_eq!(
        fixture.end_of(partition.reads().read_from_any(committed(0))).await,
        Some(Offset(1))
    );
    assert_eq!(
        fixture.end_of(partition.reads().read_committed_prefix(committed(0))).await,
        Some(Offset(1))
    );
    assert_eq!(
        fixture.end_of(partition.reads().read_committed_prefix(request(0))).await,
        Some(Offset(2))
    );
}

#[tokio::test]
async fn transactions_scenario_19_an_abort_wakes_a_fetch_and_is_listed() {
    let fixture = Fixture::with_open_transaction();
    let partition = &fixture.partition;
    let wake = Arc::new(Notify::new());
    assert!(partition.reads().read(committed(1)).expect("reads").records.is_empty());
    let _watch = partition.watch(Arc::clone(&wake));
    fixture.append_as_coordinator(marker(ControlKind::Abort));
    fixture.flusher.flush_waiting();
    assert!(!waits(&mut Box::pin(wake.notified())).await);
    let listed = Some(vec![(ProducerId(9), Offset(1))]);
    assert_eq!(partition.reads().read(committed(1)).expect("reads").aborted, listed);
    fixture.follow(2, 4);
    assert_eq!(partition.reads().read_from_any(committed(1)).expect("reads").aborted, listed);
    assert_eq!(
        partition.reads().read_committed_prefix(committed(1)).expect("reads").aborted,
        listed
    );
}

#[tokio::test]
async fn transactions_scenario_20_a_lookup_by_time_stops_at_the_last_stable_offset() {
    let fixture = Fixture::with_open_transaction();
    let partition = &fixture.partition;
    let spec = OffsetSpec::Timestamp(LATER);
    let found = async |spec, isolation| {
        partition.lookups().list_offset(spec, isolation, NO_CHECK).await.expect("listed").offset
    };
    assert_eq!(found(spec, Isolation::ReadUncommitted).await, Offset(1));
    assert_eq!(found(spec, COMMITTED).await, Offset::NONE);
    assert_eq!(found(OffsetSpec::MaxTimestamp, COMMITTED).await, Offset(0));
    let without_quorum = partition.lookups().list_known_offset(spec, COMMITTED).await;
    assert!(matches!(without_quorum, Err(Error::OffsetNotAvailable)));
}

#[tokio::test]
async fn a_stored_watermark_counts_only_where_the_log_has_its_epoch() {
    let fixture = Fixture::led();
    fixture.append(Acks::All, &["a", "b"]).expect("appended");
    fixture.flusher.flush_waiting();
    fixture.append(Acks::All, &["uncommitted"]).expect("appended");
    let stored = fixture.partition.checkpoints().watermark().expect("committed records");
    assert_eq!(stored, Watermark { offset: Offset(2), epoch: LeaderEpoch(3) });
    fixture.partition.close().expect("closes");

    let reopened = Fixture::on(fixture.disk.clone(), Some(Offset(3)));
    let partition = &reopened.partition;
    partition
        .checkpoints()
        .restore_watermark(Watermark { offset: Offset(3), epoch: LeaderEpoch(2) });
    assert_eq!(reopened.end_of(partition.reads().read_committed_prefix(request(0))).await, None);
    partition.checkpoints().restore_watermark(stored);
    assert_eq!(
        reopened.end_of(partition.reads().read_committed_prefix(request(0))).await,
        Some(Offset(2))
    );
    for outside in [-1, 3, 100] {
        assert!(matches!(
            partition.reads().read_committed_prefix(request(outside)),
            Err(Error::NotLeader)
        ));
    }
    assert_eq!(partition.lookups().known_epoch_end(LeaderEpoch(3)).expect("open"), None);
}
