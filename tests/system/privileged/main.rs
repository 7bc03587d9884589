//! The `privileged` tier: fault tests that need root for FUSE mounts and namespaces.
//! Run it with `tests/tier privileged`, which also enables the tests that use librdkafka.

mod full_disk;
mod links;
#[cfg(feature = "librdkafka")]
mod namespaces;
mod ownership;
mod power_loss;
mod process_groups;
mod torture;

use purlin_test_support as common;
use purlin_test_support::seed;

/// Whether a matrix runs in full. Otherwise each of its values appears, but not each combination.
fn runs_every_combination() -> bool {
    common::setting("PURLIN_EVERY_COMBINATION", 0) > 0
}
