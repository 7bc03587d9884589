//! A finale in which an older copy of the whole cluster starts on the bucket.
//!
//! The copy must be fenced, and only object. Then it either adopts the bucket, as a snapshot that
//! was put back, or leaves it, as a clone for staging, after which the original returns. Either way,
//! the model expects every record of the original.

use super::super::group::Group;
use super::super::{Event, Sim};
use super::port::{Route, World};
use super::process::Server;
use super::rare::Rare;
use super::records::encode;
use super::reference::Write;
use super::swarm::Feature;
use super::{PULSE_MS, Step};
use purlin_base::env::disk_memory::MemoryDisk;
use purlin_base::types::NodeId;
use purlin_base::types::invariant::Invariant;
use purlin_base::types::tier::Resolution;
use purlin_bucket::Version;
use purlin_metadata::state::State;
use purlin_replication::partition::Acks;
use std::collections::BTreeMap;
use std::rc::Rc;

/// How long a fenced copy is watched, and how long each stage may take.
const FENCED_MS: i64 = 2_000;
const STAGE_MS: i64 = 30_000;

/// The data directories of all nodes.
pub struct Directories {
    disks: Vec<MemoryDisk>,
    metadata: State,
    entries: usize,
    incarnations: Vec<u8>,
}

/// A copy that runs.
pub struct Copy {
    original: Directories,
    objects: BTreeMap<String, Version>,
    choice: Resolution,
    since_ms: i64,
    /// The client that runs the command.
    operator: Option<usize>,
}

async fn resolve(world: Rc<World>, choice: Resolution) {
    let done = Rc::new(std::cell::Cell::new(None));
    while done.take() != Some(true) {
        let outcome = Rc::clone(&done);
        world.send(
            Route::Node(NodeId(1 + world.below(3) as i32)),
            format!("{choice:?}"),
            async move |server: Server| {
                outcome.set(Some(
                    purlin_tiering::resolve(&server.tiering, choice, false).await.is_ok(),
                ));
            },
        );
        world.sleep(2_000).await;
    }
}

impl Sim {
    fn directories(&self) -> Directories {
        Directories {
            disks: self.nodes.iter().map(|node| node.disk.fork()).collect(),
            metadata: self.group.newest().clone(),
            entries: self.group.log.len(),
            incarnations: self.world().incarnations.borrow().clone(),
        }
    }

    /// Copies the running cluster once, at a random moment.
    pub(super) fn take_copy(&mut self) {
        let world = self.world();
        let is_wanted =
            world.swarm.has(Feature::Tiering) && world.swarm.has(Feature::ClusterCopies);
        let is_powered = self.nodes.iter().all(|node| node.power_ends.is_none());
        if is_wanted
            && is_powered
            && !self.calm
            && self.workload().older.is_none()
            && self.rng.below(70) == 0
        {
            self.trace(|| "  the cluster is copied".to_owned());
            self.workload_mut().older = Some(self.directories());
        }
    }

    /// Kills all nodes, and starts them on other directories.
    fn start_on(&mut self, Directories { disks, metadata, entries, incarnations }: Directories) {
        (1..=self.plan.nodes).for_each(|id| self.stop(NodeId(id)));
        self.queue.clear();
        (self.leaders, self.watermarks) = Default::default();
        self.world().incarnations.replace(incarnations);
        self.group = Group::resumed(&self.plan, metadata, entries);
        for (id, disk) in (1..).map(NodeId).zip(disks) {
            disk.set_capacity(1 << 40);
            let node = self.node_mut(id);
            (node.disk, node.applied, node.clean, node.boot_changes_max) =
                (disk, entries - 1, false, None);
            self.after(50, Event::Boot { node: id });
        }
        for event in [Event::GroupTick, Event::State(Step::Pulse), Event::State(Step::Review)] {
            self.after(PULSE_MS, event);
        }
    }

    /// Returns false if the run has no copy.
    pub(super) fn start_copy(&mut self) -> bool {
        let Some(older) = self.workload_mut().older.take() else { return false };
        let (world, original) = (self.world(), self.directories());
        // Only tiered topics that the copy knows come back from the bucket.
        let is_tiered = world.swarm.topics.iter().all(|it| it.is_tiered || it.is_internal());
        let adopts =
            is_tiered && older.incarnations == original.incarnations && self.rng.chance(60);
        let choice = if adopts { Resolution::Adopt } else { Resolution::Leave };
        self.trace(|| format!("  the copy starts, and will {choice:?}"));
        self.start_on(older);
        self.workload_mut().copy = Some(Copy {
            original,
            objects: world.store.objects(),
            choice,
            since_ms: self.now_ms,
            operator: None,
        });
        true
    }

