//! `purlin node pre-stop`: the Helm chart's `preStop` hook. If the pod is scaled away, the hook
//! removes its node from the cluster. If a rolling update replaces the pod, the hook delays its
//! stop until the cluster can spare the node.
//!
//! Kubernetes tells a pod that it is to stop, but not why. The hook therefore reads the pod's
//! StatefulSet to find the reason.
//!
//! A pod is *scaled away*, or *surplus*, if its ordinal is beyond the StatefulSet's size.

mod update;

use super::can_stop::StopGuard;
use super::drain;
use super::kubernetes::{Api, ApiError};
use super::remove::{self, RemovalOptions};
use purlin_client_core::Admin;
use purlin_metadata::state::configs::DRAIN;
use purlin_terminal::connect::ClusterArgs;
use purlin_terminal::failure::Failure;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the hook keeps trying to connect to the cluster.
const CONNECT_MAX: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Flags of `node pre-stop`.
#[derive(Debug, clap::Args)]
pub(crate) struct PreStopArgs {
    /// The URL of the StatefulSet's scale
    #[arg(long, value_name = "URL")]
    scale_url: String,
    /// The directory with the API server's ca.crt, and a token
    #[arg(long, value_name = "DIR")]
    credentials: PathBuf,
    /// Each pod advertises POD.DOMAIN
    #[arg(long)]
    domain: String,
    /// Where to say why the pod keeps running, since Kubernetes discards the output of a hook
    #[arg(long, value_name = "FILE")]
    log: PathBuf,
    /// Leave the node in the cluster, also if the pod is scaled away
    #[arg(long)]
    keep_node: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// The pods whose ordinals are beyond a StatefulSet's size, `replicas`. Each pod's host name is
/// `POD.DOMAIN`.
#[derive(Debug)]
pub(super) struct SurplusPods<'a> {
    /// The StatefulSet's name.
    pub(super) set: &'a str,
    pub(super) domain: &'a str,
    pub(super) replicas: u64,
}

impl SurplusPods<'_> {
    /// Whether the pod's ordinal is beyond the set's size. At size zero no pod is surplus, because
    /// that only pauses the cluster.
    fn has_pod(&self, pod: &str) -> bool {
        let ordinal = pod.rsplit_once('-').filter(|(set, _)| *set == self.set);
        let ordinal = ordinal.and_then(|(_, ordinal)| ordinal.parse::<u64>().ok());
        self.replicas > 0 && ordinal >= Some(self.replicas)
    }

    pub(super) fn has_host(&self, host: &str) -> bool {
        host.split_once('.').is_some_and(|(pod, domain)| domain == self.domain && self.has_pod(pod))
    }
}

/// Appends messages to the pod's log, and skips one that equals the previous one.
struct Log<'a> {
    path: &'a Path,
    /// The previous message.
    last: Vec<u8>,
}

impl Log<'_> {
    fn write(&mut self, text: &str, failure: Option<&Failure>) {
        let mut text = format!("{text}\n").into_bytes();
        failure.inspect(|failure| failure.report_to(&mut text));
        if text != self.last {
            let file = std::fs::OpenOptions::new().append(true).open(self.path);
            let _ = file.and_then(|mut file| file.write_all(&text));
            self.last = text;
        }
    }
}

/// Returns once the pod may stop. Kubernetes kills the hook when the pod's grace period ends.
pub(super) async fn run(args: PreStopArgs) -> Result<(), Failure> {
    let pod = std::env::var("POD_NAME").unwrap_or_default();
    let mut log = Log { path: &args.log, last: Vec::new() };
    let outcome = leave_if_surplus(&args, &pod, &mut log).await;
    outcome
        .inspect_err(|failure| log.write("this pod stops without removing its node", Some(failure)))
}

