//! One short history for each rule of applying that depends on the metadata version.
//!
//! A history reports whether it met the newer behaviour. Recording fails unless it does so from the
//! rule's version on and never before, so the frozen logs reach both sides of every rule.

use super::recorder::{NamedPartition, Recorder, nodes, topic_resource};
use super::{Log, records_of};
use crate::state::configs::ConfigResource;
use crate::state::mirror::Step;
use crate::state::recovery::Risk;
use crate::state::{ConfigMap, ElectionKind, Response, forced, rebalance};
use purlin_base::types::{LeaderEpoch, NodeId, PartitionIndex, TopicId};
use std::collections::BTreeSet;

const FIRST: PartitionIndex = PartitionIndex(0);
const T: NamedPartition<'static> = ("t", FIRST);

struct Rule {
    name: &'static str,
    since: i16,
    cluster: fn(i16) -> Recorder,
    history: fn(&mut Recorder) -> bool,
}

fn rule(since: i16, name: &'static str, history: fn(&mut Recorder) -> bool) -> Rule {
    Rule { name, since, cluster: Recorder::founded, history }
}

fn rules() -> Vec<Rule> {
    vec![
        rule(3, "a newer config is stored", newer_config),
        rule(3, "unfenced epochs are stored", |recorder| !recorder.state.served.is_empty()),
        rule(3, "an empty ISR waits for reports", empty_isr_waits),
        rule(4, "a new cluster rebalances", |recorder| has_record(recorder, b"m")),
        Rule { cluster: Recorder::upgraded, ..rule(4, "a first topic notes nodes", first_topic) },
        rule(4, "assignments are pinned", assignments_pin),
        rule(8, "a new cluster heals", |recorder| has_record(recorder, b"h")),
        rule(8, "schemas stay compacted", schemas_stay_compacted),
        rule(9, "a new cluster has a grace period", |recorder| has_record(recorder, b"u")),
        rule(9, "deleted tiers are listed", deleted_tier),
        rule(9, "producer ids have gaps", producer_id_gaps),
        rule(9, "an unclean election is a risk", unclean_election),
        rule(9, "risks are merged", risks_merge),
        rule(9, "witnesses return", elr_member_returns),
        rule(10, "internal topics do not cache", internal_caching),
        rule(10, "deletions are listed", deletion_listed),
        rule(10, "epochs rise after a deletion", epochs_rise),
        rule(10, "a copy without an id retires by name", copy_retires),
        rule(11, "stopped replicas are retained", stopped_replica),
        rule(11, "a successor takes pinned replicas", successor),
        rule(11, "a new cluster pins softly", soft_pins),
        Rule { cluster: Recorder::upgraded, ..rule(12, "an upgrade pins softly", soft_pins) },
        rule(12, "a default factor has a target", default_factor),
        rule(12, "a target outlasts being reached", target_reached),
        rule(12, "an operator ends a target", target_overruled),
    ]
}

/// The histories of all rules, at one version.
pub(super) fn logs(level: i16) -> Vec<Log> {
    let mut logs = Vec::new();
    let mut missed = Vec::new();
    for rule in rules() {
        let mut recorder = (rule.cluster)(level);
        if (rule.history)(&mut recorder) != (level >= rule.since) {
            missed.push(rule.name);
        }
        logs.push(recorder.finish(rule.name));
    }
    assert!(missed.is_empty(), "at version {level}, these histories miss their rule: {missed:?}");
    logs
}

fn has_record(recorder: &Recorder, key: &[u8]) -> bool {
    records_of(&recorder.state).contains_key(key)
}

fn newer_config(recorder: &mut Recorder) -> bool {
    recorder.set(ConfigResource::BrokerDefault, "purlin.disk.timeout.ms", "9000");
    recorder.state.configs(&ConfigResource::BrokerDefault).is_some()
}

fn empty_isr_waits(recorder: &mut Recorder) -> bool {
    recorder.create("t", &[1, 2], &[]);
    recorder.fence(&[1, 2]);
    recorder.unfence(2);
    let waits = recorder.partition(T).leader.is_none();
    recorder.elect_recovered(T, NodeId(2), None);
    waits
}

fn first_topic(recorder: &mut Recorder) -> bool {
    recorder.fence(&[1]);
    recorder.unfence(1);
    recorder.create("t", &[], &[]);
    has_record(recorder, b"m")
}

fn assignments_pin(recorder: &mut Recorder) -> bool {
    recorder.create("t", &[1, 2], &[]);
    recorder.grow("t", Some(nodes(&[3, 4])));
    recorder.topic("t").pinned().count() == 2
}

fn schemas_stay_compacted(recorder: &mut Recorder) -> bool {
    let resource = topic_resource("__purlin_schemas");
    recorder.create("__purlin_schemas", &[1], &[("cleanup.policy", "compact")]);
    recorder.set(resource.clone(), "cleanup.policy", "delete");
    recorder.state.configs(&resource).unwrap()["cleanup.policy"] == "compact"
}

fn deleted_tier(recorder: &mut Recorder) -> bool {
    let configs = ConfigMap::from([("remote.storage.enable".to_owned(), "true".to_owned())]);
    recorder.add_validated("t", 1, configs);
    recorder.delete("t");
    !recorder.state.bucket().deleted().is_empty()
}

