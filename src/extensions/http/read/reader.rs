//! Reads committed records from a set of partitions, for HTTP reads and Confluent's consumers.
//!
//! - A cursor is the reader's position and state in one partition.
//! - A round is one fetch from each leader. The partitions take turns at being first in a round.
//! - A position is pending until its offset has been looked up. It is gone if the log no longer has
//!   it, and the read then fails with HTTP 410.
//! - Partitions that are caught up wait in long polls that all readers of the caller's session
//!   share.

use super::ReadPosition;
use super::fetcher::{FetchRow, Fetcher};
use super::gone::GoneCause;
use super::long_polls::{LongPolls, PollInbox, SharedRecords};
use super::reservation::Reservation;
use super::start::find_available_positions;
use crate::{Caller, Error, Session};
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::join_all;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::records::BatchError;
use purlin_base::types::{LeaderEpoch, NodeId, Offset};
use purlin_client_core::consumer::{
    Batch, ConsumerRecord, Isolation, OffsetQuery, Slice, list_offsets,
};
use purlin_client_core::reader::Failure;
use purlin_client_core::{Error as ClientError, StartAt};
use purlin_security::access::{Operation, Resource};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// How long a read may continue after the wait that the client asked for has ended, to outlast a
/// failover or to skip records that are filtered out.
pub(super) const GRACE_PERIOD: Duration = Duration::from_secs(5);

const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The time limit for one round of fetches, with its waits for a fetch permit and for memory.
const ROUND_TIMEOUT: Duration = Duration::from_secs(30);

/// The time limit for a round while the caller already has records to send.
const FURTHER_ROUND_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether a read may wait for new records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wait {
    /// The caller has no output yet, and waits for new records until this time.
    Until(Instant),
    /// The caller already has records to send, so the reader does not wait. It also keeps its
    /// memory reservation, which covers those records.
    No,
}

type Leader = (NodeId, LeaderEpoch);

/// What the reader knows about one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The partition may have records.
    Behind,
    /// All committed records that this leader had were read.
    CaughtUp(Leader),
    /// The partition is caught up, and the session's long poll will report new records to the
    /// reader's inbox.
    Watched(Leader),
    /// The last fetch failed, and the partition waits for a retry.
    Failed,
}

struct PartitionCursor {
    read_position: ReadPosition,
    state: State,
}

/// The fetched records of a partition.
struct FetchedRecords {
    cursor_index: usize,
    leader: Leader,
    /// The fetched batches that are not read yet.
    slice: Slice,
    /// The batch whose records are being read.
    batch: Option<Batch>,
    /// Keeps the memory of a long poll's response reserved, if the records came from one.
    _shared: Option<SharedRecords>,
}

/// The result of fetching one partition.
#[expect(clippy::large_enum_variant, reason = "the large variant is the usual one")]
enum Outcome {
    Fetched(Slice),
    /// The leader's log was truncated to this offset, which is before the position.
    Truncated(Offset),
    Failed(ClientError),
}

/// A reader of several partitions. Each of its async methods may be cancelled and called again.
pub(crate) struct Reader {
    caller: Caller,
    session: Arc<Session>,
    fetcher: Fetcher,
    /// Where the session's long polls leave their results for this reader.
    inbox: Arc<PollInbox>,
    cursors: Vec<PartitionCursor>,
    /// The index of the cursor that the next round serves first.
    turn: usize,
    /// Where pending positions begin, such as at the earliest or the latest offset.
    start: Option<StartAt>,
    /// The approximate number of bytes to fetch in one round.
    fetch_bytes: usize,
    /// The memory that is reserved for the caller's output.
    output_bytes: usize,
    memory: Reservation,
    /// Fetched records were dropped, because they needed more memory than was free.
    has_lacked_memory: bool,
    /// The records that were fetched and are not read yet.
    ready: VecDeque<FetchedRecords>,
    /// The next record, with the index of its cursor.
    current: Option<(usize, ConsumerRecord)>,
    /// When to retry the failed partitions, and the last one's error.
    failure: Option<(Instant, Error)>,
    /// The index of the cursor whose position is gone.
    gone_cursor: Option<usize>,
}