/// Removes the pod's node from the cluster if the pod is surplus. Otherwise it only waits until the
/// pod may stop.
async fn leave_if_surplus(args: &PreStopArgs, pod: &str, log: &mut Log<'_>) -> Result<(), Failure> {
    let Some((set, _)) = pod.rsplit_once('-') else {
        return Err(Failure::Usage("POD_NAME does not name a pod of a StatefulSet".to_owned()));
    };
    let unknown_size = |cause: ApiError| {
        let cause = format!("cannot tell whether this pod is scaled away: {cause}");
        Failure::new(cause, "if it is, run purlin node remove in another pod")
    };
    let api = Api::new(&args.scale_url, &args.credentials).map_err(unknown_size)?;
    let waiter = update::StopWaiter::new(args, &api, set, pod);
    if args.keep_node {
        waiter.wait(log).await;
        return Ok(());
    }
    let replicas = match api.replicas().await {
        // An update that turns the chart's `scaleDown.drain` off revokes the right to read the
        // size, but the pod must still wait until the cluster can spare its node.
        Err(error @ ApiError::Denied(_)) => {
            waiter.wait(log).await;
            return Err(unknown_size(error));
        }
        size => size.map_err(unknown_size)?,
    };
    let mut surplus = SurplusPods { set, domain: &args.domain, replicas };
    if !surplus.has_pod(pod) {
        surplus.replicas = waiter.wait(log).await.unwrap_or(replicas);
    }
    if !surplus.has_pod(pod) {
        return Ok(());
    }
    log.write("this pod is scaled away; removing its node before it stops", None);
    let admin = connect(&args.cluster).await?;
    // The check that the cluster can spare the node is off, since the pod stops anyway and a
    // refusal would leave its replicas behind.
    let guard = StopGuard::OFF;
    let options = RemovalOptions {
        cluster: &args.cluster,
        lower_replication_factor: false,
        dry_run: false,
        guard,
    };
    while surplus.has_pod(pod) {
        let is_surplus = |host: &str| surplus.has_host(host);
        let size = tokio::select! {
            size = next_size(&api, surplus.replicas) => size,
            outcome = remove::remove_hosts(&admin, options, &is_surplus) => {
                let Err(failure) = outcome else { return Ok(()) };
                // The removal is retried. The other surplus pods remove the same nodes, so the
                // failure may only be a race with them.
                log.write("this pod keeps running until its node is removed", Some(&failure));
                sleep(RETRY_PAUSE).await;
                match api.replicas().await {
                    Err(error @ ApiError::Denied(_)) => return Err(unknown_size(error)),
                    size => size.unwrap_or(surplus.replicas),
                }
            }
        };
        surplus.replicas = size;
    }
    log.write("the StatefulSet was scaled again, so this pod keeps its node", None);
    // The interrupted removal may have marked this node as draining, so the mark is cleared.
    let host = format!("{pod}.{}", args.domain);
    let brokers = admin.describe_cluster().await?.brokers;
    for own_broker in
        brokers.iter().filter(|broker| broker.address.host == host && surplus.replicas > 0)
    {
        drain::clear_flag(&admin, own_broker.id, DRAIN).await?;
    }
    Ok(())
}

/// Connects, and retries only for `CONNECT_MAX`. A pod that has never joined the cluster has no
/// login, so endless retries would delay its stop for the whole grace period.
async fn connect(cluster: &ClusterArgs) -> Result<Admin, Failure> {
    let started_at = Instant::now();
    loop {
        match cluster.admin_to_change().await {
            Err(_) if started_at.elapsed() < CONNECT_MAX => sleep(RETRY_PAUSE).await,
            outcome => return outcome,
        }
    }
}

/// Waits until the StatefulSet is known to have another size.
async fn next_size(api: &Api<'_>, current: u64) -> u64 {
    loop {
        sleep(RETRY_PAUSE).await;
        if let Some(size) = api.replicas().await.ok().filter(|size| *size != current) {
            return size;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_hosts_of_pods_beyond_the_size_are_surplus() {
        let surplus = SurplusPods { set: "my-log", domain: "nodes.prod", replicas: 3 };
        for (host, is_surplus) in [
            ("my-log-3.nodes.prod", true),
            ("my-log-10.nodes.prod", true),
            ("my-log-2.nodes.prod", false),
            ("my-log-3.nodes.staging", false),
            ("other-3.nodes.prod", false),
            ("my-log-x.nodes.prod", false),
        ] {
            assert_eq!(surplus.has_host(host), is_surplus, "{host}");
        }
        assert!(!SurplusPods { replicas: 0, ..surplus }.has_pod("my-log-3"));
    }
}
