//! Dead nodes and crowded disks, with the healer and the rebalancer running together.

mod racks;

use super::super::super::{AdmitNode, succession};
use super::super::{Disk, Heal, Healer, is_rebuilding};
use super::*;
use crate::state::rebalance::heal::SHED_PAUSE_MS;
use crate::state::record_format::fingerprint;
use purlin_admin_api::rebalance::{BlockReason, DownNode, DownState, Progress};
use purlin_settings::broker::{
    CORDONED_LOG_DIRS, MAINTENANCE, REBALANCE_NODE_TIMEOUT_MS, REBALANCE_SOFT_PINS_ENABLE,
};
use std::collections::BTreeSet;

/// The default node timeout.
const TIMEOUT: u64 = 15 * 60 * 1_000;

const GB: u64 = 1_000_000_000;
const MINUTE: u64 = 60_000;

/// Every partition has 1 GB, and every disk 1,000 GB unless `disks` says otherwise.
#[derive(Default)]
struct Cluster {
    world: World,
    healer: Healer,
    /// The size and the other files of a node's disk, in GB.
    disks: BTreeMap<i32, (u64, u64)>,
    /// The node timeout and the disk threshold that the processes were started with.
    settings: (Option<i64>, Option<i64>),
    /// Copies that the healer has started.
    copies: usize,
}

impl Cluster {
    fn new(nodes: i32, partitions: i32, factor: i16) -> Self {
        let mut world = World::founded(nodes);
        world.topic("t", partitions, factor);
        Self { world, ..Self::default() }
    }

    /// Node N is in rack `racks[N - 1]`.
    fn racked(racks: &str, partitions: i32, factor: i16) -> Self {
        let mut world = World::founded(0);
        (1..).zip(racks.chars()).for_each(|(id, rack)| world.join_in(id, Some(rack.to_string())));
        world.topic("t", partitions, factor);
        Self { world, ..Self::default() }
    }

    fn state(&self) -> &State {
        &self.world.script.state
    }

    fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.state().topics().flat_map(Topic::partitions).map(|(_, partition)| partition)
    }

    fn held(&self, id: i32) -> usize {
        self.partitions().filter(|one| one.replicas.contains(&NodeId(id))).count()
    }

    fn kill(&mut self, id: i32) {
        self.world.script.change(id, true, false).unwrap();
    }

    fn revive(&mut self, id: i32) {
        self.world.script.change(id, false, false).unwrap();
    }

    fn join_in_place_of(&mut self, old: i32, id: i32) {
        let rpc = admission(old).rpc;
        let script = &mut self.world.script;
        script.apply(Command::AdmitNode(AdmitNode { rpc: rpc.clone(), ..admission(id) }));
        let features = features::advertised();
        script.apply(Command::RegisterBroker(RegisterBroker {
            features,
            rpc,
            ..registration(id, 1, true)
        }));
        self.revive(id);
    }

    /// With nodes 1 and 3 and this one as the voters.
    fn is_in_sync(&self, id: i32, voter: i32) -> bool {
        succession::is_in_sync(self.state(), &[1, 3, voter].map(NodeId), NodeId(id))
    }

    fn retired(&self, id: i32) -> Vec<NodeId> {
        succession::retired(self.state(), &[1, 3, id].map(NodeId), NodeId(id))
    }

    fn set(&mut self, node: Option<i32>, name: &str, value: &str) {
        let resource =
            node.map_or(ConfigResource::BrokerDefault, |id| ConfigResource::Broker(NodeId(id)));
        let change = ConfigChange::Replace(vec![(name.to_owned(), Some(value.to_owned()))]);
        let resources = vec![ConfigAlteration { resource, change }];
        self.world
            .validated(&Command::AlterConfigs(AlterConfigs { resources, validate_only: false }));
    }

    fn fail_over(&mut self) {
        (self.healer, self.world.driver) = Default::default();
    }

    fn sizes(&self) -> Sizes {
        let all = self.state().topics().flat_map(|t| t.partitions().map(|(i, _)| (t.id, i, GB)));
        let mut sizes = Sizes::default();
        sizes.add(Some(all.collect()));
        sizes
    }

    fn step(&mut self, ms: u64) {
        self.world.now_ms += ms;
        let now_ms = self.world.now_ms;
        let sizes = self.sizes();
        for id in self.state().usable_nodes() {
            let (total, other) = self.disks.get(&id.0).copied().unwrap_or((1_000, 0));
            let logs = self.held(id.0) as u64;
            let used = (other + logs) * GB;
            let free = (total - other - logs) * GB;
            let mut disk = Disk::measured(self.state(), id, used, free, self.settings.1);
            disk.log_bytes = logs * GB;
            if disk.needs_report(self.state(), id) {
                self.world.change(Change::Heal(Heal::Disk(id, disk)));
            }
        }
        if let Some(change) = self.healer.tick(now_ms, &self.world.script.state, self.settings.0) {
            self.world.change(Change::Heal(change));
        }
        let state = self.state().clone();
        self.healer.note_racks(&state, state.rebalancing().starts_on_join(self.world.auto()));
        if self.healer.has_work(&state)
            && let Some(change) = self.healer.plan(now_ms, &state, &sizes)
            && let Heal::Moves(moves) | Heal::Spread(moves) = &change
        {
            self.copies += moves.iter().map(|one| one.added().count()).sum::<usize>();
            self.world.change(Change::Heal(change.clone()));
            for one in moves {
                assert_eq!(one.find(self.state()).unwrap().1.target(), one.to, "refused: {one:?}");
            }
        }
        let state = self.state().clone();
        let automatic = state.rebalancing().starts_on_join(self.world.auto())
            && !is_rebuilding(&self.healer.down_nodes(&state));
        match self.world.driver.next(now_ms, &state, automatic) {
            Action::Wait => {}
            Action::Plan => self.world.driver.planned(Plan::new(&state, &sizes)),
            Action::Propose(change) => self.world.change(change),
        }
    }

    /// Time passes while no copy finishes.
    fn stall(&mut self, ms: u64) {
        self.step(0);
        (0..20).for_each(|_| self.step(ms / 20));
    }

    /// Time passes while copies finish at once.
    fn run(&mut self, ms: u64) {
        self.step(0);
        for _ in 0..40 {
            self.world.catch_up();
            self.step(ms / 40);
        }
    }

    fn down(&self, id: i32) -> DownNode {
        self.healer.down_nodes(self.state()).into_iter().find(|one| one.node.0 == id).unwrap()
    }

    fn is_whole(&self, factor: usize) -> bool {
        self.partitions().all(|one| (one.replicas.len(), one.isr.len()) == (factor, factor))
    }
}

fn obstacles(progress: &Progress) -> Vec<(BlockReason, usize)> {
    progress.blocked.iter().map(|blocked| (blocked.reason, blocked.replicas)).collect()
}

#[test]
fn a_dead_node_is_replaced_after_the_timeout_and_used_again_when_it_returns() {
    let mut cluster = Cluster::new(5, 20, 3);
    cluster.kill(2);
    cluster.run(TIMEOUT - MINUTE);
    assert_eq!((cluster.held(2), cluster.down(2).remaining_ms), (12, Some(MINUTE)));
    assert!(!cluster.state().is_dead(NodeId(2)));
    cluster.run(2 * MINUTE);
    assert!(cluster.state().is_dead(NodeId(2)) && cluster.is_whole(3));
    assert_eq!((cluster.down(2).state, cluster.copies), (DownState::Replaced, 12));
    assert!([1, 3, 4, 5].iter().all(|id| (14..=16).contains(&cluster.held(*id))));
    cluster.revive(2);
    cluster.run(MINUTE);
    assert_eq!(cluster.world.load("t"), (vec![12; 5], vec![4; 5]));
}

#[test]
fn a_return_restarts_the_timer_and_a_change_of_controller_does_not() {
    let mut cluster = Cluster::new(4, 4, 3);
    for _ in 0..3 {
        cluster.kill(2);
        cluster.run(TIMEOUT - MINUTE);
        cluster.revive(2);
        cluster.run(1_000);
    }
    assert_eq!(cluster.copies, 0);
    let held = cluster.held(2);
    cluster.kill(2);
    for _ in 0..4 {
        cluster.stall(TIMEOUT * 3 / 10);
        cluster.fail_over();
    }
    cluster.stall(MINUTE);
    assert_eq!((cluster.down(2).progress.moving, cluster.copies), (held, held), "each starts once");
    cluster.run(MINUTE);
    assert!(cluster.is_whole(3) && cluster.held(2) == 0);
}

