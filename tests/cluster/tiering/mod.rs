//! Tiered storage against a store in memory that injects faults. The numbers of the scenarios are
//! those of docs/contributing/TESTING.md#tiered-storage.

mod failover;
mod operations;
mod reads;
mod retention;
#[path = "../../../src/torture/s3.rs"]
#[allow(dead_code, reason = "torture uses the rest")]
mod s3;
mod settings;
mod site;
mod uploads;