impl Reader {
    /// Creates a reader without partitions, which fetches about `fetch_bytes` in a round. It also
    /// reserves memory for the caller's output: `output_bytes`, and one more record. The caller
    /// stays within that by asking [`Self::has_capacity`].
    pub(crate) fn new(
        caller: &Caller,
        session: &Arc<Session>,
        fetch_bytes: usize,
        output_bytes: usize,
    ) -> Self {
        let bytes_max = caller.port().memory().output_bytes_max();
        let fetch_bytes = fetch_bytes.min(bytes_max);
        let output_bytes = output_bytes.min(bytes_max);
        Self {
            caller: caller.clone(),
            session: Arc::clone(session),
            fetcher: Fetcher::of(session),
            inbox: Arc::default(),
            cursors: Vec::new(),
            turn: 0,
            start: None,
            fetch_bytes,
            output_bytes,
            memory: Reservation::new(
                Arc::clone(caller.port().memory()),
                fetch_bytes + output_bytes,
            ),
            has_lacked_memory: false,
            ready: VecDeque::new(),
            current: None,
            failure: None,
            gone_cursor: None,
        }
    }

    pub(crate) fn add(&mut self, read_position: ReadPosition) {
        self.cursors.push(PartitionCursor { read_position, state: State::Behind });
    }

    pub(crate) fn read_positions(&self) -> impl ExactSizeIterator<Item = &ReadPosition> {
        self.cursors.iter().map(|cursor| &cursor.read_position)
    }

    pub(crate) fn turn(&self) -> usize {
        self.turn
    }

    pub(crate) fn set_turn(&mut self, turn: usize) {
        self.turn = turn;
    }

    pub(super) fn start(&self) -> Option<StartAt> {
        self.start
    }

    pub(crate) fn set_start(&mut self, start: Option<StartAt>) {
        self.start = start;
    }

    /// The position that is gone, if a read has failed with HTTP 410.
    pub(crate) fn gone_position(&self) -> Option<&ReadPosition> {
        self.gone_cursor.map(|cursor_index| &self.cursors[cursor_index].read_position)
    }

    /// Moves past the record that [`Self::peek`] returned.
    pub(crate) fn advance(&mut self) {
        if let Some((cursor_index, record)) = self.current.take() {
            self.cursors[cursor_index].read_position.at.offset = record.offset.plus(1);
        }
    }

    /// Whether an output of this size may get another record. The limit falls while responses to
    /// slow clients occupy memory.
    pub(crate) fn has_capacity(&self, output_bytes: usize) -> bool {
        output_bytes < self.output_bytes.min(self.caller.port().memory().output_bytes_max())
    }

    /// Reserves memory for `output` until it is sent.
    pub(crate) fn reserve_output(&mut self, output: Vec<u8>) -> Bytes {
        let charged = self.memory.reserve_output(output);
        if self.ready.is_empty() || !self.memory.is_held() {
            self.drop_records();
            self.memory.release();
        }
        charged
    }

    /// Gives up all memory. Records that were not read are fetched again.
    pub(super) fn release(&mut self) {
        self.drop_records();
        self.inbox.discard_records();
        self.memory.release();
    }

    fn drop_records(&mut self) {
        self.ready = VecDeque::new();
        self.current = None;
    }

