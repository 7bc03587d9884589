//! The migration report: what a mirror would copy, and what it would leave behind.

use super::api::{Report, TopicSize};
use super::source::Source;
use super::topics::Survey;
use super::{Result, Task, access, batches, schemas};
use crate::client::admin::{Resource, TransactionFilter};
use crate::client::bulk::{self, Bound, Offsets, or_empty};
use crate::limits::mirror::STALL_TIMEOUT;
use crate::protocol::records::BatchError;
use crate::security::access::AclFilter;
use futures::StreamExt;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::timeout;

/// Broker settings that show a feature which Purlin lacks, if their value contains the text.
const FEATURES: [(&str, &str, &str); 7] = [
    ("sasl.enabled.mechanisms", "GSSAPI", "Kerberos logins"),
    ("delegation.token.secret.key", "", "delegation tokens"),
    ("log.dirs", ",", "several data directories per node"),
    ("create.topic.policy.class.name", "", "policy plugins"),
    ("alter.config.policy.class.name", "", "policy plugins"),
    ("principal.builder.class", "", "principal builders"),
    ("metric.reporters", "", "metric reporters"),
];

pub(super) async fn write(task: &Task, source: &Source, survey: &Survey) -> Result<Report> {
    let mut report = Report {
        source_cluster: source.id.clone(),
        not_copied: [
            survey.conflicts.clone(),
            survey.unreadable(),
            survey.create(task, true).await?,
        ]
        .concat(),
        ..Report::default()
    };
    let listed = source.topics(None).await?;
    let unmatched = source.settings.patterns.iter().filter(|text| {
        glob::Pattern::new(text).is_ok_and(|it| !listed.keys().any(|name| it.matches(name)))
    });
    report
        .not_copied
        .extend(unmatched.map(|it| format!("no topic of the source matches '{it}' yet")));
    let mut by_config = BTreeMap::<_, Vec<_>>::new();
    for (name, configs) in &survey.configs {
        configs.left.iter().for_each(|it| by_config.entry(it).or_default().push(name.clone()));
    }
    report.not_copied.extend(
        by_config
            .into_iter()
            .map(|(config, names)| format!("config {config} (topics {})", some(&names))),
    );
    match schemas::plan(task, source).await {
        Ok(Some(plan)) => {
            report.schemas = plan.versions.len() + plan.present;
            report.not_copied.extend(
                plan.skipped.iter().chain(&plan.refused).map(|it| format!("schema registry: {it}")),
            );
        }
        Ok(None) if listed.contains_key("_schemas") && !source.settings.without_schemas => report
            .not_copied
            .push("schemas: set schema.registry.url in the --from-config file".to_owned()),
        outcome => report.not_copied.extend(outcome.err().map(|it| it.0)),
    }
    let parts = [
        ("sizes and message formats", records(source, survey, &mut report).await),
        ("groups", groups(source, &mut report).await),
        ("users, ACLs and quotas", rights(task, source, survey, &mut report).await),
        ("broker settings", features(source, &mut report).await),
    ];
    report.not_copied.extend(parts.into_iter().filter_map(|(what, outcome)| {
        Some(format!("{what} could not be checked: {}", outcome.err()?.0))
    }));
    Ok(report)
}

fn some(names: &[String]) -> String {
    const LISTED_MAX: usize = 50;
    let more = names.len().saturating_sub(LISTED_MAX);
    names[..names.len() - more].join(", ")
        + &if more > 0 { format!(" and {more} more") } else { String::new() }
}

