//! The limits that this crate uses.

pub(crate) use purlin_base::limits::{DECOMPRESSED_BYTES_MAX, SEGMENT_ROOM_BYTES_MAX};
