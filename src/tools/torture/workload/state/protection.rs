//! Tests deletion protection in the torture workload `state`. The standby is a second cluster that
//! mirrors the cluster under test, which is the source. For a part of the run, the standby's copy
//! of the topic with unlimited retention is protected. Meanwhile the copy must keep the records
//! that clients delete at the source, and afterwards it must apply those deletions.
//!
//! The workload's topics are identified by `Role`. `Role::Log` is the topic whose copy is
//! protected, and `Role::Mixed` is an unprotected one for comparison. A copy *follows* a deletion
//! by raising its log start.

use super::context::Context;
use super::operator::TopicOperator;
use super::readers::bounds;
use super::shared::Role;
use super::standby_cluster::Standby;
use super::swarm::Feature;
use super::target::Failure;
use crate::check::{Event, PartitionIncarnation};
use crate::workload::options::RETRY_BACKOFF;
use crate::workload::retry_until;
use purlin_base::types::version;
use purlin_client_core::admin::{ConfigChange, Resource};
use purlin_client_core::requests::{TOPIC_RESOURCE, describe_configs};
use purlin_client_core::{Admin, Cluster};
use purlin_settings::topic::DELETION_PROTECTION;
use std::time::{Duration, Instant};

/// The wait between seeing the unprotected copy follow a deletion and checking the protected copy.
/// It gives a copy with broken protection the time to follow too.
const FOLLOWS_WITHIN: Duration = Duration::from_millis(500);

/// Sets, checks and lifts the deletion protection of the standby's copy.
pub(super) struct Protection {
    context: Context,
    /// Deletes records at the source.
    operator: TopicOperator,
}

impl Protection {
    pub(super) fn new(context: &Context) -> Self {
        Self { context: context.clone(), operator: TopicOperator::new(context) }
    }

    /// The partition whose records clients delete.
    fn deleted_partition(&self, role: Role) -> Result<PartitionIncarnation, Failure> {
        Ok(self.context.topic(role).ok_or("the topic does not exist")?.partition(0))
    }

    /// Protects the standby's copy against deletions. It does nothing in a run without deletions,
    /// or with nodes of an earlier release.
    pub(super) async fn protect(
        &self,
        standby: &mut Standby,
        until: Instant,
    ) -> Result<(), Failure> {
        if standby.protected_since.is_some() || !self.context.has(Feature::DeleteRecords) {
            return Ok(());
        }
        let topic_partition = self.deleted_partition(Role::Log)?;
        let attempt = || async {
            let cluster = standby.connect().await?;
            let admin = Admin::new(cluster.clone());
            if !admin
                .features()
                .metadata_version()
                .await?
                .supports(version::Feature::ProtectedCopies)
            {
                return Ok(false);
            }
            // Protection waits until the copy has records, because an empty copy takes its log
            // start from the source even when protected.
            if bounds(&cluster, &topic_partition).await?.is_empty() {
                return Err(
                    format!("the standby has no record of {}", topic_partition.topic).into()
                );
            }
            set_protection(&admin, &topic_partition.topic, true).await?;
            expect_protection_everywhere(&cluster, &topic_partition.topic).await?;
            Ok::<_, Failure>(true)
        };
        if retry_until(until, RETRY_BACKOFF, attempt).await? {
            standby.protected_since = Some(self.context.now());
        }
        Ok(())
    }

    pub(super) async fn lift_protection(
        &self,
        standby: &mut Standby,
        until: Instant,
    ) -> Result<(), Failure> {
        standby.protected_since = None;
        let topic = self.context.name(Role::Log);
        let lift =
            || async { set_protection(&Admin::new(standby.connect().await?), &topic, false).await };
        retry_until(until, RETRY_BACKOFF, lift).await?;
        // The mirror stops copying to a protected topic if the source deletes records beyond the
        // copy's end. It is resumed in case that has happened.
        standby.mirror_until("resume", &[], until).await
    }

    /// Records the copy's log start for the reference model to check, if the copy is protected.
    pub(super) async fn read_protected(&self, standby: &Standby) -> Result<(), Failure> {
        let Some(follows_until) = standby.protected_since else { return Ok(()) };
        let topic_partition = self.deleted_partition(Role::Log)?;
        let start = bounds(&*standby.connect().await?, &topic_partition).await?.start;
        self.context.record(&Event::CopyStarts {
            observer: "the protected copy".to_owned(),
            place: topic_partition.clone(),
            offset: start,
            follows_until,
            retention_ms: None,
            paused_ms: 0,
        });
        if start < self.source_start(&topic_partition).await? {
            self.context.record_reached("protected copy kept deleted records");
        }
        Ok(())
    }

    /// After the load, deletes records once more while the copy is protected. It then lifts the
    /// protection, so that the standby can be promoted.
    pub(super) async fn end_protection(
        &self,
        standby: &mut Standby,
        until: Instant,
    ) -> Result<(), Failure> {
        self.protect(standby, until).await?;
        if standby.protected_since.is_none() {
            return Ok(());
        }
        for topic in
            [Role::Log, Role::Mixed].map(|role| self.context.topic(role)).into_iter().flatten()
        {
            retry_until(until, RETRY_BACKOFF, || self.operator.delete_from(&topic, one_third))
                .await?;
        }
        // The other topic is not protected, so it shows when the standby has heard of the deletions.
        retry_until(until, RETRY_BACKOFF, || self.expect_followed(standby, Role::Mixed)).await?;
        tokio::time::sleep(FOLLOWS_WITHIN).await;
        retry_until(until, RETRY_BACKOFF, || self.read_protected(standby)).await?;
        self.lift_protection(standby, until).await?;
        retry_until(until, RETRY_BACKOFF, || self.expect_followed(standby, Role::Log)).await
    }

    async fn source_start(&self, topic_partition: &PartitionIncarnation) -> Result<i64, Failure> {
        Ok(bounds(&*self.context.world.cluster("torture-state").await?, topic_partition)
            .await?
            .start)
    }

    /// Fails unless the copy's log start has reached that of the source.
    async fn expect_followed(&self, standby: &Standby, role: Role) -> Result<(), Failure> {
        let topic_partition = self.deleted_partition(role)?;
        let wanted = self.source_start(&topic_partition).await?;
        let start = bounds(&*standby.connect().await?, &topic_partition).await?.start;
        if start < wanted {
            let topic = topic_partition.topic;
            return Err(format!("the copy of {topic} starts at {start}, not at {wanted}").into());
        }
        Ok(())
    }
}

/// A third of the offsets, rounded up, so that most records remain for the final comparison.
fn one_third(offset_count: u64) -> u64 {
    offset_count.div_ceil(3)
}

async fn set_protection(admin: &Admin, topic: &str, is_protected: bool) -> Result<(), Failure> {
    let change = ConfigChange::Set(DELETION_PROTECTION.name.to_owned(), is_protected.to_string());
    Ok(admin.alter_configs(&Resource::Topic(topic.to_owned()), &[change], false).await?)
}

/// Fails unless every node knows of the protection. A node that does not know of it yet may still
/// apply the source's deletions.
async fn expect_protection_everywhere(cluster: &Cluster, topic: &str) -> Result<(), Failure> {
    let request = describe_configs(TOPIC_RESOURCE, &[topic], Some(&[DELETION_PROTECTION.name]));
    for node in cluster.snapshot().brokers.into_keys() {
        let response = cluster.broker(node).await?.call(&request).await?;
        let config = response.results.first().and_then(|result| result.configs.first());
        if config.and_then(|config| config.value.as_deref()) != Some("true") {
            return Err(format!("node {node} of the standby does not protect {topic}").into());
        }
    }
    Ok(())
}
