//! `purlin node pre-scale`: the Helm chart's job that removes the nodes of surplus pods before a
//! rollback or an Argo CD sync. A pod is surplus if its ordinal is beyond the size that the
//! StatefulSet is about to get.
//!
//! Helm and Argo CD delete a surplus pod's external Service at once. Its node may still have the
//! only replica of a partition, so the node has to be removed from the cluster beforehand.
//!
//! A failure of this job blocks the rollback, which may be just what would repair a broken cluster.
//! So if the cluster is broken, the job fails only if a surplus pod still runs a node.

use super::can_stop::StopGuard;
use super::pre_stop::SurplusPods;
use super::remove::{self, RemovalOptions};
use futures::future::join_all;
use purlin_client_core::Admin;
use purlin_client_core::admin::ClusterBroker;
use purlin_security::tls::Secret;
use purlin_security::trust::join::{ClusterSecret, JoinCredential};
use purlin_terminal::connect::ClusterArgs;
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::progress::note;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// How many pods are probed at once. The search for running pods ends at the first such batch in
/// which none runs a node.
const PODS_AT_ONCE: u32 = 16;
/// How long a probe waits to connect to a pod's Kafka port.
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// How long the job waits for a cluster that does not respond, if no surplus pod is running.
const RESPONSE_MAX: Duration = Duration::from_secs(20);
/// How long the job waits for pods to restart. It leaves part of Helm's default timeout of five
/// minutes for the removal.
const RESTART_MAX: Duration = Duration::from_secs(90);
/// How long the pods that have just restarted may take to catch up.
const CATCH_UP_MAX: Duration = Duration::from_secs(30);
/// The time between two checks of whether the pods have restarted.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// Flags of `node pre-scale`.
#[derive(Debug, clap::Args)]
pub(crate) struct PreScaleArgs {
    /// The name of the StatefulSet
    #[arg(long, value_name = "NAME")]
    stateful_set: String,
    /// The size that it is about to get
    #[arg(long)]
    replicas: u16,
    /// Each pod advertises POD.DOMAIN
    #[arg(long)]
    domain: String,
    /// The Kafka port of a pod
    #[arg(long)]
    port: u16,
    /// Get the cluster's CA with this secret, as a new node does
    #[arg(long, value_name = "FILE", requires = "seed")]
    cluster_secret_file: Option<PathBuf>,
    /// The rpc addresses to ask for the CA
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
    seed: Vec<String>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Removes the nodes of the pods beyond the StatefulSet's new size, `--replicas`.
pub(super) async fn run(args: PreScaleArgs) -> Result<(), Failure> {
    let PreScaleArgs { stateful_set: set, replicas, domain, port, mut cluster, .. } = args;
    let surplus = SurplusPods { set: &set, domain: &domain, replicas: replicas.into() };
    let host = |ordinal| format!("{set}-{ordinal}.{domain}");
    let runs_node = async |ordinal| {
        let connected = timeout(CONNECT_MAX, TcpStream::connect((host(ordinal), port))).await;
        matches!(connected, Ok(Ok(_)))
    };
    let mut hosts: Vec<_> = running_pods(runs_node).await.into_iter().map(host).collect();
    if hosts.is_empty() {
        note("no pod runs a node, so none is removed");
        return Ok(());
    }
    hosts.retain(|host| surplus.has_host(host));
    // Whether no surplus pod runs a node. The pods that stay may well be running.
    let all_are_down = hosts.is_empty();

    let query = async {
        if let Some(file) = &args.cluster_secret_file {
            cluster.connect.add_setting("ssl.ca.pem", &fetch_ca(file, &args.seed).await?);
        }
        let admin = cluster.admin_to_change().await?;
        let brokers = admin.describe_cluster().await?.brokers;
        Ok((admin, brokers))
    };
    let timed_out = |_| Err(Failure::plain("the cluster does not respond"));
    let response = match all_are_down {
        true => timeout(RESPONSE_MAX, query).await.unwrap_or_else(timed_out),
        false => query.await,
    };
    let advise = |hosts: &[String]| {
        note(&format!(
            "this change takes away the pods of nodes; first run: kubectl exec {set}-0 -c purlin -- purlin node remove --host {}",
            hosts.join(",")
        ));
        note("to roll back without this job, and leave those nodes behind, add --no-hooks");
    };
    let (admin, brokers) = match response {
        Err(failure) if all_are_down => {
            report_and_continue(&failure);
            return Ok(());
        }
        response => response.inspect_err(|_| advise(&hosts))?,
    };

    let mut hosts: Vec<_> = brokers.into_iter().map(|broker| broker.address.host).collect();
    hosts.retain(|host| surplus.has_host(host));
    if hosts.is_empty() {
        return Ok(());
    }
    let have_all_restarted = wait_for_restarts(&admin, &surplus).await;
    let guard = StopGuard::ON.with_timeout(CATCH_UP_MAX);
    let options = RemovalOptions {
        cluster: &cluster,
        lower_replication_factor: false,
        dry_run: false,
        guard,
    };
    let removed = remove::remove_hosts(&admin, options, &|host| surplus.has_host(host)).await;
    if let Err(failure) = &removed
        && all_are_down
        && !(have_all_restarted && remove::quorum(&admin, None).await.is_some())
    {
        report_and_continue(failure);
        return Ok(());
    }
    let (result, text) = removed.inspect_err(|_| advise(&hosts))?;
    cluster.output.done(&result, &text)
}

/// Reports a failure, and warns that the rollback or sync continues despite it.
fn report_and_continue(failure: &Failure) {
    failure.report();
    warn(
        "no pod that goes is running, so the change goes on; see purlin cluster health afterwards",
    );
}

/// Fetches the certificates of the built-in CA from a node in `seeds`, because no volume that the
/// job could mount has them before Argo CD's first sync.
async fn fetch_ca(secret_file: &Path, seeds: &[String]) -> Result<String, Failure> {
    let secret = Secret::read(secret_file).map_err(|error| Failure::plain(error.to_string()))?;
    let secret = ClusterSecret::new(secret.expose()).map_err(|error| Failure::plain(error.0))?;
    let pass = JoinCredential::Secret(secret);
    let mut causes = Vec::new();
    for seed in seeds {
        match purlin_rpc::enrol(seed, &pass).await {
            Ok(keyring) => return Ok(keyring.certificates()),
            Err(error) => causes.push(error.to_string()),
        }
    }
    Err(Failure::plain(format!("cannot get the cluster's CA: {}", causes.join("; "))))
}

/// Waits until all pods that stay run their nodes, and returns false on a timeout. A rollback often
/// interrupts a rolling update, and replicas cannot move to a node that is down. After a timeout,
/// the removal decides whether the running nodes are enough.
async fn wait_for_restarts(admin: &Admin, surplus: &SurplusPods<'_>) -> bool {
    let restarts = async {
        while !admin
            .describe_cluster()
            .await
            .is_ok_and(|cluster| are_kept_pods_running(&cluster.brokers, surplus))
        {
            sleep(RESTART_PAUSE).await;
        }
    };
    timeout(RESTART_MAX, restarts).await.is_ok()
}

/// Whether each pod that stays runs a node. A pod that lost its volume also has a fenced earlier
/// node at the same host, which is ignored.
fn are_kept_pods_running(brokers: &[ClusterBroker], surplus: &SurplusPods<'_>) -> bool {
    let runs_node =
        |host: &str| brokers.iter().any(|broker| broker.address.host == host && !broker.fenced);
    brokers
        .iter()
        .map(|broker| &broker.address.host)
        .all(|host| surplus.has_host(host) || runs_node(host))
}

/// The ordinals of the pods that run a node.
async fn running_pods(runs_node: impl AsyncFn(u32) -> bool) -> Vec<u32> {
    let mut running_ordinals = Vec::new();
    for start in (0..u16::MAX.into()).step_by(PODS_AT_ONCE as usize) {
        let ordinals = start..start + PODS_AT_ONCE;
        let responses = join_all(ordinals.clone().map(|ordinal| runs_node(ordinal))).await;
        let before = running_ordinals.len();
        running_ordinals.extend(
            ordinals.zip(responses).filter_map(|(ordinal, runs_node)| runs_node.then_some(ordinal)),
        );
        if running_ordinals.len() == before {
            break;
        }
    }
    running_ordinals
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_pod_that_is_down_hides_no_later_one() {
        let runs_node = async |ordinal| [0, 2, 4, 18, 20].contains(&ordinal);
        assert_eq!(running_pods(runs_node).await, [0, 2, 4, 18, 20]);
    }

    #[test]
    fn only_a_pod_that_stays_and_runs_no_node_is_awaited() {
        let are_kept_pods_running = |nodes: &[(u32, bool)]| {
            let broker = |&(ordinal, fenced): &(u32, bool)| ClusterBroker {
                id: purlin_base::types::NodeId(1),
                address: purlin_client_core::Address {
                    host: format!("log-{ordinal}.prod"),
                    port: 9092,
                },
                rack: None,
                fenced,
            };
            let brokers: Vec<_> = nodes.iter().map(broker).collect();
            are_kept_pods_running(
                &brokers,
                &SurplusPods { set: "log", domain: "prod", replicas: 2 },
            )
        };
        assert!(!are_kept_pods_running(&[(0, false), (1, true)]));
        assert!(are_kept_pods_running(&[(0, false), (1, true), (1, false)]));
        assert!(are_kept_pods_running(&[(0, false), (1, false), (2, true)]));
    }
}
