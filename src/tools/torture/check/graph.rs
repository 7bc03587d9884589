//! A dependency graph of operations, and the search for cycles in it.

use petgraph::algo::{astar, kosaraju_scc};
use petgraph::graph::{DiGraph, NodeIndex};
use petgraph::visit::NodeFiltered;
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use std::collections::BTreeSet;

/// A dependency graph whose nodes are numbered from 0.
#[derive(Default)]
pub(super) struct Graph(DiGraph<(), (), usize>);

impl Graph {
    /// Creates a graph of `nodes` nodes without edges.
    pub(super) fn new(nodes: usize) -> Self {
        let mut graph = Self::default();
        for _ in 0..nodes {
            graph.node();
        }
        graph
    }

    /// Adds a node and returns its number.
    pub(super) fn node(&mut self) -> usize {
        self.0.add_node(()).index()
    }

    /// Adds an edge that says that `from` comes before `to`. An edge to the same node is ignored.
    pub(super) fn add(&mut self, from: usize, to: usize) {
        if from != to {
            self.0.add_edge(from.into(), to.into(), ());
        }
    }
}

/// Returns one short cycle from each strongly connected component. The nodes below `count` are the
/// operations. Any further nodes are points in time, through which the caller links an operation to
/// those that began after it had ended.
pub(super) fn short_cycles(graph: &Graph, count: usize) -> Vec<Vec<usize>> {
    let components = cyclic_components(graph);
    components.iter().map(|component| cycle_of(graph, component, count)).collect()
}

/// A short cycle within a component, through an edge between two operations.
fn cycle_of(graph: &Graph, component: &[usize], count: usize) -> Vec<usize> {
    let members: BTreeSet<usize> = component.iter().copied().collect_tree();
    let mut operations = component.iter().copied().filter(|node| *node < count);
    let edge = operations.find_map(|from| {
        let mut next = graph.0.neighbors(from.into()).map(NodeIndex::index);
        next.find(|to| *to < count && members.contains(to)).map(|to| (from, to))
    });
    let Some((last, first)) = edge else { return component.to_vec() };
    let within = NodeFiltered::from_fn(&graph.0, |node| members.contains(&node.index()));
    let return_path = astar(&within, first.into(), |node| node.index() == last, |_| 1, |_| 0);
    return_path
        .map_or_else(|| component.to_vec(), |(_, path)| path.iter().map(|at| at.index()).collect())
}

/// The strongly connected components with more than one node.
pub(super) fn cyclic_components(graph: &Graph) -> Vec<Vec<usize>> {
    // Kosaraju's algorithm is used because petgraph implements it iteratively. Its recursive
    // Tarjan's algorithm would overflow the stack on a long history.
    let components = kosaraju_scc(&graph.0).into_iter().filter(|nodes| nodes.len() > 1);
    let sorted = |mut nodes: Vec<NodeIndex<usize>>| {
        nodes.sort_dyn();
        nodes.into_iter().map(NodeIndex::index).collect()
    };
    components.map(sorted).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn circles_are_found_and_chains_are_not() {
        let mut graph = Graph::new(7);
        for (from, to) in [(0, 1), (1, 2), (2, 0), (2, 3), (3, 4), (5, 4), (6, 6), (3, 5)] {
            graph.add(from, to);
        }
        let mut found = cyclic_components(&graph);
        found.iter_mut().for_each(|circle| circle.sort_unstable());
        assert_eq!(found, [[0, 1, 2]]);
        assert!(cyclic_components(&Graph::new(0)).is_empty());
    }

    #[test]
    fn of_many_operations_a_few_are_shown_that_make_a_circle() {
        let mut graph = Graph::new(7);
        for (from, to) in [(0, 1), (1, 2), (2, 3), (3, 4), (4, 0), (3, 1), (2, 5), (5, 6), (6, 2)] {
            graph.add(from, to);
        }
        let found = short_cycles(&graph, 5);
        assert_eq!(found.len(), 1);
        let circle = &found[0];
        assert!(circle.len() < 6, "{circle:?}");
        for (index, from) in circle.iter().enumerate() {
            let to = circle[(index + 1) % circle.len()];
            assert!(graph.0.contains_edge((*from).into(), to.into()), "{circle:?}");
        }
    }
}
