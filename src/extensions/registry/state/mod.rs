//! The schema registry's state, in the one partition of `__purlin_schemas`.
//!
//! `record` defines the stored entries, `store` holds them, and `changes` decides writes. None of
//! them does I/O. The *shard* is that state in the leader's memory, and a [`View`] reads and writes
//! it. Schemas are parsed and compared outside the shard's lock, so a registration is rejected if
//! the state has changed since those checks.
//!
//! Invariants:
//! - An id is returned only after its record is committed.
//! - An id's entry is never deleted, so the id is never given to another schema.

mod changes;
mod error;
pub mod limits;
mod machine;
mod record;
mod store;
pub mod subject;
#[cfg(test)]
mod tests;

pub use changes::Change;
pub use changes::CheckedState;
pub use changes::Outcome;
pub use changes::Registration;
pub use changes::check_mode;
pub use error::Error;
pub use error::code;
pub use record::Config;
pub use record::Content;
pub use record::Entry;
pub use record::Mode;
pub use record::SchemaEntry;
pub use record::VersionEntry;
pub use store::ReferencedSchemas;
pub use store::Selector;
pub use store::Store;

use crate::state::limits::SEGMENT_BYTES;
use futures::future::BoxFuture;
use machine::{Request, SchemaShard};
use purlin_base::env::clock::Clock;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::types::{LeaderEpoch, PartitionIndex};
use purlin_coordinator::Coordinators;
use purlin_coordinator::limits::INTERNAL_REPLICAS_MAX;
use purlin_coordinator::runtime::shard::Shard;
use purlin_coordinator::runtime::topic::{Replicas, TopicSpec};
use purlin_coordinator::runtime::{Driver, Runtime};
use std::convert::Infallible;
use std::sync::Arc;

/// Runs the shard while this node leads the partition.
#[derive(Debug)]
pub struct Schemas(Runtime<SchemaShard>);

/// Creates the empty shard into which the log is replayed, and notes when the load began.
#[derive(Debug)]
struct Loader(Arc<dyn Clock>);

impl Driver<SchemaShard> for Loader {
    fn create(&self) -> SchemaShard {
        SchemaShard { created_ms: self.0.monotonic_ms(), ..SchemaShard::default() }
    }

    fn perform(&self, effect: Infallible, _: LeaderEpoch) -> BoxFuture<'_, Request> {
        match effect {}
    }
}

/// The loaded state, for metrics.
#[derive(Debug, Clone, Copy, Default)]
pub struct StoreStats {
    pub subjects: usize,
    pub versions: usize,
    /// The size of the stored state.
    pub bytes: usize,
    /// How long this leader took to load the state from the log.
    pub load_ms: i64,
}

fn no_leader(error: purlin_coordinator::Error) -> Error {
    let cause = match error {
        purlin_coordinator::Error::Loading => "The registry's leader is loading the schemas",
        purlin_coordinator::Error::Unavailable => {
            "The registry's topic has too few in-sync replicas"
        }
        _ => "The registry's leader is changing",
    };
    Error::new(code::NO_LEADER, format!("{cause}; retry, or see `purlin cluster health`."))
}

impl Schemas {
    pub fn new(coordinators: &Coordinators) -> Self {
        let local = coordinators.local().clone();
        let spec = TopicSpec {
            partitions: Some(1),
            replicas: Replicas::UpTo(INTERNAL_REPLICAS_MAX),
            segment_bytes: SEGMENT_BYTES,
            min_insync_replicas: None,
        };
        let loader = Arc::new(Loader(Arc::clone(&local.clock)));
        Self(Runtime::new(local, spec, loader))
    }

    /// Until the shutdown, loads or drops the state as this node gains or loses the leadership, and
    /// raises the topic's replication factor when it can.
    pub fn run(&self, shutdown: Shutdown) -> BoxFuture<'_, ()> {
        Box::pin(self.run_unboxed(shutdown))
    }

    async fn run_unboxed(&self, shutdown: Shutdown) {
        self.0.run_shards(shutdown).await;
    }

    /// Creates the topic unless it exists.
    pub async fn ensure_topic(&self) -> Result<(), purlin_metadata::Error> {
        self.0.ensure_topic().await
    }

    /// The state, if this node leads.
    pub async fn view(&self) -> Result<View, Error> {
        let shard = self.0.loaded_shard(PartitionIndex(0)).await.map_err(no_leader)?;
        Ok(View(Some(shard)))
    }

    /// The size of the state, or `None` unless this node leads. Takes the shard's lock.
    pub fn stats(&self) -> Option<StoreStats> {
        self.0.all().first()?.inspect(|shard| {
            let (subjects, versions) = shard.store.counts();
            StoreStats { subjects, versions, bytes: shard.store.bytes(), load_ms: shard.load_ms }
        })
    }

    /// The malformed record that keeps the state from loading. Takes the shard's lock.
    pub fn load_failure(&self) -> Option<String> {
        self.0.all().first()?.load_failure()
    }
}

/// Access to the state during one leadership. It holds `None` if the topic does not exist.
#[derive(Debug, Clone)]
pub struct View(Option<Arc<Shard<SchemaShard>>>);

impl View {
    /// The state of a cluster without the topic.
    pub const EMPTY: Self = Self(None);

    /// Looks at the state under the shard's lock. It may be ahead of the committed log, so what
    /// `query` finds must not be reported before [`Self::confirm`] or [`Self::write`] succeeds.
    pub fn read<T>(&self, query: impl FnOnce(&Store) -> Result<T, Error>) -> Result<T, Error> {
        let Some(shard) = &self.0 else { return query(&Store::default()) };
        let result = shard.inspect(|shard| query(&shard.store));
        result.unwrap_or_else(|| Err(no_leader(purlin_coordinator::Error::Loading)))
    }

    /// Waits until all that was read is committed. With `must_be_current`, it also fails if
    /// another node may lead by now.
    pub async fn confirm(&self, must_be_current: bool) -> Result<(), Error> {
        let Some(shard) = &self.0 else { return Ok(()) };
        shard.call(Request::Confirm { must_be_current }).await.map(drop).map_err(no_leader)
    }

    /// Decides a change, and waits until it is committed.
    pub async fn write(&self, change: Change) -> Result<Outcome, Error> {
        let shard =
            self.0.as_ref().ok_or_else(|| no_leader(purlin_coordinator::Error::NotCoordinator))?;
        match shard.call(Request::Change(change)).await {
            Ok(outcome) => outcome,
            Err(error @ purlin_coordinator::Error::Loading) => Err(no_leader(error)),
            Err(error) => Err(Error { code: code::STORE, ..no_leader(error) }),
        }
    }
}
