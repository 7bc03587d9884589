//! Decides the next step of `purlin node hold`, the Helm chart's worker for an upgrade that begins
//! while a pod is down. Helm "holds" the StatefulSet's rolling update by setting its `partition`,
//! so that no pod is replaced. The worker deletes the pods that are down, so that they restart with
//! the new revision before any running pod does. It then releases the hold. The diagram shows the
//! update strategies, and the steps between them.
//!
//! ```text
//! partition ──TakeOver──▶ OnDelete ──Release──▶ RollingUpdate ──▶ End
//!  (by Helm)              Replace, AwaitPods
//! ```
//!
//! A pod that is ready is never deleted. Helm cannot set `OnDelete` itself, because server-side
//! apply would keep the default `rollingUpdate`, and the API server refuses that field together
//! with `OnDelete`.

use super::super::kubernetes::{Pod, StatefulSet};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a pod must be unready to count as down. Before that it may be starting, or may only
/// have missed some probes.
const UNREADY_MIN: Duration = Duration::from_secs(20);
/// How long the worker waits for the hold to appear, since Helm applies the worker before the
/// StatefulSet.
const APPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// What the worker does next.
#[derive(Debug)]
pub(super) enum Step<'a> {
    /// Helm or the StatefulSet controller has yet to act.
    AwaitKubernetes,
    /// Wait for these pods, which exist but are not ready.
    AwaitPods(Vec<&'a str>),
    /// Switch to `OnDelete`, because under the hold a deleted pod would restart with its old
    /// revision. Kubernetes updates only pods whose ordinal is at least `partition`.
    TakeOver,
    /// Delete these pods, since the update may repair them.
    Replace(Vec<&'a Pod>),
    /// Switch to `RollingUpdate`.
    Release,
    /// No update is held, so the worker can end.
    End,
}

/// The state that is kept between polls of the StatefulSet.
#[derive(Debug, Default)]
pub(super) struct HoldState {
    /// Whether an earlier poll has seen the hold in place.
    was_held: bool,
    /// When each unready pod was first seen to be unready, by its uid.
    unready_since: BTreeMap<String, Duration>,
}

impl HoldState {
    /// Decides the next step. `pods` are the set's pods that exist, and `now` is the time since the
    /// worker started.
    pub(super) fn next<'a>(
        &mut self,
        set: &StatefulSet,
        pods: &'a [Pod],
        now: Duration,
    ) -> Step<'a> {
        let unready: Vec<&Pod> =
            pods.iter().filter(|pod| !pod.is_ready || pod.is_terminating).collect();
        self.unready_since.retain(|uid, _| unready.iter().any(|pod| pod.uid == *uid));
        for pod in &unready {
            self.unready_since.entry(pod.uid.clone()).or_insert(now);
        }

        if !set.is_on_delete && set.partition == 0 {
            let is_finished = self.was_held || now >= APPLY_TIMEOUT;
            return if is_finished { Step::End } else { Step::AwaitKubernetes };
        }
        self.was_held = true;
        if set.revision.is_none() {
            return Step::AwaitKubernetes;
        }
        // Both `set.available` and `pods` are checked, because the count can still include a pod
        // that has just failed, and the list lacks a pod that is being created.
        let are_all_ready =
            unready.is_empty() && set.available.min(pods.len() as u64) >= set.replicas;
        if are_all_ready || !pods.iter().any(|pod| set.needs_replacement(pod)) {
            return Step::Release;
        }
        if !set.is_on_delete {
            return Step::TakeOver;
        }
        let is_down = |pod: &Pod| {
            self.unready_since.get(&pod.uid).is_some_and(|since| *since + UNREADY_MIN <= now)
        };
        let outdated: Vec<&Pod> =
            pods.iter().filter(|pod| set.needs_replacement(pod) && is_down(pod)).collect();
        if outdated.is_empty() {
            return Step::AwaitPods(unready.into_iter().map(|pod| pod.name.as_str()).collect());
        }
        Step::Replace(outdated)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::ZERO;
    const LATER: Duration = Duration::from_secs(1_000_000);

    /// Three pods, two of them available, after the worker has taken over.
    fn held() -> StatefulSet {
        StatefulSet {
            replicas: 3,
            revision: Some("new".to_owned()),
            partition: 0,
            is_on_delete: true,
            available: 2,
            generation: 1,
        }
    }

    /// Each pod is its revision, followed by `down` or `leaving` unless it is ready.
    fn pods(states: &[&str]) -> Vec<Pod> {
        let pod = |(ordinal, state): (usize, &&str)| {
            let revision = state.split(' ').next().unwrap_or_default();
            Pod {
                name: format!("log-{ordinal}"),
                uid: format!("{ordinal}-{revision}"),
                revision: revision.to_owned(),
                is_ready: !state.ends_with("down"),
                is_terminating: state.ends_with("leaving"),
            }
        };
        states.iter().enumerate().map(pod).collect()
    }

    fn step(hold: &mut HoldState, set: &StatefulSet, states: &[&str], now: Duration) -> String {
        match hold.next(set, &pods(states), now) {
            Step::Replace(outdated) => {
                let names: Vec<&str> = outdated.iter().map(|pod| pod.name.as_str()).collect();
                format!("Replace({names:?})")
            }
            other => format!("{other:?}"),
        }
    }

    /// The step after nothing has changed for a long time.
    fn settled(set: &StatefulSet, states: &[&str]) -> String {
        let mut hold = HoldState::default();
        step(&mut hold, set, states, START);
        step(&mut hold, set, states, LATER)
    }

    #[test]
    fn the_pod_that_is_down_is_updated_first_and_the_others_only_once_it_is_back() {
        let mut hold = HoldState::default();
        let applied = StatefulSet { partition: 3, is_on_delete: false, ..held() };
        let broken = ["old down", "old", "old"];
        assert_eq!(step(&mut hold, &applied, &broken, START), "TakeOver");
        assert_eq!(step(&mut hold, &held(), &broken, UNREADY_MIN), r#"Replace(["log-0"])"#);
        for now in [UNREADY_MIN, LATER] {
            let next = step(&mut hold, &held(), &["new down", "old", "old"], now);
            assert_eq!(next, r#"AwaitPods(["log-0"])"#);
        }
        let repaired = ["new", "old", "old"];
        assert_eq!(step(&mut hold, &held(), &repaired, LATER), "AwaitPods([])");
        let whole = StatefulSet { available: 3, ..held() };
        assert_eq!(step(&mut hold, &whole, &repaired, LATER), "Release");
    }

    #[test]
    fn a_pod_that_is_unready_only_for_moments_is_not_deleted() {
        let mut hold = HoldState::default();
        let blip = ["new down", "old down", "old"];
        let waits = r#"AwaitPods(["log-0", "log-1"])"#;
        assert_eq!(step(&mut hold, &held(), &blip, START), waits);
        step(&mut hold, &held(), &["new down", "old", "old"], UNREADY_MIN);
        assert_eq!(step(&mut hold, &held(), &blip, LATER), waits);
        assert_eq!(step(&mut hold, &held(), &blip, LATER + UNREADY_MIN), r#"Replace(["log-1"])"#);
    }

    #[test]
    fn all_pods_of_a_cluster_without_a_quorum_are_updated_together() {
        assert_eq!(settled(&held(), &["old down"; 3]), r#"Replace(["log-0", "log-1", "log-2"])"#);
    }

    #[test]
    fn a_stale_count_of_available_pods_releases_nothing() {
        let stale = StatefulSet { available: 3, ..held() };
        assert_eq!(settled(&stale, &["new down", "old", "old"]), r#"AwaitPods(["log-0"])"#);
        assert_eq!(settled(&stale, &["old", "old", "old leaving"]), r#"AwaitPods(["log-2"])"#);
        assert_eq!(settled(&stale, &["old", "old"]), "AwaitPods([])");
    }

    #[test]
    fn an_update_that_would_stop_no_pod_is_not_held() {
        assert_eq!(settled(&held(), &["new down", "new", "new"]), "Release");
        assert_eq!(settled(&StatefulSet { replicas: 0, available: 0, ..held() }, &[]), "Release");
        let unseen = StatefulSet { revision: None, ..held() };
        assert_eq!(settled(&unseen, &["old down", "old", "old"]), "AwaitKubernetes");
    }

    #[test]
    fn the_worker_ends_after_the_hold_or_if_none_comes() {
        let free = StatefulSet { is_on_delete: false, ..held() };
        let broken = ["old down", "old", "old"];
        assert_eq!(settled(&free, &broken), "End");
        let mut hold = HoldState::default();
        assert_eq!(step(&mut hold, &free, &broken, START), "AwaitKubernetes");
        step(&mut hold, &held(), &broken, START);
        assert_eq!(step(&mut hold, &free, &broken, START), "End");
    }
}
