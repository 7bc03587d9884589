//! Tiered storage against a store in memory that injects faults. The numbers of the scenarios are
//! those of tests/cluster/tiering/README.md.

mod copies;
mod deletions;
mod failover;
mod grace;
mod losses;
mod mistakes;
mod operations;
mod points;
mod positions;
mod reads;
mod retention;
mod settings;
mod stores;
mod tiered_cluster;
mod undo;
mod uploads;

use purlin_torture::s3;