    /// Writes that the model knows nothing of, and so rejects wherever they appear.
    fn write_to_clone(&mut self) {
        let write = Write {
            id: u64::MAX - 1,
            key: 0,
            tombstone: false,
            transaction: None,
            sent: self.now_ms,
            timestamp: self.now_ms,
        };
        for partition_id in self.world().data_partitions() {
            if let Some(leader) =
                self.decided(partition_id).and_then(|it| self.replica(it.leader?, partition_id))
            {
                let _ = leader.append(encode(&[write], None), Acks::None);
            }
        }
    }

    pub(super) fn review_copy(&mut self, mut copy: Copy) {
        let (world, elapsed_ms) = (self.world(), self.now_ms - copy.since_ms);
        let has_adopted = copy.choice == Resolution::Adopt && copy.operator.is_some();
        let mut objects = world.store.objects();
        objects.retain(|name, _| !name.ends_with("/dispute"));
        if !has_adopted && objects != copy.objects {
            return self.fail(
                Invariant::ConsistentRead,
                "CopyWrote: an older copy has changed its original's objects".to_owned(),
            );
        }
        let stage = match copy.operator {
            None => self.fenced(elapsed_ms),
            Some(client) if self.workload().clients[client].is_some() => {
                Err("the command fails".to_owned())
            }
            Some(_) => self.converged().and_then(|()| self.uploaded()),
        };
        // What the original has deleted since is lost to its clone too.
        let may_lack_records = !has_adopted
            && copy.operator.is_some()
            && [Feature::Retention, Feature::DeleteRecords, Feature::Recreation]
                .iter()
                .any(|it| world.swarm.has(*it));
        match stage {
            Ok(()) if copy.operator.is_none() => {
                world.count(Rare::CopyFenced);
                if self.outruns(&copy.original) {
                    copy.choice = Resolution::Leave;
                }
                copy.operator = Some(self.start_client(Box::pin(resolve(world, copy.choice))));
                copy.since_ms = self.now_ms;
            }
            Err(_) if elapsed_ms <= STAGE_MS => {
                if !has_adopted && copy.choice == Resolution::Leave && elapsed_ms < FENCED_MS {
                    self.write_to_clone();
                }
            }
            Err(what)
                if !(may_lack_records
                    && (what.contains("is missing") || what.starts_with("NotUploaded"))) =>
            {
                return self.fail(
                    Invariant::EventuallyWritable,
                    format!("CopyStuck: {:?}: {what}", copy.choice),
                );
            }
            _ => {
                world.count(if has_adopted { Rare::CopyAdopted } else { Rare::CopyLeft });
                if !has_adopted {
                    self.start_on(copy.original);
                }
                return self.begin_finale(None);
            }
        }
        self.workload_mut().copy = Some(copy);
    }

    /// Whether the copy has records beyond the original's uploads. An adoption keeps those, so it
    /// would join two histories, and the model knows only the original's.
    fn outruns(&self, original: &Directories) -> bool {
        self.world().data_partitions().into_iter().any(|partition_id| {
            let topic = original.metadata.topic_by_id(partition_id.id());
            let uploaded =
                topic.and_then(|topic| Some(topic.bounds(partition_id.index).pointer()?.end));
            let leader = self
                .decided(partition_id)
                .and_then(|state| self.replica(state.leader?, partition_id));
            let end = leader.and_then(|leader| Some(leader.offsets().ok()?.log_end));
            uploaded.zip(end).is_some_and(|(uploaded, end)| end > uploaded)
        })
    }

    fn fenced(&self, elapsed_ms: i64) -> Result<(), String> {
        let says_so = |id| self.tier_status(NodeId(id)).is_some_and(|it| it.fenced.is_some());
        let is_fenced = elapsed_ms >= FENCED_MS && (1..=self.plan.nodes).all(says_so);
        is_fenced
            .then_some(())
            .ok_or_else(|| "a node does not say that the bucket is ahead".to_owned())
    }
}