    /// The next record. It stays the next one until [`Self::advance`].
    pub(crate) async fn peek(&mut self, wait: Wait) -> Result<Option<ConsumerRecord>, Error> {
        tokio::task::consume_budget().await;
        let mut has_fetched = false;
        loop {
            if let Some(record) = self.peek_fetched()? {
                return Ok(Some(record));
            }
            if self.take_long_poll_results() {
                continue;
            }
            let is_behind = self.cursors.iter().any(|cursor| cursor.state == State::Behind);
            let Wait::Until(until) = wait else {
                if is_behind && !has_fetched && self.fetch_further().boxed().await? {
                    has_fetched = true;
                    continue;
                }
                return Ok(None);
            };
            let now = Instant::now();
            let retry = self.failure.as_ref().map(|(at, _)| *at);
            // Records that were dropped for lack of memory are fetched again even after the
            // deadline, because an empty response would tell the client that there are none.
            let must_refetch = std::mem::take(&mut self.has_lacked_memory);
            if now >= until + GRACE_PERIOD && has_fetched && !must_refetch {
                return self.failure.as_ref().map_or(Ok(None), |(_, error)| Err(error.clone()));
            } else if is_behind || retry.is_some_and(|at| at <= now) {
                self.fetch_first(until + GRACE_PERIOD).boxed().await?;
                has_fetched = true;
            } else if now >= until && retry.is_none() {
                return Ok(None);
            } else {
                self.join_long_polls();
                _ = timeout_at(retry.unwrap_or(until), self.inbox.wait()).await;
            }
        }
    }

    /// As [`Self::peek`], without a fetch. Moves past markers and aborted records.
    pub(crate) fn peek_fetched(&mut self) -> Result<Option<ConsumerRecord>, Error> {
        while self.current.is_none()
            && let Some(ready) = self.ready.front_mut()
        {
            let PartitionCursor { read_position: ReadPosition { at, .. }, state } =
                &mut self.cursors[ready.cursor_index];
            let (after, epoch) = ready.slice.position();
            at.epoch = at.epoch.max(epoch);
            match ready.batch.as_mut().and_then(Iterator::next) {
                Some(Ok(record)) => {
                    at.offset = record.offset;
                    self.current = Some((ready.cursor_index, record));
                    break;
                }
                Some(Err(error)) => {
                    self.drop_records();
                    return Err(error.into());
                }
                None => (at.offset, ready.batch) = (after, None),
            }
            let unread = ready.slice.clone();
            match ready.slice.next_batch(self.memory.decompressed_bytes()) {
                Some(Ok(batch)) => ready.batch = Some(batch),
                Some(Err(ClientError::Corrupt { cause: BatchError::TooLarge(_), .. }))
                    if self.memory.allow_larger_batch() =>
                {
                    ready.slice = unread;
                    if !self.memory.try_reserve() {
                        self.turn = ready.cursor_index;
                        self.has_lacked_memory = true;
                        self.drop_records();
                    }
                }
                Some(Err(error)) => {
                    self.drop_records();
                    return Err(error.into());
                }
                None => {
                    let (after, epoch) = ready.slice.position();
                    (at.offset, at.epoch) = (after, at.epoch.max(epoch));
                    if after >= ready.slice.stable_end() {
                        *state = State::CaughtUp(ready.leader);
                    }
                    self.ready.pop_front();
                }
            }
        }
        Ok(self.current.as_ref().map(|(_, record)| record.clone()))
    }

    /// Queues the records that long polls have put in the inbox, and returns whether any are
    /// queued.
    fn take_long_poll_results(&mut self) -> bool {
        for (cursor_index, shared) in self.inbox.take() {
            let state = std::mem::replace(&mut self.cursors[cursor_index].state, State::Behind);
            let (State::Watched(leader), Some(shared)) = (state, shared) else { continue };
            let (slice, _) = &*shared;
            self.memory.record_excess(slice.bytes().saturating_sub(self.fetch_bytes));
            if self.memory.try_reserve() {
                let slice = slice.clone();
                self.ready.push_back(FetchedRecords {
                    cursor_index,
                    leader,
                    slice,
                    batch: None,
                    _shared: Some(shared),
                });
            }
        }
        !self.ready.is_empty()
    }

    /// Gives up the reader's memory, and adds its caught-up partitions to the session's long polls.
    fn join_long_polls(&mut self) {
        self.drop_records();
        self.memory.reset();
        let pool = self.caller.port().memory().responses();
        for (index, cursor) in self.cursors.iter_mut().enumerate() {
            if let State::CaughtUp((node, epoch)) = cursor.state {
                cursor.state = State::Watched((node, epoch));
                let row = (cursor.read_position.clone(), epoch);
                LongPolls::watch(&self.session, pool, node, row, &self.inbox, index);
            }
        }
    }