async fn records(source: &Source, survey: &Survey, report: &mut Report) -> Result<()> {
    let topics = &survey.selected;
    report.topics = topics
        .values()
        .map(|it| TopicSize {
            topic: it.name.clone(),
            partitions: it.partitions.len(),
            records: 0,
            bytes: None,
        })
        .collect();
    let (mut starts, ends) = (
        source.offsets(topics, Bound::Start).await?,
        source.offsets(topics, Bound::HighWatermark).await?,
    );
    let usages = join_all(
        source.cluster.snapshot().brokers.into_keys().map(|node| source.admin.usage(node)),
    )
    .await;
    for row in &mut report.topics {
        let places = || (0..).take(row.partitions).map(|index| (row.topic.clone(), index));
        row.records = places()
            .filter_map(|it| Some(ends.get(&it)?.since(*starts.get(&it)?).unsigned_abs()))
            .sum();
        row.bytes = places()
            .map(|place| {
                usages
                    .iter()
                    .flatten()
                    .filter_map(|it| Some(it.get(&place)?.bytes.unsigned_abs()))
                    .max()
            })
            .sum();
    }
    starts.retain(|place, start| ends.get(place) > Some(start) && topics.contains_key(&place.0));
    if !source.admin.is_purlin().await? {
        timeout(STALL_TIMEOUT, old_formats(source, survey, &starts, report)).await??;
    }
    Ok(())
}

/// Old messages come first in a log.
async fn old_formats(
    source: &Source,
    survey: &Survey,
    starts: &Offsets,
    report: &mut Report,
) -> Result<()> {
    let mut rows = futures::stream::iter(starts)
        .map(async |(place, start)| {
            (
                place,
                start,
                source
                    .read(
                        &survey.selected[&place.0],
                        place.1,
                        *start,
                        1,
                        crate::partition::Isolation::ReadUncommitted,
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

async fn groups(source: &Source, report: &mut Report) -> Result<()> {
    let session = source.session();
    if session.is_restricted().await {
        report
            .not_copied
            .push("topics and groups that the mirror's user may not describe".to_owned());
    }
    report.groups = session.list_groups().await?.len();
    let ids: Vec<_> =
        or_empty(source.admin.list_transactions(&TransactionFilter::default()).await)?
            .into_iter()
            .map(|it| it.transactional_id)
            .collect();
    if !ids.is_empty() {
        report
            .not_copied
            .push(format!("transactional ids, whose producers have to restart: {}", some(&ids)));
    }
    Ok(())
}

async fn rights(task: &Task, source: &Source, survey: &Survey, report: &mut Report) -> Result<()> {
    if source.settings.without_access {
        return Ok(());
    }
    let acls = or_empty(source.admin.acls(&AclFilter::default()).await)?;
    report.acls = acls.iter().filter(|it| access::is_copied(it, source, &survey.selected)).count();
    report
        .not_copied
        .extend(acls.iter().filter_map(|it| Some(format!("ACL {it}: {}", access::exclusion(it)?))));
    if report.acls > 0 && !task.node.host.config.access_policy().is_enabled() {
        report
            .not_copied
            .push("this cluster has no authorizer, so the ACLs have no effect here".to_owned());
    }
    let users = or_empty(source.admin.export_users().await)?
        .into_iter()
        .filter(|it| it.stored.is_none())
        .map(|it| it.user);
    report.not_copied.extend(
        BTreeSet::from_iter(users)
            .iter()
            .map(|user| format!("the password of user '{user}': use purlin user create")),
    );
    report.not_copied.extend(or_empty(source.admin.quotas().await)?.iter().map(|it| {
        format!("quota {}={} of {}: use purlin quota set", it.kind.key(), it.rate.get(), it.entity)
    }));
    Ok(())
}

async fn features(source: &Source, report: &mut Report) -> Result<()> {
    let all = source.session().resource_configs().await?;
    for it in all.into_iter().filter(|it| it.resource != bulk::Resource::Group) {
        report.not_copied.push(format!(
            "the configs of {}: {}",
            it.resource.label(&it.name),
            some(&Vec::from_iter(it.values.into_keys()))
        ));
    }
    let configs = source
        .admin
        .describe_configs(
            &Resource::Broker(source.cluster.snapshot().brokers.into_keys().next()),
            false,
        )
        .await?;
    for (key, text, feature) in FEATURES {
        if configs.iter().any(|it| {
            it.name == key
                && it.source != "default"
                && it.value.as_deref().unwrap_or_default().contains(text)
        }) {
            report.not_copied.push(format!("{key}: Purlin lacks {feature}"));
        }
    }
    Ok(())
}
