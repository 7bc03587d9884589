//! Random histories, in which the rules of a version meet each other.

use super::Log;
use super::recorder::{NamedPartition, Recorder, from_fields, nodes, topic_resource};
use crate::state::bounds::{Advance, AdvanceBounds, Bound};
use crate::state::configs::ConfigResource;
use crate::state::configs::named::NamedResource;
use crate::state::links::LeaderMove;
use crate::state::mirror::Step;
use crate::state::proposal::Extension;
use crate::state::rebalance::Change;
use crate::state::recovery::Risk;
use crate::state::{Command, ConfigMap, ElectionKind, ReplicasFailed, bucket};
use purlin_admin_api::rebalance::Work;
use purlin_base::env::rng::Seeded;
use purlin_base::types::{NodeId, Offset, PartitionId, PartitionIndex};

const TOPICS: [&str; 3] = ["a", "b", "__consumer_offsets"];

/// A history of a cluster that was created at this version.
pub(super) fn at(level: i16) -> Log {
    let mut walk = Walk { recorder: Recorder::founded(level), random: Seeded::new(level as u64) };
    (0..250).for_each(|_| walk.step());
    walk.recorder.finish("random")
}

struct Walk {
    recorder: Recorder,
    random: Seeded,
}

impl Walk {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.below(choices.len() as u64) as usize]
    }

    fn node(&mut self) -> i32 {
        self.pick(&[1, 2, 3, 4, 5])
    }

    fn replicas(&mut self) -> Vec<i32> {
        let mut replicas = vec![1, 2, 3, 4, 5];
        replicas.rotate_left(self.random.below(5) as usize);
        replicas.truncate(1 + self.random.below(3) as usize);
        replicas
    }

    fn step(&mut self) {
        self.recorder.withholds_approval = self.random.chance(30);
        if self.random.chance(35) {
            return self.change_node();
        }
        let name = self.pick(&TOPICS);
        let Some(count) = self.recorder.state.topic_by_name(name).map(|one| one.partition_count())
        else {
            return self.create(name);
        };
        let topic_partition = (name, PartitionIndex(self.random.below(count as u64) as i32));
        match self.random.below(10) {
            0 | 1 => self.change_topic(topic_partition),
            2 | 3 => self.move_replicas(topic_partition),
            4 => self.advance_bounds(topic_partition),
            _ => self.change_partition(topic_partition),
        }
    }

    fn change_node(&mut self) {
        let id = self.node();
        let broker = ConfigResource::Broker(NodeId(id));
        let flag = self.random.chance(50);
        match self.random.below(14) {
            // Node 5 takes the address of node 4, and so succeeds it whenever that is fenced.
            _ if self.recorder.state.node(NodeId(id)).is_none() => self.recorder.join(id, 4),
            0 => self.recorder.register(id, flag),
            1 | 2 => self.recorder.fence(&[id]),
            3 => self.recorder.change_fencing(id, false, true),
            4 => self.recorder.set(broker, "purlin.drain", &flag.to_string()),
            5 => {
                let condition = if flag { "slow" } else { "" };
                self.recorder.set(broker, "purlin.published.condition", condition);
            }
            6 => {
                self.recorder.allocate_producer_ids(id);
            }
            7 => {
                self.recorder.write(Extension::Bucket(bucket::Change::CutOff(NodeId(id), flag)));
            }
            8 => {
                let resource = NamedResource::Group(format!("g{}", id % 2));
                let before = self.recorder.state.named_configs(&resource).cloned();
                let timeout = (45_000 + id).to_string();
                let after = ConfigMap::from([("consumer.session.timeout.ms".to_owned(), timeout)]);
                let update = from_fields(&(resource, before.unwrap_or_default(), after));
                self.recorder.write(Extension::SetNamedConfigs(vec![update]));
            }
            _ => self.recorder.unfence(id),
        }
    }

    fn create(&mut self, name: &str) {
        if self.random.chance(30) {
            self.recorder.link_next_topic();
        }
        let replicas = if self.random.chance(50) { self.replicas() } else { Vec::new() };
        self.recorder.create(name, &replicas, &[]);
    }

    fn change_topic(&mut self, topic_partition: NamedPartition<'_>) {
        let name = topic_partition.0;
        let id = self.recorder.topic(name).id;
        let resource = topic_resource(name);
        let flag = self.random.chance(50);
        match self.random.below(9) {
            0 => self.recorder.delete(name),
            1 => {
                let assignment = flag.then(|| self.recorder.partition(topic_partition).target());
                self.recorder.grow(name, assignment);
            }
            2 | 3 => {
                let count = self.pick(&["1", "2", "3"]);
                self.recorder.set(resource, "min.insync.replicas", count);
            }
            4 => self.recorder.set(resource, "write.caching", &flag.to_string()),
            5 => self.recorder.set(resource, "unclean.leader.election.enable", &flag.to_string()),
            6 => self.recorder.rebalance(Change::Pin { topic: name.to_owned(), pinned: flag }),
            7 if flag => self.recorder.mirror(Step::Failover(Some(vec![id]))),
            7 => self.recorder.mirror(Step::Open(vec![id])),
            _ if flag => self.recorder.mirror(Step::Fenced(vec![id], "other".to_owned())),
            _ => self.recorder.mirror(Step::Move(vec![id], None)),
        }
    }

    fn move_replicas(&mut self, topic_partition: NamedPartition<'_>) {
        let replicas = self.replicas();
        let wanted = self.random.chance(80).then_some(replicas.as_slice());
        let from = self.recorder.partition(topic_partition).target();
        let other = NodeId(self.node());
        let mut to = from.clone();
        if !to.contains(&other) {
            let replaced = self.random.below(to.len() as u64) as usize;
            to[replaced] = other;
        }
        match self.random.below(8) {
            0 | 1 => {
                self.recorder.reassign(topic_partition, wanted);
            }
            2 => self.recorder.assign(topic_partition, wanted),
            3 | 4 => self.recorder.heal(topic_partition, to),
            5 => self.recorder.rebalance(Change::Cancel),
            _ => {
                self.recorder.rebalance(Change::Start { automatic: false, throttle: None });
                let run = self.recorder.state.rebalance_status(None).run;
                let start = vec![(
                    self.recorder.topic(topic_partition.0).id,
                    topic_partition.1,
                    from,
                    to,
                    100u64,
                )];
                let revert = start[..0].to_vec();
                let finish = self.random.chance(30);
                let fields = (run, nodes(&[1, 2, 3, 4]), revert, start, Work::default(), finish);
                self.recorder.rebalance(Change::Step(from_fields(&fields)));
            }
        }
    }

    fn advance_bounds(&mut self, topic_partition: NamedPartition<'_>) {
        let partition = self.recorder.partition(topic_partition).clone();
        let offset = Offset(self.random.below(1_000) as i64);
        let bound = self.pick(&[
            Bound::LogStart(offset),
            Bound::Horizon(offset, partition.partition_epoch),
            Bound::Horizons(offset, partition.partition_epoch, Offset(offset.0 / 2)),
            Bound::Commit(offset, partition.leader_epoch),
            Bound::LossAcknowledged,
        ]);
        let topic = self.recorder.topic(topic_partition.0).id;
        let advance = Advance::new(topic, topic_partition.1, partition.leader_epoch, bound);
        self.recorder.write(Extension::AdvanceBounds(AdvanceBounds::from_iter([advance])));
    }

    fn change_partition(&mut self, topic_partition: NamedPartition<'_>) {
        let topic = self.recorder.topic(topic_partition.0).id;
        let partition = self.recorder.partition(topic_partition).clone();
        let replica = self.pick(&partition.replicas);
        let flag = self.random.chance(50);
        match self.random.below(10) {
            0 if flag => self.recorder.elect(ElectionKind::Preferred),
            0 => self.recorder.elect(ElectionKind::Unclean),
            1 => {
                let command = ReplicasFailed {
                    node_id: replica,
                    broker_epoch: self.recorder.epoch(replica),
                    partitions: vec![PartitionId::new(topic, topic_partition.1)],
                    usable: self.random.chance(70),
                };
                self.recorder.propose(Command::ReplicasFailed(command));
            }
            _ if partition.leader.is_none() && !partition.offline.contains(&replica) => {
                let risk = self.pick(&[None, Some(Risk::Unconfirmed), Some(Risk::NoEligibleLog)]);
                self.recorder.elect_recovered(topic_partition, replica, risk);
            }
            2 => {
                let moves = vec![LeaderMove::new(topic, topic_partition.1, &partition, replica)];
                self.recorder.write(Extension::MoveLeaders(moves));
            }
            _ => {
                let mut isr = partition.replicas.clone();
                isr.retain(|id| {
                    partition.leader == Some(*id)
                        || (self.recorder.state.is_active(*id) && self.random.chance(80))
                });
                let mut lost = partition.elr.clone();
                lost.retain(|id| flag && !isr.contains(id));
                self.recorder.set_isr(topic_partition, &isr, &lost);
            }
        }
    }
}
