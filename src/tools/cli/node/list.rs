//! `purlin node list`: shows each node's state, role, replicas and health findings.

use purlin_admin_api::findings::{NO_CONTROLLER, READ_ONLY};
use purlin_admin_api::health::is_ready;
use purlin_admin_api::rebalance::{DownState, HealingStatus};
use purlin_client_core::Admin;
use purlin_client_core::admin::health::is_superseded;
use purlin_client_core::admin::{ClusterBroker, ConfigEntry, QuorumInfo, Resource};
use purlin_client_core::cluster::Snapshot;
use purlin_metadata::state::configs::{DRAIN, VERSION};
use purlin_terminal::connect::ClusterArgs;
use purlin_terminal::failure::Failure;
use serde::Serialize;
use std::time::Duration;

/// How long a node may take to respond, so that the list does not hang on a node that is down.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Serialize)]
pub(crate) struct NodeRow {
    pub(crate) node: i32,
    pub(crate) address: String,
    pub(crate) rack: Option<String>,
    /// `active`, `draining`, `fenced`, `read-only`, `unready`, `unreachable`, `maintenance`,
    /// `replacing` or `replaced`.
    pub(crate) state: &'static str,
    pub(crate) controller: bool,
    /// `voter` or `learner` of the metadata group.
    pub(crate) role: Option<&'static str>,
    /// The release of Purlin that the node runs.
    pub(crate) version: Option<String>,
    /// The number of partitions that the node leads, except read-only ones.
    pub(crate) leaders: usize,
    /// The number of replicas that are assigned to the node.
    pub(crate) replicas: usize,
    /// The sum of the offsets by which its replicas are behind their high watermarks.
    pub(crate) lag: Option<i64>,
    /// The codes of its health findings.
    pub(crate) findings: Vec<String>,
}

pub(super) async fn run(args: ClusterArgs) -> Result<(), Failure> {
    let admin = args.admin().await?;
    let rows = rows(&admin).await?;
    let columns = [
        "node",
        "address",
        "rack",
        "state",
        "controller",
        "role",
        "version",
        "leaders",
        "replicas",
        "lag",
        "findings",
    ];
    args.output.rows(&columns, &rows)
}

/// Builds a row for every node of the cluster, including what each reports about itself.
pub(crate) async fn rows(admin: &Admin) -> Result<Vec<NodeRow>, Failure> {
    // The client may have reached a read-only node that is cut off from the quorum. The metadata
    // request of `all_topics` comes first, because it switches the client to a node that has a
    // quorum, if there is one.
    let topics = admin.all_topics().await?;
    let cluster = admin.describe_cluster().await?;
    let quorum = tokio::time::timeout(REPORT_TIMEOUT, admin.describe_quorum());
    let (quorum, healing) = tokio::join!(quorum, admin.health().healing());
    let quorum = quorum.ok().and_then(Result::ok);
    // The quorum's leader is preferred, because Apache Kafka names any live broker as the
    // controller.
    let leader = quorum.as_ref().and_then(|quorum| quorum.leader);
    let controller = leader.or(cluster.controller);
    let all = cluster
        .brokers
        .iter()
        .map(|broker| row(admin, broker, controller == Some(broker.id), quorum.as_ref(), &topics));
    let mut rows = futures::future::join_all(all).await;
    for (row, broker) in rows.iter_mut().zip(&cluster.brokers) {
        // If a live node has taken over this one's address, the findings came from that node.
        if is_superseded(broker, &cluster.brokers) {
            row.findings.clear();
        }
        row.state = healing_state(&healing, broker, row.state);
    }
    if leader.is_none()
        && rows.iter().any(|row| row.findings.iter().any(|code| code == NO_CONTROLLER.name))
    {
        // The cluster has no controller, so no row shows one. Brokers name one anyway, because
        // Java's admin client needs it.
        rows.iter_mut().for_each(|row| row.controller = false);
    }
    Ok(rows)
}

/// Refines a node's state if it is in maintenance, or if it is down and the cluster is rebuilding,
/// or has rebuilt, its replicas on other nodes.
fn healing_state(
    healing: &HealingStatus,
    broker: &ClusterBroker,
    state: &'static str,
) -> &'static str {
    match healing
        .down
        .iter()
        .find(|down_node| down_node.node == broker.id)
        .map(|down_node| down_node.state)
    {
        _ if state == "read-only" => state,
        _ if healing.maintenance.contains(&broker.id) => "maintenance",
        Some(DownState::Replacing) => "replacing",
        Some(DownState::Replaced) => "replaced",
        _ => state,
    }
}

async fn row(
    admin: &Admin,
    broker: &ClusterBroker,
    controller: bool,
    quorum: Option<&QuorumInfo>,
    topics: &Snapshot,
) -> NodeRow {
    let details = async {
        let resource = Resource::Broker(Some(broker.id));
        (admin.describe_configs(&resource, false).await.ok(), admin.usage(broker.id).await.ok())
    };
    let reported = async {
        if broker.fenced { None } else { tokio::time::timeout(REPORT_TIMEOUT, details).await.ok() }
    };
    let (reported, mut reports) =
        tokio::join!(reported, admin.nodes().reports(std::slice::from_ref(broker)));
    let (configs, usage) = reported.unwrap_or_default();
    let reachable = reports.contains_key(&broker.id);
    let findings =
        reports.remove(&broker.id).flatten().map_or(Vec::new(), |report| report.findings);
    let config = |name: &str| {
        let named = |entry: &&ConfigEntry| entry.name == name;
        configs.iter().flatten().find(named).and_then(|entry| entry.value.clone())
    };
    let partitions = || topics.topics.values().flat_map(|topic| &topic.partitions);
    let role = quorum.and_then(|quorum| {
        let is_among = |members: &[purlin_client_core::admin::QuorumMember]| {
            members.iter().any(|member| member.id == broker.id)
        };
        let learner = is_among(&quorum.learners).then_some("learner");
        if is_among(&quorum.voters) { Some("voter") } else { learner }
    });
    NodeRow {
        node: broker.id.0,
        address: broker.address.to_string(),
        rack: broker.rack.clone(),
        state: match config(DRAIN).as_deref() {
            _ if findings.iter().any(|finding| finding.code == READ_ONLY.name) => "read-only",
            _ if broker.fenced => "fenced",
            _ if !reachable => "unreachable",
            _ if !is_ready(&findings) => "unready",
            Some("true") => "draining",
            _ => "active",
        },
        controller,
        role,
        version: config(VERSION),
        leaders: partitions()
            .filter(|partition| partition.leader == Some(broker.id) && !partition.is_read_only())
            .count(),
        replicas: partitions().filter(|partition| partition.replicas.contains(&broker.id)).count(),
        lag: usage.map(|usage| usage.values().map(|replica| replica.lag).sum()),
        findings: findings.into_iter().fold(Vec::new(), |mut codes, finding| {
            codes.extend((!codes.contains(&finding.code)).then_some(finding.code));
            codes
        }),
    }
}
