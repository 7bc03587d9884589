//! The report of `purlin mirror create`: what a mirror would copy from its source cluster, and what
//! it would leave behind. The same preview decides whether a failback, which reverses a mirror, may
//! begin.
//!
//! An item is one thing to copy, such as a topic or an ACL, and a gap is an item that is not
//! copied. A waiver is the operator's acceptance of a gap. To *promote* a mirror is to end it, so
//! that clients can write to its topics.

use crate::api::items::{Item, ItemState, Readiness, Scope, join_first_names};
use crate::api::{Command, Description, OLD_SOURCE_FLAG, Report, TopicSize};
use crate::control::director;
use crate::error::Result;
use crate::limits::STALL_TIMEOUT;
use crate::node::Task;
use crate::readiness::failure_as_gap;
use crate::records::batches;
use crate::source::{Source, source_sizes};
use crate::sync::access::Preview;
use crate::sync::groups::SourceGroups;
use crate::sync::topics::SourceTopics;
use crate::sync::{access, group_configs, schemas};
use futures::StreamExt;
use purlin_backup::inventory::{INVENTORY, Kind};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::records::BatchError;
use purlin_client_core::admin::{Resource, TransactionFilter};
use purlin_client_core::bulk::{self, Bound, Offsets, or_empty};
use std::collections::BTreeMap;
use tokio::time::timeout;

/// The features that Purlin lacks, each as a broker setting, a text, and the feature's name. The
/// source uses the feature if it has set that setting to a value that contains the text.
const UNSUPPORTED_FEATURES: [(&str, &str, &str); 7] = [
    ("sasl.enabled.mechanisms", "GSSAPI", "Kerberos logins"),
    ("delegation.token.secret.key", "", "delegation tokens"),
    ("log.dirs", ",", "several data directories per node"),
    ("create.topic.policy.class.name", "", "policy plugins"),
    ("alter.config.policy.class.name", "", "policy plugins"),
    ("principal.builder.class", "", "principal builders"),
    ("metric.reporters", "", "metric reporters"),
];

/// The items that a mirror would have after its first pass over the source. This changes nothing,
/// apart from filling in the report's counts.
async fn preview_items(
    task: &Task,
    source: &Source,
    source_topics: &SourceTopics,
    mut preview: Preview,
    report: &mut Report,
) -> Result<Vec<Item>> {
    preview.mirror.settings = source.settings.clone();
    let mut items = Vec::new();
    for kind in INVENTORY {
        items.extend(match kind {
            Kind::Rights => {
                access::copy(task, source, &source_topics.selected, Some(&preview)).await?
            }
            Kind::Schemas => {
                let subjects;
                (subjects, report.schemas) = schemas::copy(task, source, true).await?;
                subjects
            }
            Kind::Settings => director::compare(task, source).await?,
            Kind::Topics => {
                [source_topics.items.clone(), source_topics.create(task, true).await?].concat()
            }
            Kind::Groups => {
                let read = async {
                    let groups = SourceGroups::read(source).await?;
                    report.groups = groups.count();
                    let topics = source_topics.selected.keys().map(String::as_str).collect_tree();
                    let configs =
                        group_configs::copy(task, source, &groups, &topics, Some(&preview.mirror))
                            .await?;
                    Ok([groups.gaps(), configs].concat())
                };
                failure_as_gap(source, "groups", Box::pin(read).await).await?
            }
            // These kinds are read together with the groups, the settings and the rights.
            Kind::Queues | Kind::Quotas | Kind::Memberships => continue,
        });
    }
    Ok(items)
}

/// Runs on the old source, and refuses a failback if the mirror in the reverse direction would have
/// a gap. The `returning` topics are those that the old mirror copied from this cluster, so it is
/// no gap that they already exist here. Returns the old mirror's waivers, which also apply to the
/// new one.
pub(crate) async fn check_failback(
    task: &Task,
    source: &Source,
    source_topics: &SourceTopics,
    returning: &[String],
    inherited: Preview,
) -> Result<Vec<String>> {
    let old: Option<Description> = source.send_command(&task.name, Command::Describe).await?;
    let scope =
        Scope { topics: Vec::new(), waivers: old.map(|mirror| mirror.waivers).unwrap_or_default() };
    let mut items =
        Box::pin(preview_items(task, source, source_topics, inherited, &mut Report::default()))
            .await?;
    items.retain(|item| {
        item.kind() != "topic" || !item.topics.iter().any(|topic| returning.contains(topic))
    });
    // Differences in settings and quotas are ignored. No client uses this cluster until it is
    // promoted again, and the promotion checks them.
    items.retain(|item| !item.name.starts_with("setting") && !item.name.starts_with("quota"));
    // A suggested command gets a flag that directs it to the old source. The operator is connected
    // to the live cluster, where the same command would delete what is in use.
    for item in &mut items {
        if item.cause.contains("run purlin ") {
            item.cause += &format!(" {OLD_SOURCE_FLAG}, after a backup of it");
        }
        item.cause = format!("as the old source sees it, {}", item.cause);
    }
    let refusal = Readiness::of(&items, &scope).refusal(&task.name, ItemState::LeftOut);
    refusal.map_or(Ok(scope.waivers), crate::error::fail)
}

