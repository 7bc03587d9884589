//! Runs the routes of several nodes against patterns of broken links.

use super::*;

/// Nodes `0..count`. Bit `from * count + to` of `cut` keeps `from` from connecting to `to`.
struct Mesh {
    nodes: Vec<Routes>,
    cut: u32,
}

fn id(index: usize) -> NodeId {
    NodeId(index as i32)
}

impl Mesh {
    fn new(count: usize) -> Self {
        let mut mesh = Self { nodes: (0..count).map(|own| Routes::new(id(own))).collect(), cut: 0 };
        for (from, to) in mesh.pairs() {
            mesh.nodes[from].watch(id(to));
        }
        mesh.run(STEADY_PINGS);
        mesh
    }

    fn pairs(&self) -> Vec<(usize, usize)> {
        let count = self.nodes.len();
        (0..count * count).map(|at| (at / count, at % count)).filter(|(a, b)| a != b).collect()
    }

    fn bit(&self, from: usize, to: usize) -> u32 {
        1 << (from * self.nodes.len() + to)
    }

    fn is_open(&self, from: usize, to: usize) -> bool {
        self.cut & self.bit(from, to) == 0
    }

    /// Whether a connection that follows the nodes' routes arrives.
    fn connects(&self, mut from: usize, to: usize) -> bool {
        for _ in 0..=RELAYS_MAX {
            let next = self.nodes[from].via(id(to)).map_or(to, |via| via.0 as usize);
            if !self.is_open(from, next) || next == to {
                return self.is_open(from, next);
            }
            from = next;
        }
        false
    }

    fn has_path(&self, from: usize, to: usize) -> bool {
        let mut reached = vec![from];
        let mut at = 0;
        while let Some(&node) = reached.get(at) {
            for next in 0..self.nodes.len() {
                if self.is_open(node, next) && !reached.contains(&next) {
                    reached.push(next);
                }
            }
            at += 1;
        }
        reached.contains(&to)
    }

    fn run(&mut self, ticks: u32) {
        let count = self.nodes.len();
        for from in (0..count).cycle().take(count * ticks as usize) {
            let ping = self.nodes[from].tick();
            for to in (0..count).filter(|to| *to != from) {
                let via = self.nodes[from].via(id(to)).filter(|_| self.connects(from, to));
                if via.is_none() && !self.is_open(from, to) {
                    continue;
                }
                let pong = self.nodes[to].respond(id(from), &ping);
                if let Some(via) = via {
                    self.nodes[from].on_relayed_pong(id(to), via, &pong);
                }
                if self.is_open(from, to) {
                    self.nodes[from].on_direct_pong(id(to), &pong);
                }
            }
        }
    }

    fn routes(&self) -> Vec<Option<NodeId>> {
        self.pairs().into_iter().map(|(from, to)| self.nodes[from].via(id(to))).collect()
    }

    fn assert_routed(&self) {
        for (from, to) in self.pairs() {
            let exists = self.has_path(from, to);
            let cut = self.cut;
            assert_eq!(self.connects(from, to), exists, "{from} to {to} with {cut:#b}");
        }
    }

    /// One pattern for each set of patterns that differ only in the numbering of the nodes.
    fn patterns(&self) -> Vec<u32> {
        let count = self.nodes.len();
        let pairs = self.pairs();
        let mut orders = vec![Vec::new()];
        for node in 0..count {
            let insert = |order: &Vec<usize>, at| [&order[..at], &[node], &order[at..]].concat();
            orders = orders.iter().flat_map(|one| (0..=node).map(|at| insert(one, at))).collect();
        }
        let moved = |order: &Vec<usize>| -> Vec<usize> {
            let index_of = |pair| pairs.iter().position(|other| *other == pair).unwrap();
            pairs.iter().map(|(from, to)| 1 << index_of((order[*from], order[*to]))).collect()
        };
        let moves: Vec<Vec<usize>> = orders.iter().map(moved).collect();
        let mut seen = vec![false; 1 << pairs.len()];
        let mut patterns = Vec::new();
        for pattern in 0..seen.len() {
            if seen[pattern] {
                continue;
            }
            let links: Vec<usize> = (0..pairs.len()).filter(|at| pattern >> at & 1 == 1).collect();
            for bits in &moves {
                seen[links.iter().map(|at| bits[*at]).sum::<usize>()] = true;
            }
            patterns.push(links.iter().map(|at| self.bit(pairs[*at].0, pairs[*at].1)).sum());
        }
        patterns
    }
}

#[test]
fn every_pattern_of_broken_links_is_routed_around_and_stays_so() {
    for (count, expected) in [(3, 16), (5, 9_608)] {
        let patterns = Mesh::new(count).patterns();
        assert_eq!(patterns.len(), expected, "the number of directed graphs");
        for pattern in patterns {
            let mut mesh = Mesh::new(count);
            mesh.cut = pattern;
            mesh.run(BROKEN_PINGS + 5);
            mesh.assert_routed();
            let settled = mesh.routes();
            mesh.run(2);
            assert_eq!(mesh.routes(), settled, "{pattern:#b}");
        }
    }
}

#[test]
fn routes_follow_one_pattern_after_another_and_return_at_last() {
    let mut mesh = Mesh::new(5);
    let mut chance = purlin_base::env::rng::Seeded::new(1);
    for _ in 0..300 {
        mesh.cut = chance.below(1 << 25) as u32;
        mesh.run(RELAY_SILENT_PINGS_MAX + BROKEN_PINGS);
        mesh.assert_routed();
    }
    mesh.cut = 0;
    mesh.run(RETURN_TO_DIRECT_PINGS + 2);
    assert!(mesh.routes().iter().all(Option::is_none));
    assert!(mesh.nodes.iter().all(|node| node.links() == Links::default()));
}

#[test]
fn a_link_that_flaps_keeps_its_relay() {
    let mut mesh = Mesh::new(3);
    for _ in 0..5 {
        mesh.cut = mesh.bit(0, 1) | mesh.bit(1, 0);
        mesh.run(BROKEN_PINGS + 2);
        assert_eq!(mesh.nodes[0].detours(), [(id(1), id(2))]);
        assert!(mesh.nodes[2].links().is_cut(id(1), id(0)), "the relay knows it too");
        mesh.cut = 0;
        mesh.run(RETURN_TO_DIRECT_PINGS - 1);
        assert_eq!((mesh.nodes[0].via(id(1)), mesh.nodes[0].detours()), (Some(id(2)), vec![]));
    }
}

#[test]
fn a_dead_node_is_no_broken_link_and_a_closed_port_is_told() {
    let mut mesh = Mesh::new(3);
    mesh.cut = mesh.bit(0, 2) | mesh.bit(1, 2);
    for _ in 0..UNREACHABLE_PINGS + STEADY_PINGS {
        mesh.run(1);
        assert!(mesh.routes().iter().all(Option::is_none));
    }
    assert_eq!(mesh.nodes[0].links().unreachable, [id(2)]);
    assert_eq!(mesh.nodes[2].links().locked_out, [id(0), id(1)]);
}
