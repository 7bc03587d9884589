//! `purlin partition`: the commands that reassign partitions, elect leaders and acknowledge losses.

mod acknowledge;
mod elect;
mod plan_file;
mod reassign;
mod throttle;

use purlin_terminal::connect::block_on;
use purlin_terminal::failure::Failure;

/// Commands about partitions.
#[derive(Debug, clap::Subcommand)]
pub(super) enum PartitionCommand {
    /// Move partitions to the given replicas, or cancel their moves
    Reassign(reassign::ReassignArgs),
    /// List the reassignments in progress
    Reassignments(reassign::ListArgs),
    /// Elect preferred leaders, or force a leader on partitions that have none
    Elect(elect::ElectArgs),
    /// Accept a possible or proven loss of records, so that health stops reporting it
    AcknowledgeLoss(acknowledge::AcknowledgeArgs),
}

pub(super) fn run(command: PartitionCommand) -> Result<(), Failure> {
    match command {
        PartitionCommand::Reassign(args) => block_on(reassign::run(args)),
        PartitionCommand::Reassignments(args) => block_on(reassign::list(args)),
        PartitionCommand::Elect(args) => block_on(elect::run(args)),
        PartitionCommand::AcknowledgeLoss(args) => block_on(acknowledge::run(args)),
    }
}
