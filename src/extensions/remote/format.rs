//! Names and encodings in the bucket of tiered storage
//! (docs/contributing/FORMAT.md#the-remote-tier). The order of the structs' fields is part of the
//! stored format.
//!
//! A *block* is a run of record batches in an object. A partition's *manifest* lists its newer
//! blocks directly, and refers to *index pages* that list the older blocks. Each new manifest has a
//! higher *generation*. A *head* is an object that points to a committed manifest, and a *retired*
//! head points to the last manifest before records were dropped.

use bytes::Bytes;
use purlin_base::binary::{self, VARINT};
use purlin_base::types::tier::{ObjectId, Pointer};
use purlin_base::types::{
    ClusterId, LeaderEpoch, Offset, PartitionId, PartitionIndex, ProducerEpoch, ProducerId,
    TimestampMs, TopicId,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The magic number, whose last byte is the format's version.
const MAGIC: &[u8; 4] = b"PRT\x01";

/// Encodes a value between the magic number and a checksum.
pub fn seal<T: Serialize>(value: &T) -> Bytes {
    let mut bytes = MAGIC.to_vec();
    binary::append(&mut bytes, value, VARINT);
    bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
    bytes.into()
}

/// Decodes a sealed value. Returns `None` unless [`seal`] wrote exactly these bytes.
pub fn unseal<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let (covered, crc) = bytes.split_last_chunk()?;
    let body = covered.strip_prefix(MAGIC)?;
    (crc32c::crc32c(covered) == u32::from_be_bytes(*crc)).then_some(())?;
    binary::decode(body, VARINT).ok()
}

/// Whether `bytes` begin with the magic number.
pub(super) fn is_sealed(bytes: &[u8]) -> bool {
    bytes.starts_with(MAGIC)
}

/// The sealed value that `bytes` begin with, and its length.
pub(super) fn unseal_first<T: DeserializeOwned + Serialize>(bytes: &[u8]) -> Option<(T, usize)> {
    let value: T = binary::decode_first(bytes.strip_prefix(MAGIC)?, VARINT).ok()?;
    let sealed = seal(&value);
    bytes.starts_with(&sealed).then_some((value, sealed.len()))
}

/// Where a topic's objects are: the bucket, and the cluster and topic ids in their names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Home {
    /// The bucket's URL. `None` means the bucket of the manifest or page that names this home, so
    /// that a bucket can be moved.
    pub url: Option<String>,
    pub cluster: ClusterId,
    pub topic: TopicId,
}

impl Home {
    pub fn new(cluster: ClusterId, topic: TopicId) -> Self {
        Self { url: None, cluster, topic }
    }

    /// The directory of a partition's objects.
    pub fn objects(&self, index: PartitionIndex) -> String {
        format!("{}/topics/{}/{index}", self.cluster, self.topic)
    }

    /// The directory of a partition's heads.
    pub fn heads(&self, index: PartitionIndex) -> String {
        format!("{}/heads/{}/{index}", self.cluster, self.topic)
    }

    /// The directory of a partition's retired heads.
    pub fn retired(&self, index: PartitionIndex) -> String {
        format!("{}/retired/{}/{index}", self.cluster, self.topic)
    }

    /// The name of the head that points to the manifest of this generation.
    pub fn head(&self, index: PartitionIndex, generation: u64) -> String {
        format!("{}/{generation:020}", self.heads(index))
    }

    /// The name of the object that contains the entry's block or page.
    pub fn object(&self, index: PartitionIndex, entry: &Entry) -> String {
        self.name(index, entry.object, entry.is_block())
    }

    /// The name of the object `id`, which holds blocks if `has_blocks`, and otherwise an index.
    pub fn name(&self, index: PartitionIndex, id: ObjectId, has_blocks: bool) -> String {
        let ObjectId { generation, leader_epoch, nonce } = id;
        let kind = if has_blocks { "data" } else { "index" };
        format!("{}/{generation:020}-{leader_epoch}-{nonce:016x}.{kind}", self.objects(index))
    }
}

