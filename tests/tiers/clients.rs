//! The `clients` tier: tests that need librdkafka or other third-party software, and scale tests.
//! Run it with `tests/tier clients`.

#[path = "../cluster/bucket.rs"]
mod bucket;
#[path = "../common/mod.rs"]
mod common;
#[path = "../cluster/compaction.rs"]
mod compaction;
#[path = "../conformance/main.rs"]
mod conformance;
#[path = "../connect/kafka.rs"]
mod connect;
mod external_tools;
#[path = "../cluster/failover.rs"]
mod failover;
#[path = "../conformance/groups/main.rs"]
mod groups;
#[path = "../hostile/main.rs"]
mod hostile;
#[path = "../cluster/kill_nine.rs"]
mod kill_nine;
#[path = "../cluster/many_members.rs"]
mod many_members;
#[path = "../cluster/many_topics.rs"]
mod many_topics;
#[path = "../cluster/pause.rs"]
mod pause;
#[path = "../pipes.rs"]
mod pipes;
#[path = "../postgres/main.rs"]
mod postgres;
#[path = "../conformance/schema_oracles/mod.rs"]
mod schema_oracles;
#[path = "../cluster/schema_tools/python.rs"]
mod schemas_page;
#[path = "../common/seed.rs"]
mod seed;
#[path = "../conformance/serializers/mod.rs"]
mod serializers;
#[path = "../conformance/share_clients/mod.rs"]
mod share_clients;
#[path = "../conformance/transactions/main.rs"]
mod transactions;
