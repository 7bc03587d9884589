//! Record batches, format version 2 (KIP-98), on the wire and in segment files.
//!
//! A broker needs [`BatchHeader`], [`BatchIter`] and [`scan_records`], which keep no records in
//! memory. A client packs with [`BatchBuilder`] and unpacks with [`decode_records`].
//!
//! Invariants:
//! - Nothing here trusts a count, a length or a codec's claim: unpacking ends at a limit that the
//!   caller gives, and records that do not fill their lengths exactly are refused.
//! - A checksum is only checked by [`BatchHeader::parse_checked`]; the other functions leave that
//!   to their caller.

mod batches;
mod builder;
pub mod checksum;
pub mod codec;
mod control;
mod decode;
mod header;
mod lz4;
mod raw;
mod scan;
pub(crate) mod varint;
mod view;

pub use batches::BatchIter;
pub use builder::{BatchBuilder, record_bytes};
pub use control::{ControlKind, ControlRecord};
pub use decode::{Header, Record, Records, decode_records};
pub use header::{BatchError, BatchHeader, Compression, TimestampKind};
pub use raw::{RawRecord, RawRecords, pack_records, unpack_records};
pub use scan::{RecordMeta, scan_records};
pub use view::RecordView;