fn producer_id_gaps(recorder: &mut Recorder) -> bool {
    recorder.allocate_producer_ids(1);
    let next = recorder.state.producer_id_next();
    let response = recorder.allocate_producer_ids(2);
    matches!(response, Response::AllocateProducerIds(Ok(block)) if block.first != next)
}

fn unclean_election(recorder: &mut Recorder) -> bool {
    recorder.create("t", &[1, 2], &[]);
    recorder.fence(&[1, 2]);
    recorder.unfence(1);
    recorder.elect(ElectionKind::Unclean);
    recorder.topic("t").had_risky_election(FIRST)
}

/// Node 1 returns alone from an outage, and is elected at this risk.
fn risky_election(recorder: &mut Recorder, risk: Risk) {
    recorder.create("t", &[1, 2, 3], &[]);
    recorder.fence(&[1, 2, 3]);
    recorder.unfence(1);
    recorder.elect_recovered(T, NodeId(1), Some(risk));
}

fn risks_merge(recorder: &mut Recorder) -> bool {
    risky_election(recorder, Risk::NoEligibleLog);
    recorder.fence(&[1]);
    recorder.unfence(2);
    recorder.elect_recovered(T, NodeId(2), Some(Risk::Unconfirmed));
    let stored = recorder.topic("t").risky_elections.get(&FIRST);
    stored.is_some_and(|election| election.leader == NodeId(2))
}

fn elr_member_returns(recorder: &mut Recorder) -> bool {
    risky_election(recorder, Risk::Unconfirmed);
    recorder.unfence(2);
    recorder.set_isr(T, &nodes(&[1, 2]), &[]);
    recorder.set_isr(T, &nodes(&[1]), &[]);
    let stored = recorder.topic("t").risky_elections.get(&FIRST);
    stored.is_some_and(|election| election.absent == [NodeId(3)])
}

fn internal_caching(recorder: &mut Recorder) -> bool {
    recorder.create("__consumer_offsets", &[1, 2, 3], &[("write.caching", "true")]);
    recorder.fence(&[1, 2]);
    recorder.register(2, false);
    recorder.partition(("__consumer_offsets", FIRST)).elr.contains(&NodeId(2))
}

fn deletion_listed(recorder: &mut Recorder) -> bool {
    let id = recorder.next_topic_id();
    recorder.create("t", &[1], &[]);
    recorder.delete("t");
    recorder.state.was_deleted(id)
}

fn epochs_rise(recorder: &mut Recorder) -> bool {
    recorder.create("t", &[1, 2], &[]);
    recorder.fence(&[1]);
    recorder.delete("t");
    recorder.create("t", &[2, 3], &[]);
    recorder.grow("t", None);
    recorder.topic("t").first_epoch() > LeaderEpoch::ZERO
}

fn copy_retires(recorder: &mut Recorder) -> bool {
    let id = recorder.next_topic_id();
    recorder.link_next_topic();
    recorder.create("t", &[1], &[]);
    recorder.mirror(Step::Failover(None));
    recorder.mirror(Step::Open(vec![id]));
    recorder.delete("t");
    recorder.state.mirrors().get("m").is_some_and(|mirror| mirror.has_retired("t", TopicId::ZERO))
}

fn stopped_replica(recorder: &mut Recorder) -> bool {
    recorder.create("t", &[1, 2], &[]);
    recorder.change_fencing(2, false, true);
    let is_retained = recorder.partition(T).elr == [NodeId(2)];
    recorder.set_isr(T, &nodes(&[1]), &nodes(&[2]));
    is_retained
}

fn successor(recorder: &mut Recorder) -> bool {
    recorder.create("t", &[1, 2], &[]);
    recorder.rebalance(rebalance::Change::Pin { topic: "t".to_owned(), pinned: true });
    recorder.fence(&[2]);
    recorder.join(5, 2);
    recorder.heal(T, nodes(&[1, 5]));
    recorder.partition(T).replicas.contains(&NodeId(5))
}

fn soft_pins(recorder: &mut Recorder) -> bool {
    recorder.create("t", &[1, 2], &[]);
    recorder.assign(T, Some(&[1, 3]));
    let topic = recorder.topic("t");
    topic.is_pinned(FIRST) && !topic.is_hard_pinned(FIRST)
}

fn default_factor(recorder: &mut Recorder) -> bool {
    recorder.create("t", &[], &[]);
    recorder.topic("t").replenish_to.is_some()
}

/// Only node 1 survives, which gives the topic a target. Two nodes then join.
fn forced_recovery(recorder: &mut Recorder) {
    recorder.create("t", &[1, 2, 3], &[]);
    let recovered = forced::recover(&recorder.state, NodeId(1), &BTreeSet::from([NodeId(1)]));
    recorder.restore(&recovered);
    assert!(recorder.topic("t").replenish_to.is_some());
    recorder.register(1, true);
    recorder.unfence(1);
    recorder.join(5, 5);
    recorder.join(6, 6);
}

fn target_reached(recorder: &mut Recorder) -> bool {
    forced_recovery(recorder);
    recorder.reassign(T, Some(&[1, 5, 6]));
    recorder.set_isr(T, &nodes(&[1, 5, 6]), &[]);
    recorder.topic("t").replenish_to.is_some()
}

fn target_overruled(recorder: &mut Recorder) -> bool {
    forced_recovery(recorder);
    recorder.assign(T, Some(&[1, 5]));
    recorder.topic("t").replenish_to.is_none()
}
