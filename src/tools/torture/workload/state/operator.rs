//! What an operator does under load: deletes records, moves replicas, recreates a topic, and audits.

use super::readers::bounds;
use super::{PARTITIONS, Role, Run, Topic};
use crate::chance::take;
use crate::check::{AUDIT_ALARM, Event, UNHEALTHY};
use purlin_base::env::rng::Seeded;
use purlin_base::ordered::Tree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::{NodeId, Offset};
use purlin_client_core::admin::Move;
use purlin_client_core::{Admin, Error};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long the last audit may take to compare all replicas.
const AUDIT_MAX: Duration = Duration::from_secs(90);

/// What `purlin cluster verify` said.
enum Audit {
    Passed,
    /// The binary has no such command.
    Unsupported,
    /// Replicas differ.
    Alarm(String),
    /// It could not compare all replicas.
    Incomplete(String),
}

impl Run {
    pub(super) async fn delete_often(self) {
        let mut chance = self.chance();
        while self.rest(2_000 + chance.below(8_000)).await {
            self.delete_records(&mut chance).await;
        }
    }

    /// Deletes up to half of the first partition of two topics. The others keep their history.
    /// True if both deletions were acknowledged.
    pub(crate) async fn delete_records(&self, chance: &mut Seeded) -> bool {
        let mut are_deleted = true;
        for topic in [Role::Log, Role::Mixed].into_iter().filter_map(|role| self.topic(role)) {
            let count = |held: u64| held / 2 - chance.below(held / 2 + 1);
            are_deleted &= self.delete_from(&topic, count).await.is_ok();
        }
        are_deleted
    }

    /// Deletes records from the first partition. `count` maps the number of offsets that it holds
    /// to the number to delete.
    pub(super) async fn delete_from(
        &self,
        topic: &Topic,
        count: impl FnOnce(u64) -> u64,
    ) -> Result<(), Error> {
        let cluster = self.world.cluster("torture-state").await?;
        let place = topic.place(0);
        let bounds = bounds(&cluster, &place).await?;
        let held = (bounds.end - bounds.start).max(0).unsigned_abs();
        let offset = bounds.start + count(held).cast_signed();
        self.note(&Event::Deleting { place: place.clone(), offset });
        let before = BTreeMap::of([(place.index, Offset(offset))]);
        for outcome in Admin::new(cluster).delete_records(&topic.name, &before).await.into_values()
        {
            self.note(&Event::Starts { place: place.clone(), offset: outcome?.0 });
            self.reached("records deleted");
        }
        Ok(())
    }

    /// Reads the topic, deletes it, and creates it again. Its writer has stopped.
    pub(super) async fn recreate(&self) {
        if let Some(topic) = self.topic(Role::Recreated) {
            let _ = self.read_topic(&topic, false).await;
        }
        self.known().topics.remove(&Role::Recreated);
        // Only a response tells the new id, so a creation without one is deleted too.
        while self.try_recreate().await.is_err() {
            if !self.rest(500).await {
                return;
            }
        }
        self.reached("topic recreated");
    }

    async fn try_recreate(&self) -> Result<(), Error> {
        let admin = self.admin().await?;
        match admin.delete_topic(&self.name(Role::Recreated)).await {
            Err(error) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => Err(error),
            _ => self.create(&admin, Role::Recreated).await,
        }
    }

    /// Later moves go to `new` instead of `old`.
    pub(crate) fn replace_node(&self, old: NodeId, new: NodeId) {
        self.known().replaced.push((old, new));
    }

    fn current(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        let follow = |id, &(old, new): &(NodeId, NodeId)| if id == old { new } else { id };
        nodes.iter().map(|id| self.known().replaced.iter().fold(*id, follow)).collect()
    }

