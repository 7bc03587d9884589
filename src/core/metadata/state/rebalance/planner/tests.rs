//! Properties of the planner on seeded random clusters, and examples with exact move counts.

use super::*;
use crate::state::record_format::fingerprint;

const GB: u64 = 1_000_000_000;

type Layout = Vec<Vec<NodeId>>;

/// Repeatable random numbers. This layer cannot import `env`.
struct Seeded {
    seed: u64,
    draws: u64,
}

impl Seeded {
    fn new(seed: u64) -> Self {
        Self { seed, draws: 0 }
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.draws += 1;
        fingerprint(&self.seed.to_le_bytes(), &self.draws.to_le_bytes()) % bound
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }
}

/// On equal disks with unlimited space.
fn balance(brokers: &[LayoutBroker], items: &[Item], balance_bytes: bool) -> Layout {
    super::balance(brokers, items, &Capacity::default(), balance_bytes)
}

fn brokers(count: usize) -> Vec<LayoutBroker> {
    let broker = |id| LayoutBroker { id: NodeId(id), rack: None, active: true, draining: false };
    (1..).take(count).map(broker).collect()
}

fn item(topic: usize, replicas: &[i32], bytes: u64) -> Item {
    let replicas: Vec<NodeId> = replicas.iter().copied().map(NodeId).collect();
    Item { topic, leader: replicas.first().copied(), replicas, bytes, fixed: false }
}

/// A topic placed round-robin on the first `nodes` nodes.
fn topic(topic: usize, partitions: usize, factor: usize, nodes: usize) -> Vec<Item> {
    let ids =
        |p: usize| (0..factor).map(|r| ((topic + p + r) % nodes + 1) as i32).collect::<Vec<_>>();
    (0..partitions).map(|p| item(topic, &ids(p), 0)).collect()
}

fn pick(rng: &mut Seeded, low: usize, high: usize) -> usize {
    low + rng.below((high - low + 1) as u64) as usize
}

/// Topics of random shapes and sizes, on random nodes among the first `nodes`.
fn random_items(rng: &mut Seeded, nodes: usize) -> Vec<Item> {
    let mut items = Vec::new();
    for topic in 0..pick(rng, 1, 8) {
        let factor = pick(rng, 1, nodes.min(4));
        let scale = rng.below(3) * GB;
        let partitions = if rng.chance(30) { 1 } else { pick(rng, 2, 30) };
        for _ in 0..partitions {
            let mut free: Vec<i32> = (1..).take(nodes).collect();
            let mut draw = |_| free.remove(rng.below(free.len() as u64) as usize);
            let replicas: Vec<i32> = (0..factor).map(&mut draw).collect();
            items.push(item(topic, &replicas, rng.below(scale + 1)));
        }
    }
    items
}

fn applied(items: &[Item], layout: &Layout) -> Vec<Item> {
    let moved = |(item, to): (&Item, &Vec<NodeId>)| Item { replicas: to.clone(), ..*item };
    items.iter().zip(layout).map(moved).collect()
}

fn copies(items: &[Item], layout: &Layout) -> usize {
    let added = |(item, to): (&Item, &Vec<NodeId>)| {
        to.iter().filter(|id| !item.replicas.contains(id)).count()
    };
    items.iter().zip(layout).map(added).sum()
}

/// Each node's sum of `amount` over the items.
fn sums(nodes: usize, items: &[Item], amount: impl Fn(&Item, NodeId) -> u64) -> Vec<u64> {
    let sum = |id| items.iter().map(|item| amount(item, NodeId(id))).sum();
    (1..).take(nodes).map(sum).collect()
}

fn holds(item: &Item, id: NodeId) -> u64 {
    item.replicas.contains(&id).into()
}

fn leads(item: &Item, id: NodeId) -> u64 {
    (item.replicas[0] == id).into()
}

fn stores(item: &Item, id: NodeId) -> u64 {
    holds(item, id) * item.bytes
}

fn spread(sums: &[u64]) -> u64 {
    sums.iter().max().unwrap() - sums.iter().min().unwrap()
}

fn racks(brokers: &[LayoutBroker], replicas: &[NodeId]) -> usize {
    let of = brokers.iter().filter(|broker| replicas.contains(&broker.id));
    of.map(|broker| &broker.rack).collect::<BTreeSet<_>>().len()
}