/// The inverse of [`Home::object`].
pub fn object_id(name: &str) -> Option<ObjectId> {
    let file = name.rsplit('/').next()?;
    let stem = file.strip_suffix(".data").or_else(|| file.strip_suffix(".index"))?;
    let mut parts = stem.splitn(3, '-');
    Some(ObjectId {
        generation: parts.next()?.parse().ok()?,
        leader_epoch: LeaderEpoch(parts.next()?.parse().ok()?),
        nonce: u64::from_str_radix(parts.next()?, 16).ok()?,
    })
}

/// The inverse of [`Home::head`].
pub fn head_id(name: &str) -> Option<(PartitionId, u64)> {
    let mut parts = name.rsplit('/');
    let generation = parts.next()?.parse().ok()?;
    let index = parts.next()?.parse().ok()?;
    Some((PartitionId::new(TopicId::parse(parts.next()?)?, PartitionIndex(index)), generation))
}

/// The location and summary of a block, or of an index page with all the blocks that it lists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// 0 for a block. A page lists entries of the level below its own.
    pub level: u8,
    /// Where the object is stored. `None` means the home of the page that lists the entry.
    pub home: Option<Arc<Home>>,
    /// The object that contains the block or page.
    pub object: ObjectId,
    /// The bytes within the object, and their checksum.
    pub position: u32,
    pub length: u32,
    pub crc: u32,
    /// Whether this entry is the last in its object, so that the object expires with it.
    pub ends_object: bool,
    /// The first offset that the entry covers.
    pub start: Offset,
    /// The offset after the last one that the entry covers.
    pub end: Offset,
    /// The size of the record batches.
    pub bytes: u64,
    /// The largest timestamp, excluding those of transaction markers.
    pub max_timestamp: TimestampMs,
    /// The time from which retention counts the entry's age.
    pub newest: TimestampMs,
}

impl Entry {
    /// The entry that stands for the manifest itself.
    pub fn root(pointer: &Pointer) -> Self {
        Self {
            level: u8::MAX,
            home: None,
            object: pointer.manifest,
            position: 0,
            length: pointer.length,
            crc: pointer.crc,
            ends_object: true,
            start: pointer.first.0,
            end: pointer.end,
            bytes: pointer.bytes,
            max_timestamp: pointer.max_timestamp,
            newest: pointer.max_timestamp,
        }
    }

    pub fn is_block(&self) -> bool {
        self.level == 0
    }

    /// Fills in the entry's missing home or URL from `outer`, the home of the page that lists it,
    /// so that the entry can be used without that page.
    pub(crate) fn inherit(&mut self, outer: &Arc<Home>) {
        match &mut self.home {
            None => self.home = Some(Arc::clone(outer)),
            Some(entry_home) if entry_home.url.is_none() => {
                Arc::make_mut(entry_home).url.clone_from(&outer.url)
            }
            Some(_) => {}
        }
    }
}

/// A committed or aborted transaction that has uploaded records, but whose marker is not uploaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnfinishedTransaction {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    pub is_aborted: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_checksum(covered: &[u8]) -> Vec<u8> {
        [covered, &crc32c::crc32c(covered).to_be_bytes()].concat()
    }

    #[test]
    fn golden_bytes_of_a_sealed_value() {
        let value = ("text".to_owned(), 300u32);
        let sealed = with_checksum(b"PRT\x01\x04text\xfb\x2c\x01");
        assert_eq!(seal(&value).to_vec(), sealed);
        assert_eq!(unseal::<(String, u32)>(&sealed), Some(value.clone()));
        let followed = [sealed.as_slice(), b"more"].concat();
        assert_eq!(unseal::<(String, u32)>(&followed), None);
        assert_eq!(unseal_first::<(String, u32)>(&followed), Some((value, sealed.len())));
        // A length of 2^62 bytes, and nothing behind it.
        let hostile = with_checksum(b"PRT\x01\xfd\0\0\0\0\0\0\0\x40");
        assert_eq!(unseal::<String>(&hostile), None);
        assert_eq!(unseal_first::<String>(&hostile), None);
    }
}
