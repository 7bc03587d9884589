//! A torture client that reads a topic from its start over HTTP, and sends each request to a
//! different node. A key is the number of a partition in the run's history.

use super::cursor::{Cursor, Mode};
use super::{Failure, Http, STALL_MAX, back_off_after, record_wait};
use crate::check::UNREADABLE;
use crate::history::{Action, Assign, Key, Kind, LogOffset, Step};
use crate::workload::World;
use crate::workload::driver::Seen;
use crate::workload::options::RETRY_BACKOFF;
use crate::workload::queue::value_of;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

/// The name of this client in the history and in messages.
const ROLE: &str = "HTTP reader";

pub(super) struct Reader {
    /// What all clients of the run share, including the recorder of the history.
    world: Arc<World>,
    /// What the run's HTTP clients share.
    http: Arc<Http>,
    /// The key of each of the topic's partitions, by partition index.
    keys: Vec<Key>,
    /// Where the next request continues to read.
    cursor: Cursor,
    /// The records that were read, but are not yet in the history.
    seen: Seen,
    /// The offset of the last record that was read from each partition.
    last_offsets: BTreeMap<Key, LogOffset>,
    /// When the reader last received a record.
    advanced: Instant,
}

impl Reader {
    pub(super) fn new(world: Arc<World>, http: Arc<Http>, keys: Vec<Key>, mode: Mode) -> Self {
        let seen = Seen::new();
        let last_offsets = BTreeMap::new();
        let advanced = Instant::now();
        let cursor = Cursor::new(&world.topic_partition(keys[0]).0, mode);
        Self { world, http, keys, cursor, seen, last_offsets, advanced }
    }

    pub(super) async fn run(mut self) {
        let world = self.world.clone();
        let process = world.new_process();
        let mut rng = world.new_rng(process);
        let assign = Assign { keys: self.keys.clone(), from_start: true };
        world.recorder.record_completed(process, Action::Assign(assign));
        let poll = |seen| Action::Steps(vec![Step::Poll(seen)]);
        let mut healed = None;
        while !(world.is_over() && self.has_caught_up()) {
            world.recorder.record_entry(process, Kind::Invoke, poll(Seen::new()), None);
            let (records, failure) = self.cursor.read(&self.http.client, &mut rng).await;
            let failure =
                records.iter().try_for_each(|record| self.add_record(record)).err().or(failure);
            let seen = std::mem::take(&mut self.seen);
            let error = failure.as_ref().filter(|_| seen.is_empty()).map(Failure::to_string);
            world.recorder.end(process, poll(seen), error);
            record_wait(&world, ROLE, self.advanced);
            match failure {
                Some(failure) => back_off_after(&world, ROLE, &failure).await,
                None => tokio::time::sleep(RETRY_BACKOFF).await,
            }
            if world.is_over()
                && self.advanced.max(*healed.get_or_insert_with(Instant::now)).elapsed() > STALL_MAX
            {
                let what = format!("an {ROLE} stays at {:?}", self.last_offsets);
                return world.recorder.fault(UNREADABLE, what, true);
            }
        }
    }

    /// Whether the reader has reached the last acknowledged HTTP write of each partition.
    fn has_caught_up(&self) -> bool {
        let written = self.http.written.lock();
        self.keys.iter().all(|key| self.last_offsets.get(key) >= written.get(key))
    }

    fn add_record(&mut self, record: &Value) -> Result<(), Failure> {
        let key = record["partition"].as_u64().and_then(|index| self.keys.get(index as usize));
        let (Some(&key), Some(offset)) = (key, record["offset"].as_i64()) else {
            return Err(Failure::Refused(200, record.to_string()));
        };
        let value = value_of(record["value"].as_str().map(str::as_bytes));
        self.seen.entry(key).or_default().push((offset, value));
        self.last_offsets.insert(key, offset);
        self.advanced = Instant::now();
        Ok(())
    }
}
