//! The stop check: its answers, and whether really stopping the nodes bears them out.

use super::super::stop_cost::{
    self, Absence, NodeAvailability, StopCheckRequest, StopCheckResponse, StopCost,
    StopCostBuilder, StopImpact, Target,
};
use super::*;
use purlin_base::env::rng::Seeded;
use purlin_settings::broker::MAINTENANCE;
use std::collections::BTreeMap;

fn ids(ids: &[i32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

/// Three or more nodes at the latest metadata version.
fn cluster(nodes: i32) -> Script {
    let mut script = versions::upgraded();
    for id in 4..=nodes {
        script.admit(id);
        let command =
            RegisterBroker { features: features::advertised(), ..registration(id, 1, true) };
        script.apply(Command::RegisterBroker(command));
        script.change(id, false, false).unwrap();
    }
    script
}

fn mark(script: &mut Script, id: i32) {
    script.set(configs::ConfigResource::Broker(NodeId(id)), MAINTENANCE.name, "true");
}

/// Nodes 1 to 3 vote.
fn cost(script: &Script, nodes: &[i32]) -> StopCost {
    stop_cost::of(&script.state, &ids(&[1, 2, 3]), &ids(nodes))
}

/// Whether the answer is yes, and whether waiting helps.
fn decision(script: &Script, nodes: &[i32], allows_unavoidable: bool) -> (bool, bool) {
    let response = StopCheckResponse::Known { nodes: ids(nodes), cost: cost(script, nodes) };
    let decision = response.decision(allows_unavoidable).unwrap();
    (decision.can_stop, decision.waiting_helps)
}

#[test]
fn a_node_that_is_down_stopping_or_marked_is_waited_for_and_can_stop_itself() {
    for absence in ["down", "stopping", "in maintenance"] {
        let mut script = cluster(3);
        script.by_hand("t", &[&[1, 2, 3], &[2, 3, 1]], &[]);
        assert_eq!(cost(&script, &[2]), StopCost::default());
        match absence {
            "down" => script.fence(1),
            "stopping" => script.change(1, false, true).unwrap(),
            _ => mark(&mut script, 1),
        }
        let expected = [
            "the metadata quorum would lose its majority",
            "2 partitions of t would refuse writes with acks=all",
            "2 partitions of t would have one copy",
        ];
        let expected = expected.map(|harm| format!("{harm}; wait for node 1 ({absence})"));
        assert_eq!(cost(&script, &[2]).sentences(), expected);
        assert_eq!(decision(&script, &[2], true), (false, true));
        assert_eq!(cost(&script, &[1]), StopCost::default());
    }
}

#[test]
fn an_outage_that_no_waiting_avoids_is_a_no_unless_it_is_allowed() {
    let mut script = cluster(5);
    script.by_hand("pair", &[&[1, 2]], &[]);
    script.by_hand("single", &[&[4]], &[]);
    script.by_hand("strict", &[&[3, 5]], &[("min.insync.replicas", "2")]);
    assert!(cost(&script, &[1]).unavoidable(StopImpact::OneCopy).is_some());
    assert_eq!(decision(&script, &[1], false), (true, false));
    assert_eq!(
        cost(&script, &[4]).sentences(),
        ["1 partition of single would have no leader; waiting would not help"]
    );
    assert!(cost(&script, &[5]).unavoidable(StopImpact::Writes).is_some());
    assert!(cost(&script, &[1, 3]).unavoidable(StopImpact::Quorum).is_some());
    for nodes in [&[4][..], &[5], &[1, 3]] {
        assert_eq!(decision(&script, nodes, false), (false, false), "{nodes:?}");
        assert_eq!(decision(&script, nodes, true), (true, false), "{nodes:?}");
    }
    script.reassign("single", 0, Some(&[5])).unwrap();
    let waits_for: Vec<_> = cost(&script, &[4]).waits_for().collect();
    assert_eq!(waits_for.first(), Some(&(NodeId(5), Absence::Receiving)));
    assert!(!StopCheckResponse::without_quorum().decision(true).unwrap().can_stop);
}

#[test]
fn the_roll_call_and_the_asker_correct_the_metadata() {
    let mut script = cluster(3);
    let quorum_waits_for = |script: &Script, leaving: &[i32], responded: &[i32]| {
        let nodes = ids(&[2]);
        let request =
            StopCheckRequest { target: Target::Nodes(nodes.clone()), leaving: ids(leaving) };
        let availability =
            request.availability(NodeAvailability::of(&script.state), &ids(responded));
        let cost = StopCostBuilder::new(&nodes, availability)
            .cost_for_all_topics(&script.state, &ids(&[1, 2, 3]));
        cost.waits_for().collect::<Vec<_>>()
    };
    assert!(quorum_waits_for(&script, &[], &[1, 2, 3]).is_empty());
    assert_eq!(quorum_waits_for(&script, &[], &[1, 2]), [(NodeId(3), Absence::Silent)]);
    assert_eq!(quorum_waits_for(&script, &[1], &[1, 2, 3]), [(NodeId(1), Absence::Stopping)]);
    script.fence(2);
    script.fence(3);
    assert_eq!(
        quorum_waits_for(&script, &[], &[1, 2]),
        [(NodeId(3), Absence::Down)],
        "node 2 still votes"
    );
}

#[test]
fn unknown_nodes_and_racks_are_named() {
    let racks = BTreeMap::from([(NodeId(1), Some("a")), (NodeId(2), Some("a")), (NodeId(3), None)]);
    let nodes = |target: Target| StopCheckRequest::new(target).nodes(&racks);
    assert_eq!(nodes(Target::Nodes(ids(&[3, 1, 3]))), Ok(ids(&[1, 3])));
    assert_eq!(nodes(Target::Rack("a".into())), Ok(ids(&[1, 2])));
    assert_eq!(
        nodes(Target::Nodes(ids(&[9]))).unwrap_err(),
        "the cluster has no node 9; it has 1, 2, 3"
    );
    assert_eq!(
        nodes(Target::Rack("b".into())).unwrap_err(),
        "there is no rack 'b'; the racks are a"
    );
    assert!(nodes(Target::Nodes(Vec::new())).is_err());
}

/// Between one and `most` different nodes.
fn some_nodes(rng: &mut Seeded, nodes: i32, most: u64) -> Vec<i32> {
    let mut left: Vec<i32> = (1..=nodes).collect();
    let count = 1 + rng.below(most.min(left.len() as u64));
    (0..count).map(|_| left.remove(rng.below(left.len() as u64) as usize)).collect()
}

/// Creates a topic of one partition. A `minimum` of 0 leaves `min.insync.replicas` unset.
fn create(script: &mut Script, topic: &str, replicas: &[i32], minimum: u64) {
    let value = minimum.to_string();
    let configs = [("min.insync.replicas", value.as_str())];
    script.by_hand(topic, &[replicas], &configs[..usize::from(minimum > 0)]);
}

/// One event of a bad day. What the state machine refuses does not happen.
fn disturb(script: &mut Script, rng: &mut Seeded, nodes: i32, topic: &str) {
    let node = some_nodes(rng, nodes, 1)[0];
    match rng.below(10) {
        0 => script.fence(node),
        1 => script.change(node, false, false).unwrap(),
        2 if script.state.is_active(NodeId(node)) => script.change(node, false, true).unwrap(),
        3 => mark(script, node),
        4..=6 => {
            let _ = script.reassign(topic, 0, Some(&some_nodes(rng, nodes, 4)));
        }
        _ => {
            let now = script.partition(topic, 0);
            let Some(leader) = now.leader else { return };
            let isr = now.replicas.iter().filter(|id| **id == leader || rng.below(3) > 0);
            let isr: Vec<i32> = isr.map(|id| id.0).collect();
            let change = script.isr_change(topic, 0, &isr);
            let _ = script.alter_isr(leader.0, change);
        }
    }
}

/// Stops these nodes together, by a crash or by a controlled shutdown.
fn stop(script: &mut Script, nodes: &[NodeId], is_planned: bool) {
    for fenced in [!is_planned, true] {
        let running =
            (script.state.brokers()).filter(|broker| !broker.fenced && nodes.contains(&broker.id));
        let changes = running
            .map(|broker| FencingChange {
                node_id: broker.id,
                broker_epoch: broker.epoch,
                fenced,
                in_controlled_shutdown: !fenced,
            })
            .collect();
        script.apply(Command::ChangeFencing(ChangeFencing { changes }));
    }
}

/// Whether the topic is harmed in this way, or worse.
fn suffers(script: &Script, topic: &str, harm: StopImpact) -> bool {
    let now = script.partition(topic, 0);
    let name = &script.state.topic_by_name(topic).unwrap().name;
    match harm {
        StopImpact::Reads => now.leader.is_none(),
        StopImpact::Writes => now.isr.len() < script.state.insync_replicas_min(name, &now),
        StopImpact::OneCopy => now.isr.len() <= 1,
        StopImpact::Quorum => false,
    }
}

#[test]
fn the_answer_is_what_really_stopping_the_nodes_costs_now_and_after_waiting() {
    let mut seen = BTreeMap::new();
    for seed in purlin_base::testing::seed::range(0..400) {
        let rng = &mut Seeded::new(seed);
        let nodes = 3 + rng.below(4) as i32;
        let mut now = cluster(nodes);
        let mut topics = Vec::new();
        for number in 0..6 {
            let replicas = some_nodes(rng, nodes, 4);
            let minimum = rng.below(replicas.len() as u64 + 1);
            let topic = format!("t{number}");
            create(&mut now, &topic, &replicas, minimum);
            topics.push((topic, minimum));
        }
        for _ in 0..rng.below(12) {
            let (topic, _) = &topics[rng.below(6) as usize];
            disturb(&mut now, rng, nodes, topic);
        }
        // The same cluster with every node back and every move ended.
        let mut later = cluster(nodes);
        for (topic, minimum) in &topics {
            let target: Vec<i32> = now.partition(topic, 0).target().iter().map(|id| id.0).collect();
            create(&mut later, topic, &target, (*minimum).min(target.len() as u64));
        }

        let requested = ids(&some_nodes(rng, nodes, 3));
        let response = stop_cost::of(&now.state, &[], &requested);
        topics.retain(|(topic, _)| {
            now.partition(topic, 0).isr.iter().any(|id| requested.contains(id))
        });
        let mut going = requested.clone();
        going.extend(
            (1..=nodes).map(NodeId).filter(|id| now.state.broker_flags(*id).is_in_maintenance()),
        );
        stop(&mut now, &going, rng.below(2) == 0);
        stop(&mut later, &requested, false);

        let mut real: BTreeMap<(StopImpact, bool), Vec<String>> = BTreeMap::new();
        for (topic, _) in &topics {
            // A partition without a leader has no copy in sync, which is not one copy.
            let least = if suffers(&now, topic, StopImpact::Reads) {
                StopImpact::Reads
            } else {
                StopImpact::OneCopy
            };
            for harm in
                [least, StopImpact::Writes].into_iter().filter(|harm| suffers(&now, topic, *harm))
            {
                real.entry((harm, !suffers(&later, topic, harm))).or_default().push(topic.clone());
            }
        }
        let mut reported = BTreeMap::new();
        for cost in response.costs {
            assert_eq!(cost.waits_for.is_empty(), !cost.waiting_helps, "PURLIN_TEST_SEED={seed}");
            *seen.entry((cost.harm, cost.waiting_helps)).or_insert(0) += cost.partitions;
            reported.insert((cost.harm, cost.waiting_helps), cost.topics);
        }
        assert_eq!(
            reported, real,
            "PURLIN_TEST_SEED={seed} cargo test -p purlin-metadata stop_cost"
        );
    }
    assert_eq!(seen.len(), 6, "each harm occurs, with and without a use in waiting: {seen:?}");
}
