//! Chooses the brokers for the replicas of new partitions.
//!
//! The brokers form a ring in which the racks alternate. A partition takes as many consecutive
//! brokers as it needs, and each next partition starts one further. So leaders and replicas spread
//! evenly, and the replicas of one partition lie in different racks while there are enough. Where
//! the first partition starts is decided by the topic's id, which is random, so that topics with
//! one partition do not all land on the same broker.
//!
//! Two cases replace that rotation. [`WeightedPlacement`] chooses the brokers if the disks differ
//! in size, or some have passed their usage threshold. Otherwise [`EvenPlacement`] chooses them if
//! the cluster has several racks and is at metadata version 12 or later. It evens out the brokers'
//! counts of replicas and leaders.
//!
//! Invariant: the same brokers, counts and seed give the same placement on every node.

mod even;

use super::model::{Broker, State};
use super::rebalance::shares;
use super::record_format::fingerprint;
use super::response::{Refusal, RefusalKind};
use even::EvenPlacement;
use purlin_base::types::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A broker as placement sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Candidate {
    pub(super) id: NodeId,
    pub(super) rack: Option<String>,
    /// The broker is not fenced or shutting down, so it can lead.
    pub(super) active: bool,
    /// The broker is a last resort, because it is drained or its storage is slow or has failed.
    pub(super) draining: bool,
    /// The size of the broker's disk, if it is known.
    pub(super) disk_bytes: Option<u64>,
    /// Its disk's usage has passed the threshold above which it should get no more replicas.
    pub(super) crowded: bool,
}

impl Candidate {
    pub(super) fn all(state: &State) -> Vec<Self> {
        let of = |broker: &Arc<Broker>| Self {
            id: broker.id,
            rack: broker.rack.clone(),
            active: broker.is_active(),
            draining: state.is_avoided(broker.id),
            disk_bytes: state.healing.disk_size(broker.id),
            crowded: state.healing.is_crowded(broker.id),
        };
        state.brokers().map(of).collect()
    }
}

/// The replicas of partitions `first .. first + count` of a topic. The first replica of each is an
/// active broker, because it is to lead. `earlier` are the replicas of the partitions before
/// `first`. Passing `None` turns `EvenPlacement` off, as old metadata versions require.
pub(super) fn place(
    candidates: &[Candidate],
    seed: u64,
    first: usize,
    count: usize,
    replication_factor: usize,
    earlier: Option<&[Vec<NodeId>]>,
) -> Result<Vec<Vec<NodeId>>, Refusal> {
    let refuse = |why: String| {
        Refusal::new(
            RefusalKind::InvalidReplicationFactor,
            format!("a replication factor of {replication_factor} is out of reach: {why}"),
        )
    };
    if !candidates.iter().any(|candidate| candidate.active) {
        return Err(refuse("no broker is active".into()));
    }
    if replication_factor > candidates.len() {
        return Err(refuse(format!("the cluster has {} brokers", candidates.len())));
    }
    // Drained brokers should not lead, so they come after the others. Brokers that are not active
    // come last, because they cannot copy anything now.
    let ring = |active: bool, draining: bool| {
        let has_status =
            |broker: &&Candidate| broker.active == active && broker.draining == draining;
        interleave_racks(candidates.iter().filter(has_status))
    };
    let mut active = ring(true, false);
    let mut draining = ring(true, true);
    if active.is_empty() {
        std::mem::swap(&mut active, &mut draining);
    }
    let fenced = [ring(false, false), ring(false, true)].concat();
    let offset = usize::try_from(seed % (active.len() as u64)).unwrap_or(0);
    let seed = seed.wrapping_add(first as u64);
    let mut weighted = WeightedPlacement::new(&active, seed);
    let earlier = earlier.filter(|_| weighted.is_none());
    let mut even = earlier.and_then(|earlier| EvenPlacement::new(&active, seed, earlier));
    let layout: Vec<Vec<NodeId>> = (first..first + count)
        .map(|partition| {
            let start = offset + partition;
            // Each time that `start` has gone round the ring, the followers shift by one. With
            // three brokers, the replicas `1, 2, 3` become `1, 3, 2` in the next round, so one
            // leader's partitions do not all fail over to the same broker.
            let shift = start / active.len();
            let mut chosen = match (&mut weighted, &mut even) {
                (Some(weighted), _) => weighted.next(replication_factor),
                (None, Some(even)) => even.next(replication_factor),
                (None, None) => {
                    spread_over_racks(rotation(&active, start, shift), replication_factor)
                }
            };
            for ring in [&draining, &fenced] {
                let missing = replication_factor - chosen.len();
                chosen.extend(spread_over_racks(rotation(ring, start, shift), missing));
            }
            chosen
        })
        .collect();
    Ok(match even {
        Some(even) => even.with_even_leaders(layout),
        None => layout,
    })
}

