//! Divides a request's time into stages, and finds the replica that it waited for.
//!
//! ```text
//!         received              handled        own sync      commit        written
//!  memory ───┼─ append, handling ──┼──── sync ────┼─ followers ─┼──── send ────┤
//! ```
//!
//! The stages do not overlap. So `sync` is only the part of the sync that outlasts the appends, and
//! `followers` the part of their time that outlasts the sync. Any request but a produce waits for
//! its commit within its handler, and that wait is taken out of `handling`.

use purlin_admin_api::slow::Stage;
use purlin_base::protocol::ApiKey;
use purlin_base::types::NodeId;
use purlin_replication::partition::{CommitWait, ReplicaTime};
use std::fmt;
use std::time::{Duration, Instant};

/// A replica, as its leader sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Replica {
    OwnDisk,
    Follower(NodeId),
}

impl Replica {
    pub(super) fn of(time: &ReplicaTime) -> Self {
        time.follower.map_or(Self::OwnDisk, Self::Follower)
    }
}

impl fmt::Display for Replica {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OwnDisk => formatter.write_str("its own disk"),
            Self::Follower(node) => write!(formatter, "node {node}"),
        }
    }
}

/// The moments and waits that are noted while a request is served.
#[derive(Debug)]
pub(super) struct Times {
    pub(super) received: Instant,
    /// When the handler returned, unless the request was abandoned before that.
    pub(super) handled: Option<Instant>,
    /// When the response was encoded, if there is one.
    pub(super) responded: Option<Instant>,
    /// The waits for memory, both before `received` and in the handler.
    pub(super) memory: Duration,
    /// The waits in the handler that are no work: for memory, and those that the client asked for.
    pub(super) paused: Duration,
    pub(super) throttle: Duration,
}

impl Times {
    pub(super) fn new(received: Instant, memory: Duration) -> Self {
        let none = Duration::ZERO;
        Self { received, handled: None, responded: None, memory, paused: none, throttle: none }
    }
}

/// A request's time in each stage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Stages([Duration; Stage::ALL.len()]);

impl Stages {
    /// The stages of a request that has ended at `now`.
    pub(super) fn of(
        api: ApiKey,
        times: &Times,
        commit: Option<&CommitWait>,
        now: Instant,
    ) -> Self {
        let mut stages = Self::default();
        stages.add(Stage::Memory, times.memory);
        stages.add(Stage::Throttle, times.throttle);
        let handled = times.handled.unwrap_or(now);
        let mut work = (handled - times.received).saturating_sub(times.paused);
        if let Some(commit) = commit.filter(|_| api != ApiKey::Produce) {
            stages.add_commit(commit, commit.began);
            work = work.saturating_sub(commit.waited);
        }
        match api {
            ApiKey::Produce => stages.add(Stage::Append, work),
            // These wait for the group's other members.
            ApiKey::JoinGroup | ApiKey::SyncGroup => {}
            _ => stages.add(Stage::Handling, work),
        }
        let ready = match commit.filter(|_| api == ApiKey::Produce) {
            Some(commit) => stages.add_commit(commit, handled),
            None => {
                let ready = times.responded.map_or(handled, |responded| responded.max(handled));
                stages.add(Stage::Handling, ready - handled);
                ready
            }
        };
        if times.responded.is_some() {
            stages.add(Stage::Send, now - ready);
        }
        stages
    }

    /// Adds the part of a wait for a commit that came after `from`, and returns its end.
    fn add_commit(&mut self, commit: &CommitWait, from: Instant) -> Instant {
        let ended = from.max(commit.began + commit.waited);
        let own = commit.replicas.iter().find(|time| time.follower.is_none());
        let synced = match own.map(|time| time.after) {
            None => from,
            Some(Some(after)) if commit.replicas.len() > 1 => {
                (commit.began + after).clamp(from, ended)
            }
            Some(_) => ended,
        };
        self.add(Stage::Sync, synced - from);
        self.add(Stage::Followers, ended - synced);
        ended
    }

    pub(super) fn add(&mut self, stage: Stage, time: Duration) {
        self.0[stage as usize] += time;
    }

    pub(super) fn get(&self, stage: Stage) -> Duration {
        self.0[stage as usize]
    }

