//! Keeps a pod that a rolling update replaces running until the cluster can spare its node. This is
//! part of the Helm chart's `preStop` hook, and uses the "stop check" of `purlin node can-stop`.
//!
//! Kubernetes updates from the highest ordinal down, and does not look at the pods below. So while
//! pod 0 is down, Kubernetes would still stop pods 2 and 1 in turn. It would also update pod 0
//! last, although the update may be what repairs that pod. A waiting pod therefore deletes the
//! outdated pods that are not ready, and Kubernetes creates them again from the new revision.
//!
//! The hook can delay the stop only until the pod's grace period ends. If some pod is already down
//! when the Helm upgrade begins, `node hold` keeps the running pods from being deleted at all.

use super::super::can_stop;
use super::super::kubernetes::{Api, ApiError, Pod, StatefulSet};
use super::{Log, PreStopArgs, RETRY_PAUSE};
use purlin_base::types::NodeId;
use purlin_client_core::Admin;
use purlin_metadata::state::stop_cost::{StopCheckRequest, StopCheckResponse, Target};
use purlin_terminal::failure::Failure;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How long the pod waits while the stop check gives no result. It then stops, since the update may
/// be what repairs the cluster.
const UNKNOWN_MAX: Duration = Duration::from_secs(30);
/// How long one stop check may take.
const CHECK_MAX: Duration = Duration::from_secs(20);

/// Delays the stop of one pod until the stop check allows it.
pub(super) struct StopWaiter<'a> {
    args: &'a PreStopArgs,
    /// The client of the Kubernetes API.
    api: &'a Api<'a>,
    /// The name of the StatefulSet.
    set: &'a str,
    /// The name of this pod.
    pod: &'a str,
    /// The cluster client of the last successful check, which the next check reuses.
    admin: Option<Admin>,
}

impl<'a> StopWaiter<'a> {
    pub(super) fn new(args: &'a PreStopArgs, api: &'a Api<'a>, set: &'a str, pod: &'a str) -> Self {
        Self { args, api, set, pod, admin: None }
    }

    /// Returns `None` once the pod may stop. If the StatefulSet no longer includes the pod, it
    /// returns the set's size instead.
    pub(super) async fn wait(self, log: &mut Log<'_>) -> Option<u64> {
        // The chart passes the time limit in a variable, because an image of release 0.1.4 would
        // refuse an unknown flag.
        let seconds = std::env::var("POD_WAIT_SECONDS").ok().and_then(|text| text.parse().ok());
        // The wait is limited, because a hook that used up the pod's grace period would leave no
        // time for a controlled shutdown.
        let limit = seconds.map_or(Duration::MAX, Duration::from_secs);
        let outcome = timeout(limit, self.wait_until_stoppable(log)).await;
        outcome.unwrap_or_else(|_| {
            log.write("this pod stops, because it has waited for as long as it may", None);
            None
        })
    }

    async fn wait_until_stoppable(mut self, log: &mut Log<'_>) -> Option<u64> {
        let ordinal = ordinal_of(self.pod)?;
        let (mut set, own_pod) =
            match tokio::try_join!(self.api.stateful_set(), self.api.pod(self.pod)) {
                Ok((set, own_pod)) => (set, own_pod?),
                // The pod stops at once, because the chart grants the right to read these objects
                // only if `rollingUpdate.wait` is on.
                Err(ApiError::Denied(_)) => return None,
                Err(error) => {
                    log.write(
                        &format!("this pod stops without waiting for the others: {error}"),
                        None,
                    );
                    return None;
                }
            };
        if set.revision.as_ref() == Some(&own_pod.revision) {
            return None;
        }
        let mut last_result_at = Instant::now();
        while ordinal < set.replicas {
            let (below, above) = self.other_pods(ordinal, set.replicas).await;
            let outcome = timeout(CHECK_MAX, self.avoidable_costs(&below)).await;
            match outcome.unwrap_or_else(|_| Err(Failure::plain("the cluster does not respond"))) {
                Ok(avoidable_costs) if avoidable_costs.is_empty() => return None,
                Ok(avoidable_costs) => {
                    last_result_at = Instant::now();
                    let failure = Failure::new(
                        avoidable_costs.join("\n"),
                        "repair what it waits for; or go on with helm upgrade --set rollingUpdate.wait=false",
                    );
                    log.write(
                        "this pod keeps running until the cluster can spare it",
                        Some(&failure),
                    );
                }
                Err(failure) if last_result_at.elapsed() >= UNKNOWN_MAX => {
                    log.write(
                        "this pod stops, since the update may cure the cluster",
                        Some(&failure),
                    );
                    return None;
                }
                Err(_) => {}
            }
            for pod in below.iter().chain(&above).filter(|pod| needs_early_update(&set, pod)) {
                let name = &pod.name;
                let text = match self.api.delete(pod).await {
                    Ok(()) => format!("pod {name} is not ready, so it is updated first"),
                    Err(error) => format!("cannot delete pod {name}, to update it first: {error}"),
                };
                log.write(&text, None);
            }
            sleep(RETRY_PAUSE).await;
            match self.api.stateful_set().await {
                Ok(now) => set = now,
                Err(error @ ApiError::Denied(_)) => {
                    log.write(&format!("this pod no longer waits: {error}"), None);
                    return None;
                }
                Err(ApiError::Other(_)) => {}
            }
        }
        Some(set.replicas)
    }

