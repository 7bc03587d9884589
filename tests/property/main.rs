//! Property and scenario tests of storage, replication, metadata and the history checker. They
//! start no other process.

mod disk;
#[path = "compaction/main.rs"]
mod log_compaction;
mod log_crash;
mod log_model;
mod log_world;
mod partition;
mod replay;
#[path = "replicas/main.rs"]
mod replicas;
#[path = "../rpc_bulk.rs"]
mod rpc_bulk;
#[path = "../scenario/metadata.rs"]
mod scenario_metadata;
#[path = "../scenario/replication/main.rs"]
mod scenario_replication;
#[path = "../common/seed.rs"]
mod seed;
#[path = "../torture/main.rs"]
mod torture_checker;
