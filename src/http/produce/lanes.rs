//! Joins a session's concurrent writes to one partition into batches.
//!
//! Nothing lingers: writes queue only while a batch is in flight. A lane and its tasks end with its queue.

use super::Records;
use super::exchange::{Failure, Link, Stored};
use super::plan::{self, Part};
use super::producers::Producers;
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::{TimestampMs, TopicId};
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Batches of one lane that may be in flight.
const SENDERS_MAX: usize = 8;

/// This much is worth a batch beside the one in flight.
const PARALLEL_BYTES_MIN: usize = 64 * 1024;

/// A part of a request that waits for its batch.
pub(super) struct Write {
    pub(super) records: Arc<Records>,
    pub(super) part: Part,
    pub(super) now: TimestampMs,
    pub(super) deadline: Instant,
    pub(super) done: oneshot::Sender<Result<Stored, Failure>>,
}

#[derive(Default)]
pub(super) struct Lanes(Mutex<HashMap<(TopicId, i32), Lane>>);

/// The memory budget bounds its queue, since each write holds its request's part of that.
#[derive(Default)]
struct Lane {
    queue: VecDeque<Write>,
    bytes: usize,
    /// By the topic's rules at the latest write.
    capacity: usize,
    senders: usize,
}

impl Lanes {
    pub(super) fn push(self: Arc<Self>, link: &Link, write: Write) {
        let partition = write.part.partition;
        let mut lanes = self.0.lock();
        let lane = lanes.entry((link.topic.id, partition)).or_default();
        lane.capacity = plan::capacity(&link.topic);
        lane.bytes += write.part.bytes;
        lane.queue.push_back(write);
        if lane.senders == 0 || (lane.senders < SENDERS_MAX && lane.bytes >= PARALLEL_BYTES_MIN) {
            lane.senders += 1;
            drop(lanes);
            drop(spawn::spawn("http-write", self.drain(link.clone(), partition)));
        }
    }

    /// The writes of the next batch. Without any, the calling sender has ended.
    fn take(&self, place: (TopicId, i32)) -> Option<Vec<Write>> {
        let mut lanes = self.0.lock();
        let lane = lanes.get_mut(&place)?;
        let (mut writes, mut bytes) = (Vec::new(), 0);
        while lane
            .queue
            .front()
            .is_some_and(|next| bytes == 0 || bytes + next.part.bytes <= lane.capacity)
        {
            let write = lane.queue.pop_front()?;
            lane.bytes -= write.part.bytes;
            if !write.done.is_closed() {
                bytes += write.part.bytes;
                writes.push(write);
            }
        }
        if !writes.is_empty() {
            return Some(writes);
        }
        lane.senders -= 1;
        if lane.senders == 0 {
            lanes.remove(&place);
        }
        None
    }

    async fn drain(self: Arc<Self>, link: Link, partition: i32) {
        let producers = link.port.state::<Producers>();
        let mut halves = Vec::new();
        while let Some(mut writes) = halves.pop().or_else(|| self.take((link.topic.id, partition)))
        {
            let build = |stamp| {
                let bytes = writes.iter().map(|write| write.part.bytes).sum();
                let mut batch = plan::builder(bytes, Some(stamp));
                for Write { part, records, now, .. } in &writes {
                    part.append_to(&mut batch, records.list(), *now);
                }
                (batch.count(), batch.build())
            };
            let deadline =
                writes.iter().map(|write| write.deadline).max().unwrap_or_else(Instant::now);
            let mut result = producers.send(&link, partition, &build, deadline).await;
            if writes.len() > 1 && result.as_ref().is_err_and(blames_contents) {
                halves.extend([writes.split_off(writes.len() / 2), writes]);
                continue;
            }
            for Write { records, part, done, .. } in writes {
                // First, so that the request can pass its budget on to the response.
                drop(records);
                let _ = done.send(result.clone());
                result = result.map(|stored| stored.plus(part.indexes.len()));
            }
        }
    }
}

/// Whether some writes of a refused batch may pass without the others, as after a change of the rules.
fn blames_contents(failure: &Failure) -> bool {
    use ErrorCode::{InvalidRecord, InvalidTimestamp, MessageTooLarge, RecordListTooLarge};
    !failure.may_be_stored
        && matches!(
            failure.cause.code(),
            Some(InvalidRecord | InvalidTimestamp | MessageTooLarge | RecordListTooLarge)
        )
}
