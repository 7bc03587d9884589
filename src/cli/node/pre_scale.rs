//! `purlin node pre-scale`: the chart's job before a rollback, or a sync of Argo CD.
//!
//! Those tools delete the external Service of a pod at once, while its node may still have the only
//! replica of a partition. The job needs the cluster only if a pod that goes runs a node, so it does not
//! hold up the rollback of a broken cluster.

use super::pre_stop::Surplus;
use super::remove::{self, Choices};
use crate::cli::connect::ClusterArgs;
use crate::cli::failure::Failure;
use crate::cli::progress::note;
use crate::client::Admin;
use crate::client::admin::ClusterBroker;
use futures::future::join_all;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// The search ends after this many pods in a row that run no node.
const PODS_AT_ONCE: u32 = 16;
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// Leaves a part of Helm's default timeout of five minutes for the removal.
const RESTART_MAX: Duration = Duration::from_secs(90);
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// Flags of `node pre-scale`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct PreScaleArgs {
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
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Removes the nodes of the pods beyond the size, if any of them runs.
pub(super) async fn run(args: PreScaleArgs) -> Result<(), Failure> {
    let PreScaleArgs { stateful_set: set, replicas, domain, port, cluster } = args;
    let host = |ordinal| format!("{set}-{ordinal}.{domain}");
    let runs = async |ordinal| {
        let connected = timeout(CONNECT_MAX, TcpStream::connect((host(ordinal), port))).await;
        matches!(connected, Ok(Ok(_)))
    };
    let hosts: Vec<_> = running(replicas.into(), runs).await.into_iter().map(host).collect();
    if hosts.is_empty() {
        return Ok(());
    }
    let surplus = Surplus { set: &set, domain: &domain, replicas: replicas.into() };
    let choices = Choices { cluster: &cluster, lower_replication_factor: false, dry_run: false };
    let remove = async {
        let admin = cluster.admin_to_change().await?;
        wait_for_restarts(&admin, &surplus).await;
        let (result, text) =
            remove::remove_hosts(&admin, choices, &|host| surplus.has_host(host)).await?;
        cluster.output.done(&result, &text)
    };
    // Before Argo CD's first sync there is no volume, so its job cannot have the login.
    remove.await.inspect_err(|_| {
        note(&format!(
            "this change takes away pods that run a node; first run: kubectl exec {set}-0 -c purlin -- purlin node remove --host {}",
            hosts.join(",")
        ));
    })
}

/// A rollback often interrupts a rolling update, and replicas cannot move to a node that is down.
async fn wait_for_restarts(admin: &Admin, surplus: &Surplus<'_>) {
    let is_awaited =
        |broker: &ClusterBroker| broker.fenced && !surplus.has_host(&broker.address.host);
    let restarts = async {
        while !admin.describe_cluster().await.is_ok_and(|it| !it.brokers.iter().any(is_awaited)) {
            sleep(RESTART_PAUSE).await;
        }
    };
    // The removal itself says whether the nodes that run are enough.
    let _ = timeout(RESTART_MAX, restarts).await;
}

/// The ordinals from `first` on whose pod `runs` a node.
async fn running(first: u32, runs: impl AsyncFn(u32) -> bool) -> Vec<u32> {
    let mut found = Vec::new();
    for start in (first..u16::MAX.into()).step_by(PODS_AT_ONCE as usize) {
        let ordinals = start..start + PODS_AT_ONCE;
        let answers = join_all(ordinals.clone().map(|ordinal| runs(ordinal))).await;
        let before = found.len();
        found.extend(ordinals.zip(answers).filter_map(|(ordinal, runs)| runs.then_some(ordinal)));
        if found.len() == before {
            break;
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_pod_that_is_down_hides_no_later_one() {
        let runs = async |ordinal| [0, 2, 4, 18, 20].contains(&ordinal);
        assert_eq!(running(3, runs).await, [4, 18, 20]);
        assert_eq!(running(21, runs).await, [0; 0]);
    }
}
