//! Tests of the real binary that need neither root nor third-party software.

mod access;
mod audit;
mod backup;
#[path = "../cli/main.rs"]
mod cli;
#[path = "../common/mod.rs"]
mod common;
#[path = "../connect/main.rs"]
mod connect;
mod console;
mod examples;
#[path = "../upgrade/fixture.rs"]
mod fixture;
mod forced_recovery;
mod harness;
mod health;
mod history;
mod lifecycle;
#[path = "listeners/main.rs"]
mod listeners;
mod nodes;
mod operations;
mod progress;
mod queues;
mod quorum_faults;
mod read_only;
mod rebalance;
mod recovery;
mod registry;
mod scale;
mod schema_tools;
mod secure;
#[path = "../common/seed.rs"]
mod seed;
mod share_state;
mod smoke;
mod storage_faults;
mod threads;
mod tiering;
mod transactions;
mod wal;
