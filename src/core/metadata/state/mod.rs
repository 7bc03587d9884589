//! The metadata state machine: what every node computes from the committed Raft log.
//!
//! It holds what a KRaft controller and a broker's metadata image hold: brokers, topics, partitions
//! and configs. Unlike in KRaft, the log carries commands, not the records that result from them.
//! So each node derives the same ISRs and leaders itself, while it applies an entry.
//!
//! ```text
//! committed entry               +--> Response, for the proposer
//!        |                      |
//!        v                      |
//!     Proposal ----> apply -----+--> Delta: what changed --------+
//!                    ^   |                                       v
//!                    |   v                              changed records, for
//!                    State ---------------------------> the state store
//!                      |
//!                      +--> all records, for a snapshot
//! ```
//!
//! Imports point downwards through three layers:
//! 1. `proposal`, `validated` and `dispatch` route each entry to its family of commands.
//! 2. The families (`brokers`, `topics`, `isr`, [`configs`], [`rebalance`] and so on) apply it.
//! 3. `model` defines [`State`], from data types that contain none of the commands' rules.
//!
//! Start with `model` (the state) and `command` (its inputs). `brokers` and `isr` lead into
//! `election`, which keeps each partition's ISR, ELR and leader. [`recovery`] elects a leader once
//! an ISR is empty, and [`handover`] prepares a planned change of leader. Commands whose outcome
//! depends on the running release's limits or on its replica placement pass through `validated`
//! before they are proposed.
//!
//! Invariants:
//! - [`apply`] is total: every command has a response in every state, and none panics.
//! - It is deterministic: nodes that apply the same commands at the same indexes hold equal states
//!   and give equal responses. So it never uses a clock, randomness, a file or a task, and never
//!   iterates a hash map.
//! - A topic's name and id map to each other.
//! - Every partition has replicas. Its ISR and ELR (eligible leader replicas, KIP-966) are disjoint
//!   subsets of them, and its leader is in its ISR.
//! - Epochs only grow, and a producer id is handed out only once.

mod access;
pub mod bounds;
mod broker_flags;
mod brokers;
pub mod bucket;
mod capacity;
pub mod codec;
mod command;
pub mod configs;
mod deletions;
mod delta;
mod dispatch;
mod diverged;
mod election;
mod elections;
pub mod events;
pub mod features;
mod first_epochs;
pub mod forced;
pub mod growth;
pub mod handover;
mod isr;
pub(crate) mod links;
pub mod migration;
pub mod mirror;
mod model;
mod move_throttles;
mod node_registry;
mod nodes;
mod partitions;
mod placement;
pub mod plan;
mod producer_ids;
pub(crate) mod proposal;
mod reassignments;
pub mod rebalance;
pub mod receipts;
pub mod record;
mod record_format;
pub mod recovery;
pub mod replenish;
mod response;
pub mod stop_cost;
pub mod succession;
mod sweep;
mod topics;
pub(crate) mod validated;

pub use broker_flags::BrokerFlags;
pub use command::{
    AdmitNode, AllocateProducerIds, AlterConfigs, AlterPartitions, AlterReassignments,
    ChangeFencing, Command, ConfigAlteration, ConfigChange, ConfigOp, ConfigOpKind,
    CreatePartitions, CreateTopics, DeleteTopics, ElectLeaders, ElectionKind, Endpoint,
    FencingChange, IsrChange, LeaderRecoveryState, MorePartitions, NewTopic, Reassignment,
    RegisterBroker, ReplicasFailed, TopicSelector, UnregisterBroker, UpdateFeatures,
};
pub use configs::ConfigMap;
pub use delta::{Delta, TopicChange};
pub use dispatch::apply;
pub use diverged::divergence_advice;
pub use model::{Broker, INTERNAL_TOPICS, Partition, State, Topic};
pub use node_registry::Node;
pub use response::{
    CreatedTopic, DeletedTopic, ElectionResult, ProducerIdBlock, Refusal, RefusalKind, Response,
    TopicResult,
};

#[cfg(test)]
pub(crate) mod tests;
