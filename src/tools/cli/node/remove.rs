//! `purlin node remove`: drains a node (so that it gets no leaderships or new replicas), moves its
//! replicas away, and unregisters it.

use super::advice::Adviser;
use super::can_stop::{ForceFlag, StopGuard};
use super::{drain, join_first_names};
use crate::layout::{execute_plan, layout};
use crate::moves::POLL_INTERVAL;
use purlin_admin_api::findings::NO_CONTROLLER;
use purlin_admin_api::health::Report;
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::protocol::ErrorCode;
use purlin_base::types::NodeId;
use purlin_base::types::point::PIPELINES_TOPIC;
use purlin_client_core::Admin;
use purlin_client_core::admin::QuorumInfo;
use purlin_client_core::cluster::TopicInfo;
use purlin_metadata::state::Reassignment;
use purlin_metadata::state::configs::DRAIN;
use purlin_metadata::state::plan::removal;
use purlin_terminal::connect::ClusterArgs;
use purlin_terminal::failure::Failure;
use purlin_terminal::progress::{StatusLine, note};
use purlin_terminal::text::counted;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The most times that a removal plans and carries out its work. It has to repeat because topics
/// may be created, or nodes may rejoin, while a round is carried out.
const ROUNDS_MAX: usize = 10;

/// How long an election may take, before or after the removal.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// Flags of `node remove`.
#[derive(Debug, clap::Args)]
pub(crate) struct RemoveArgs {
    /// The node
    #[arg(value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..), required_unless_present = "host")]
    node: Option<i32>,
    /// Remove whatever nodes advertise these hosts
    #[arg(long, value_name = "HOST,…", value_delimiter = ',', conflicts_with_all = ["node", "dry_run"])]
    host: Vec<String>,
    /// Succeed also if no node advertises one of the hosts
    #[arg(long, requires = "host")]
    if_exists: bool,
    /// Let topics that have a replica on every node keep one replica fewer
    #[arg(long)]
    lower_replication_factor: bool,
    /// Show which replicas would move where, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    force: ForceFlag,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// How nodes are removed.
#[derive(Debug, Clone, Copy)]
pub(super) struct RemovalOptions<'a> {
    pub(super) cluster: &'a ClusterArgs,
    pub(super) lower_replication_factor: bool,
    pub(super) dry_run: bool,
    /// The "stop check", which refuses the removal if the cluster cannot spare the node now.
    pub(super) guard: StopGuard,
}

/// The reassignments that move all replicas off the node.
#[derive(Default)]
struct Plan {
    moves: Vec<Reassignment>,
    /// The topics whose replication factor is lowered by one.
    lowered: BTreeSet<String>,
}

pub(super) async fn run(args: RemoveArgs) -> Result<(), Failure> {
    let admin = args.cluster.admin_to_change().await?;
    let RemoveArgs { ref cluster, lower_replication_factor, dry_run, .. } = args;
    let options =
        RemovalOptions { cluster, lower_replication_factor, dry_run, guard: args.force.into() };
    let (result, text) = match args.node {
        Some(node) => remove(&admin, options, NodeId(node)).await?,
        None => {
            if !args.if_exists {
                require_hosts(&admin, &args.host).await?;
            }
            let is_host_to_remove =
                |host: &str| args.host.iter().any(|named| named.eq_ignore_ascii_case(host));
            remove_hosts(&admin, options, &is_host_to_remove).await?
        }
    };
    match args.dry_run {
        true => args.cluster.output.one(&result, |_| Ok(text)),
        false => args.cluster.output.done(&result, &text),
    }
}

/// The result as JSON and as text.
type Outcome = (serde_json::Value, String);