    /// The stages that took any time.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Stage, Duration)> {
        Stage::ALL.into_iter().zip(self.0).filter(|(_, time)| !time.is_zero())
    }

    pub(super) fn total(&self) -> Duration {
        self.0.iter().sum()
    }

    pub(super) fn longest(&self) -> Stage {
        self.iter().max_by_key(|(_, time)| *time).map_or(Stage::Handling, |(stage, _)| stage)
    }

    /// The replica that held the request up, unless another stage took longer than the commit, or
    /// the commit waited mostly for something else, such as a change of the ISR.
    pub(super) fn waited_for(&self, commit: &CommitWait) -> Option<Replica> {
        let waited = self.get(Stage::Sync) + self.get(Stage::Followers);
        let others = [Stage::Memory, Stage::Handling, Stage::Append, Stage::Send];
        // If several replicas never had the write, the leader's own disk is named.
        let rank =
            |time: &&ReplicaTime| (time.after.unwrap_or(Duration::MAX), time.follower.is_none());
        let slowest = commit.replicas.iter().max_by_key(rank)?;
        let is_cause = others.into_iter().all(|stage| self.get(stage) <= waited)
            && slowest.after.is_none_or(|after| after >= commit.waited / 2);
        is_cause.then(|| Replica::of(slowest))
    }
}

/// Lists the stages that took a millisecond or more, for the log.
impl fmt::Display for Stages {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let long = self.iter().filter(|(_, time)| time.as_millis() > 0);
        let parts = long.map(|(stage, time)| format!("{}:{}ms", stage.name(), time.as_millis()));
        formatter.write_str(&Vec::from_iter(parts).join(","))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// A commit that waited for the leader and then followers 2, 3 and so on, for these times.
    pub(in super::super) fn commit(waited_ms: u64, times_ms: &[Option<u64>]) -> CommitWait {
        let replicas = (1..).zip(times_ms).map(|(id, time_ms)| ReplicaTime {
            follower: (id > 1).then_some(NodeId(id)),
            after: time_ms.map(ms),
        });
        CommitWait {
            began: Instant::now(),
            waited: ms(waited_ms),
            is_committed: true,
            replicas: replicas.collect(),
            partition: std::sync::Weak::new(),
        }
    }

    /// Explains a produce whose appends took 2 ms, and whose response took 1 ms to send.
    fn explain(waited_ms: u64, times_ms: &[Option<u64>]) -> (String, Option<Replica>) {
        let commit = commit(waited_ms, times_ms);
        let ended = commit.began + commit.waited;
        let handled = Some(commit.began + ms(2));
        let times = Times { handled, responded: Some(ended), ..Times::new(commit.began, ms(0)) };
        let stages = Stages::of(ApiKey::Produce, &times, Some(&commit), ended + ms(1));
        assert_eq!(stages.total(), ms(waited_ms + 1));
        (stages.to_string(), stages.waited_for(&commit))
    }

    #[test]
    fn a_produce_names_the_replica_that_it_waited_for() {
        let by_follower = "append:2ms,sync:8ms,followers:600ms,send:1ms".to_owned();
        let by_disk = "append:2ms,sync:608ms,send:1ms".to_owned();
        let third = Some(Replica::Follower(NodeId(3)));
        assert_eq!(explain(610, &[Some(10), Some(9), Some(610)]), (by_follower.clone(), third));
        assert_eq!(explain(610, &[Some(10), Some(9), None]), (by_follower.clone(), third));
        assert_eq!(explain(610, &[Some(10), Some(9), Some(9)]), (by_follower, None));
        for times_ms in [&[Some(610), Some(9), Some(9)][..], &[Some(609)], &[None, None]] {
            assert_eq!(explain(610, times_ms), (by_disk.clone(), Some(Replica::OwnDisk)));
        }
    }

    #[test]
    fn a_coordinators_request_names_a_replica_only_if_its_commit_took_longest() {
        let commit = commit(610, &[Some(10), Some(9), Some(610)]);
        for (handling_ms, cause) in [(4, Some(Replica::Follower(NodeId(3)))), (900, None)] {
            let end = commit.began + commit.waited + ms(handling_ms);
            let times = Times { handled: Some(end), ..Times::new(commit.began, ms(0)) };
            let stages = Stages::of(ApiKey::EndTxn, &times, Some(&commit), end);
            let expected = format!("handling:{handling_ms}ms,sync:10ms,followers:600ms");
            assert_eq!((stages.to_string(), stages.waited_for(&commit)), (expected, cause));
        }
    }

    #[test]
    fn a_wait_that_the_client_asked_for_is_in_no_stage() {
        let received = Instant::now();
        let end = received + ms(500);
        let polled = Times { paused: ms(497), ..Times::new(received, ms(30)) };
        let shown = |api, times: &Times| Stages::of(api, times, None, end).to_string();
        assert_eq!(shown(ApiKey::Fetch, &polled), "memory:30ms,handling:3ms");
        let unpaused = Times::new(received, ms(0));
        assert_eq!(shown(ApiKey::JoinGroup, &unpaused), "");
        assert_eq!(shown(ApiKey::OffsetCommit, &unpaused), "handling:500ms");
    }
}
