//! The repair of shared racks, and the findings about racks.

use super::super::super::rack_findings;
use super::*;
use crate::limits::rebalance::{RACK_SETTLE_MS, RACK_SETTLE_MS_MAX};
use purlin_admin_api::health::{Finding, Impact};
use purlin_admin_api::rebalance::HealingStatus;
use purlin_base::types::version::Feature;

/// One voter in each rack of "aabbcc".
const VOTERS: [i32; 3] = [1, 3, 5];

impl Cluster {
    /// Topic "new" is created while rack c, of nodes 5 and 6, is down.
    fn with_rack_down(partitions: i32) -> Self {
        let mut cluster = Self::racked("aabbcc", 6, 3);
        cluster.run(MINUTE);
        cluster.set_rack_c(false);
        cluster.world.topic("new", partitions, 3);
        cluster.run(MINUTE);
        cluster
    }

    fn set_rack_c(&mut self, is_up: bool) {
        for id in [5, 6] {
            if is_up { self.revive(id) } else { self.kill(id) }
        }
    }

    fn restart_in(&mut self, id: i32, rack: &str) {
        self.kill(id);
        let registration = RegisterBroker {
            features: features::advertised(),
            rack: Some(rack.to_owned()),
            ..registration(id, 2, true)
        };
        self.world.script.apply(Command::RegisterBroker(registration));
        self.revive(id);
    }

    /// The partitions that have two replicas in one rack.
    fn sharing(&self) -> usize {
        let rack = |id: &NodeId| self.state().broker(*id).unwrap().rack.clone();
        let shares = |one: &&Partition| {
            one.replicas.iter().map(rack).collect::<BTreeSet<_>>().len() < one.replicas.len()
        };
        self.partitions().filter(shares).count()
    }

    fn findings(&self, voters: &[i32]) -> Vec<Finding> {
        let healing = HealingStatus {
            down: self.healer.down_nodes(self.state()),
            racks: self.healer.rack_repair_progress(),
            ..HealingStatus::default()
        };
        rack_findings(self.state(), &ids(voters), &healing)
    }

    /// The findings, one on each line.
    fn said(&self, voters: &[i32]) -> String {
        let line = |finding: &Finding| format!("{}: {}", finding.code, finding.message);
        self.findings(voters).iter().map(line).collect::<Vec<_>>().join("\n")
    }

    #[track_caller]
    fn assert_says(&self, voters: &[i32], text: &str) {
        let said = self.said(voters);
        assert!(said.contains(text), "no {text:?} in {said}");
    }
}

#[test]
fn a_topic_created_while_a_rack_is_down_is_reported_and_then_repaired() {
    let mut cluster = Cluster::with_rack_down(6);
    assert_eq!((cluster.sharing(), cluster.copies), (6, 0));
    cluster.assert_says(&VOTERS, "rack_down: rack c is down (nodes 5, 6)");
    cluster.assert_says(&VOTERS, "rack_shared: replicas share a rack in new-0, new-1");
    cluster.assert_says(&VOTERS, "and 1 more: the nodes that a move needs are down");
    cluster.assert_says(
        &VOTERS,
        "rack_critical: losing rack a would stop writes to 3 partitions of new",
    );

    cluster.set_rack_c(true);
    cluster.run(RACK_SETTLE_MS / 2);
    cluster.assert_says(
        &VOTERS,
        "rack_repairing: replicas that share a rack are being moved apart: 0 moving, 6 queued",
    );
    cluster.fail_over();
    cluster.stall(MINUTE);
    assert_eq!((cluster.healer.rack_repair_progress().moving, cluster.copies), (6, 6));
    assert!(cluster.partitions().all(|one| one.isr.len() == 3), "the old replica stays until then");
    cluster.run(MINUTE);
    assert_eq!((cluster.sharing(), cluster.copies, cluster.world.status().run), (0, 6, 0));
    assert_eq!(cluster.world.load("new").0, [3; 6]);
    let preferred = |index| cluster.world.script.partition("new", index).replicas[0];
    assert!((0..6).map(preferred).any(|id| id.0 >= 5), "rack c leads too");
    assert_eq!(cluster.said(&VOTERS), "");
}

