//! The metadata state is stored as key-value records. This is what all of them share: their
//! version, their hash, and the form of a change.
//!
//! Each part of the state encodes its own records, and [`super::record`] combines the records of
//! all parts.

/// The version of every record's value.
pub(super) const VERSION: u8 = 2;

/// One record that differs between two states.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordChange {
    /// Its key.
    pub key: Vec<u8>,
    /// Its value in the earlier state, if it has one there.
    pub before: Option<Vec<u8>>,
    /// Its value in the later state, if it has one there.
    pub after: Option<Vec<u8>>,
}

/// A hash of one record. The sum over all records shows whether any is missing, changed or extra,
/// and can be kept up to date record by record.
#[must_use]
pub fn fingerprint(key: &[u8], value: &[u8]) -> u64 {
    let low = crc32c::crc32c_append(crc32c::crc32c(key), value);
    let high = crc32c::crc32c_append(crc32c::crc32c(value), key);
    let mut mixed = (u64::from(high) << 32) | u64::from(low);
    // The finalizer of splitmix64 mixes the bits, because in a sum of plain CRCs the changes of two
    // records could cancel out.
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
