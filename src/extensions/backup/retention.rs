//! Adjusts the configs of restored topics, so that their records live as long after the restore as
//! they had left to live when the backup was taken.
//!
//! Two things would delete them sooner: the time that they spent in the backup, and defaults of the
//! target that keep less than those of the source.
//!
//! A *pause* is a span of time, stored in a topic config, that does not count towards the age of
//! the records that it covers.

use super::Error;
use super::error::listed;
use super::format::{Snapshot, Topic};
use super::origin::Origin;
use super::plan::{RestoreJob, has_flag};
use purlin_admin_api::losses::{self, Values};
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::pauses::{PAUSES_CONFIG, Pauses};
use purlin_base::types::retention::RetentionTime;
use purlin_base::types::version::Feature;
use purlin_base::types::{Offset, PartitionIndex, TimestampMs};
use purlin_client_core::admin::assessment::Assessor;
use purlin_client_core::bulk::{Configs, Resource};
use purlin_settings::topic::{CLEANUP_POLICY, REMOTE_STORAGE_ENABLE, RETENTION_MS};
use std::ops::Range;

/// Returns the source cluster's default for each topic config that can make a topic lose records.
/// The keys are the names of the topic configs. A default that came from a node's own settings is
/// not included, because the backup saves it with each topic.
pub(super) fn source_defaults(snapshot: &Snapshot) -> Configs {
    let cluster = snapshot.configs.iter().find(|saved| saved.resource == Resource::Cluster);
    let value = |(config, default): (&str, Option<&str>)| {
        let default = default?;
        let set = cluster.and_then(|saved| saved.values.get(default)).map(String::as_str);
        let value = set.or(purlin_settings::topic(config)?.default)?;
        Some((config.to_owned(), value.to_owned()))
    };
    losses::CONFIGS.into_iter().filter_map(value).collect_tree()
}

/// Returns the `source` defaults that must be set explicitly on a topic with `topic_configs`. A
/// default is needed if the `target` default for that config would destroy some of the topic's
/// records.
fn needed_defaults(topic_configs: &Configs, source: &Configs, target: &Configs) -> Configs {
    let in_source = |config: &str| topic_configs.get(config).or(source.get(config)).cloned();
    let is_needed = |config: &String| {
        let in_target = |other: &str| match target.get(config) {
            Some(default) if other == config && !topic_configs.contains_key(config) => {
                Some(default.clone())
            }
            _ => in_source(other),
        };
        let losses = losses::between(Values(&in_source), Values(&in_target));
        // A tiered topic cannot be given a policy that compacts.
        let is_allowed =
            config != CLEANUP_POLICY.name || !has_flag(topic_configs, REMOTE_STORAGE_ENABLE);
        is_allowed && losses.into_iter().any(|loss| loss.destroys_records())
    };
    let needed = source.iter().filter(|(config, _)| is_needed(config));
    needed.map(|(config, value)| (config.clone(), value.clone())).collect_tree()
}

impl Topic {
    /// The topic's pauses of retention, with a new one for `time` that covers the saved records.
    fn pauses_with(&self, time: Range<TimestampMs>) -> Pauses {
        let mut pauses = Pauses::of(&self.configs);
        pauses.push(time, self.partitions.iter().map(|partition| partition.end).collect());
        pauses
    }

    /// Adds a pause for `time`, during which this mirrored topic could not follow its source. No
    /// pause is added if `time` is at most 1% of the retention time, as the usual lag of a mirror
    /// is. The backup of a healthy standby cluster thus has no pauses, and releases that do not
    /// know pauses can still restore it.
    pub(super) fn pause_retention_for_outage(&mut self, time: Range<TimestampMs>) {
        let retention = RetentionTime::of(self.retention_ms, true);
        if retention.is_some_and(|kept| kept.is_shortened_by(time.end.since(time.start).0)) {
            let value = Some(self.pauses_with(time).value()).filter(|value| !value.is_empty());
            self.configs.extend(value.map(|value| (PAUSES_CONFIG.to_owned(), value)));
        }
    }
}

