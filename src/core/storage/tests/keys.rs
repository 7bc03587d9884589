//! When a leader accepts idempotency keys.

use super::*;
use purlin_base::types::idempotency::KEY_PRODUCER_MIN;

#[test]
fn a_probe_for_an_unknown_key_appends_nothing() {
    let mut log = LogFixture::new().open();
    let mut probe = BatchBuilder::new(Compression::None);
    probe.set_producer(KEY_PRODUCER_MIN, ProducerEpoch(0), Sequence(i32::MAX));
    let probe = probe.build();
    let header = BatchHeader::parse(&probe).expect("a header");
    assert_eq!(log.admit_key(&header, || Ok(())), Ok(()));
    let response = log.append_as_leader(probe, LeaderEpoch(0), Origin::Client).expect("a probe");
    assert_eq!((response.base_offset, log.log_end_offset()), (Offset::NONE, Offset::ZERO));
}
