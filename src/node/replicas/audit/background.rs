//! Audits the partitions that this node leads, pass after pass, at the configured rate. An audit
//! checks that a partition's replicas hold the same records.

use super::Auditor;
use super::compare::Pace;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::{coalesced_timer, rng};
use purlin_base::types::PartitionId;
use purlin_settings::broker::{AUDIT_BYTES_PER_SECOND, AUDIT_INTERVAL_MS};
use purlin_settings::{ClusterWide, Key};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The bytes that each partition counts against the audit's rate in addition to those read, to
/// cover the calls that begin and end its audit.
const PARTITION_COST_BYTES: u64 = 256 * 1024;
/// Milliseconds between two checks of the background audit's settings.
const SETTINGS_CHECK_MS: u64 = 1_000;

impl Auditor {
    /// Runs until the shutdown.
    pub(crate) async fn run(self: Arc<Self>, mut shutdown: Shutdown) {
        let passes = async {
            let mut last_pass = Instant::now();
            loop {
                coalesced_timer::sleep(Duration::from_millis(SETTINGS_CHECK_MS)).await;
                self.sessions.expire();
                // The result is not needed: the call also drops the recorded issues that no longer
                // apply.
                self.issues();
                let interval = Duration::from_millis(self.setting(AUDIT_INTERVAL_MS));
                if last_pass.elapsed() >= interval && self.pass().await.is_some() {
                    self.counts.passes.add_one();
                    last_pass = Instant::now();
                }
            }
        };
        tokio::select! {
            () = shutdown.wait() => {}
            () = passes => {}
        }
    }

    /// Audits each partition that this node leads. Returns `None` if the audit is off, or was
    /// turned off meanwhile.
    async fn pass(self: &Arc<Self>) -> Option<()> {
        self.rate()?;
        let pacer = |_| self.rate().map_or(Pace::Stop, Pace::Limited);
        let mut led = self.led();
        // A pass can take days, so after restarts it must not always begin with the same partitions.
        let first = rng::positive_i32().unsigned_abs() as usize % led.len().max(1);
        led.rotate_left(first);
        for partition_id in led {
            self.audit(partition_id, false, &pacer).await;
            let pause_ms = self.sessions.charge(PARTITION_COST_BYTES, self.rate()?);
            sleep(Duration::from_millis(pause_ms)).await;
        }
        Some(())
    }

    /// The replicated partitions that this node leads.
    fn led(&self) -> Vec<PartitionId> {
        let image = self.host.metadata.image();
        let mut led = Vec::new();
        for topic in image.topics() {
            let led_here = topic.partitions().filter(|(_, partition)| {
                partition.leader == Some(self.reconciler.node) && partition.replicas.len() > 1
            });
            led.extend(led_here.map(|(index, _)| PartitionId::new(topic.id, index)));
        }
        led
    }

    /// Bytes per second, unless the background audit is off.
    fn rate(&self) -> Option<u64> {
        Some(self.setting(AUDIT_BYTES_PER_SECOND)).filter(|rate| *rate > 0)
    }

    fn setting(&self, key: Key<u64, ClusterWide>) -> u64 {
        let image = self.host.metadata.image();
        let statics = self.reconciler.statics();
        key.get(&image.config_layers(None, self.reconciler.node, &statics))
    }
}