#[test]
fn an_upgraded_cluster_opts_in_and_dynamic_configs_override_settings() {
    let mut cluster = Cluster::default();
    (1..=4).for_each(|id| cluster.world.join(id));
    cluster.world.script.by_hand("t", &[&[1, 2, 3]], &[]);
    cluster.kill(3);
    cluster.world.finalize();
    for (setting, dynamic) in [(None, None), (Some(-1), None), (Some(1_000), Some("-1"))] {
        cluster.settings.0 = setting;
        dynamic
            .into_iter()
            .for_each(|value| cluster.set(None, REBALANCE_NODE_TIMEOUT_MS.name, value));
        cluster.run(2 * TIMEOUT);
        assert_eq!((cluster.down(3).state, cluster.copies), (DownState::Kept, 0));
    }
    cluster.set(Some(3), REBALANCE_NODE_TIMEOUT_MS.name, "5000");
    cluster.run(MINUTE);
    assert_eq!(cluster.world.script.partition("t", 0).isr, ids(&[1, 2, 4]));
}

#[test]
fn a_node_in_maintenance_leads_nothing_and_is_not_replaced() {
    let mut cluster = Cluster::new(4, 8, 3);
    cluster.set(Some(2), MAINTENANCE.name, "true");
    assert_eq!(cluster.world.load("t").1[1], 0);
    cluster.kill(2);
    cluster.run(10 * TIMEOUT);
    assert_eq!((cluster.down(2).state, cluster.held(2)), (DownState::Maintenance, 6));
    // A drain alone does not protect it, and the timer starts with the end of the maintenance.
    cluster.set(Some(2), DRAIN, "true");
    cluster.run(TIMEOUT - MINUTE);
    assert_eq!(cluster.held(2), 6);
    cluster.run(2 * MINUTE);
    assert_eq!(cluster.held(2), 0);
}

#[test]
fn a_mass_outage_copies_nothing_and_late_nodes_get_half_the_timeout() {
    for (racks, lost) in
        [("abcde", &[1, 2][..]), ("abcdefghi", &[1, 2, 3]), ("aabbccddee", &[1, 2])]
    {
        let mut cluster = Cluster::racked(racks, 20, 3);
        lost.iter().for_each(|id| cluster.kill(*id));
        cluster.run(3 * TIMEOUT);
        cluster.fail_over();
        cluster.run(TIMEOUT);
        assert_eq!((cluster.down(1).state, cluster.copies), (DownState::Paused, 0), "{racks}");
        cluster.revive(2);
        cluster.run(TIMEOUT / 2 - MINUTE);
        assert_eq!((cluster.down(1).state, cluster.copies), (DownState::Waiting, 0), "{racks}");
        cluster.run(5 * MINUTE);
        assert!(cluster.held(1) == 0 && cluster.is_whole(3), "{racks}");
    }
}

#[test]
fn a_replacement_is_promised_exactly_if_it_then_happens() {
    // The racks, the nodes that die with the minutes until the next one, and which are replaced.
    for (racks, deaths, replaced) in [
        ("aabbcc", &[(5, 0), (6, 0)][..], &[][..]),
        ("aabbccdd", &[(7, 5), (8, 0)], &[]),
        ("aabbccdd", &[(1, 0), (8, 0)], &[1, 8]),
        ("aabbcc", &[(5, 0)], &[5]),
        ("aabbcc", &[(5, 10), (6, 0)], &[5, 6]),
        ("abcdefgh", &[(1, 10), (2, 0), (3, 0), (4, 0)], &[1]),
    ] {
        let mut cluster = Cluster::racked(racks, 1, 3);
        for &(id, minutes) in deaths {
            cluster.kill(id);
            cluster.stall(minutes * MINUTE);
        }
        let died = || deaths.iter().map(|(id, _)| *id);
        let promised: Vec<i32> =
            died().filter(|id| cluster.down(*id).state == DownState::Waiting).collect();
        assert_eq!(promised, replaced, "{racks} {deaths:?}");
        cluster.run(2 * TIMEOUT);
        let dead: Vec<i32> = died().filter(|id| cluster.state().is_dead(NodeId(*id))).collect();
        assert_eq!(dead, replaced, "{racks} {deaths:?}");
    }
}