#[test]
fn any_layout_ends_even_per_topic_and_overall_and_then_stays() {
    for seed in purlin_base::testing::seed::range(0..400) {
        let rng = &mut Seeded::new(seed);
        let old = pick(rng, 1, 6);
        let nodes = old + pick(rng, 0, 4);
        let items = random_items(rng, old);
        let layout = balance(&brokers(nodes), &items, true);
        let after = applied(&items, &layout);
        for topic in after.chunk_by(|a, b| a.topic == b.topic) {
            assert!(spread(&sums(nodes, topic, holds)) <= 1, "seed {seed}: {topic:?}");
            assert!(spread(&sums(nodes, topic, leads)) <= 1, "seed {seed}: {topic:?}");
        }
        assert!(spread(&sums(nodes, &after, holds)) <= 1, "seed {seed}");
        // Without followers to choose from, a leader is wherever its replica is.
        if items.iter().all(|item| item.replicas.len() > 2) {
            assert!(spread(&sums(nodes, &after, leads)) <= 2, "seed {seed}");
        }
        assert_eq!(balance(&brokers(nodes), &after, true), layout, "seed {seed}: a second plan");
    }
}

#[test]
fn racks_pins_and_unusable_nodes_are_respected() {
    for seed in purlin_base::testing::seed::range(0..400) {
        let rng = &mut Seeded::new(seed);
        let old = pick(rng, 2, 7);
        let mut items = random_items(rng, old);
        items.iter_mut().for_each(|item| item.fixed = rng.chance(15));
        let mut brokers = brokers(old + pick(rng, 0, 3));
        let rack_count = rng.below(4);
        let healthy = rng.chance(50);
        for broker in &mut brokers {
            broker.rack = (rack_count > 0).then(|| rng.below(rack_count).to_string());
            broker.active = healthy || rng.chance(85);
            broker.draining = !healthy && rng.chance(15);
        }
        let usable = usable(&brokers);
        let all_racks = racks(&brokers, &Vec::from_iter(usable.clone()));
        let layout = balance(&brokers, &items, true);
        for (item, to) in items.iter().zip(&layout) {
            let context = format!("seed {seed}: {item:?} to {to:?}");
            let before = BTreeSet::from_iter(&item.replicas);
            let after = BTreeSet::from_iter(to);
            assert_eq!((after.len(), to.len()), (before.len(), before.len()), "{context}");
            assert!(!item.fixed || *to == item.replicas, "{context}");
            assert!(before.symmetric_difference(&after).all(|id| usable.contains(id)), "{context}");
            assert!(to[0] == item.replicas[0] || usable.contains(&to[0]), "{context}");
            assert!(racks(&brokers, to) >= racks(&brokers, &item.replicas), "{context}");
            if healthy && !item.fixed {
                assert_eq!(racks(&brokers, to), all_racks.min(to.len()), "{context}");
            }
        }
        assert_eq!(balance(&brokers, &applied(&items, &layout), true), layout, "seed {seed}");
    }
}

#[test]
fn growing_an_even_cluster_copies_little_more_than_the_new_nodes_must_get() {
    let mut needed = 0;
    let mut copied = 0;
    for seed in purlin_base::testing::seed::range(0..200) {
        let rng = &mut Seeded::new(seed);
        let old = pick(rng, 1, 6);
        let nodes = old + pick(rng, 1, 4);
        let items = random_items(rng, old);
        let even = applied(&items, &balance(&brokers(old), &items, false));
        let layout = balance(&brokers(nodes), &even, false);
        let gained: u64 = sums(nodes, &applied(&even, &layout), holds)[old..].iter().sum();
        needed += gained as usize;
        copied += copies(&even, &layout);
    }
    assert!(needed > 0 && copied * 100 <= needed * 102, "{copied} copies for {needed}");
}

#[test]
fn a_fourth_node_gets_a_quarter_and_nothing_else_is_copied() {
    let items = [topic(0, 12, 3, 3), topic(1, 6, 2, 3)].concat();
    let layout = balance(&brokers(4), &items, true);
    let after = applied(&items, &layout);
    assert_eq!(sums(4, &after, holds), [12; 4]);
    assert_eq!(sums(4, &after[..12], leads), [3; 4]);
    assert_eq!(copies(&items, &layout), 12);
}

#[test]
fn skewed_leaders_are_evened_without_copying() {
    let mut items = vec![item(0, &[1, 2, 3], 0); 8];
    items.extend([[2, 3, 1], [2, 1, 3], [3, 1, 2], [3, 2, 1]].map(|ids| item(0, &ids, 0)));
    let layout = balance(&brokers(3), &items, true);
    assert_eq!(sums(3, &applied(&items, &layout), leads), [4; 3]);
    assert_eq!(items.iter().zip(&layout).filter(|(item, to)| item.replicas != **to).count(), 4);
    assert_eq!(copies(&items, &layout), 0);
}

