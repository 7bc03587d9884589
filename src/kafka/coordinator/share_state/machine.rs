//! Runs [`Store`], the stored delivery state of share groups, on the coordinator runtime. A request
//! is a batch of operations.

use super::api::{Operation, Outcome, StateError};
use super::store::{Batch, Store};
use crate::SHARE_STATE_TOPIC;
use crate::machine::{
    Access, Entry, Machine, Now, Output, ReplayError, Ticket, Topics, TopicsChange,
};
use crate::runtime::Driver;
use futures::future::BoxFuture;
use purlin_base::types::LeaderEpoch;
use std::convert::Infallible;

/// One result for each operation of a batch.
pub(crate) type Outcomes = Vec<Result<Outcome, StateError>>;

impl Machine for Store {
    const TOPIC: &'static str = SHARE_STATE_TOPIC;
    type Request = Vec<Operation>;
    type Response = Outcomes;
    type Effect = Infallible;

    fn replay(&mut self, entry: Entry) -> Result<(), ReplayError> {
        match entry {
            Entry::Record { key, value, .. } => Ok(Self::replay(self, key, value)?),
            Entry::Marker { .. } => Ok(()),
        }
    }

    fn loaded(&mut self, _: Now, topics: &dyn Topics) -> Output<Self> {
        self.mark_deleted_topics(&|id| topics.by_id(id).is_none());
        Output::default()
    }

    fn handle(
        &mut self,
        _: Now,
        topics: &dyn Topics,
        ticket: Ticket,
        operations: Vec<Operation>,
    ) -> Output<Self> {
        let mut batch = Batch::default();
        let outcomes = operations
            .into_iter()
            .map(|operation| self.apply(topics, operation, &mut batch))
            .collect();
        Output { records: batch.records, responses: vec![(ticket, outcomes)], effects: Vec::new() }
    }

    fn tick(&mut self, _: Now, _: &dyn Topics) -> Output<Self> {
        let mut batch = Batch::default();
        // A *sweep* deletes the state of deleted topics, as much as fits into one batch.
        self.sweep(&mut batch);
        Output { records: batch.records, ..Output::default() }
    }

    fn due_at_ms(&self) -> Option<i64> {
        self.needs_sweep().then_some(i64::MIN)
    }

    fn memory_bytes(&self) -> usize {
        self.bytes()
    }

    fn access(operations: &Vec<Operation>) -> Access {
        // `must_be_current` makes every response wait for proof that this node still leads the
        // coordinator's partition. A deposed leader could return state that has since been reset,
        // or miss state that has since been created.
        Access { is_read: operations.iter().all(Operation::is_read), must_be_current: true }
    }

    fn topics_changed(&mut self, _: Now, _: &dyn Topics, change: &TopicsChange) -> Output<Self> {
        if !change.deleted.is_empty() {
            self.mark_deleted_topics(&|id| {
                change.deleted.iter().any(|(_, deleted)| *deleted == id)
            });
        }
        Output::default()
    }
}

/// Creates empty stores.
#[derive(Debug)]
pub(crate) struct StoreDriver;

impl Driver<Store> for StoreDriver {
    fn create(&self) -> Store {
        Store::default()
    }

    fn perform(&self, effect: Infallible, _: LeaderEpoch) -> BoxFuture<'_, Vec<Operation>> {
        match effect {}
    }
}
