//! Limits of the stored names and credentials of ACLs, users and quotas.

use std::ops::RangeInclusive;

/// Bytes of a stored resource name, principal, user name or client id.
pub const NAME_BYTES_MAX: usize = 1024;

/// Kafka's range of SCRAM iteration counts. The lowest is the default.
pub const SCRAM_ITERATIONS: RangeInclusive<u32> = 4096..=16_384;
