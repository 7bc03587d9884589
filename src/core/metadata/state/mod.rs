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
//! Start with `model` (the state) and `command` (its inputs). `brokers` and `isr` lead into
//! `election`, which keeps each partition's ISR, ELR and leader. [`recovery`] elects a leader once
//! an ISR is empty, and [`handover`] prepares a planned change of leader. Commands that depend on a
//! release's limits or placement pass through `validated` before they are proposed.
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
mod brokers;
pub mod bucket;
mod capacity;
pub mod codec;
mod command;
pub mod configs;
mod deletions;
mod delta;
mod diverged;
mod election;
mod elections;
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
pub mod recovery;
pub mod replenish;
mod response;
pub mod stop_cost;
pub mod succession;
mod sweep;
mod topics;
pub(crate) mod validated;

pub use capacity::INTERNAL_TOPICS;
pub use command::{
    AdmitNode, AllocateProducerIds, AlterConfigs, AlterPartitions, AlterReassignments,
    ChangeFencing, Command, ConfigAlteration, ConfigChange, ConfigOp, ConfigOpKind,
    CreatePartitions, CreateTopics, DeleteTopics, ElectLeaders, ElectionKind, Endpoint,
    FencingChange, IsrChange, LeaderRecoveryState, MorePartitions, NewTopic, Reassignment,
    RegisterBroker, ReplicasFailed, TopicSelector, UnregisterBroker, UpdateFeatures,
};
pub use delta::{Delta, TopicChange};
pub use model::{Broker, ConfigMap, Node, Partition, State, Topic};
pub use response::{
    CreatedTopic, DeletedTopic, ElectionResult, ProducerIdBlock, Refusal, RefusalKind, Response,
    TopicResult,
};

/// Applies the command at a Raft index. Returns the response for its proposer, and adds what
/// changed to `delta`.
pub fn apply(state: &mut State, index: u64, command: Command, delta: &mut Delta) -> Response {
    match command {
        Command::RegisterBroker(command) => {
            Response::RegisterBroker(brokers::register(state, index, command, delta))
        }
        Command::ChangeFencing(command) => {
            Response::ChangeFencing(brokers::change_fencing(state, command, delta))
        }
        Command::CreateTopics(command) => {
            Response::CreateTopics(topics::create(state, command, delta))
        }
        Command::DeleteTopics(command) => {
            Response::DeleteTopics(topics::delete(state, command, delta))
        }
        Command::CreatePartitions(command) => {
            Response::CreatePartitions(partitions::create(state, command, delta))
        }
        Command::AlterConfigs(command) => {
            Response::AlterConfigs(configs::alter(state, &command, delta))
        }
        Command::AllocateProducerIds(command) => {
            Response::AllocateProducerIds(producer_ids::allocate(state, &command, delta))
        }
        Command::UpdateFeatures(command) => {
            Response::UpdateFeatures(features::update(state, &command, delta))
        }
        Command::AdmitNode(command) => Response::AdmitNode(nodes::admit(state, command, delta)),
        Command::UnregisterBroker(command) => {
            Response::UnregisterBroker(nodes::unregister(state, &command, delta))
        }
        Command::AlterPartitions(command) => {
            Response::AlterPartitions(isr::alter(state, &command, delta))
        }
        Command::ElectLeaders(command) => {
            Response::ElectLeaders(elections::elect(state, &command, delta))
        }
        Command::AlterReassignments(command) => {
            Response::AlterReassignments(reassignments::alter(state, command, delta))
        }
        Command::ReplicasFailed(command) => {
            Response::ReplicasFailed(isr::replicas_failed(state, &command, delta))
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