    pub(super) async fn move_often(self) {
        let mut chance = self.chance();
        while self.rest(8_000 + chance.below(12_000)).await {
            let topic = take(&mut self.lasting_topics(), &mut chance);
            let index = take(&mut Vec::from_iter(0..PARTITIONS), &mut chance);
            let Some((home, away)) = self.plan_move(&topic, index, &mut chance).await else {
                continue;
            };
            let has_left = self.reassign(&topic, index, &away).await.is_some();
            self.rest(chance.below(4_000)).await;
            // The move is undone even if its request had no response, and is tried once after the
            // run.
            while self.reassign(&topic, index, &home).await.is_none() {
                if !self.rest(500).await {
                    return;
                }
            }
            if has_left {
                self.reached("replica moved away and back");
            }
        }
    }

    /// The partition's replicas, and others to move it to. Without a spare node it only drops the
    /// node with faulty storage, so that two sound replicas remain.
    async fn plan_move(
        &self,
        topic: &Topic,
        index: i32,
        chance: &mut Seeded,
    ) -> Option<(Vec<NodeId>, Vec<NodeId>)> {
        let admin = self.admin().await.ok()?;
        let info = admin.topic(&topic.name).await.ok()?;
        let home = self.current(&info.partition(index)?.replicas);
        let mut away = home.clone();
        let mut spare = self.current(&self.state.tools.nodes);
        spare.retain(|node| !home.contains(node));
        if spare.is_empty() {
            let victim = self.current(&[self.state.tools.victim]);
            away.retain(|node| !victim.contains(node));
        } else {
            take(&mut away, chance);
            away.push(take(&mut spare, chance));
        }
        let is_settled = admin.moving().await.ok()?.is_empty();
        (is_settled && away.len() >= 2 && away != home).then_some((home, away))
    }

    /// Moves the partition to `replicas`. Returns `None` unless the move completes soon.
    async fn reassign(&self, topic: &Topic, partition: i32, replicas: &[NodeId]) -> Option<()> {
        let admin = self.admin().await.ok()?;
        let one =
            Move { topic: topic.name.clone(), partition, replicas: Some(self.current(replicas)) };
        admin.reassign(&[one]).await.ok()?.pop()?.ok()?;
        for _ in 0..20 {
            tokio::time::sleep(Duration::from_millis(250)).await;
            if !admin.moving().await.ok()?.contains_key(&(topic.name.clone(), partition)) {
                return Some(());
            }
        }
        None
    }

    /// Audits the replicas regularly. Those in sync must never differ, even after corruption,
    /// because a reader could see the difference before an audit does.
    pub(super) async fn audit_often(self) {
        while self.rest(10_000).await {
            match self.audit().await {
                Audit::Unsupported => return,
                Audit::Alarm(said) => {
                    let what = format!("`cluster verify` raised an alarm: {said}");
                    self.world.recorder.fault(AUDIT_ALARM, what, true);
                }
                _ => {}
            }
        }
    }

    /// Runs the last audit, which must pass now that all faults are healed.
    pub(super) async fn audit_finally(&self) {
        let until = Instant::now() + AUDIT_MAX;
        loop {
            match self.audit().await {
                Audit::Passed | Audit::Unsupported => return,
                Audit::Incomplete(_) if Instant::now() < until => {}
                Audit::Incomplete(said) => {
                    let what = format!("`cluster verify` does not finish after all faults: {said}");
                    return self.world.recorder.fault(UNHEALTHY, what, true);
                }
                Audit::Alarm(said) => {
                    let what = format!("`cluster verify` fails after all faults: {said}");
                    return self.world.recorder.fault(AUDIT_ALARM, what, true);
                }
            }
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
    }

    async fn audit(&self) -> Audit {
        let tools = &self.state.tools;
        let done = tools.on_cluster("audit", &["cluster", "verify", "-o", "json"], None).await;
        let differs = |report: serde_json::Value| {
            let mut rows = report.as_array().into_iter().flatten();
            rows.any(|row| row["status"] == "diverged" || row["status"] == "disputed")
        };
        let (state, audit) = match done.code {
            Some(0) => ("audit passed", Audit::Passed),
            Some(2) => return Audit::Unsupported,
            _ if done.json().is_some_and(differs) => ("audit alarm", Audit::Alarm(done.said())),
            _ => ("audit incomplete", Audit::Incomplete(done.said())),
        };
        self.reached(state);
        audit
    }
}
