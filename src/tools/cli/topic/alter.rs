//! `purlin topic alter`: changes a topic's configs, partition count, pinning or replication factor.

use super::{parse_config_changes, refuse_unknown_configs, with_key_suggestion};
use crate::confirm::{Confirm, assess_configs};
use crate::layout::{execute_plan, layout};
use purlin_admin_api::rebalance::{Order, Phase};
use purlin_admin_api::risks;
use purlin_base::types::version::Feature;
use purlin_client_core::Admin;
use purlin_client_core::admin::{ConfigChange, Resource};
use purlin_metadata::state::plan::plan_weighted_replication_factor;
use purlin_metadata::state::{Reassignment, RefusalKind};
use purlin_terminal::connect::ClusterArgs;
use purlin_terminal::failure::Failure;
use serde::Serialize;

/// The most times that a change of the replication factor is planned and started. The change is
/// repeated if a rebalance ran meanwhile, because the rebalance may have moved partitions after the
/// plan was made.
const ROUNDS_MAX: usize = 3;

/// Flags of `topic alter`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true)
    .args(["partitions", "replication_factor", "configs", "delete_configs", "append", "subtract",
        "pin", "unpin"]))]
pub(crate) struct AlterArgs {
    /// Name of the topic
    #[arg(value_name = "TOPIC", required_unless_present = "all")]
    topic: Option<String>,
    /// Every topic, the cluster's own among them; for --replication-factor alone
    #[arg(long, requires = "replication_factor", conflicts_with_all = ["topic", "partitions",
        "configs", "delete_configs", "append", "subtract", "pin", "unpin"],
          help_heading = "Partitions and replicas")]
    all: bool,
    /// Raise the number of partitions to this
    #[arg(short = 'p', long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..),
          help_heading = "Partitions and replicas")]
    partitions: Option<i32>,
    /// Give each partition this many replicas, and wait until they are in sync
    #[arg(short = 'r', long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..),
          help_heading = "Partitions and replicas")]
    replication_factor: Option<i16>,
    /// With --replication-factor: begin, and do not wait
    #[arg(long, requires = "replication_factor", help_heading = "Partitions and replicas")]
    no_wait: bool,
    /// Give a setting a value; may be repeated
    #[arg(short = 'c', long = "config", value_name = "KEY=VALUE", help_heading = "Settings")]
    configs: Vec<String>,
    /// Put a setting back to its default; may be repeated
    #[arg(short = 'd', long = "delete-config", value_name = "KEY", help_heading = "Settings")]
    delete_configs: Vec<String>,
    /// Add to a setting that is a list; may be repeated
    #[arg(long, value_name = "KEY=VALUE", help_heading = "Settings")]
    append: Vec<String>,
    /// Take from a setting that is a list; may be repeated
    #[arg(long, value_name = "KEY=VALUE", help_heading = "Settings")]
    subtract: Vec<String>,
    /// Keep the topic's replicas where they are, also if a node dies or a disk fills
    #[arg(long, conflicts_with = "unpin", help_heading = "Partitions and replicas")]
    pin: bool,
    /// Let rebalances move the topic's replicas, also those that were assigned explicitly
    #[arg(long, help_heading = "Partitions and replicas")]
    unpin: bool,
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// The changes that were made. A field is `None` if it was not changed.
#[derive(Serialize)]
struct AlterReport<'a> {
    /// The topic, or `None` with `--all`.
    topic: Option<&'a str>,
    /// The names of the configs that were changed.
    configs: Vec<&'a str>,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    /// Whether the topic is now pinned, which means that rebalances do not move its replicas.
    pinned: Option<bool>,
    /// The number of partitions whose replicas change.
    reassigned: usize,
}

pub(super) async fn run(args: AlterArgs) -> Result<(), Failure> {
    let mut changes = parse_config_changes("config", &args.configs, ConfigChange::Set)?;
    changes.extend(args.delete_configs.iter().cloned().map(ConfigChange::Delete));
    changes.extend(parse_config_changes("append", &args.append, ConfigChange::Append)?);
    changes.extend(parse_config_changes("subtract", &args.subtract, ConfigChange::Subtract)?);
    let cluster = args.cluster.connect.cluster_to_change().await?;
    let admin = Admin::new(cluster.clone());
    let mut altered = AlterReport {
        topic: args.topic.as_deref(),
        configs: changes.iter().map(ConfigChange::name).collect(),
        partitions: args.partitions,
        replication_factor: args.replication_factor,
        pinned: (args.pin || args.unpin).then_some(args.pin),
        reassigned: 0,
    };
    let Some(topic) = &args.topic else {
        altered.reassigned = set_replication_factor(&admin, None, &args).await?;
        return args.cluster.output.one(&altered, |_| Ok(String::new()));
    };
    let known = cluster.require_topic(topic).await?;
    let current_count = known.partitions.len();
    refuse_unknown_configs(&admin, &args.delete_configs).await?;
    let show_command = format!("purlin topic describe {topic}");
    let resource = Resource::Topic(topic.clone());
    let mut assessment = assess_configs(&admin, &resource, &changes).await?;
    if args.partitions.is_some_and(|count| count as usize > current_count) {
        assessment.effects.insert(0, risks::ADD_PARTITIONS.text.to_owned());
    }
    let replicas = known.partitions.iter().map(|partition| partition.replicas.len()).max();
    if args.replication_factor.is_some_and(|factor| Some(factor as usize) < replicas) {
        assessment.effects.push(risks::LOWER_REPLICATION.text.to_owned());
    }
    args.confirm.review(&[assessment])?;
    if !changes.is_empty()
        && let Err(error) = admin.alter_configs(&resource, &changes, false).await
    {
        let keys = changes.iter().map(ConfigChange::name);
        return Err(with_key_suggestion(&admin, error, keys, Some(&show_command)).await);
    }
    if let Some(count) = args.partitions {
        let added = admin.add_partitions(topic, count).await;
        added.map_err(|error| Failure::of_change(error, &show_command))?;
    }
    if args.pin || args.unpin {
        let request = Order::Pin { topic: topic.clone(), pinned: args.pin };
        admin
            .rebalancer()
            .submit(&request)
            .await
            .map_err(|error| Failure::of_change(error, &show_command))?;
    }
    altered.reassigned = set_replication_factor(&admin, Some(topic), &args).await?;
    args.cluster.output.done(&altered, &format!("topic '{topic}' is altered"))
}