/// Stride scheduling: each replica delays its broker's next turn in inverse proportion to the size
/// of its disk. Spreading over racks has priority, and disks above their threshold are chosen last.
struct WeightedPlacement<'a>(Vec<StrideState<'a>>);

/// One broker's state in stride scheduling.
struct StrideState<'a> {
    candidate: &'a Candidate,
    /// Makes this broker's `jitter` differ from those of the others.
    seed: u64,
    /// How far each replica delays the broker's next turn. A larger disk has a smaller stride.
    stride: u64,
    /// How many replicas this placement has given the broker so far.
    replicas: u64,
    /// How many of those replicas lead.
    leaders: u64,
}

impl StrideState<'_> {
    /// A pseudo-random delay below one stride. It spreads topics that have few partitions, and
    /// varies which brokers share a partition.
    fn jitter(&self) -> u64 {
        fingerprint(&self.seed.to_le_bytes(), &self.replicas.to_le_bytes()) % self.stride
    }
}

impl<'a> WeightedPlacement<'a> {
    /// Returns `None` if the disks are all alike, so that weights would change nothing.
    fn new(ring: &[&'a Candidate], seed: u64) -> Option<Self> {
        let shares = shares(ring.iter().map(|candidate| (candidate.id, candidate.disk_bytes)));
        if shares.is_empty() && ring.windows(2).all(|pair| pair[0].crowded == pair[1].crowded) {
            return None;
        }
        let turn = |candidate: &&'a Candidate| StrideState {
            candidate,
            seed: fingerprint(&seed.to_le_bytes(), &candidate.id.0.to_le_bytes()),
            stride: (1 << 30) / shares.get(&candidate.id).copied().unwrap_or(1),
            replicas: 0,
            leaders: 0,
        };
        Some(Self(ring.iter().map(turn).collect()))
    }

    /// Up to `count` replicas of the next partition.
    fn next(&mut self, count: usize) -> Vec<NodeId> {
        let virtual_time = |turn: &StrideState<'_>| turn.replicas * turn.stride + turn.jitter();
        self.0.sort_by_cached_key(|turn| (turn.candidate.crowded, virtual_time(turn)));
        let mut chosen =
            spread_over_racks(self.0.iter().map(|turn| turn.candidate).collect(), count);
        let mut turns: Vec<_> =
            self.0.iter_mut().filter(|turn| chosen.contains(&turn.candidate.id)).collect();
        turns.iter_mut().for_each(|turn| turn.replicas += 1);
        // The leader is chosen by count, without weights, because leading costs network and CPU,
        // not disk space.
        if let Some(leader) = turns.into_iter().min_by_key(|turn| (turn.leaders, turn.seed)) {
            leader.leaders += 1;
            chosen.sort_by_key(|id| *id != leader.candidate.id);
        }
        chosen
    }
}

/// Picks up to `count` candidates. Each pick is the first candidate whose rack was used least so
/// far.
fn spread_over_racks(mut candidates: Vec<&Candidate>, count: usize) -> Vec<NodeId> {
    let mut used: BTreeMap<Option<&str>, usize> = BTreeMap::new();
    let mut chosen = Vec::with_capacity(count.min(candidates.len()));
    while chosen.len() < count {
        let uses = |candidate: &&Candidate| used.get(&candidate.rack.as_deref()).copied();
        let Some((at, _)) = candidates.iter().enumerate().min_by_key(|(_, broker)| uses(broker))
        else {
            break;
        };
        let candidate = candidates.remove(at);
        *used.entry(candidate.rack.as_deref()).or_default() += 1;
        chosen.push(candidate.id);
    }
    chosen
}