/// Builds the report. It changes nothing in either cluster.
pub(crate) async fn write(
    task: &Task,
    source: &Source,
    source_topics: &SourceTopics,
) -> Result<Report> {
    let mut report = Report { source_cluster: source.id.clone(), ..Report::default() };
    let items =
        Box::pin(preview_items(task, source, source_topics, Preview::default(), &mut report))
            .await?;
    let list = Readiness::of(&items, &Scope::default());
    report.acls = list.equal.get("acl").copied().unwrap_or_default();
    report.gaps = list.with(ItemState::LeftOut).cloned().collect();
    report.not_copied = list.items.iter().map(Item::to_string).collect();
    report.not_copied.extend((list.omitted > 0).then(|| format!("{} more items", list.omitted)));
    let listed = source.topics(None).await?;
    let unmatched = source.settings.patterns.iter().filter(|text| {
        glob::Pattern::new(text)
            .is_ok_and(|pattern| !listed.keys().any(|name| pattern.matches(name)))
    });
    report
        .not_copied
        .extend(unmatched.map(|pattern| format!("no topic of the source matches '{pattern}' yet")));
    let mut by_config = BTreeMap::<_, Vec<_>>::new();
    for (name, configs) in &source_topics.configs {
        configs
            .skipped
            .iter()
            .for_each(|config| by_config.entry(config).or_default().push(name.clone()));
    }
    report.not_copied.extend(
        by_config.into_iter().map(|(config, names)| {
            format!("config {config} (topics {})", join_first_names(&names))
        }),
    );
    let parts = [
        (
            "sizes and message formats",
            add_sizes_and_formats(source, source_topics, &mut report).await,
        ),
        ("transactional ids", add_transactional_ids(source, &mut report).await),
        ("broker settings", add_configs_and_features(source, &mut report).await),
    ];
    report.not_copied.extend(parts.into_iter().filter_map(|(what, outcome)| {
        Some(format!("{what} could not be checked: {}", outcome.err()?.0))
    }));
    Ok(report)
}

/// Adds to the report each selected topic's size, and the partitions with an old message format.
async fn add_sizes_and_formats(
    source: &Source,
    source_topics: &SourceTopics,
    report: &mut Report,
) -> Result<()> {
    let topics = &source_topics.selected;
    report.topics = topics
        .values()
        .map(|topic| TopicSize {
            topic: topic.name.clone(),
            partitions: topic.partitions.len(),
            records: 0,
            bytes: None,
            is_estimate: false,
        })
        .collect();
    let mut starts = source.offsets(topics, Bound::Start).await?;
    let ends = source.offsets(topics, Bound::HighWatermark).await?;
    for row in &mut report.topics {
        let topic_partitions =
            || (0..).take(row.partitions).map(|index| (row.topic.clone(), index));
        row.records = topic_partitions()
            .filter_map(|partition| {
                Some(ends.get(&partition)?.since(*starts.get(&partition)?).unsigned_abs())
            })
            .sum();
    }
    Box::pin(source_sizes::measure(source, topics, [&starts, &ends], &mut report.topics)).await;
    starts.retain(|topic_partition, start| {
        ends.get(topic_partition) > Some(start) && topics.contains_key(&topic_partition.0)
    });
    if !source.admin.features().is_purlin().await? {
        timeout(STALL_TIMEOUT, add_old_formats(source, source_topics, &starts, report)).await??;
    }
    Ok(())
}

/// Reports the partitions that have an old message format. Old messages come first in a log, so it
/// reads only the first batch.
async fn add_old_formats(
    source: &Source,
    source_topics: &SourceTopics,
    starts: &Offsets,
    report: &mut Report,
) -> Result<()> {
    let mut rows = futures::stream::iter(starts)
        .map(async |(topic_partition, start)| {
            (
                topic_partition,
                start,
                source
                    .read(
                        &source_topics.selected[&topic_partition.0],
                        topic_partition.1,
                        *start,
                        1,
                        purlin_replication::partition::Isolation::ReadUncommitted,
                    )
                    .await,
            )
        })
        .buffered(8);
    while let Some(((topic, index), start, row)) = rows.next().await {
        if let Err(BatchError::Magic(magic)) = batches::first(&row?.records.unwrap_or_default()) {
            report.not_copied.push(format!("{topic}-{index} has the old message format {magic} at offset {start}, where its copy would stop"));
        }
    }
    Ok(())
}

/// Adds the source's transactional ids to the report, as not copied.
async fn add_transactional_ids(source: &Source, report: &mut Report) -> Result<()> {
    let ids: Vec<_> =
        or_empty(source.admin.list_transactions(&TransactionFilter::default()).await)?
            .into_iter()
            .map(|transaction| transaction.transactional_id)
            .collect();
    if !ids.is_empty() {
        report.not_copied.push(format!(
            "transactional ids, whose producers have to restart: {}",
            join_first_names(&ids)
        ));
    }
    Ok(())
}

/// Adds to the report the source's resource configs that are not copied, and the
/// `UNSUPPORTED_FEATURES` that it uses.
async fn add_configs_and_features(source: &Source, report: &mut Report) -> Result<()> {
    let all = source.session().resource_configs().await?;
    for config in all.into_iter().filter(|config| config.resource != bulk::Resource::Group) {
        report.not_copied.push(format!(
            "the configs of {}: {}",
            config.resource.label(&config.name),
            join_first_names(&Vec::from_iter(config.values.into_keys()))
        ));
    }
    let configs = source
        .admin
        .describe_configs(
            &Resource::Broker(source.cluster.snapshot().brokers.into_keys().next()),
            false,
        )
        .await?;
    for (key, text, feature) in UNSUPPORTED_FEATURES {
        if configs.iter().any(|config| {
            config.name == key
                && config.source != "default"
                && config.value.as_deref().unwrap_or_default().contains(text)
        }) {
            report.not_copied.push(format!("{key}: Purlin lacks {feature}"));
        }
    }
    Ok(())
}