/// Fails unless each of `hosts` is advertised by a node.
async fn require_hosts(admin: &Admin, hosts: &[String]) -> Result<(), Failure> {
    let brokers = admin.describe_cluster().await?.brokers;
    let is_unknown = |host: &&String| {
        !brokers.iter().any(|broker| broker.address.host.eq_ignore_ascii_case(host))
    };
    hosts.iter().find(is_unknown).map_or(Ok(()), |host| {
        Err(Failure::new(
            format!("no node advertises the host {host} (nothing was changed)"),
            "purlin node list shows the hosts; or add --if-exists",
        ))
    })
}

/// Removes every node whose advertised host satisfies `is_host_to_remove`.
pub(super) async fn remove_hosts(
    admin: &Admin,
    args: RemovalOptions<'_>,
    is_host_to_remove: &dyn Fn(&str) -> bool,
) -> Result<Outcome, Failure> {
    let mut removed = Vec::new();
    // This repeats, because a pod that restarts meanwhile can join again.
    for _ in 0..ROUNDS_MAX {
        let mut brokers = admin.describe_cluster().await?.brokers;
        brokers.retain(|broker| !removed.contains(&broker.id));
        // Nodes that are down are removed first, because no replica can move to them.
        brokers.sort_dyn_by_key(|broker| !broker.fenced);
        let (leaving, staying): (Vec<_>, Vec<_>) =
            brokers.iter().partition(|broker| is_host_to_remove(&broker.address.host));
        if leaving.is_empty() {
            let text =
                format!("{} removed; no node is at these hosts", counted(removed.len(), "node"));
            return Ok((json!({ "nodes": removed, "removed": true }), text));
        }
        require_describe_permission(admin).await?;
        let overreplicated_topics = topics_with_more_replicas(
            admin,
            staying.iter().filter(|broker| !broker.fenced).count(),
        )
        .await?;
        if overreplicated_topics.values().any(|is_internal| !is_internal)
            && !args.lower_replication_factor
        {
            let names: Vec<String> = overreplicated_topics
                .into_iter()
                .filter(|(_, is_internal)| !is_internal)
                .map(|(name, _)| name)
                .collect();
            return Err(Failure::new(
                format!(
                    "too few running nodes would remain for the replication factor of {} (nothing was changed)",
                    join_first_names(&names)
                ),
                "start the nodes that are down; or lower the factor, with purlin topic alter or --lower-replication-factor",
            ));
        }
        let ids: Vec<NodeId> = leaving.iter().map(|broker| broker.id).collect();
        args.guard.awaiting_moves().require(admin, &ids).await?;
        // All are drained first, so that no replica moves to a node that is removed next. That is
        // skipped if some partition has more replicas than running nodes will remain. A removal
        // lowers the factor only of a partition that is on every node, so until then its replicas
        // must be able to move to the other leaving nodes.
        for broker in leaving.iter().filter(|_| overreplicated_topics.is_empty()) {
            drain::set_flag(admin, broker.id, DRAIN).await?;
        }
        for broker in leaving {
            note(
                &remove(admin, RemovalOptions { guard: StopGuard::OFF, ..args }, broker.id)
                    .await?
                    .1,
            );
            removed.push(broker.id);
        }
    }
    Err(Failure::new("nodes keep joining at these hosts", "stop them, and run this again"))
}

/// The topics with a partition that has more than `count` replicas, each with whether it is
/// internal.
async fn topics_with_more_replicas(
    admin: &Admin,
    count: usize,
) -> Result<BTreeMap<String, bool>, Failure> {
    let topics = admin.all_topics().await?.topics;
    let large = layout(admin)
        .await?
        .partitions
        .into_iter()
        .filter(|partition| partition.replicas.len() > count);
    Ok(large
        .map(|partition| (partition.topic.clone(), is_internal(&topics, &partition.topic)))
        .collect_tree())
}

/// Whether a topic is Purlin's own. The controller raises the replication factor of these as nodes
/// join, so a removal may lower it without the user's consent.
fn is_internal(topics: &BTreeMap<String, Arc<TopicInfo>>, name: &str) -> bool {
    name == PIPELINES_TOPIC || topics.get(name).is_some_and(|topic| topic.internal)
}