/// All of `ring`, beginning at `start`. The brokers after the first are rotated by `shift`.
fn rotation<'a>(ring: &[&'a Candidate], start: usize, shift: usize) -> Vec<&'a Candidate> {
    let len = ring.len();
    let others = len.saturating_sub(1).max(1);
    let step_to = |step: usize| if step == 0 { 0 } else { 1 + (step - 1 + shift) % others };
    (0..len).map(|step| ring[(start + step_to(step)) % len]).collect()
}

/// Orders the brokers by taking one from each rack in turn. Brokers without a rack count as one
/// rack.
fn interleave_racks<'a>(candidates: impl Iterator<Item = &'a Candidate>) -> Vec<&'a Candidate> {
    let mut racks: BTreeMap<Option<&str>, Vec<&Candidate>> = BTreeMap::new();
    for candidate in candidates {
        racks.entry(candidate.rack.as_deref()).or_default().push(candidate);
    }
    for brokers in racks.values_mut() {
        brokers.sort_unstable_by_key(|candidate| candidate.id);
    }
    let longest = racks.values().map(Vec::len).max().unwrap_or(0);
    (0..longest).flat_map(|i| racks.values().filter_map(move |ids| ids.get(i).copied())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The released placement.
    fn place(
        candidates: &[Candidate],
        seed: u64,
        first: usize,
        count: usize,
        factor: usize,
    ) -> Result<Vec<Vec<NodeId>>, Refusal> {
        super::place(candidates, seed, first, count, factor, None)
    }

    /// Broker N is in rack `racks[N]`, or in none if that is `-`.
    fn racked(racks: &str) -> Vec<Candidate> {
        let in_rack = |(candidate, rack): (Candidate, char)| Candidate {
            rack: (rack != '-').then(|| rack.to_string()),
            ..candidate
        };
        brokers(9).into_iter().zip(racks.chars()).map(in_rack).collect()
    }

    /// Adds partitions to a topic.
    fn grow(
        topic: &mut Vec<Vec<NodeId>>,
        candidates: &[Candidate],
        seed: u64,
        count: usize,
        factor: usize,
    ) {
        let new =
            super::place(candidates, seed, topic.len(), count, factor, Some(topic.as_slice()));
        topic.extend(new.unwrap());
    }

    fn created(
        candidates: &[Candidate],
        seed: u64,
        count: usize,
        factor: usize,
    ) -> Vec<Vec<NodeId>> {
        let mut topic = Vec::new();
        grow(&mut topic, candidates, seed, count, factor);
        topic
    }

    /// By how many of `ids` the brokers differ.
    fn gap<'a>(brokers: impl Iterator<Item = &'a Candidate>, ids: &[NodeId]) -> usize {
        let count = |broker: &Candidate| ids.iter().filter(|id| **id == broker.id).count();
        let counts: Vec<usize> = brokers.map(count).collect();
        counts.iter().max().unwrap() - counts.iter().min().unwrap()
    }

    #[test]
    fn racks_and_their_brokers_get_even_replicas_and_leaders() {
        let layouts = ["aabbcc", "aabb", "abcde", "aaabbbccc", "aabb--", "aaabbc", "aaab"];
        let sizes = (1..=4).flat_map(|factor| [1, 4, 6, 7, 18, 25].map(|count| (factor, count)));
        for (factor, count) in sizes {
            for (racks, seed) in
                layouts.iter().flat_map(|racks| (0..10).map(move |seed| (*racks, seed)))
            {
                let candidates = racked(racks);
                let topic = created(&candidates, seed, count, factor);
                let case = format!("{racks}, seed {seed}: {topic:?}");
                let replicas = topic.concat();
                let leaders: Vec<NodeId> = topic.iter().map(|ids| ids[0]).collect();
                assert!(gap(candidates.iter(), &leaders) <= 1, "{case}");
                let by_rack: Vec<&[Candidate]> =
                    candidates.chunk_by(|one, other| one.rack == other.rack).collect();
                assert!(by_rack.iter().all(|rack| gap(rack.iter(), &replicas) <= 1), "{case}");
                if by_rack.iter().all(|rack| rack.len() == by_rack[0].len()) {
                    assert!(gap(candidates.iter(), &replicas) <= 1, "{case}");
                }
                for ids in &topic {
                    let used =
                        by_rack.iter().filter(|rack| rack.iter().any(|one| ids.contains(&one.id)));
                    assert_eq!(used.count(), factor.min(by_rack.len()), "{case}");
                    assert_eq!(count_by_broker(ids.iter().copied()), vec![1; factor], "{case}");
                }
            }
        }
    }

    #[test]
    fn added_partitions_fill_the_gaps_that_the_earlier_ones_left() {
        let candidates = racked("aabbcc");
        for seed in 0..20 {
            let mut topic = created(&candidates, seed, 1, 3);
            for count in [1, 3, 1, 18] {
                grow(&mut topic, &candidates, seed, count, 3);
                assert!(gap(candidates.iter(), &topic.concat()) <= 1, "seed {seed}: {topic:?}");
            }
            assert_eq!(count_by_broker(topic.iter().map(|ids| ids[0])), [4; 6], "seed {seed}");
        }
    }

    #[test]
    fn small_topics_spread_over_unequal_racks() {
        let candidates = racked("aaabbc");
        let all: Vec<Vec<NodeId>> =
            (0..600).flat_map(|seed| created(&candidates, seed, 1, 3)).collect();
        let replicas = count_by_broker(all.iter().flatten().copied());
        let near = |(count, expected): (&usize, usize)| count.abs_diff(expected) <= 35;
        assert!(replicas.iter().zip([200, 200, 200, 300, 300, 600]).all(near), "{replicas:?}");
        let leaders = count_by_broker(all.iter().map(|ids| ids[0]));
        assert!(leaders.iter().zip([100; 6]).all(near), "{leaders:?}");
    }

    #[test]
    fn a_cluster_with_one_rack_or_none_keeps_the_rotation() {
        for candidates in [racked("-----"), racked("aaaaa")] {
            assert_eq!(created(&candidates, 7, 20, 3), place(&candidates, 7, 0, 20, 3).unwrap());
        }
    }

    #[test]
    fn a_broker_that_is_down_or_drained_comes_last_in_its_rack_and_does_not_lead() {
        let mut candidates = racked("aabbcc");
        candidates[0].active = false;
        candidates[2].draining = true;
        for ids in created(&candidates, 1, 12, 6) {
            assert_eq!(ids[4..], [NodeId(2), NodeId(0)]);
        }
    }

    fn brokers(count: i32) -> Vec<Candidate> {
        let broker = |id| Candidate {
            id: NodeId(id),
            rack: None,
            active: true,
            draining: false,
            disk_bytes: None,
            crowded: false,
        };
        (0..count).map(broker).collect()
    }

    fn count_by_broker(ids: impl Iterator<Item = NodeId>) -> Vec<usize> {
        let mut counts: BTreeMap<NodeId, usize> = BTreeMap::new();
        for id in ids {
            *counts.entry(id).or_default() += 1;
        }
        counts.into_values().collect()
    }

    #[test]
    fn leaders_and_replicas_spread_evenly_and_never_repeat() {
        for seed in 0..7 {
            let placed = place(&brokers(5), seed, 0, 20, 3).expect("enough brokers");
            assert_eq!(count_by_broker(placed.iter().map(|ids| ids[0])), [4; 5]);
            assert_eq!(count_by_broker(placed.iter().flatten().copied()), [12; 5]);
            for ids in &placed {
                let mut sorted = ids.clone();
                sorted.sort_unstable();
                sorted.dedup();
                assert_eq!(sorted.len(), 3, "{ids:?}");
            }
        }
    }

    #[test]
    fn one_leaders_partitions_do_not_all_fail_over_to_the_same_broker() {
        let placed = place(&brokers(4), 0, 0, 12, 2).expect("enough brokers");
        let mut seconds: Vec<NodeId> =
            placed.iter().filter(|ids| ids[0] == NodeId(0)).map(|ids| ids[1]).collect();
        seconds.sort_unstable();
        seconds.dedup();
        assert_eq!(seconds.len(), 3);
    }

    #[test]
    fn replicas_lie_in_different_racks_and_leaders_on_active_brokers() {
        let mut candidates = brokers(6);
        for (i, candidate) in candidates.iter_mut().enumerate() {
            candidate.rack = Some(["a", "b", "c"][i % 3].to_owned());
        }
        for ids in place(&candidates, 3, 0, 60, 3).expect("enough brokers") {
            let mut racks: Vec<i32> = ids.iter().map(|id| id.0 % 3).collect();
            racks.sort_unstable();
            assert_eq!(racks, [0, 1, 2], "{ids:?}");
        }
        candidates[0].active = false;
        for ids in place(&candidates, 1, 0, 30, 6).expect("all brokers") {
            assert_ne!(ids[0], NodeId(0));
            assert_eq!(ids[5], NodeId(0), "the fenced broker comes last");
        }
    }

    fn with_disks(gigabytes: &[u64]) -> Vec<Candidate> {
        let sized = |(one, size): (_, &u64)| Candidate { disk_bytes: Some(size << 30), ..one };
        brokers(9).into_iter().zip(gigabytes).map(sized).collect()
    }

    #[test]
    fn larger_disks_get_more_replicas_and_similar_ones_count_as_equal() {
        for seed in 0..20 {
            let placed = place(&with_disks(&[200, 200, 100, 100]), seed, 0, 60, 2).unwrap();
            let counts = count_by_broker(placed.iter().flatten().copied());
            let near = |(count, expected): (&usize, usize)| count.abs_diff(expected) <= 1;
            assert!(counts.iter().zip([40, 40, 20, 20]).all(near), "seed {seed}: {counts:?}");
            let leaders = count_by_broker(placed.iter().map(|ids| ids[0]));
            assert!(leaders.iter().all(|count| (11..=19).contains(count)), "{leaders:?}");
            let similar = place(&with_disks(&[100, 105, 109]), seed, 0, 9, 2);
            assert_eq!(similar, place(&brokers(3), seed, 0, 9, 2));
        }
        let single = |seed| place(&with_disks(&[300, 100]), seed, 0, 1, 1).unwrap()[0][0];
        let counts = count_by_broker((0..1_000).map(single));
        assert!((120..300).contains(&counts[1]), "topics of one partition: {counts:?}");
    }

    #[test]
    fn a_crowded_disk_gets_replicas_only_if_the_factor_or_the_racks_need_it() {
        let mut candidates = with_disks(&[100; 4]);
        candidates[1].crowded = true;
        let on_crowded = |candidates: &[Candidate], factor| {
            let placed = place(candidates, 5, 0, 12, factor).unwrap();
            placed.iter().filter(|ids| ids.contains(&NodeId(1))).count()
        };
        assert_eq!((on_crowded(&candidates, 3), on_crowded(&candidates, 4)), (0, 12));
        for (candidate, rack) in candidates.iter_mut().zip(["a", "b", "c", "c"]) {
            candidate.rack = Some(rack.to_owned());
        }
        assert_eq!((on_crowded(&candidates, 2), on_crowded(&candidates, 3)), (0, 12));
    }

    #[test]
    fn partitions_added_later_continue_the_rotation() {
        let whole = place(&brokers(3), 11, 0, 9, 2).expect("enough brokers");
        let later = place(&brokers(3), 11, 4, 5, 2).expect("enough brokers");
        assert_eq!(whole[4..], later[..]);
    }

    #[test]
    fn too_few_brokers_or_none_active_are_refused_as_kafka_does() {
        let error = place(&brokers(1), 0, 0, 1, 3).expect_err("one broker only");
        assert_eq!(error.kind, RefusalKind::InvalidReplicationFactor);
        assert!(error.message.contains("the cluster has 1 brokers"), "{error}");
        let mut fenced = brokers(2);
        fenced.iter_mut().for_each(|candidate| candidate.active = false);
        assert!(place(&fenced, 0, 0, 1, 1).is_err());
        assert!(place(&[], 0, 0, 1, 1).is_err());
    }
}