impl RestoreJob<'_> {
    /// The topic's pauses if its restore ends `now`.
    fn pauses(&self, topic: &Topic, now: TimestampMs) -> Pauses {
        topic.pauses_with(self.snapshot.taken_ms..now)
    }

    /// Whether the target can store pauses of retention.
    async fn keeps_pauses(&self) -> Result<bool, Error> {
        let version = async || self.session.admin.features().metadata_version().await;
        Ok(self.session.retrying(Some(&[]), version).await?.supports(Feature::RestoredRetention))
    }

    /// The configs to add to each restored topic when the restore opens it to producers: its
    /// pauses, and the source's defaults that it needs.
    pub(super) async fn retention_configs(&self, topics: &[&Topic]) -> Result<Vec<Configs>, Error> {
        let Some(first) = topics.first() else { return Ok(Vec::new()) };
        let read = async || Assessor::new(&self.session.admin).defaults(&first.name).await;
        let target = self.session.retrying(Some(&[]), read).await?;
        let keeps_pauses = self.keeps_pauses().await?;
        let now = SystemClock.now();
        let configs = topics.iter().map(|topic| {
            let topic_configs = self.final_configs(topic);
            let mut configs = needed_defaults(&topic_configs, &self.source_defaults, &target);
            let pauses = self.pauses(topic, now).value();
            if keeps_pauses && !pauses.is_empty() {
                configs.insert(PAUSES_CONFIG.to_owned(), pauses);
            }
            configs
        });
        Ok(configs.collect())
    }

    /// Refuses the restore if the target cannot store pauses, and some records would lose more than
    /// half of their remaining retention time without one. Warns of partitions that had already
    /// expired when they were saved.
    pub(super) async fn check_retention(&self, origin: &impl Origin) -> Result<(), Error> {
        if self.options.topic_configs.iter().any(|(key, _)| key == RETENTION_MS.name) {
            return Ok(());
        }
        let now = SystemClock.now();
        let mut overdue = Vec::new();
        let mut shortened = Vec::new();
        for topic in self.snapshot.topics.iter().filter(|topic| topic.retention_ms >= 0) {
            let topic_pauses = self.pauses(topic, now);
            let left_ms = |time| topic.retention_ms.saturating_sub(now.since(time).0);
            for index in (0..).take(topic.partitions.len()).map(PartitionIndex) {
                let pauses = topic_pauses.partition(index);
                let pieces = pieces(origin, topic, index);
                let due_ms = |&(first, newest): &_| left_ms(pauses.aged_from(first, newest));
                if pieces.iter().map(due_ms).max().is_some_and(|ms| ms < 0) {
                    overdue.push(topic.name.as_str());
                }
                if pieces
                    .iter()
                    .any(|piece| due_ms(piece) / 2 > left_ms(piece.1) && due_ms(piece) > 0)
                {
                    shortened.push(topic.name.as_str());
                }
            }
        }
        overdue.dedup();
        shortened.dedup();
        if !shortened.is_empty() && !self.options.allow_expired && !self.keeps_pauses().await? {
            return Err(Error::refused(
                format!(
                    "below metadata version {}, the time since the records were saved counts towards \
                     their retention, so the target would soon delete records of {}",
                    Feature::RestoredRetention.since(),
                    listed(&shortened)
                ),
                "purlin cluster upgrade finalize on the target; or -c retention.ms=-1 to keep the \
                 records; or --allow-expired to let them go",
            ));
        }
        if !overdue.is_empty() {
            self.session.meter.warn(format!(
                "whole partitions were already older than retention.ms when they were saved, and \
                 will expire unless it is raised (--config retention.ms=-1): {}",
                listed(&overdue)
            ));
        }
        Ok(())
    }
}

/// The first offset and the latest timestamp of each separately stored range of a partition's
/// records. Ranges without a timestamp are left out.
fn pieces(
    origin: &impl Origin,
    topic: &Topic,
    index: PartitionIndex,
) -> Vec<(Offset, TimestampMs)> {
    let mut pieces = origin.pieces(topic, index);
    pieces.retain(|(_, newest)| *newest > TimestampMs::NONE);
    pieces
}