async fn remove(admin: &Admin, args: RemovalOptions<'_>, node: NodeId) -> Result<Outcome, Failure> {
    let reports = reports(admin).await?;
    require_controller(admin, &reports, node).await?;
    // A node whose join was interrupted can be removed too. It has an id, but has not registered as
    // a broker and has no replicas.
    let mut members = reports.iter().flat_map(|report| &report.versions);
    let is_broker = match drain::require_node(admin, node).await {
        Err(_) if members.any(|member| member.node == node && member.max.is_none()) => false,
        known => known.map(|()| true)?,
    };
    require_describe_permission(admin).await?;
    let Plan { moves: plan, lowered } = match is_broker {
        true => plan(admin, args, node, "nothing was changed").await?,
        false => Plan::default(),
    };
    if is_broker {
        args.guard.awaiting_moves().require(admin, &[node]).await?;
    }
    let moves: Vec<_> = plan
        .iter()
        .map(|planned| json!({ "topic": planned.topic, "partition": planned.partition.0, "to": planned.replicas }))
        .collect();
    let result =
        json!({ "node": node, "removed": !args.dry_run, "moves": moves, "lowered": lowered });
    if !lowered.is_empty() {
        let mut names = Vec::from_iter(lowered);
        names.sort_dyn_by_key(|name| name.starts_with('_'));
        note(&format!("one replica fewer without node {node}: {}", join_first_names(&names)));
    }
    if args.dry_run {
        let mut text = String::new();
        for planned in &plan {
            let ids =
                |ids: &[NodeId]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
            let to = planned.replicas.as_deref().map_or_else(String::new, ids);
            text += &format!("{}-{} -> {to}\n", planned.topic, planned.partition);
        }
        return Ok((result, text));
    }
    if is_broker {
        move_replicas_off(admin, args, node).await?;
    }
    let unregistered = admin.unregister(node).await;
    unregistered.map_err(|error| Failure::of_change(error, "purlin node list"))?;
    // This also waits for the successor of a removed controller, so that the next command finds
    // one.
    if let Some(quorum) = quorum(admin, Some(node)).await
        && let [voter] = quorum.voters.as_slice()
        && quorum.learners.iter().any(|learner| learner.id != node)
    {
        note(&format!("node {} is the only voter now: there is no failover without it", voter.id));
    }
    let text = format!(
        "node {node} is removed: if its process still runs, it ends by itself; its data directory \
         can be deleted, and its id is not given out again"
    );
    if args.cluster.connect.security()?.credentials().is_some() {
        note(
            "a running secure node deletes its keys and its admin.properties; if others may get its \
             disk, follow \"Locking out a lost disk\" in docs/securing/SECURITY.md",
        );
    }
    Ok((result, text))
}

/// Fails with clear advice if the user lacks Describe on the cluster, which both the stop check and
/// the plan need.
async fn require_describe_permission(admin: &Admin) -> Result<(), Failure> {
    match admin.moving().await {
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            Err(Failure::new(
                format!("cannot check or plan a removal: {error} (nothing was changed)"),
                "have an administrator grant this user Describe on the cluster; --force skips \
                 only the check",
            ))
        }
        _ => Ok(()),
    }
}

/// Fetches the report of each live node about itself and the cluster's members.
async fn reports(admin: &Admin) -> Result<Vec<Report>, Failure> {
    let mut brokers = admin.describe_cluster().await?.brokers;
    brokers.retain(|broker| !broker.fenced);
    Ok(admin.nodes().reports(&brokers).await.into_values().flatten().collect())
}