    /// The pods with a lower and with a higher ordinal. Those that cannot be read are left out.
    async fn other_pods(&self, own_ordinal: u64, replicas: u64) -> (Vec<Pod>, Vec<Pod>) {
        let mut below = Vec::new();
        let mut above = Vec::new();
        for ordinal in (0..replicas).filter(|ordinal| *ordinal != own_ordinal) {
            let pod = self.api.pod(&format!("{}-{ordinal}", self.set)).await.ok().flatten();
            let side = if ordinal < own_ordinal { &mut below } else { &mut above };
            side.extend(pod);
        }
        (below, above)
    }

    /// Describes each loss of availability that stopping this pod now would cause, and that waiting
    /// would avoid. Terminating pods `below` count as stopped, so that of several waiting pods the
    /// lowest goes first, and not all at once.
    async fn avoidable_costs(&mut self, below: &[Pod]) -> Result<Vec<String>, Failure> {
        // The client is put back only after a successful check, so that the next check connects
        // again after a failure or a timeout.
        let admin = match self.admin.take() {
            Some(admin) => admin,
            None => self.args.cluster.admin().await?,
        };
        let brokers = admin.describe_cluster().await?.brokers;
        let nodes_of = |pod: &str| -> Vec<NodeId> {
            let host = format!("{pod}.{}", self.args.domain);
            brokers
                .iter()
                .filter(|broker| broker.address.host == host)
                .map(|broker| broker.id)
                .collect()
        };
        let own_nodes = nodes_of(self.pod);
        if own_nodes.is_empty() {
            return Ok(Vec::new());
        }
        let leaving = below.iter().filter(|pod| pod.is_terminating);
        let leaving = leaving.flat_map(|pod| nodes_of(&pod.name)).collect();
        let request = StopCheckRequest { target: Target::Nodes(own_nodes), leaving };
        match can_stop::query(&admin, &request).await? {
            StopCheckResponse::Known { cost, .. } => {
                self.admin = Some(admin);
                Ok(cost.avoidable().sentences())
            }
            StopCheckResponse::Unknown(cause) | StopCheckResponse::Invalid(cause) => {
                Err(Failure::plain(cause))
            }
        }
    }
}

fn ordinal_of(pod: &str) -> Option<u64> {
    pod.rsplit_once('-')?.1.parse().ok()
}

/// Whether a pod is outdated and unready, and is therefore deleted before the rolling update
/// reaches it. If its node still runs, that pod's own `preStop` hook delays the stop as needed.
fn needs_early_update(set: &StatefulSet, pod: &Pod) -> bool {
    let is_included = ordinal_of(&pod.name) >= Some(set.partition);
    set.needs_replacement(pod) && is_included && !pod.is_ready
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_an_outdated_pod_that_is_not_ready_is_updated_out_of_turn() {
        let pod = |revision: &str, ready: &str, deleted: Option<&str>| {
            let labels = json!({ "controller-revision-hash": revision });
            Pod::of(&json!({
                "metadata": { "name": "log-0", "labels": labels, "deletionTimestamp": deleted },
                "status": { "conditions": [{ "type": "Ready", "status": ready }] },
            }))
        };
        let unseen = StatefulSet::of(&json!({ "spec": { "replicas": 3 } }));
        let set = StatefulSet { revision: Some("new".to_owned()), ..unseen };
        assert!(needs_early_update(&set, &pod("old", "False", None)));
        assert!(!needs_early_update(&set, &pod("old", "True", None)));
        assert!(
            !needs_early_update(&set, &pod("new", "False", None)),
            "it would be deleted again and again"
        );
        assert!(!needs_early_update(&set, &pod("old", "False", Some("2027-01-01T00:00:00Z"))));
        assert!(!needs_early_update(&unseen, &pod("old", "False", None)));
        let canary = StatefulSet { partition: 2, ..set };
        assert!(
            !needs_early_update(&canary, &pod("old", "False", None)),
            "it would come back as it is"
        );
    }
}
