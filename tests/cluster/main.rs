//! Tests of the real binary that need neither root nor third-party software.

mod access;
mod audit;
mod backup;
mod cli;
mod connect;
mod console;
mod examples;
mod fixture;
mod forced_recovery;
mod harness;
mod health;
mod history;
mod lifecycle;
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
mod share_state;
mod smoke;
mod storage_faults;
mod threads;
mod tiering;
mod transactions;
mod wal;

use purlin_test_support as common;
use purlin_test_support::seed;