/// Fails if the quorum is lost, as it is when the stopped node was the only voter of two nodes.
async fn require_controller(
    admin: &Admin,
    reports: &[Report],
    node: NodeId,
) -> Result<(), Failure> {
    let mut findings = reports.iter().flat_map(|report| &report.findings);
    if !findings.any(|finding| finding.code == NO_CONTROLLER.name)
        || quorum(admin, None).await.is_some()
    {
        return Ok(());
    }
    Err(Failure::new(
        format!(
            "node {node} cannot be removed: the cluster has no controller (nothing was changed)"
        ),
        "start the nodes that are down, also one that is to be removed; if they are lost for good, \
         stop a survivor and run purlin node recover --data-dir DIR there",
    ))
}

/// The metadata quorum, once it has a leader other than `former_leader`. `None` if that takes too
/// long.
pub(super) async fn quorum(admin: &Admin, former_leader: Option<NodeId>) -> Option<QuorumInfo> {
    let elected = async {
        loop {
            match admin.describe_quorum().await {
                Ok(quorum) if quorum.leader.is_some() && quorum.leader != former_leader => {
                    return quorum;
                }
                _ => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    };
    tokio::time::timeout(ELECTION_TIMEOUT, elected).await.ok()
}

/// Drains the node, and moves every replica off it. The drain also keeps the controller from adding
/// replicas of the internal topics to it again.
async fn move_replicas_off(
    admin: &Admin,
    args: RemovalOptions<'_>,
    node: NodeId,
) -> Result<(), Failure> {
    // From here on the node gets no new replicas, and leads only what no other node can.
    drain::set_flag(admin, node, DRAIN).await?;
    let changes_made = format!(
        "it is drained, and the replicas that were moved stay where they are; to let it lead again: \
         purlin node drain {node} --undo"
    );
    for rounds in 1.. {
        // The moves are planned again after the drain, because a rebalance may have moved replicas
        // since the first plan.
        let plan = plan(admin, args, node, &changes_made).await?.moves;
        if plan.is_empty() && !wait_for_outgoing_moves(admin, node).await? {
            break;
        }
        if rounds > ROUNDS_MAX {
            return Err(Failure::new(
                format!("node {node} gets new replicas as fast as they are moved away"),
                "the same command again, once fewer topics are being created",
            ));
        }
        execute_plan(admin, &format!("moving replicas off node {node}"), &plan, true).await?;
    }
    Ok(())
}

/// Waits for moves off the node that this command did not start. Returns whether there were any.
async fn wait_for_outgoing_moves(admin: &Admin, node: NodeId) -> Result<bool, Failure> {
    let line = StatusLine::new();
    let mut waited = false;
    loop {
        let leaving = admin.moving().await?.values().filter(|m| m.removing.contains(&node)).count();
        if leaving == 0 {
            line.finish();
            return Ok(waited);
        }
        waited = true;
        line.show(&format!("{} still moving off node {node}", counted(leaving, "replica")));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Plans the moves. `changes_made` describes what has been changed already, for the message of a
/// refusal.
async fn plan(
    admin: &Admin,
    args: RemovalOptions<'_>,
    node: NodeId,
    changes_made: &str,
) -> Result<Plan, Failure> {
    let layout = layout(admin).await?;
    // The status of self-healing supplies the weights of the nodes' disks for placing replicas, and
    // tells which nodes are in maintenance.
    let healing = admin.health().healing().await;
    let topics = admin.all_topics().await?.topics;
    let may_lower = |name: &str| args.lower_replication_factor || is_internal(&topics, name);
    let moves = removal::plan(&layout, &healing.weights, node, &may_lower).map_err(|blockers| {
        let (cause, next) = Adviser::new(&layout, &healing.maintenance, node).on_removal(&blockers);
        Failure::new(format!("node {node} cannot be removed: {cause} ({changes_made})"), next)
    })?;
    let on_every_node = layout
        .partitions
        .iter()
        .filter(|partition| partition.replicas.len() >= layout.brokers.len());
    Ok(Plan {
        moves,
        lowered: on_every_node.map(|partition| partition.topic.clone()).collect_tree(),
    })
}
