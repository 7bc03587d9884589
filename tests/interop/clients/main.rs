//! The `clients` tier: tests that need librdkafka or other third-party software, and scale tests.
//! Run it with `tests/tier clients`.

mod bucket;
mod compaction;
mod conformance;
mod connect;
mod dev;
mod external_tools;
mod failover;
mod first_app;
mod groups;
mod hostile;
mod kill_nine;
mod many_connections;
mod many_members;
mod many_topics;
mod mirror;
mod pause;
mod pipes;
mod postgres;
mod recreation;
mod schema_oracles;
mod schemas_page;
mod serializers;
mod share_clients;
mod shells;
mod streams;
mod transactions;

use purlin_test_support as common;
use purlin_test_support::seed;

/// Whether a matrix runs in full. Otherwise each of its values appears, but not each combination.
fn runs_every_combination() -> bool {
    common::setting("PURLIN_EVERY_COMBINATION", 0) > 0
}
