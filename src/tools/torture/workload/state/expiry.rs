//! Checks that the time that records spend in a backup does not count towards retention.
//!
//! A restored topic is given a retention time so short that all its records would expire at once if
//! that time counted. The torture test's reference model then checks how far the log start moves.

use super::context::Context;
use super::readers::bounds;
use super::scan::Replica;
use super::shared::{ROUNDING_MS, Role, Topic};
use super::target::Failure;
use crate::check::Event;
use crate::workload::options::RETRY_BACKOFF;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::types::version::Feature;
use purlin_client_core::admin::{ConfigChange, Resource};
use purlin_client_core::{Admin, Cluster};
use purlin_settings::topic::RETENTION_MS;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// This setting makes the node that a backup is restored into apply retention within [`WATCH`].
pub(super) const NODE_SETTING: &str = "log.retention.check.interval.ms=100";

/// The shortest time between a backup and its restore. If that time wrongly counted, records would
/// expire too early by just this much, so it must be long enough to observe.
const PAUSE_MS_MIN: i64 = 1_500;

/// How long the log start is watched.
const WATCH: Duration = Duration::from_millis(700);

/// Watches retention on a node that a backup was restored into.
pub(super) struct ExpiryCheck {
    context: Context,
}

impl ExpiryCheck {
    pub(super) fn new(context: &Context) -> Self {
        Self { context: context.clone() }
    }

    /// Waits until a backup that ended at `ended` is old enough. Returns the span from then to now.
    pub(super) async fn wait_for_backup_age(&self, ended: i64) -> Range<i64> {
        let left_ms = u64::try_from(ended + PAUSE_MS_MIN - self.context.now()).unwrap_or(0);
        sleep(Duration::from_millis(left_ms)).await;
        ended..self.context.now()
    }

    /// Shortens the retention of a restored topic, and records how its log start moves, under the
    /// name `observer`. `pause` is the span, in Unix milliseconds, between the end of the backup
    /// and the start of its restore into `cluster`.
    pub(super) async fn watch_expiry(
        &self,
        cluster: &Arc<Cluster>,
        observer: &str,
        pause: &Range<i64>,
    ) -> Result<(), Failure> {
        let admin = Admin::new(Arc::clone(cluster));
        if !admin.features().metadata_version().await?.supports(Feature::RestoredRetention) {
            return Ok(());
        }
        // The topic with the role `Log` has unlimited retention, so none of its records has
        // expired.
        let original = self.context.topic(Role::Log).ok_or("the unlimited topic does not exist")?;
        let topic_partition = original.partition(0);
        let id = cluster.require_topic(&original.name).await?.id;
        let topic = Topic { id, is_tiered: false, ..original };
        let node = cluster.leader(&topic.name, 0).ok_or("it has no leader")?.0;
        let mut current_bounds = bounds(cluster, &topic_partition).await?;
        let scan = Replica::on(cluster, node, &topic, 0).await?.scan(&current_bounds).await?;
        let Some(&(last, newest)) = scan.timestamps.last() else { return Ok(()) };
        let retention_ms = SystemClock.now().0 - newest;
        let change = ConfigChange::Set(RETENTION_MS.name.to_owned(), retention_ms.to_string());
        admin.alter_configs(&Resource::Topic(topic.name), &[change], false).await?;
        let until = Instant::now() + WATCH;
        while Instant::now() < until {
            sleep(RETRY_BACKOFF).await;
            let before =
                std::mem::replace(&mut current_bounds, bounds(cluster, &topic_partition).await?);
            if current_bounds.start > before.start {
                self.context.record_reached("restored records expired");
                self.context.record(&Event::CopyStarts {
                    observer: observer.to_owned(),
                    place: topic_partition.clone(),
                    offset: current_bounds.start,
                    follows_until: pause.start,
                    retention_ms: Some(retention_ms - ROUNDING_MS),
                    paused_ms: pause.end - pause.start,
                });
            }
        }
        if current_bounds.start <= last {
            self.context.record_reached("restored records outlasted their retention");
        }
        Ok(())
    }
}
