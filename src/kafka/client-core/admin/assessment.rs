//! What a deletion or a change of configs would destroy, and how to undo it. The CLI and the web
//! console both show this before they act.
//!
//! The *bucket* is the cluster's object store. It keeps deleted records of the topics that are
//! uploaded to it for a *grace period*, during which they can be restored.

mod configs;
mod records;

use super::health::join_first_names;
use super::{Admin, ConfigChange, Resource};
use crate::Error;
use configs::TopicConfigs;
use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use purlin_admin_api::losses::{Loss, TIERING};
use purlin_admin_api::risks::{self, Risk, protection_refusal};
use purlin_admin_api::span;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::types::Offset;
use purlin_base::types::text::shell_word;
use records::Count;
use serde::Serialize;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

const ACL_GROUPS_CONFIG: &str = "purlin.acl.groups.enable";
const GRACE_CONFIG: &str = "purlin.remote.delete.grace.ms";
const URL_CONFIG: &str = "purlin.remote.url";
/// The topic config that stops further uploads of a tiered topic.
const COPY_DISABLE_CONFIG: &str = "remote.log.copy.disable";
/// The topic config that has copies of an untiered topic saved in the bucket.
const SNAPSHOT_CONFIG: &str = "purlin.remote.snapshot.enable";

/// How long the records of all topics may take to count. After that their number is unknown.
const COUNT_TIMEOUT: Duration = Duration::from_secs(5);
/// The most topics whose records are counted at once.
const CONCURRENT_TOPICS: usize = 8;

/// What to tell the user before a change.
#[derive(Debug, Default, Serialize)]
pub struct Assessment {
    /// The effects, as sentences. The list is empty if the change is harmless.
    pub effects: Vec<String>,
    /// How to bring back the destroyed records. It is absent if the change destroys none.
    pub undo: Option<Undo>,
    /// Why the cluster will refuse the change.
    pub refusal: Option<String>,
}

/// Whether and how destroyed records can be brought back.
#[derive(Debug, Serialize)]
pub struct Undo {
    /// The explanation for the user.
    pub text: String,
    /// The command that restores the records from the bucket, if that is possible.
    pub command: Option<String>,
    /// Whether `text` says that the bucket lacks some of the records.
    #[serde(skip)]
    pub is_partial: bool,
}

/// Assesses changes with one user's rights.
#[derive(Debug, Clone, Copy)]
pub struct Assessor<'a> {
    pub admin: &'a Admin,
    /// Whether records may be read to count them.
    pub may_read: bool,
    /// Whether the cluster's configs may be shown.
    pub may_describe_cluster: bool,
}

/// The bucket's URL and grace period, as far as the user may read them.
#[derive(Default)]
struct BucketSettings {
    url: Option<String>,
    grace_ms: Option<i64>,
}

impl<'a> Assessor<'a> {
    /// Creates an assessor that tries every request, and leaves authorization to the brokers.
    pub fn new(admin: &'a Admin) -> Self {
        Self { admin, may_read: true, may_describe_cluster: true }
    }

    /// Assesses the deletion of a topic. It never fails, because a topic must be deletable in a
    /// damaged cluster.
    pub fn topic_deletion(self, topic: &'a str) -> BoxFuture<'a, Assessment> {
        Box::pin(async move {
            let records = match self.offset_ranges(topic).await {
                Some(ranges) => self.count(topic, ranges).await,
                None => Count::Unknown,
            };
            let possessive = if matches!(records, Count::Exact(_)) { "its " } else { "" };
            self.deletion(risks::DELETE_TOPIC, topic, &format!("{possessive}{records}")).await
        })
    }

    /// Assesses the deletion of these offsets of each partition.
    pub async fn record_deletion(
        self,
        topic: &str,
        offsets: BTreeMap<i32, Range<Offset>>,
    ) -> Assessment {
        if offsets.values().all(Range::is_empty) {
            return Assessment::default();
        }
        // A topic that is only compacted needs no warning, because the broker refuses to delete its
        // records, and says why.
        if self
            .configs(&[topic])
            .await
            .is_ok_and(|all| all.iter().any(TopicConfigs::is_only_compacted))
        {
            return Assessment::default();
        }
        let records = self.count(topic, offsets).await;
        self.deletion(risks::DELETE_RECORDS, topic, &records.to_string()).await
    }

    /// Why the topic will refuse deletions, if the user may read its configs.
    pub async fn refusal(self, topic: &str) -> Option<String> {
        refusal(&self.configs(&[topic]).await.ok()?)
    }

    /// Assesses a deletion from `topic`. `records` says in words how many records it removes.
    async fn deletion(self, risk: Risk, topic: &str, records: &str) -> Assessment {
        let configs = self.configs(&[topic]).await.unwrap_or_default();
        Assessment {
            effects: vec![risk.of(records, &topic_phrase(&[topic]))],
            undo: Some(self.undo(&configs).await),
            refusal: refusal(&configs),
        }
    }

    /// Assesses a change of one topic's configs, or of the defaults of all topics.
    pub fn config_change(
        self,
        resource: &'a Resource,
        changes: &'a [ConfigChange],
    ) -> BoxFuture<'a, Result<Assessment, Error>> {
        Box::pin(async move {
            let mut by_loss = BTreeMap::<Loss, Vec<String>>::new();
            let mut losing_records = Vec::new();
            for topic in self.affected_configs(resource, changes).await? {
                let losses = topic.losses(resource, changes);
                for loss in &losses {
                    by_loss.entry(*loss).or_default().push(topic.name.clone());
                }
                losing_records
                    .extend(losses.into_iter().any(Loss::destroys_records).then_some(topic));
            }
            let mut assessment =
                Assessment { refusal: refusal(&losing_records), ..Assessment::default() };
            let deadline = Instant::now() + COUNT_TIMEOUT;
            for (loss, topics) in by_loss {
                let counts = stream::iter(0..topics.len())
                    .map(|index| self.count_lost(&topics[index], loss));
                let counts = counts.buffer_unordered(CONCURRENT_TOPICS).collect::<Vec<_>>();
                let records = timeout_at(deadline, counts).await.map_or(Count::Unknown, Count::sum);
                assessment
                    .effects
                    .push(loss.risk().of(&records.to_string(), &topic_phrase(&topics)));
            }
            if !losing_records.is_empty() {
                assessment.undo = Some(self.undo(&losing_records).await);
            }
            if self.shortens_grace(changes).await {
                assessment.effects.push(risks::SHORTEN_GRACE.text.to_owned());
            }
            assessment.effects.extend(
                changes.iter().filter_map(acl_groups_risk).map(|risk| risk.text.to_owned()),
            );
            Ok(assessment)
        })
    }

