//! `replica-checkpoint`: the checksummed counterpart of Kafka's plain-text offset checkpoints.
//!
//! The file is a value in the form of [`codec`], followed by its big-endian CRC-32C.

use purlin_base::env::disk::Disk;
use purlin_base::types::{BrokerEpoch, Offset, TopicId, TopicPartition};
use purlin_metadata::state::codec;
use purlin_storage::{read_small, replace_small};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;

const FILE: &str = "replica-checkpoint";
const VERSION: u8 = 1;

/// The file's content.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReplicaCheckpoint {
    /// The broker epoch of the process that wrote the file.
    pub(super) broker_epoch: BrokerEpoch,
    pub(super) rows: BTreeMap<TopicPartition, CheckpointRow>,
}

/// What the checkpoints say of one partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CheckpointRow {
    /// The topic's id. It is `None` if the row was read from Kafka's text checkpoints, which
    /// identify a topic only by its name.
    pub(super) topic_id: Option<TopicId>,
    /// The offset below which all records were flushed to disk (Kafka's recovery point).
    pub(super) flushed: Option<Offset>,
    pub(super) high_watermark: Option<Offset>,
    pub(super) log_start: Option<Offset>,
    /// The offset up to which the log was compacted (Kafka's cleaner checkpoint).
    pub(super) compacted: Option<Offset>,
    /// The replica lost records and has not been in sync since.
    pub(super) incomplete: bool,
}

impl ReplicaCheckpoint {
    /// Returns `None` if the file is missing, unreadable or corrupt.
    pub(super) fn read(disk: &dyn Disk, logs_dir: &Path) -> Option<Self> {
        let path = logs_dir.join(FILE);
        let bytes = read_small(disk, &path).transpose()?;
        let checked = bytes.ok().and_then(|bytes| decode(&bytes));
        if checked.is_none() {
            purlin_base::error!(file = %path.display(), "corrupt or unreadable; cross-checking the text checkpoints instead");
        }
        checked
    }

    pub(super) fn write(
        &self,
        disk: &dyn Disk,
        logs_dir: &Path,
    ) -> Result<(), purlin_storage::Error> {
        let path = logs_dir.join(FILE);
        replace_small(disk, &path, &encode(self))
            .map_err(|source| purlin_storage::Error::Io { path, source })
    }
}

/// Encodes `value` and appends the checksum.
pub(super) fn encode(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = codec::encode(VERSION, value);
    bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
    bytes
}

/// Reverses `encode`. Returns `None` if the checksum is wrong or the value cannot be decoded.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let (body, crc) = bytes.split_last_chunk()?;
    (crc32c::crc32c(body) == u32::from_be_bytes(*crc)).then(|| codec::decode(VERSION, body).ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_stable_and_every_flip_or_truncation_is_detected() {
        let row = CheckpointRow {
            flushed: Some(Offset(5)),
            incomplete: true,
            ..CheckpointRow::default()
        };
        let rows = BTreeMap::from([(TopicPartition::parse("t-1").expect("valid"), row)]);
        let checked = ReplicaCheckpoint { broker_epoch: BrokerEpoch(7), rows };
        let bytes = encode(&checked);
        assert_eq!(bytes[..bytes.len() - 4], [1, 14, 1, 1, b't', 2, 0, 1, 10, 0, 0, 0, 1]);
        assert_eq!(decode::<ReplicaCheckpoint>(&bytes), Some(checked));
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode::<ReplicaCheckpoint>(&flipped), None, "bit {bit}");
            assert_eq!(decode::<ReplicaCheckpoint>(&bytes[..bit / 8]), None);
        }
    }
}
