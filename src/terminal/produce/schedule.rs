//! `--delay` and `--at`: the time before which a share group does not deliver a record.

use crate::client::admin::Resource;
use crate::client::bulk::{self, Bulk};
use crate::client::{Admin, Cluster, Error};
use crate::env::clock::{Clock as _, SystemClock};
use crate::protocol::records::Header;
use crate::terminal::failure::{Failure, warn};
use crate::terminal::text::{absolute_time, unit_mistaken_for_ms};
use crate::types::queues::{DELIVER_AT, REDRIVE_PREFIX};
use purlin_records::time::delay;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const DELAY_CONFIG: &str = crate::settings::group::SHARE_DELAY_ENABLE.name;

/// How long the records wait for the check of the groups.
const GROUP_CHECK_LIMIT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub(super) struct Schedule {
    /// Share groups with purlin.share.delay.enable=true get each record this much later, such as 10m
    #[arg(long, value_name = "DURATION", value_parser = delay, conflicts_with = "at",
          help_heading = "Records")]
    delay: Option<i64>,
    /// The same for a point in time: milliseconds since 1970, or a date, in UTC unless it has a zone
    #[arg(long, value_name = "TIME", value_parser = time, help_heading = "Records")]
    at: Option<i64>,
}

fn time(text: &str) -> Result<i64, String> {
    match text.trim().parse().ok().and_then(unit_mistaken_for_ms) {
        Some((unit, meant)) => {
            Err(format!("it looks like {unit}; write milliseconds, as in {meant}"))
        }
        None => absolute_time(text).map(|time| time.0),
    }
}

/// Whether each group has turned delays on or off, or neither.
async fn delay_configs(
    bulk: &Bulk,
    groups: &[String],
) -> Result<BTreeMap<String, Option<bool>>, Error> {
    let names = Vec::from_iter(groups.iter().map(String::as_str));
    let choice = |it: bulk::Described| Some(it.own.get(DELAY_CONFIG)?.eq_ignore_ascii_case("true"));
    bulk.describe(bulk::Resource::Group, &names, Some(&[DELAY_CONFIG]), choice).await
}

/// Warns of the share groups that would get the topic's delayed records at once.
async fn warn_of_groups(cluster: &Arc<Cluster>, topic: &str) -> Result<(), Error> {
    let admin = Admin::new(Arc::clone(cluster));
    let bulk = Bulk::new(Arc::clone(cluster), GROUP_CHECK_LIMIT);
    let mut groups =
        Vec::from_iter(admin.list_share_groups().await?.into_iter().map(|it| it.group));
    groups.retain(|group| !group.starts_with(REDRIVE_PREFIX));
    // A group that cannot be described must not hide the others.
    let check = async |group: &String| {
        let Ok(offsets) = admin.share_offsets(group).await else { return Ok::<_, Error>(true) };
        let is_reader = offsets.keys().any(|(name, _)| name == topic);
        if is_reader
            && let Ok(configs) = delay_configs(&bulk, std::slice::from_ref(group)).await
            && configs.get(group) == Some(&None)
        {
            let group = group.escape_debug();
            warn(&format!(
                "share group '{group}' gets these records at once; to delay them, run: \
                 purlin group alter '{group}' -c {DELAY_CONFIG}=true"
            ));
        }
        Ok(is_reader)
    };
    if bulk::concurrently(groups.iter().map(check)).await?.contains(&true) {
        return Ok(());
    }
    // A group may be configured before its first member names a topic.
    let mut unstarted = bulk.resource_names(bulk::Resource::Group).await?;
    unstarted.retain(|group| !groups.contains(group));
    if !delay_configs(&bulk, &unstarted).await?.values().any(|it| *it == Some(true)) {
        warn(&format!(
            "no share group reads topic '{topic}' yet, and only one with {DELAY_CONFIG}=true will delay these records"
        ));
    }
    Ok(())
}

impl Schedule {
    pub(super) fn is_given(self) -> bool {
        self.at.or(self.delay).is_some()
    }

    /// For a record that is read now.
    fn due_ms(self) -> Option<i64> {
        self.at.or_else(|| Some(self.delay?.saturating_add(SystemClock.now().0)))
    }

    pub(super) fn apply(self, mut headers: Vec<Header>) -> Vec<Header> {
        if let Some(ms) = self.due_ms() {
            headers.retain(|header| header.key != DELIVER_AT);
            headers.push(Header { key: DELIVER_AT.into(), value: Some(ms.to_string().into()) });
        }
        headers
    }

    /// Warns if the delay would be ignored. A producer need not have the rights to find that out.
    pub(super) async fn check_groups(self, cluster: &Arc<Cluster>, topic: &str) {
        if self.due_ms().is_some_and(|ms| ms > SystemClock.now().0) {
            let _ = tokio::time::timeout(GROUP_CHECK_LIMIT, warn_of_groups(cluster, topic)).await;
        }
    }

    /// Refuses a time that the records would not live to see, if the topic's configs can be read.
    pub(super) async fn check(self, admin: &Admin, topic: &str) -> Result<(), Failure> {
        let Some(wait_ms) = self.due_ms().map(|ms| ms - SystemClock.now().0) else { return Ok(()) };
        if wait_ms < 0 && self.at.is_some() {
            warn("--at is in the past, so the records are due at once");
        }
        let configs = admin
            .describe_configs(&Resource::Topic(topic.to_owned()), false)
            .await
            .unwrap_or_default();
        let value = |name| configs.iter().find(|it| it.name == name)?.value.as_deref();
        let deletes = value("cleanup.policy").is_some_and(|it| it.contains("delete"));
        match value("retention.ms").and_then(|ms| ms.parse().ok()) {
            Some(ms) if deletes && (0..wait_ms).contains(&ms) => Err(Failure::new(
                format!(
                    "topic '{topic}' has retention.ms={ms}, and would delete the records before their time"
                ),
                format!(
                    "purlin topic alter {topic} -c retention.ms={}d",
                    wait_ms / 3 / 21_600_000 + 1
                ),
            )),
            _ => Ok(()),
        }
    }
}
