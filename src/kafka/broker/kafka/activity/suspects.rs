//! Decides whether one replica is the cause of slow writes again and again. This module does no I/O,
//! and takes the time as an input.
//!
//! An *episode* is a time in which writes waited long for their commit. It is *blamed* on a replica
//! that took several times as long as every other. These rules keep an ordinary day quiet:
//!
//! - All writes that overlap, or follow closely, are one episode. So one stall or kill counts once.
//! - A write that failed counts for nothing, so that retries do not multiply one stall.
//! - An episode in which all replicas were slow, or another one was, speaks against a suspect. So an
//!   overloaded machine, which delays each of its nodes in turn, blames none.
//! - A node that has restarted gets a clean record, and time to catch up.

use super::stages::Replica;
use purlin_admin_api::findings;
use purlin_admin_api::health::Finding;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{BrokerEpoch, NodeId};
use purlin_replication::partition::{CommitWait, ReplicaTime};
use std::collections::{BTreeMap, VecDeque};

/// A shorter wait is no episode.
pub(super) const WAIT_MS_MIN: u64 = 200;
/// A replica is blamed if it took this many times as long as every other.
const SLOWNESS_RATIO: u64 = 4;
/// A write starts a new episode only if it began this long after the last one ended.
const GAP_MS: u64 = 2_000;
/// The finding needs this many episodes that are blamed on one replica.
const EPISODES_MIN: usize = 6;
/// Those episodes must also be this many times as frequent as all others together.
const MAJORITY_RATIO: usize = 4;
/// Older episodes are forgotten.
const WINDOW_MINUTES: u64 = 10;
/// The finding ends this long after the replica's last episode.
const EXPIRY_MS: u64 = 5 * 60_000;
/// The time after its restart in which a node is not blamed.
const RESTART_GRACE_MS: u64 = 60_000;
const EPISODES_MAX: usize = 1_024;

#[derive(Debug, Default)]
pub(super) struct Suspects {
    /// The oldest comes first.
    episodes: VecDeque<Episode>,
    registrations: BTreeMap<NodeId, Registration>,
}

#[derive(Debug)]
struct Episode {
    /// It is `None` if several replicas were slow.
    blamed: Option<Replica>,
    /// When its first write was committed.
    ended_ms: u64,
    waited_ms: u64,
}

#[derive(Debug, Clone, Copy)]
struct Registration {
    epoch: BrokerEpoch,
    grace_end_ms: u64,
}

impl Suspects {
    /// Notes a write's wait, which began at `began_ms`.
    pub(super) fn note(&mut self, began_ms: u64, commit: &CommitWait) {
        let time_ms = |time: &ReplicaTime| time.after.unwrap_or(commit.waited).as_millis() as u64;
        let Some(slowest) = commit.replicas.iter().max_by_key(|time| time_ms(time)) else { return };
        let others = commit.replicas.iter().filter(|time| time.follower != slowest.follower);
        let Some(second_ms) = others.map(time_ms).max() else { return };
        let waited_ms = time_ms(slowest);
        let registration = slowest.follower.and_then(|node| self.registrations.get(&node));
        let has_restarted = registration.is_some_and(|node| began_ms < node.grace_end_ms);
        if !commit.is_committed || waited_ms < WAIT_MS_MIN || has_restarted {
            return;
        }
        let blamed = (waited_ms >= SLOWNESS_RATIO * second_ms).then(|| Replica::of(slowest));
        match self.episodes.iter_mut().rfind(|episode| episode.blamed == blamed) {
            Some(last) if began_ms < last.ended_ms + GAP_MS => {
                last.waited_ms = last.waited_ms.max(waited_ms);
            }
            _ => {
                if self.episodes.len() == EPISODES_MAX {
                    self.episodes.pop_front();
                }
                let ended_ms = began_ms + waited_ms;
                self.episodes.push_back(Episode { blamed, ended_ms, waited_ms });
            }
        }
    }

    /// Notes the broker epoch of every node, which changes when it restarts.
    pub(super) fn note_registrations(
        &mut self,
        now_ms: u64,
        epochs: impl Iterator<Item = (NodeId, BrokerEpoch)>,
    ) {
        let registration = |(node, epoch): (NodeId, BrokerEpoch)| {
            let grace_end_ms = match self.registrations.get(&node) {
                None => 0,
                Some(known) if known.epoch == epoch => known.grace_end_ms,
                Some(_) => {
                    self.episodes.retain(|episode| episode.blamed != Some(Replica::Follower(node)));
                    now_ms + RESTART_GRACE_MS
                }
            };
            (node, Registration { epoch, grace_end_ms })
        };
        let registrations = epochs.map(registration).collect_tree();
        self.registrations = registrations;
    }

