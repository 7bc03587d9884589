//! Property and scenario tests of storage, replication, metadata and the history checker. They
//! start no other process.

mod disk;
mod log_compaction;
mod log_crash;
mod log_model;
mod log_world;
mod partition;
mod replay;
mod rpc_bulk;
mod scenario_metadata;
mod scenario_replication;
mod torture_checker;

use purlin_test_support::seed;