/// Gives the partitions of a topic, or of all topics, the wanted number of replicas. Returns how
/// many partitions change.
async fn set_replication_factor(
    admin: &Admin,
    topic: Option<&String>,
    args: &AlterArgs,
) -> Result<usize, Failure> {
    let Some(factor) = args.replication_factor else { return Ok(0) };
    let activity = format!("raising or lowering to {factor} replicas");
    if admin.features().metadata_version().await?.supports(Feature::GrowingReplication) {
        // By default a topic's replication factor may grow as nodes join, and `KeepFactor` turns
        // that off. A trial plan comes first, so that the growth is not turned off if the factor is
        // then refused.
        plan(admin, topic, factor).await?;
        let submitted =
            admin.rebalancer().submit(&Order::KeepFactor { topic: topic.cloned() }).await;
        submitted.map_err(|error| Failure::of_change(error, "purlin topic describe"))?;
    }
    let mut changed = std::collections::BTreeSet::new();
    for _ in 0..ROUNDS_MAX {
        let (plan, raced) = plan(admin, topic, factor).await?;
        execute_plan(admin, &activity, &plan, !args.no_wait).await?;
        changed.extend(plan.into_iter().map(|planned| (planned.topic, planned.partition.0)));
        if !raced {
            break;
        }
    }
    let changed = Vec::from_iter(changed);
    if !args.no_wait && !changed.is_empty() {
        let elected = admin.elect_preferred(Some(&changed)).await;
        elected.map_err(|error| Failure::of_change(error, "purlin node list"))?;
    }
    let name = topic.map_or_else(|| "every topic".to_owned(), |topic| format!("topic '{topic}'"));
    let verb = if args.no_wait { "is on its way to" } else { "has" };
    let count = changed.len();
    let text = format!("{name} {verb} {factor} replicas of each partition ({count} changed)");
    args.cluster.output.step(&text);
    Ok(count)
}

/// Plans the reassignments that give each partition `factor` replicas. Returns them, and whether a
/// rebalance ran during the planning. Two kinds of ongoing moves are replaced by the new
/// reassignments instead of blocking them: the moves of that rebalance, and moves that only add
/// replicas. The controller starts the second kind when a node joins.
async fn plan(
    admin: &Admin,
    topic: Option<&String>,
    factor: i16,
) -> Result<(Vec<Reassignment>, bool), Failure> {
    let before = admin.rebalancer().status().await.ok();
    let mut layout = layout(admin).await?;
    let after = admin.rebalancer().status().await.ok();
    let weights = after.as_ref().map(|after| after.healing.weights.clone()).unwrap_or_default();
    let raced = before
        .zip(after)
        .is_some_and(|(before, after)| before.state == Phase::Running || before.run != after.run);
    let moving = admin.moving().await?;
    let mut awaited = Vec::new();
    for partition in &mut layout.partitions {
        let reassignment = moving.get(&(partition.topic.clone(), partition.partition.0));
        let only_grows = reassignment.is_none_or(|reassignment| reassignment.removing.is_empty());
        if partition.reassigning
            && only_grows
            && i16::try_from(partition.replicas.len()) == Ok(factor)
            && topic.is_none_or(|topic| *topic == partition.topic)
        {
            // A move to `factor` replicas is already under way. It is added to the plan again,
            // which changes nothing, so that the command waits for it.
            awaited.push(Reassignment {
                topic: partition.topic.clone(),
                partition: partition.partition,
                replicas: Some(partition.replicas.clone()),
            });
        }
        partition.reassigning &= !raced && !only_grows;
    }
    let topics = topic.map(std::slice::from_ref);
    let plan = plan_weighted_replication_factor(&layout, &weights, topics, factor);
    let mut plan = plan.map_err(|refusal| {
        let next = match refusal.kind {
            RefusalKind::ReassignmentInProgress => {
                "purlin partition reassignments, until it lists none; or cancel with purlin \
                 partition reassign TOPIC --cancel"
            }
            _ => "purlin node list",
        };
        Failure::new(refusal.message, next)
    })?;
    plan.extend(awaited);
    Ok((plan, raced))
}