    /// Fetches more records, unless that means waiting for a fetch permit or for memory. Returns
    /// whether it fetched.
    async fn fetch_further(&mut self) -> Result<bool, Error> {
        let Some(_permit) = self.fetcher.try_permit().filter(|_| self.memory.try_reserve()) else {
            return Ok(false);
        };
        Ok(timeout(FURTHER_ROUND_TIMEOUT, self.run_round().boxed())
            .await
            .ok()
            .transpose()?
            .is_some())
    }

    /// Runs a round for a caller that has no output yet, and so may wait for a permit and for
    /// memory.
    async fn fetch_first(&mut self, deadline: Instant) -> Result<(), Error> {
        self.release();
        let throttle = self.fetcher.throttle();
        if throttle > deadline.saturating_duration_since(Instant::now()) {
            let error = Error::busy("the caller is over its quota for reading");
            return Err(error.retry_after(throttle).with_advice("Try again after Retry-After."));
        }
        let round = async {
            let _permit = self.fetcher.permit().await;
            let is_retry = self.failure.as_ref().is_some_and(|(at, _)| *at <= Instant::now());
            let lacks_leader = |cursor: &PartitionCursor| {
                cursor.state == State::Behind && self.leader(&cursor.read_position).is_none()
            };
            if !is_retry && !self.cursors.iter().any(lacks_leader) {
                let had_failed = self.failure.is_some();
                self.memory.reserve().await?;
                let turn = self.turn;
                self.run_round().boxed().await?;
                if had_failed || self.failure.is_none() {
                    return Ok(());
                }
                // Partitions that failed in this round are retried at once. After `RETRY_PAUSE` it
                // could be too late: if the other partitions have enough records to fill each HTTP
                // response, every read would end before the retry, and the failed partitions would
                // never be read.
                self.release();
                self.turn = turn;
            }
            self.refresh_for_retry().boxed().await?;
            self.memory.reserve().await?;
            self.run_round().boxed().await
        };
        if let Ok(result) = timeout(throttle + ROUND_TIMEOUT, round).await {
            return result;
        }
        // A reader keeps its fetch permit while it waits for memory, so a lack of memory may have
        // caused the timeout.
        let memory = self.caller.port().memory();
        Err(match memory.responses().has_waiters() {
            true => memory.refuse_response(),
            false => Error::unavailable("the partitions' leaders did not respond in time"),
        })
    }

    /// The partition's leader. It is also `None` while the position is pending, or while the
    /// session's metadata has another topic id or an older leader epoch than the position.
    fn leader(&self, read_position: &ReadPosition) -> Option<Leader> {
        let topic = self
            .session
            .cluster
            .topic(&read_position.topic)
            .filter(|topic| topic.id == read_position.topic_id)?;
        let partition = topic.partition(read_position.at.partition)?;
        (partition.leader_epoch >= read_position.at.epoch && !read_position.at.is_pending())
            .then_some((partition.leader?, partition.leader_epoch))
    }

    /// Renews the metadata, so that the failed partitions can be tried again.
    async fn refresh_for_retry(&mut self) -> Result<(), Error> {
        let mut topics: Vec<&str> =
            self.read_positions().map(|read_position| &*read_position.topic).collect();
        topics.dedup();
        for topic in &topics {
            self.caller.require(Operation::Read, Resource::topic(topic))?;
        }
        self.fetcher.refresh(&topics).await?;
        self.check_topics().await?;
        self.look_up_pending().boxed().await?;
        self.failure = None;
        for cursor in self.cursors.iter_mut().filter(|cursor| cursor.state == State::Failed) {
            cursor.state = State::Behind;
        }
        Ok(())
    }

