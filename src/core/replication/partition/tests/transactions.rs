//! Markers that land between a batch's verification and its append.

use super::*;

const PRODUCER: (ProducerId, ProducerEpoch) = (ProducerId(7), ProducerEpoch(1));

impl Fixture {
    fn guard(&self) -> TxnGuard {
        self.partition.transactions().guard(PRODUCER, Some(Sequence(0)), false).expect("leads")
    }

    fn write(&self, guard: &TxnGuard) -> Result<Appended, Error> {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.set_producer(PRODUCER.0, PRODUCER.1, Sequence(0));
        builder.set_transactional(true);
        builder.append(NOW, None, Some(b"value"), &[]);
        let batch = builder.build().into();
        Ok(Group::default().append(&self.partition, batch, Acks::All, Some(guard))?.appended)
    }

    fn abort(&self, epoch: i16, bumps_epoch: bool) {
        let producer_id = PRODUCER.0;
        let producer_epoch = ProducerEpoch(epoch);
        let marker = Marker {
            producer_id,
            producer_epoch,
            commit: false,
            coordinator_epoch: 0,
            bumps_epoch,
        };
        self.partition
            .transactions()
            .append_marker(&marker, NO_CHECK, &|_| true)
            .expect("appended");
    }
}

#[test]
fn scenario_02_an_abort_after_verification_refuses_the_batch() {
    let fixture = Fixture::led();
    let guard = fixture.guard();
    fixture.abort(1, false);
    let refused = fixture.write(&guard);
    assert!(matches!(refused, Err(Error::Append(AppendError::InvalidTransactionState(_)))));

    let guard = fixture.guard();
    fixture.abort(2, true);
    assert!(matches!(
        fixture.write(&guard),
        Err(Error::Append(AppendError::InvalidProducerEpoch(_)))
    ));
    assert_eq!(fixture.offsets().log_end, Offset(2));
}

#[test]
fn a_verification_does_not_outlive_the_leadership() {
    let fixture = Fixture::led();
    let guard = fixture.guard();
    fixture.lead(4);
    assert!(matches!(fixture.write(&guard), Err(Error::NotLeader)));
}

#[test]
fn the_previous_transactions_marker_does_not_refuse_the_next_batch() {
    let fixture = Fixture::led();
    let guard = fixture.guard();
    fixture.abort(1, true);
    assert_eq!(fixture.write(&guard).expect("appended").base_offset, Offset(1));
    assert!(fixture.guard().is_open());
}

/// How many batches a power loss leaves of a record and its abort, once both are committed.
fn kept_with_write_caching(seed: u64) -> i64 {
    let fixture = Fixture::at(MemoryDisk::new(), None, MetadataVersion::LATEST);
    fixture.disk.sync_dir(Path::new("/")).expect("the data directory is durable");
    let config = LogConfig { write_caching: true, ..LogConfig::default() };
    fixture.partition.configure(config, Settings { write_caching: true, ..Settings::default() });
    fixture.lead(3);
    fixture.flusher.flush_waiting();
    fixture.write(&fixture.guard()).expect("appended");
    assert_eq!(
        (fixture.offsets().high_watermark, fixture.offsets().flushed),
        (Offset(1), Offset(0))
    );
    fixture.abort(1, false);
    fixture.flusher.flush_waiting();
    assert_eq!(fixture.offsets().high_watermark, Offset(2));
    let disk = fixture.disk.fork();
    disk.crash(seed);
    Fixture::at(disk, None, MetadataVersion::LATEST).offsets().log_end.0
}

#[test]
fn write_caching_loses_no_committed_marker() {
    let keeps_all = || (0..20).all(|seed| kept_with_write_caching(seed) == 2);
    assert!(keeps_all());
    assert!(!purlin_base::types::mutant::Mutant::MarkersCached.with(keeps_all));
}