#[test]
fn copies_are_limited_and_move_on_when_their_target_dies() {
    let mut cluster = Cluster::new(5, 120, 3);
    let held = cluster.held(1);
    cluster.kill(1);
    cluster.stall(TIMEOUT);
    let incoming = |cluster: &Cluster, id| {
        cluster.partitions().filter(|one| one.adding.contains(&NodeId(id))).count()
    };
    assert!((2..=5).all(|id| (1..=COPIES_PER_NODE_MAX).contains(&incoming(&cluster, id))));
    assert!(cluster.down(1).progress.queued > 0 && cluster.down(1).progress.replicas() == held);
    cluster.kill(2);
    cluster.run(2 * MINUTE);
    assert_eq!((cluster.held(1), incoming(&cluster, 2)), (0, 0), "long before node 2 times out");
    cluster.run(TIMEOUT);
    cluster.run(MINUTE);
    assert!(cluster.held(2) == 0 && cluster.is_whole(3));
}

#[test]
fn a_dead_target_of_another_reassignment_is_replaced_too() {
    let mut cluster = Cluster::new(4, 1, 1);
    let source = cluster.world.script.partition("t", 0).replicas[0];
    let others: Vec<NodeId> = ids(&[1, 2, 3, 4]).into_iter().filter(|id| *id != source).collect();
    let replicas = Some(vec![source, others[0]]);
    let partitions =
        vec![Reassignment { topic: "t".into(), partition: PartitionIndex(0), replicas }];
    let raise = AlterReassignments { partitions, allow_replication_factor_change: true };
    cluster.world.script.apply(Command::AlterReassignments(raise));
    cluster.kill(others[0].0);
    cluster.run(TIMEOUT + MINUTE);
    assert_eq!(cluster.world.script.partition("t", 0).isr, [source, others[1]]);
}

#[test]
fn what_cannot_be_replaced_is_kept_and_explained_until_the_obstacle_goes() {
    let mut cluster = Cluster::new(3, 6, 3);
    cluster.world.topic("single", 3, 1);
    cluster.world.script.by_hand("pinned", &[&[1, 3]], &[("min.insync.replicas", "1")]);
    cluster.world.change(Change::Pin { topic: "pinned".to_owned(), pinned: true });
    cluster.kill(3);
    cluster.run(2 * TIMEOUT);
    let mut expected =
        vec![(BlockReason::NoLeader, 1), (BlockReason::Pinned, 1), (BlockReason::NoSpareNode, 6)];
    assert_eq!((obstacles(&cluster.down(3).progress), cluster.held(3)), (expected.clone(), 8));

    cluster.world.setting = Some(false);
    cluster.world.join(4);
    cluster.disks.insert(4, (100, 91));
    cluster.run(MINUTE);
    expected[2] = (BlockReason::NoSpace, 2);
    assert_eq!((obstacles(&cluster.down(3).progress), cluster.held(4)), (expected, 4));

    cluster.disks.insert(4, (100, 0));
    cluster.world.change(Change::Pin { topic: "pinned".to_owned(), pinned: false });
    cluster.run(MINUTE);
    assert_eq!(obstacles(&cluster.down(3).progress), [(BlockReason::NoLeader, 1)]);
    cluster.revive(3);
    assert!(cluster.partitions().all(|one| one.leader.is_some()), "the only copy was kept");
}

#[test]
fn replicas_are_rebuilt_in_the_missing_rack_and_not_on_a_drained_node() {
    let mut cluster = Cluster::racked("aaabbcc", 21, 3);
    cluster.set(Some(2), DRAIN, "true");
    let drained = cluster.held(2);
    cluster.kill(1);
    cluster.run(TIMEOUT + 5 * MINUTE);
    assert_eq!((cluster.held(2), cluster.held(3)), (drained, 21 - drained));
}