    pub(super) fn finding(&self, now_ms: u64) -> Option<Finding> {
        let is_recent = |episode: &&Episode| episode.ended_ms + WINDOW_MINUTES * 60_000 > now_ms;
        let recent = || self.episodes.iter().filter(is_recent);
        let mut suspects = Vec::new();
        for episode in recent().filter(|episode| episode.ended_ms + EXPIRY_MS > now_ms) {
            if let Some(replica) = episode.blamed.filter(|replica| !suspects.contains(replica)) {
                suspects.push(replica);
            }
        }
        suspects.into_iter().find_map(|replica| {
            let blamed = || recent().filter(|episode| episode.blamed == Some(replica));
            let count = blamed().count();
            let longest_ms = blamed().map(|episode| episode.waited_ms).max()?;
            let is_cause = count >= EPISODES_MIN.max(MAJORITY_RATIO * (recent().count() - count));
            let what = match replica {
                Replica::OwnDisk => "the disk and its other load",
                Replica::Follower(_) => "that node's disk, network and load",
            };
            is_cause.then(|| {
                findings::REPLICA_SLOW.finding(format!(
                    "its writes waited for {replica} {count} times in the last {WINDOW_MINUTES} \
                     minutes, for up to {longest_ms} ms, while the other replicas were fast; check \
                     {what}; `purlin cluster slow` lists the requests"
                ))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::stages::tests::commit;
    use super::*;

    const SLOW_THIRD: [u64; 3] = [3, 5, 600];

    /// Notes a write for each time in `began_ms`, whose replicas take `times_ms`.
    fn write(suspects: &mut Suspects, began_ms: impl Iterator<Item = u64>, times_ms: &[u64]) {
        let waited_ms = times_ms.iter().copied().max().expect("a replica");
        let times_ms = Vec::from_iter(times_ms.iter().copied().map(Some));
        began_ms.for_each(|began_ms| suspects.note(began_ms, &commit(waited_ms, &times_ms)));
    }

    fn every(step_ms: u64, count: u64) -> impl Iterator<Item = u64> {
        (0..count).map(move |number| number * step_ms)
    }

    fn register(suspects: &mut Suspects, now_ms: u64, epoch_of_third: i64) {
        let epochs = [(NodeId(2), BrokerEpoch(1)), (NodeId(3), BrokerEpoch(epoch_of_third))];
        suspects.note_registrations(now_ms, epochs.into_iter());
    }

    #[test]
    fn a_replica_that_is_slow_again_and_again_is_named_until_it_has_recovered() {
        for (times_ms, name) in [(SLOW_THIRD, "node 3"), ([600, 3, 5], "its own disk")] {
            let mut suspects = Suspects::default();
            register(&mut suspects, 0, 1);
            write(&mut suspects, every(5_000, 5), &times_ms);
            assert_eq!(suspects.finding(25_000), None);
            write(&mut suspects, [25_000].into_iter(), &times_ms);
            write(&mut suspects, [30_000].into_iter(), &[300, 400, 500]);
            let finding = suspects.finding(90_000).expect("six episodes");
            assert_eq!(finding.code, "replica_slow");
            assert!(finding.message.contains(&format!("for {name} 6 times")), "{finding:?}");
            assert_eq!(suspects.finding(25_600 + EXPIRY_MS), None);
        }
    }

    #[test]
    fn a_replica_that_is_always_slow_or_keeps_leaving_the_isr_is_named() {
        let mut always = Suspects::default();
        write(&mut always, every(10, 2_000), &SLOW_THIRD);
        assert!(always.finding(20_000).is_some());
        let mut leaving = Suspects::default();
        every(30_000, 6).for_each(|at| leaving.note(at, &commit(1_500, &[Some(3), Some(5), None])));
        assert!(leaving.finding(160_000).is_some());
    }

    #[test]
    fn one_stall_or_kill_is_one_episode_however_many_writes_wait_or_time_out() {
        let mut suspects = Suspects::default();
        for began_ms in every(100, 300) {
            let timed_out = commit(1_000, &[Some(3), Some(5), None]);
            suspects.note(began_ms, &CommitWait { is_committed: false, ..timed_out });
        }
        for began_ms in every(100, 300) {
            write(&mut suspects, [began_ms].into_iter(), &[3, 5, 30_000 - began_ms]);
        }
        write(&mut suspects, every(100, 15).map(|at| 30_000 + at), &SLOW_THIRD);
        assert_eq!((suspects.episodes.len(), suspects.finding(32_000)), (1, None));
    }

    #[test]
    fn an_overloaded_machine_blames_none_of_its_nodes() {
        let rounds: [&[&[u64]]; 5] = [
            &[&[300, 900, 1_000]],
            &[&[3, 5, 600], &[3, 600, 5]],
            &[&[3, 5, 600], &[3, 5, 600], &[3, 5, 600], &[200, 300, 600]],
            &[&[1, 2, 199]],
            &[&[5_000]],
        ];
        for round in rounds {
            let mut suspects = Suspects::default();
            for (began_ms, times_ms) in every(3_000, 1_000).zip(round.iter().cycle().skip(3)) {
                write(&mut suspects, [began_ms].into_iter(), times_ms);
                assert_eq!(suspects.finding(began_ms), None, "{round:?} at {began_ms}");
            }
        }
    }

    #[test]
    fn a_restarted_node_is_blamed_only_if_it_stays_slow() {
        let mut suspects = Suspects::default();
        register(&mut suspects, 0, 1);
        write(&mut suspects, every(3_000, 5), &SLOW_THIRD);
        register(&mut suspects, 15_000, 2);
        write(&mut suspects, every(3_000, 20).map(|at| 15_000 + at), &SLOW_THIRD);
        register(&mut suspects, 75_000, 2);
        assert_eq!(suspects.finding(75_000), None);
        write(&mut suspects, every(3_000, 6).map(|at| 75_000 + at), &SLOW_THIRD);
        assert!(suspects.finding(95_000).is_some());
    }
}