    /// Finds the offsets of the pending positions whose partitions have a leader again.
    async fn look_up_pending(&mut self) -> Result<(), Error> {
        let Some(start) = self.start else { return Ok(()) };
        let mut topics: BTreeMap<_, BTreeMap<i32, usize>> = BTreeMap::new();
        for (cursor_index, ReadPosition { topic, topic_id, at }) in
            self.read_positions().enumerate()
        {
            if at.is_pending() && self.session.cluster.leader(topic, at.partition).is_some() {
                topics
                    .entry((Arc::clone(topic), *topic_id))
                    .or_default()
                    .insert(at.partition, cursor_index);
            }
        }
        for ((topic, id), cursor_indexes) in topics {
            let partitions: Vec<i32> = cursor_indexes.keys().copied().collect();
            for read_position in
                find_available_positions(&self.session, &topic, id, &partitions, start).await?
            {
                self.cursors[cursor_indexes[&read_position.at.partition]].read_position.at =
                    read_position.at;
            }
        }
        Ok(())
    }

    /// Fails if the metadata contradicts a position, even after this node has caught up.
    async fn check_topics(&mut self) -> Result<(), Error> {
        if self.find_metadata_conflict().is_some()
            && self.caller.port().host().catch_up().await.is_ok()
            && let Some((cursor_index, gone)) = self.find_metadata_conflict()
        {
            return Err(self.mark_gone(cursor_index, gone));
        }
        Ok(())
    }

    fn find_metadata_conflict(&self) -> Option<(usize, GoneCause)> {
        let host = self.caller.port().host();
        let mut topics = BTreeMap::new();
        self.read_positions().enumerate().find_map(|(cursor_index, read_position)| {
            let topic = topics.entry(&read_position.topic).or_insert_with(|| {
                let id = host.topic(&read_position.topic)?.id;
                Some((id, host.leader_epochs(id)?))
            });
            Some((cursor_index, GoneCause::by_metadata(read_position, topic.as_ref())?))
        })
    }

    /// Records that a position is gone, and returns the 410 error for it.
    fn mark_gone(&mut self, cursor_index: usize, gone: GoneCause) -> Error {
        self.gone_cursor = Some(cursor_index);
        let ReadPosition { topic, at, .. } = &self.cursors[cursor_index].read_position;
        gone.error(topic, at.partition, at.offset)
    }

    /// Marks a partition as failed, and schedules a retry.
    fn mark_failed(&mut self, cursor_index: usize, error: Error) {
        self.cursors[cursor_index].state = State::Failed;
        let retry = self.failure.take().map_or(Instant::now() + RETRY_PAUSE, |(at, _)| at);
        self.failure = Some((retry, error));
    }

    /// Runs one round. Partitions that were caught up are included, because their new records would
    /// otherwise go unnoticed for as long as another partition has a backlog.
    async fn run_round(&mut self) -> Result<(), Error> {
        let count = self.cursors.len();
        let mut order = Vec::new();
        let mut rows: BTreeMap<NodeId, Vec<FetchRow>> = BTreeMap::new();
        let first = self.turn;
        for cursor_index in (0..count).map(|step| (first + step) % count) {
            let PartitionCursor { read_position, state: State::Behind | State::CaughtUp(_) } =
                &self.cursors[cursor_index]
            else {
                continue;
            };
            if let Some((node, epoch)) = self.leader(read_position) {
                rows.entry(node).or_default().push((read_position.clone(), epoch));
                order.push((cursor_index, (node, epoch)));
            } else {
                let error = read_position.refusal(ErrorCode::LeaderNotAvailable);
                self.mark_failed(cursor_index, error.into());
            }
        }
        let bytes_max = self.fetch_bytes / rows.len().max(1);
        let mut requests = Vec::new();
        for (node, rows) in &rows {
            requests.push(self.fetch_from_leader(*node, rows, bytes_max).boxed());
        }
        let responses = join_all(requests).await;
        let mut responses: BTreeMap<_, _> = rows.into_keys().zip(responses).collect_tree();
        let mut slices = Vec::new();
        for (cursor_index, leader @ (node, _)) in order {
            let outcome = responses.get_mut(&node).and_then(VecDeque::pop_front);
            match outcome.expect("invariant: each row has an outcome") {
                Outcome::Fetched(slice) => slices.push(FetchedRecords {
                    cursor_index,
                    leader,
                    slice,
                    batch: None,
                    _shared: None,
                }),
                Outcome::Truncated(end) => {
                    // The topic's id is checked first. OffsetForLeaderEpoch identifies the topic by
                    // name, so a re-created topic looks like a truncated one.
                    self.check_topics().await?;
                    return Err(self.mark_gone(cursor_index, GoneCause::Truncated(end)));
                }
                Outcome::Failed(error) => self.handle_error(cursor_index, error).boxed().await?,
            }
        }
        self.queue_fetched(slices);
        Ok(())
    }

