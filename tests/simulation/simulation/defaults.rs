//! The timers that the simulated shells take from production's default settings.

use purlin_settings::config::BrokerConfig;
use std::sync::LazyLock;

static CONFIG: LazyLock<BrokerConfig> = LazyLock::new(BrokerConfig::default);

pub fn heartbeat_ms() -> u64 {
    CONFIG.heartbeat_interval_ms()
}

pub fn session_ms() -> u64 {
    CONFIG.session_timeout_ms()
}

/// A node counts its session as a tenth shorter than the controller does.
pub fn lease_ms() -> i64 {
    (session_ms() - session_ms() / 10) as i64
}