#[test]
fn large_partitions_are_exchanged_for_small_ones() {
    let within = |node, bytes| vec![item(0, &[node], bytes); 4];
    let one_topic = [within(1, 10 * GB), within(2, GB)].concat();
    let own_topics: Vec<Item> =
        one_topic.iter().enumerate().map(|(topic, one)| Item { topic, ..one.clone() }).collect();
    for items in [one_topic, own_topics] {
        let layout = balance(&brokers(2), &items, true);
        assert_eq!(sums(2, &applied(&items, &layout), stores), [22 * GB; 2]);
        assert_eq!(copies(&items, &layout), 4);
        assert_eq!(copies(&items, &balance(&brokers(2), &items, false)), 0, "sizes are unknown");
    }
    let close = [within(1, 104 * GB), within(2, 100 * GB)].concat();
    assert_eq!(copies(&close, &balance(&brokers(2), &close, true)), 0, "within the tolerance");
}

#[test]
fn bytes_end_within_the_tolerance_if_partitions_are_small_enough() {
    for seed in purlin_base::testing::seed::range(0..50) {
        let rng = &mut Seeded::new(seed);
        let mut items: Vec<Item> = (0..4).flat_map(|number| topic(number, 30, 2, 3)).collect();
        for item in &mut items {
            item.bytes = rng.below(if item.replicas[0] == NodeId(1) { 20 * GB } else { GB });
        }
        let nodes = pick(rng, 3, 6);
        let bytes = sums(nodes, &applied(&items, &balance(&brokers(nodes), &items, true)), stores);
        let mean = bytes.iter().sum::<u64>() / nodes as u64;
        assert!(spread(&bytes) <= mean / 10, "seed {seed}: {bytes:?}");
    }
}

#[test]
fn a_large_cluster_is_planned() {
    let mut items = topic(0, 20_000, 3, 10);
    items.extend((1..5_000).flat_map(|number| topic(number, 2, 3, 10)));
    let after = applied(&items, &balance(&brokers(15), &items, true));
    assert!(spread(&sums(15, &after, holds)) <= 1);
    assert!(spread(&sums(15, &after, leads)) <= 1);
}

fn shares(shares: &[u64]) -> Capacity {
    Capacity { shares: (1..).map(NodeId).zip(shares.iter().copied()).collect(), ..<_>::default() }
}

#[test]
fn replicas_and_bytes_follow_the_sizes_of_the_disks_and_leaders_stay_even() {
    let capacity = shares(&[1_000, 500, 250, 250]);
    let one_topic = topic(0, 80, 1, 4);
    let own_topics: Vec<Item> = (0..80).flat_map(|number| topic(number, 1, 1, 4)).collect();
    for mut items in [one_topic, own_topics] {
        items.iter_mut().for_each(|item| item.bytes = GB);
        let after = applied(&items, &super::balance(&brokers(4), &items, &capacity, true));
        assert_eq!(sums(4, &after, stores), [40 * GB, 20 * GB, 10 * GB, 10 * GB]);
    }
    // No node can hold more than one replica of each partition.
    let items = topic(0, 24, 3, 4);
    let layout = super::balance(&brokers(4), &items, &shares(&[1_000, 100, 100, 100]), true);
    assert_eq!(sums(4, &applied(&items, &layout), holds), [24, 16, 16, 16]);
    assert_eq!(sums(4, &applied(&items, &layout), leads), [6; 4]);
}

#[test]
fn on_unequal_disks_a_second_plan_copies_nothing_and_no_limit_is_exceeded() {
    for seed in purlin_base::testing::seed::range(0..300) {
        let rng = &mut Seeded::new(seed);
        let old = pick(rng, 2, 6);
        let nodes = old + pick(rng, 0, 3);
        let items = random_items(rng, old);
        let weights: Vec<u64> = (0..nodes).map(|_| 1_000 >> rng.below(3)).collect();
        let mut capacity = shares(&weights);
        let after = applied(&items, &super::balance(&brokers(nodes), &items, &capacity, true));
        let again = super::balance(&brokers(nodes), &after, &capacity, true);
        assert_eq!(copies(&after, &again), 0, "seed {seed}");

        let limit = |rng: &mut Seeded| rng.chance(80).then(|| rng.below(10 * GB));
        capacity.free = capacity.shares.keys().map(|id| (*id, limit(rng))).collect();
        let layout = super::balance(&brokers(nodes), &items, &capacity, true);
        for (id, free) in &capacity.free {
            let copied = items.iter().zip(&layout);
            let copied = copied.filter(|(item, to)| to.contains(id) && !item.replicas.contains(id));
            let bytes = copied.map(|(item, _)| item.bytes).reduce(|sum, bytes| sum + bytes);
            assert!(bytes <= *free, "seed {seed}: node {id} gets {bytes:?} of {free:?}");
        }
    }
}
