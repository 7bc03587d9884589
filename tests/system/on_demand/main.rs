//! Tests that need another broker or another release. `tests/tier` runs each by name.

#[cfg(feature = "librdkafka")]
mod flink;
mod handover;
mod inspect_scale;
mod isolation;
mod registry_scale;
mod rolling_upgrade;
mod scale_large;
mod share_scale;
mod torture_kafka;

use purlin_test_support as common;
use purlin_test_support::seed;
