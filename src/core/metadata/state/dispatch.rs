//! Routes each committed command to the module that applies it.

use super::command::Command;
use super::delta::Delta;
use super::model::State;
use super::response::Response;
use super::{
    brokers, configs, elections, features, isr, nodes, partitions, producer_ids, reassignments,
    topics,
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
