//! The values that all crates share: ids, epochs, offsets and times as newtypes, the catalogue of
//! invariants, and the deliberate bugs that tests can switch on (mutants).
//!
//! Invariant: two things that must not be mixed up (an offset and an epoch, a node id and a
//! partition index) never share a type.
//!
//! These are plain values, so nothing here may use a disk, the network or a clock. Only [`mutant`]
//! reads the process's environment.

pub mod bounds;
pub mod delays;
pub mod direct_writes;
mod epochs;
pub mod former_ends;
mod generation;
pub mod hash;
pub mod idempotency;
mod ids;
pub mod invariant;
pub mod memory;
pub mod mutant;
mod names;
mod offsets;
pub mod pauses;
pub mod point;
pub mod restore;
pub mod retention;
pub mod stage;
pub mod text;
pub mod tier;
mod time;
pub mod version;

pub use epochs::{BrokerEpoch, LeaderEpoch, PartitionEpoch, ProducerEpoch};
pub use ids::{ClusterId, DirectoryId, IncarnationId, NodeId, PartitionIndex, ProducerId, TopicId};
pub use names::{NameError, PartitionId, TopicName, TopicPartition};
pub use offsets::{Offset, Sequence};
pub use time::{DurationMs, TimestampMs};