#[test]
fn a_rack_that_flaps_gets_no_copy_twice() {
    let mut cluster = Cluster::with_rack_down(100);
    let flap = |cluster: &mut Cluster, up_ms: u64| {
        for _ in 0..4 {
            cluster.set_rack_c(true);
            cluster.world.catch_up();
            cluster.stall(up_ms);
            cluster.set_rack_c(false);
            cluster.stall(SETTLE_MS);
        }
    };
    flap(&mut cluster, RACK_SETTLE_MS - 1_000);
    assert_eq!(cluster.copies, 0);
    flap(&mut cluster, 2 * RACK_SETTLE_MS);
    assert!((1..=100).contains(&cluster.copies));
    assert_eq!(
        cluster.healer.rack_repair_progress().moving,
        0,
        "a copy to a node that is down is blocked"
    );
    cluster.set_rack_c(true);
    cluster.run(MINUTE);
    assert_eq!((cluster.sharing(), cluster.copies), (0, 100));
}

#[test]
fn copies_are_limited_and_a_node_that_keeps_restarting_does_not_hold_up_its_rack() {
    let mut cluster = Cluster::with_rack_down(100);
    cluster.revive(5);
    for _ in 0..=RACK_SETTLE_MS_MAX / 10_000 {
        cluster.revive(6);
        cluster.stall(10_000);
        cluster.kill(6);
        cluster.step(0);
    }
    let adding: Vec<NodeId> = cluster.partitions().flat_map(|one| one.adding.clone()).collect();
    assert_eq!(adding, [NodeId(5); COPIES_PER_NODE_MAX]);
}

#[test]
fn with_automatic_rebalancing_off_the_advised_command_repairs_the_racks() {
    let mut cluster = Cluster::with_rack_down(6);
    cluster.world.setting = Some(false);
    cluster.set_rack_c(true);
    cluster.run(10 * MINUTE);
    assert_eq!((cluster.sharing(), cluster.copies), (6, 0));
    cluster.assert_says(&VOTERS, "is off or was cancelled; run `purlin cluster rebalance`");
    cluster.world.change(START);
    cluster.run(MINUTE);
    assert_eq!((cluster.sharing(), cluster.said(&VOTERS)), (0, String::new()));
}

#[test]
fn pins_and_full_disks_stop_the_repair_until_they_go() {
    let mut cluster = Cluster::with_rack_down(6);
    cluster.world.change(Change::Pin { topic: "new".to_owned(), pinned: true });
    cluster.set_rack_c(true);
    cluster.disks = [(5, (100, 79)), (6, (100, 79))].into();
    cluster.run(MINUTE);
    assert_eq!(obstacles(&cluster.healer.rack_repair_progress()), [(BlockReason::Pinned, 6)]);
    cluster.world.change(Change::Pin { topic: "new".to_owned(), pinned: false });
    cluster.run(MINUTE);
    assert_eq!(obstacles(&cluster.healer.rack_repair_progress()), [(BlockReason::NoSpace, 6)]);
    cluster.disks.clear();
    cluster.run(MINUTE);
    assert_eq!((cluster.sharing(), cluster.copies), (0, 6));
}

#[test]
fn if_all_disks_are_tight_only_small_replicas_move() {
    let mut cluster = Cluster::with_rack_down(6);
    cluster.disks = (1..=4).map(|id| (id, (1_000, 820))).collect();
    cluster.disks.extend([(5, (20, 13)), (6, (20, 13))]);
    cluster.set_rack_c(true);
    cluster.run(MINUTE);
    assert_eq!(obstacles(&cluster.healer.rack_repair_progress()), [(BlockReason::NoSpace, 6)]);
    cluster.disks.extend([(5, (1_000, 820)), (6, (1_000, 820))]);
    cluster.run(MINUTE);
    assert_eq!((cluster.sharing(), cluster.copies), (0, 6));
}

#[test]
fn a_manual_assignment_to_one_rack_stays() {
    let mut cluster = Cluster::racked("aabbcc", 1, 2);
    cluster.world.assign(0, Some(&[1, 2]));
    cluster.run(10 * MINUTE);
    assert_eq!((cluster.sharing(), cluster.copies), (1, 0));
    cluster.assert_says(&VOTERS, "in t-0: pinned; run `purlin topic alter TOPIC --unpin`");
}

#[test]
fn a_cancelled_rebalance_stays_cancelled_until_the_advised_command() {
    let mut added = Cluster::racked("aabb", 12, 3);
    added.run(MINUTE);
    added.world.join_in(5, Some("c".to_owned()));
    added.stall(2 * SETTLE_MS);
    added.world.change(Change::Cancel);
    added.run(MINUTE);
    added.fail_over();
    added.run(MINUTE);
    assert_eq!(obstacles(&added.healer.rack_repair_progress()), [(BlockReason::NotAutomatic, 12)]);
    added.world.change(START);
    added.run(MINUTE);
    assert_eq!((added.sharing(), added.held(5), added.copies), (0, 12, 0));
}

