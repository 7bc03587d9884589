//! The registry as a state machine of the coordinator runtime.

use super::Error;
use super::changes::{self, Change, Outcome};
use super::record::{Entry, Key, SchemaEntry, StoredEntry};
use super::store::Store;
use purlin_coordinator::SCHEMAS_TOPIC;
use purlin_coordinator::machine::{
    self, Access, EncodedRecord, Machine, Now, Output, ReplayError, Ticket, Topics,
};
use std::convert::Infallible;

/// The state of the registry's only partition, which its leader keeps in memory.
#[derive(Debug, Default)]
pub(super) struct SchemaShard {
    pub(super) store: Store,
    /// When this state began to be loaded from the log, on the monotonic clock.
    pub(super) created_ms: i64,
    /// How long it took to load the state from the log.
    pub(super) load_ms: i64,
}

/// What the registry asks of its state machine.
#[derive(Debug)]
pub(super) enum Request {
    /// Completes once all earlier writes are committed. With `must_be_current`, it fails if another
    /// node may lead by now.
    Confirm { must_be_current: bool },
    /// Changes the registry's contents.
    Change(Change),
}

impl SchemaShard {
    /// Applies a change, and returns its records.
    pub(super) fn change(
        &mut self,
        change: Change,
    ) -> Result<(Outcome, Vec<EncodedRecord>), Error> {
        let plan = changes::decide(&self.store, change)?;
        let records = plan.writes.into_iter().map(|(key, entry)| self.write(&key, entry));
        Ok((plan.outcome, records.collect()))
    }

    /// Stores `entry` under `key`, or removes the key for `None`. Returns the record for the log.
    fn write(&mut self, key: &Key, entry: Option<Entry>) -> EncodedRecord {
        // A serial is an entry's position in exports of the registry, and an update normally keeps
        // it. A hard-deleted schema that is stored again gets a new, highest serial, because an
        // export in progress may already have passed its old one.
        let is_retired = |old: &StoredEntry| {
            matches!(old.entry, Entry::Schema(SchemaEntry { content: None, .. }))
        };
        let kept = self.store.get(key).filter(|old| !is_retired(old));
        let serial = kept.map_or(self.store.last_serial + 1, |old| old.serial);
        let value = entry.map(|entry| StoredEntry { serial, entry });
        let record = key.encode(value.as_ref());
        self.store.set(key, value);
        record
    }
}

impl Machine for SchemaShard {
    const TOPIC: &'static str = SCHEMAS_TOPIC;
    type Request = Request;
    type Response = Result<Outcome, Error>;
    type Effect = Infallible;

    fn replay(&mut self, entry: machine::Entry) -> Result<(), ReplayError> {
        let machine::Entry::Record { key, value, .. } = entry else { return Ok(()) };
        let Some(key) = Key::decode(&key)? else { return Ok(()) };
        let value = value.map(|json| serde_json::from_slice::<StoredEntry>(&json)).transpose()?;
        if value.as_ref().is_some_and(|value| value.entry.key() != key) {
            return Err("its value belongs to another key".into());
        }
        self.store.set(&key, value);
        Ok(())
    }

    fn loaded(&mut self, now: Now, _: &dyn Topics) -> Output<Self> {
        self.load_ms = now.monotonic_ms.saturating_sub(self.created_ms);
        Output::default()
    }

    fn handle(&mut self, _: Now, _: &dyn Topics, ticket: Ticket, request: Request) -> Output<Self> {
        let mut output = Output::default();
        let response = match request {
            Request::Confirm { .. } => Ok(Outcome::Done),
            Request::Change(change) => self.change(change).map(|(outcome, records)| {
                output.records = records;
                outcome
            }),
        };
        output.responses.push((ticket, response));
        output
    }

    fn tick(&mut self, _: Now, _: &dyn Topics) -> Output<Self> {
        Output::default()
    }

    fn due_at_ms(&self) -> Option<i64> {
        None
    }

    fn memory_bytes(&self) -> usize {
        self.store.bytes()
    }

    fn access(request: &Request) -> Access {
        match *request {
            Request::Confirm { must_be_current } => Access { is_read: true, must_be_current },
            Request::Change(_) => Access { is_read: false, must_be_current: true },
        }
    }
}