#[test]
fn a_crowded_disk_sheds_to_its_low_mark_once_and_fills_no_other() {
    let mut cluster = Cluster::new(4, 80, 2);
    cluster.disks = [(1, (100, 44)), (2, (100, 37)), (3, (100, 36)), (4, (100, 30))].into();
    cluster.run(MINUTE);
    assert_eq!(cluster.copies, 0, "84% is below the threshold");
    cluster.disks.insert(1, (100, 50));
    cluster.run(10 * SHED_PAUSE_MS);
    assert_eq!((cluster.held(1), cluster.copies), (29, 11));
    assert!((1..=4).all(|id| cluster.held(id) as u64 + cluster.disks[&id].1 <= 80));
    assert_eq!(cluster.healer.full_disks(cluster.state()), []);
    cluster.world.change(START);
    cluster.run(10 * SHED_PAUSE_MS);
    assert!(cluster.held(1) <= 30 && cluster.copies == 11, "a rebalance does not undo it");

    cluster.disks.insert(1, (100, 69));
    cluster.run(10 * SHED_PAUSE_MS);
    assert!((2..=4).all(|id| cluster.held(id) as u64 + cluster.disks[&id].1 <= 80));
    let disks = cluster.healer.full_disks(cluster.state());
    assert_eq!(obstacles(&disks[0].progress), [(BlockReason::NoSpace, cluster.held(1))]);
}

#[test]
fn shedding_can_be_off_and_keeps_racks_and_pins() {
    let mut cluster = Cluster::racked("aabb", 20, 2);
    (cluster.disks, cluster.settings.1) = ([(1, (100, 80))].into(), Some(-1));
    cluster.run(MINUTE);
    assert!(cluster.copies == 0 && !cluster.healer.full_disks(cluster.state())[0].sheds);
    cluster.world.topic("new", 8, 2);
    assert_eq!(cluster.world.load("new").0[0], 0, "placement avoids it all the same");

    cluster.settings.1 = Some(60);
    cluster.world.change(Change::Pin { topic: "t".to_owned(), pinned: true });
    cluster.run(MINUTE);
    let disks = cluster.healer.full_disks(cluster.state());
    assert_eq!(obstacles(&disks[0].progress), [(BlockReason::Pinned, 10)]);
    cluster.world.change(Change::Pin { topic: "t".to_owned(), pinned: false });
    cluster.run(MINUTE);
    assert_eq!(cluster.world.load("t").0[..2], [0, 20], "within its rack");
}

#[test]
fn a_rebalance_fills_disks_in_proportion_and_evens_out_nodes_that_share_a_full_one() {
    let mut cluster = Cluster::new(2, 40, 1);
    cluster.disks.insert(3, (2_000, 0));
    cluster.world.join(3);
    cluster.run(MINUTE);
    assert_eq!(cluster.world.load("t").0, [10, 10, 20]);

    let mut cluster = Cluster::new(1, 12, 1);
    cluster.disks = [(1, (10_000, 9_000)), (2, (10_000, 9_000))].into();
    cluster.world.join(2);
    cluster.run(MINUTE);
    assert_eq!((cluster.world.load("t").0, cluster.copies), (vec![6, 6], 0));
}