#[test]
fn a_cancelled_rebalance_does_not_stop_the_repair_after_a_later_outage() {
    let mut cluster = Cluster::racked("aabbcc", 6, 3);
    cluster.world.change(START);
    cluster.world.change(Change::Cancel);
    cluster.run(MINUTE);
    cluster.set_rack_c(false);
    cluster.world.topic("new", 6, 3);
    cluster.set_rack_c(true);
    cluster.run(MINUTE);
    assert_eq!((cluster.sharing(), cluster.copies), (0, 6));
}

#[test]
fn replicas_spread_again_after_a_changed_rack_and_a_rebuild() {
    let mut changed = Cluster::racked("aabbcc", 12, 3);
    changed.run(MINUTE);
    changed.restart_in(2, "b");
    assert_eq!(changed.sharing(), 6);
    changed.run(MINUTE);
    assert_eq!((changed.sharing(), changed.copies), (0, 6));

    let mut rebuilt = Cluster::racked("aabbc", 12, 3);
    rebuilt.kill(5);
    rebuilt.run(TIMEOUT + 5 * MINUTE);
    assert_eq!((rebuilt.sharing(), rebuilt.held(5)), (12, 0));
    assert!(rebuilt.findings(&VOTERS).iter().all(|one| one.impact == Impact::Notice));
    rebuilt.revive(5);
    rebuilt.run(MINUTE);
    assert_eq!((rebuilt.sharing(), rebuilt.said(&VOTERS)), (0, String::new()));
}

#[test]
fn the_repair_waits_for_metadata_version_12() {
    let spread = Extension::Rebalance(Change::Heal(Heal::Spread(Vec::new())));
    assert_eq!(Proposal::from(spread).feature(), Some(Feature::RackSpread));
    let mut cluster = Cluster::default();
    cluster.world.script.apply(Command::UpdateFeatures(features::finalize(MetadataVersion(11))));
    for (id, rack) in (1..).zip("aabbcc".chars()) {
        cluster.world.join_in(id, Some(rack.to_string()));
    }
    cluster.set_rack_c(false);
    cluster.world.topic("t", 6, 3);
    cluster.set_rack_c(true);
    cluster.run(MINUTE);
    assert_eq!(obstacles(&cluster.healer.rack_repair_progress()), [(BlockReason::NotAutomatic, 6)]);
    cluster.world.finalize();
    cluster.run(MINUTE);
    assert_eq!((cluster.sharing(), cluster.copies), (0, 6));
}

#[test]
fn ordinary_layouts_have_no_finding_and_move_nothing() {
    let mut with_spare = Cluster::racked("aabbcc", 6, 3);
    with_spare.world.topic("single", 6, 1);
    with_spare.world.topic("wide", 6, 5);
    with_spare.kill(2);
    let layouts = [Cluster::new(6, 6, 3), Cluster::racked("aaaaaa", 6, 3), with_spare];
    for mut cluster in layouts {
        cluster.run(10 * MINUTE);
        assert_eq!((cluster.said(&VOTERS), cluster.copies), (String::new(), 0));
    }
}

#[test]
fn two_racks_get_warnings_that_a_third_resolves() {
    let mut cluster = Cluster::racked("aabb", 6, 3);
    cluster.run(MINUTE);
    let voters = [1, 2, 3];
    let is_warning = |one: &Finding| one.code == "rack_critical" && one.impact == Impact::Notice;
    assert!(cluster.findings(&voters).iter().all(is_warning), "{}", cluster.said(&voters));
    cluster.assert_says(&voters, "losing rack a would stop the metadata quorum");
    cluster
        .assert_says(&voters, "losing rack b would stop writes to 3 partitions of t; to survive");
    assert!(!cluster.said(&voters).contains("rack b would stop the metadata"));

    cluster.world.join_in(5, Some("c".to_owned()));
    cluster.run(MINUTE);
    cluster.assert_says(&voters, "all writes; a vote moves by itself");
    cluster.assert_says(&[1], "all writes; run `purlin quorum set-voters 3`");
    assert_eq!(cluster.said(&VOTERS), "");
}

#[test]
fn a_node_without_a_rack_is_named_until_it_has_one() {
    let mut cluster = Cluster::racked("aabbc", 6, 3);
    cluster.world.join(6);
    cluster.run(MINUTE);
    cluster.assert_says(&VOTERS, "rack_missing: no rack is set on node 6");
    assert_eq!(cluster.copies, 0);
    cluster.restart_in(6, "c");
    cluster.run(MINUTE);
    assert_eq!((cluster.sharing(), cluster.said(&VOTERS)), (0, String::new()));
}
