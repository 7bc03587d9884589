//! A leader whose log queues its appends.

use super::*;
use purlin_base::types::mutant::Mutant;

fn staging() -> Fixture {
    let fixture = Fixture::logged();
    fixture.lead(3);
    fixture.flusher.flush_waiting();
    fixture
}

fn one_record() -> Bytes {
    let mut batch = BatchBuilder::new(Compression::None);
    batch.append(NOW, None, Some(b"value"), &[]);
    batch.build()
}

fn batches_in_file(fixture: &Fixture) -> usize {
    let file = fixture.disk.open(Path::new("/d/t-0/00000000000000000000.log"), OpenMode::Read);
    file.and_then(|file| file.len()).expect("a length") as usize / one_record().len()
}

#[test]
fn no_response_precedes_the_write_to_the_kernel() {
    let written = || {
        let fixture = staging();
        [Acks::All, Acks::Leader, Acks::All, Acks::None].map(|acks| {
            fixture.partition.append(one_record(), acks).expect("append");
            batches_in_file(&fixture)
        })
    };
    assert_eq!(written(), [0, 2, 2, 4]);
    assert_eq!(Mutant::StagedAcknowledged.with(written), [0; 4]);
}

#[test]
fn a_batch_that_cannot_be_written_is_not_acknowledged() {
    let fixture = staging();
    fixture.disk.fail(OpKind::Write, ".log", 0, io::ErrorKind::Other);
    let appended = fixture.partition.append(one_record(), Acks::Leader);
    assert!(matches!(appended, Err(Error::Storage(_))), "{appended:?}");

    let fixture = staging();
    let mut group = Group::default();
    group.append(&fixture.partition, one_record().into(), Acks::All, None).expect("append");
    fixture.disk.fail(OpKind::Write, ".log", 0, io::ErrorKind::Other);
    fixture.partition.configure(
        LogConfig { write_caching: true, ..LogConfig::default() },
        Settings { write_caching: true, ..Settings::default() },
    );
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let outcomes = runtime.expect("a runtime").block_on(group.commit(far_future()));
    let outcome: Result<(), _> = outcomes.collect();
    assert!(matches!(outcome, Err(Error::Storage(_))), "{outcome:?}");
}

/// A hung write must hold up no other task of the worker.
#[test]
fn an_append_hands_its_worker_over_before_any_use_of_the_disk() {
    let fixture = staging();
    let config =
        LogConfig { segment_bytes: 20_000, index_interval_bytes: 0, ..LogConfig::default() };
    fixture.partition.configure(config, Settings::default());
    let mut handovers = 0;
    for number in 0..1000 {
        let acks = if number % 100 == 99 { Acks::Leader } else { Acks::All };
        let before = fixture.disk.changes();
        spawn::as_worker(true, || fixture.partition.append(one_record(), acks)).expect("append");
        handovers += usize::from(fixture.disk.changes() > before);
        if number % 10 == 0 {
            fixture.flusher.flush_waiting();
        }
    }
    assert!((10..100).contains(&handovers), "{handovers} appends wrote");
}

fn far_future() -> tokio::time::Instant {
    tokio::time::Instant::now() + Duration::from_secs(60)
}
