//! When a leader accepts idempotency keys.

use super::*;
use crate::log::KeyError;
use crate::types::idempotency::KEY_PRODUCER_MIN;
use crate::types::version::{MetadataVersion, VersionGate};

#[test]
fn keys_and_probes_need_their_metadata_version() {
    let mut log = Room::new().open();
    let gate = VersionGate::new(MetadataVersion(9));
    drop(Arc::clone(&log.dir.shared).gated(gate.clone()));
    let mut probe = BatchBuilder::new(Compression::None);
    probe.set_producer(KEY_PRODUCER_MIN, ProducerEpoch(0), Sequence(i32::MAX));
    let probe = probe.build();
    let header = BatchHeader::parse(&probe).expect("a header");
    assert_eq!(log.admit_key(&header, || Ok(())), Err(KeyError::Disabled));
    let refused = log.append_as_leader(probe.clone(), LeaderEpoch(0), Origin::Client);
    assert!(matches!(refused, Err(AppendError::InvalidRecord { .. })));

    gate.raise(MetadataVersion::LATEST);
    assert_eq!(log.admit_key(&header, || Ok(())), Ok(()));
    let response = log.append_as_leader(probe, LeaderEpoch(0), Origin::Client).expect("a probe");
    assert_eq!(response.base_offset, Offset::NONE);
}