    async fn fetch_from_leader(
        &self,
        node: NodeId,
        rows: &[FetchRow],
        bytes_max: usize,
    ) -> VecDeque<Outcome> {
        let validate_and_fetch = async {
            let ends = self.fetcher.truncations(node, rows).await?;
            let slices = self.fetcher.fetch(node, rows, Duration::ZERO, bytes_max).await?;
            Ok::<_, ClientError>(ends.into_iter().zip(slices))
        };
        let outcome = |pair| match pair {
            (Ok(Some(end)), _) => Outcome::Truncated(end),
            (Ok(None), Ok(slice)) => Outcome::Fetched(slice),
            (Err(error), _) | (_, Err(error)) => Outcome::Failed(error),
        };
        match validate_and_fetch.await {
            Ok(pairs) => pairs.map(outcome).collect(),
            Err(error) => rows.iter().map(|_| Outcome::Failed(error.clone())).collect(),
        }
    }

    /// Marks the partition for a retry if that may help, and otherwise returns the error.
    async fn handle_error(&mut self, cursor_index: usize, error: ClientError) -> Result<(), Error> {
        let failure = Failure::of(&error);
        if failure == Failure::OutOfRange {
            let ReadPosition { topic, at, .. } = self.cursors[cursor_index].read_position.clone();
            let cluster = Arc::clone(&self.session.cluster);
            let partition_numbers = [at.partition];
            let find = |query| {
                list_offsets(
                    &cluster,
                    &topic,
                    &partition_numbers,
                    query,
                    Isolation::ReadUncommitted,
                )
            };
            let start = find(OffsetQuery::Earliest).await?.remove(&at.partition);
            if let Some(start) = start.filter(|start| *start > at.offset) {
                return Err(self.mark_gone(cursor_index, GoneCause::RecordsDeleted(start)));
            }
            let end = find(OffsetQuery::Latest).await?.remove(&at.partition);
            if let Some(end) = end.filter(|end| *end < at.offset) {
                return Err(self.mark_gone(cursor_index, GoneCause::Truncated(end)));
            }
        } else if failure == Failure::Fatal {
            return Err(error.into());
        }
        self.mark_failed(cursor_index, Error::unavailable(error.to_string()));
        Ok(())
    }

    /// Queues the fetched records, and updates the state of their partitions.
    fn queue_fetched(&mut self, slices: Vec<FetchedRecords>) {
        let bytes: usize = slices.iter().map(|ready| ready.slice.bytes()).sum();
        for ready in slices {
            let PartitionCursor { read_position: ReadPosition { topic, at, .. }, state } =
                &mut self.cursors[ready.cursor_index];
            // The position adopts the leader's epoch, except after a read from a read-only replica,
            // which cannot show that the leader's log reaches this offset.
            if !self.session.cluster.is_read_only(topic, at.partition) {
                (_, at.epoch) = ready.leader;
            }
            *state = State::Behind;
            if ready.slice.bytes() > 0 {
                self.ready.push_back(ready);
            } else if at.offset >= ready.slice.stable_end() {
                *state = State::CaughtUp(ready.leader);
            } else if bytes == 0 {
                let message = format!(
                    "offset {} of {topic}-{} waits for the bucket, for memory or for a quota",
                    at.offset, at.partition
                );
                self.mark_failed(ready.cursor_index, Error::unavailable(message));
            }
        }
        self.memory.record_excess(bytes.saturating_sub(self.fetch_bytes));
        if !self.memory.try_reserve() {
            self.has_lacked_memory = true;
            self.drop_records();
        }
        if let Some(first) = self.ready.front() {
            self.turn = (first.cursor_index + 1) % self.cursors.len();
        }
    }
}