    async fn shortens_grace(self, changes: &[ConfigChange]) -> bool {
        let wanted = changes.iter().find_map(|change| match change {
            ConfigChange::Set(name, value) if name == GRACE_CONFIG => value.parse::<i64>().ok(),
            _ => None,
        });
        let Some(wanted) = wanted else { return false };
        let BucketSettings { url, grace_ms } = self.bucket().await.unwrap_or_default();
        url.is_some() && grace_ms.is_some_and(|current| wanted < current)
    }

    /// Says whether and how the records that `topics` would lose can be restored.
    async fn undo(self, topics: &[TopicConfigs]) -> Undo {
        let without_command =
            |text: &str| Undo { text: text.to_owned(), command: None, is_partial: false };
        if topics.is_empty() {
            return without_command("Only a backup can undo this, or a tiered topic's bucket.");
        }
        let is_saved = |topic: &&TopicConfigs| topic.is_on(TIERING) || topic.is_on(SNAPSHOT_CONFIG);
        let saved = Vec::from_iter(topics.iter().filter(is_saved));
        let bucket = if saved.is_empty() { None } else { self.bucket().await };
        let BucketSettings { url, grace_ms } = bucket.unwrap_or_default();
        if saved.is_empty() || grace_ms == Some(0) {
            return without_command(
                "This cannot be undone: without a backup, the records cannot be restored.",
            );
        }
        let is_partial = saved.iter().any(|topic| topic.is_on(COPY_DISABLE_CONFIG));
        let mut text = String::new();
        if is_partial {
            text += &format!("The bucket lacks what was written under {COPY_DISABLE_CONFIG}. ");
        }
        if saved.len() < topics.len() {
            let names = Vec::from_iter(saved.iter().map(|topic| &topic.name));
            text += &format!("The bucket has only the records of {}. ", topic_phrase(&names));
        }
        let within = grace_ms.map_or_else(|| "the grace period".to_owned(), span::rounded);
        text += &format!("To undo this within {within}, restore from the bucket:");
        let name = match saved[..] {
            [only] => only.name.as_str(),
            _ => "TOPIC",
        };
        let command = format!(
            "purlin cluster restore {} --at {} --topic {} --as {}",
            url.map_or_else(|| "URL".to_owned(), shell_word),
            SystemClock.now().0,
            shell_word(name),
            shell_word(format!("{}-before", name.trim_start_matches('_'))),
        );
        Undo { text, command: Some(command), is_partial }
    }

    /// Reads the bucket's settings from a live broker. Returns `None` if that is not allowed, or
    /// fails.
    async fn bucket(self) -> Option<BucketSettings> {
        self.may_describe_cluster.then_some(())?;
        let brokers = self.admin.describe_cluster().await.ok()?.brokers;
        let live = Vec::from_iter(brokers.into_iter().filter(|broker| !broker.fenced));
        let (node, report) = self.admin.nodes().reports(&live).await.pop_first()?;
        let entries =
            self.admin.describe_configs(&Resource::Broker(Some(node)), false).await.ok()?;
        let value = |name| entries.iter().find(|entry| entry.name == name)?.value.as_deref();
        // The URL includes this cluster's prefix, because a bucket can hold several clusters.
        let prefix = report.and_then(|report| report.bucket_prefix).unwrap_or_default();
        let url = value(URL_CONFIG).map(|url| format!("{}/{prefix}", url.trim_end_matches('/')));
        Some(BucketSettings { url, grace_ms: value(GRACE_CONFIG).and_then(|ms| ms.parse().ok()) })
    }
}

/// The risk of a change that turns the user groups of ACLs on or off.
fn acl_groups_risk(change: &ConfigChange) -> Option<Risk> {
    let is_on =
        matches!(change, ConfigChange::Set(_, value) if value.trim().eq_ignore_ascii_case("true"));
    (change.name() == ACL_GROUPS_CONFIG).then_some(if is_on {
        risks::GROUPS_ON
    } else {
        risks::GROUPS_OFF
    })
}

/// The message with which the cluster refuses a deletion, if a config protects one of `topics` from
/// deletion.
fn refusal(topics: &[TopicConfigs]) -> Option<String> {
    let protected = topics.iter().find(|topic| topic.is_protected())?;
    Some(protection_refusal(&protected.name))
}

fn topic_phrase(topics: &[impl AsRef<str>]) -> String {
    let names = Vec::from_iter(topics.iter().map(|name| name.as_ref().to_owned()));
    match &names[..] {
        [only] => format!("topic '{only}'"),
        _ => format!("{} topics ({})", names.len(), join_first_names(&names)),
    }
}
