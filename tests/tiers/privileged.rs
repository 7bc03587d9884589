//! The `privileged` tier: fault tests that need root for FUSE mounts and namespaces.
//! Run it with `tests/tier privileged`, which also enables the tests that use librdkafka.

#[path = "../common/mod.rs"]
mod common;
mod full_disk;
#[path = "../cluster/links.rs"]
mod links;
#[cfg(feature = "librdkafka")]
#[path = "../cluster/namespaces.rs"]
mod namespaces;
#[path = "../power_loss/main.rs"]
mod power_loss;
#[path = "../common/seed.rs"]
mod seed;
#[path = "../torture/runs.rs"]
mod torture;