#[test]
fn random_deaths_returns_joins_and_failovers_end_whole_and_keep_every_holder() {
    for seed in purlin_base::testing::seed::range(0..12) {
        let mut draws = 0_u64;
        let mut below = |bound: usize| {
            draws += 1;
            (fingerprint(&seed.to_le_bytes(), &draws.to_le_bytes()) % bound as u64) as usize
        };
        let mut cluster = Cluster::new(5, 8, 3);
        let mut nodes = 5;
        let mut down = BTreeSet::new();
        for _ in 0..25 {
            let id = 1 + below(nodes as usize) as i32;
            let has_other = |one: &Partition| one.isr.iter().any(|other| other.0 != id);
            match below(8) {
                0..=2 if cluster.partitions().all(has_other) && down.insert(id) => cluster.kill(id),
                3 if down.remove(&id) => cluster.revive(id),
                4 if nodes < 9 => {
                    nodes += 1;
                    cluster.world.join(nodes);
                }
                5 => cluster.fail_over(),
                6 => cluster.world.catch_up(),
                _ => {}
            }
            cluster.stall([MINUTE, TIMEOUT][below(2)]);
            for one in cluster.partitions() {
                assert!(one.leader.is_some() && one.target().len() == 3, "seed {seed}: {one:?}");
                assert!(one.isr.len() + one.elr.len() >= 2, "seed {seed}: {one:?}");
            }
        }
        // Enough new nodes that those which are down are no mass outage.
        (0..=2 * down.len() as i32).for_each(|more| cluster.world.join(nodes + 1 + more));
        cluster.run(TIMEOUT + MINUTE);
        cluster.run(10 * MINUTE);
        assert!(
            cluster.is_whole(3),
            "seed {seed}: {:?}",
            cluster.healer.down_nodes(cluster.state())
        );
    }
}

#[test]
fn a_successor_takes_the_replicas_of_its_predecessor_at_once_and_before_any_other() {
    for is_pinned in [false, true] {
        let mut cluster = Cluster::new(5, 20, 3);
        cluster.world.change(Change::Pin { topic: "t".to_owned(), pinned: is_pinned });
        cluster.kill(2);
        cluster.join_in_place_of(2, 6);
        cluster.stall(MINUTE);
        let moving: Vec<_> = cluster.partitions().filter(|one| one.is_reassigning()).collect();
        assert!(!moving.is_empty());
        assert!(moving.iter().all(|one| one.removing == [NodeId(2)] && one.adding == [NodeId(6)]));
        assert_eq!(cluster.state().rebalance_status(None).run, 0, "missing replicas come first");
        assert!(!cluster.is_in_sync(6, 6) && cluster.is_in_sync(1, 6));
        assert_eq!(cluster.retired(6), []);
        cluster.run(MINUTE);
        assert_eq!((cluster.held(2), cluster.held(6), cluster.copies), (0, 12, 12));
        assert!(cluster.is_in_sync(6, 6) && !cluster.is_in_sync(6, 2));
        assert_eq!(cluster.retired(6), [NodeId(2)]);
    }
}

#[test]
fn a_node_is_not_succeeded_in_maintenance_nor_if_replacement_is_off_nor_from_another_address() {
    for (setting, replaced) in [
        (Some((MAINTENANCE.name, "true")), 2),
        (Some((REBALANCE_NODE_TIMEOUT_MS.name, "-1")), 2),
        (None, 4),
    ] {
        let mut cluster = Cluster::new(3, 6, 3);
        setting.into_iter().for_each(|(name, value)| cluster.set(Some(2), name, value));
        cluster.kill(2);
        cluster.join_in_place_of(replaced, 4);
        cluster.run(MINUTE);
        assert_eq!(
            (cluster.held(2), cluster.copies, cluster.retired(4)),
            (6, 0, vec![]),
            "{setting:?}"
        );
        assert_eq!(cluster.is_in_sync(4, 2), setting.is_none());
    }
}

/// Four nodes that replace dead ones, and a topic with one replica of one partition. An upgraded
/// cluster has yet to finalise the latest version.
fn before_an_assignment(is_upgraded: bool) -> Cluster {
    let mut cluster = Cluster::default();
    let first = if is_upgraded { MetadataVersion(10) } else { MetadataVersion::LATEST };
    cluster.world.script.apply(Command::UpdateFeatures(features::finalize(first)));
    (1..=4).for_each(|id| cluster.world.join(id));
    let last = first.max(MetadataVersion::PREVIOUS);
    cluster.world.script.apply(Command::UpdateFeatures(features::finalize(last)));
    cluster.world.topic("t", 1, 1);
    cluster
}

/// Kills node 3, and returns the replicas that the partition of `topic` ends with.
fn replicas_after_a_death(mut cluster: Cluster, topic: &str) -> Vec<NodeId> {
    cluster.run(MINUTE);
    cluster.kill(3);
    cluster.run(2 * TIMEOUT);
    assert_eq!(cluster.world.pins(topic), [0], "a rebalance still leaves it alone");
    cluster.world.script.partition(topic, 0).replicas.clone()
}

