//! A committed group offset that the transactions of the torture workload `txn` use as a counter.
//! The history models it as a register: a named variable that commits write and offset fetches
//! read.

use crate::history::{Action, Key, Kind, Process, Register};
use crate::workload::World;
use purlin_base::types::Offset;
use purlin_client_core::admin::TopicPartition;
use purlin_client_core::{Admin, Error, GroupOffsets};

/// A made-up node id for reads without `require_stable`. Such reads may be stale, but must never go
/// back. The checker applies that rule to reads that name a node, so these reads are recorded under
/// this id.
const LAGGING: i32 = 0;

/// The counter in one partition: the offset that the workload's group has committed there.
pub(super) struct Counter {
    /// Reads and writes overlap in time, so each is recorded under its own client number.
    reader: Process,
    writer: Process,
    partition: TopicPartition,
    /// The client for reads. It is dropped after a failed read, so that the next read reconnects.
    admin: Option<Admin>,
    /// The last value that a transaction was given to commit.
    last: u64,
}

impl Counter {
    pub(super) fn new(world: &World, slot: u32) -> Self {
        let reader = world.new_process();
        let writer = world.new_process();
        Self { reader, writer, partition: world.topic_partition(Key(slot)), admin: None, last: 0 }
    }

    /// The counter's register in the history. `node` is `LAGGING` for reads that may be stale.
    fn register(&self, node: Option<i32>) -> Register {
        Register {
            name: format!("transactional offset of {}-{}", self.partition.0, self.partition.1),
            node,
        }
    }

    /// Records the start of a write, and returns its value and the offsets to send.
    pub(super) fn next(&mut self, world: &World) -> (u64, GroupOffsets) {
        self.last += 1;
        self.record(world, Kind::Invoke, self.last);
        let mut offsets = GroupOffsets::new(world.txn_group());
        offsets.set(&self.partition.0, self.partition.1, Offset(self.last.cast_signed()));
        (self.last, offsets)
    }

    /// Records the start or the outcome, as `kind` says, of the write of the value `count`.
    pub(super) fn record(&self, world: &World, kind: Kind, count: u64) {
        world.recorder.record_entry(
            self.writer,
            kind,
            Action::Write(self.register(None), count),
            None,
        );
    }

    /// Reads the committed offset, and records it. `stable` sets `require_stable` in the request.
    pub(super) async fn read(&mut self, world: &World, stable: bool) -> Result<Option<u64>, Error> {
        let admin = match self.admin.take() {
            Some(admin) => admin,
            None => world.admin("torture-txn").await?,
        };
        let register = self.register((!stable).then_some(LAGGING));
        let topic_partition = (self.partition.0.as_str(), self.partition.1);
        let querying = async {
            let offset =
                admin.committed_offset(&world.txn_group(), topic_partition, stable).await?;
            Ok(offset.map(|offset| offset.0.unsigned_abs()))
        };
        let read = |value: Option<_>| Action::Read(register.clone(), value.flatten());
        let result = world.recorder.query(self.reader, read, querying).await;
        self.admin = result.is_ok().then_some(admin);
        result
    }
}
