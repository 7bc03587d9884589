//! Tests that need another broker or another release. `tests/tier` runs each by name.

#[path = "../common/mod.rs"]
mod common;
#[cfg(feature = "librdkafka")]
#[path = "../conformance/transactions/flink.rs"]
mod flink;
#[path = "../wire/harness.rs"]
#[allow(dead_code, reason = "the wire tests use the rest")]
mod harness;
#[path = "../upgrade/rolling.rs"]
mod rolling_upgrade;
#[path = "../cluster/scale.rs"]
mod scale;
#[path = "../cluster/scale_large.rs"]
mod scale_large;
#[path = "../common/seed.rs"]
mod seed;
#[path = "../wire/share_delivery/at_scale.rs"]
mod share_scale;
#[path = "../torture/kafka.rs"]
mod torture_kafka;