#[test]
fn an_assignment_stops_a_rebuild_only_in_an_upgraded_cluster_or_by_the_setting() {
    for (is_upgraded, setting, last) in
        [(false, None, 4), (true, None, 3), (true, Some("true"), 4), (false, Some("false"), 3)]
    {
        for topic in ["t", "created"] {
            let mut cluster = before_an_assignment(is_upgraded);
            if let Some(value) = setting {
                cluster.set(None, REBALANCE_SOFT_PINS_ENABLE.name, value);
            }
            cluster.world.assign(0, Some(&[1, 2, 3]));
            let mut created = cluster.world.script.new_topic("created", -1, -1);
            created.assignments = vec![(PartitionIndex(0), ids(&[1, 2, 3]))];
            cluster.world.validated(&Command::CreateTopics(create_topics(vec![created], false)));
            let replicas = replicas_after_a_death(cluster, topic);
            assert_eq!(replicas, ids(&[1, 2, last]), "{topic} {is_upgraded} {setting:?}");
        }
    }
}

#[test]
fn a_hard_pin_outlasts_finalising_and_a_later_reassignment() {
    for is_stored in [false, true] {
        let mut cluster = before_an_assignment(is_stored);
        cluster.world.assign(0, Some(&[1, 2]));
        cluster.run(MINUTE);
        if is_stored {
            cluster.world.finalize();
        } else {
            cluster.world.change(Change::Pin { topic: "t".to_owned(), pinned: true });
        }
        cluster.world.assign(0, Some(&[1, 2, 3]));
        assert_eq!(replicas_after_a_death(cluster, "t"), ids(&[1, 2, 3]));
    }
}

#[test]
fn a_cancelled_reassignment_leaves_a_soft_pin_soft() {
    let mut cluster = before_an_assignment(false);
    cluster.world.assign(0, Some(&[1, 2, 3]));
    cluster.run(MINUTE);
    cluster.set(None, REBALANCE_SOFT_PINS_ENABLE.name, "false");
    cluster.world.assign(0, Some(&[1, 2, 4]));
    cluster.world.assign(0, None);
    assert_eq!(replicas_after_a_death(cluster, "t"), ids(&[1, 2, 4]));
}

#[test]
fn a_full_disk_sheds_a_replica_with_a_soft_pin() {
    let mut cluster = before_an_assignment(false);
    cluster.world.assign(0, Some(&[1, 2, 3]));
    cluster.run(MINUTE);
    cluster.disks.insert(3, (100, 90));
    cluster.run(MINUTE);
    assert_eq!(cluster.world.script.partition("t", 0).replicas, ids(&[1, 2, 4]));
}

#[test]
fn a_cordoned_node_keeps_its_replicas_and_gets_no_others_until_that_is_undone() {
    let mut cluster = Cluster::new(4, 8, 3);
    let held = cluster.held(4);
    cluster.set(Some(4), CORDONED_LOG_DIRS.name, "*");
    cluster.world.topic("new", 8, 3);
    cluster.world.topic("everywhere", 1, 4);
    assert!(cluster.state().topic_by_name("everywhere").is_none());
    cluster.world.change(START);
    cluster.run(MINUTE);
    let lacking =
        |index: &i32| !cluster.world.script.partition("t", *index).replicas.contains(&NodeId(4));
    let (absent, present): (Vec<i32>, Vec<i32>) = (0..8).partition(lacking);
    cluster.world.assign(absent[0], Some(&[1, 2, 4]));
    cluster.world.assign(present[0], Some(&[4, 1, 2]));
    assert_eq!(cluster.world.pins("t"), [present[0]], "only the one that adds it is refused");
    cluster.run(MINUTE);
    cluster.kill(3);
    cluster.run(2 * TIMEOUT);
    assert_eq!(cluster.held(4), held);
    assert!(cluster.partitions().any(|one| one.leader == Some(NodeId(4))));

    cluster.set(Some(4), CORDONED_LOG_DIRS.name, "");
    cluster.run(MINUTE);
    assert_eq!((cluster.held(3), cluster.held(4)), (0, 16));
}
