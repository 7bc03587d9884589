//! Follows one request from its arrival until its response is written.
//!
//! Invariant: a request is recorded exactly once, when the last clone of its [`Trace`] is dropped.
//! So one without a response, or whose client has given up, counts too.

use super::key::Key;
use super::meter::Attachment;
use super::slowest::{SLOW_MS_MIN, Slow};
use super::stages::{Stages, Times};
use super::suspects::WAIT_MS_MIN;
use super::{Counts, Meter};
use crate::kafka::outcome::Outcome;
use futures::future::BoxFuture;
use purlin_base::env::sync::Mutex;
use purlin_base::metrics;
use purlin_base::protocol::{ApiKey, ErrorCode};
use purlin_base::types::{PartitionId, PartitionIndex, TopicId};
use purlin_metadata::limits::GROUP_NAME_BYTES_MAX;
use purlin_replication::partition::{CommitWait, CommitWatch, watch_commits};
use smallvec::SmallVec;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Takes the notes about one request. The default discards them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Trace(Option<Arc<Request>>);

#[derive(Debug)]
struct Request {
    meter: Arc<Meter>,
    /// It is `None` before the login.
    attachment: Option<Arc<Attachment>>,
    api: ApiKey,
    notes: Mutex<Notes>,
}

#[derive(Debug)]
struct Notes {
    times: Times,
    /// The request's traffic over all topics.
    counts: Counts,
    /// The partition with the most bytes, and their number.
    largest: Option<(PartitionId, u64)>,
    /// A produce's wait for its commits, which follows its handler.
    commit: Option<CommitWatch>,
    /// The longest wait for a commit within the handler of any other request.
    handler_commit: Option<Box<CommitWait>>,
    error: Option<ErrorCode>,
    /// Whether the request has made its connection close.
    is_rejected: bool,
    group: Option<Arc<str>>,
}

impl Trace {
    pub(super) fn new(
        meter: Arc<Meter>,
        attachment: Option<Arc<Attachment>>,
        api: ApiKey,
        received_at: Instant,
        memory_wait: Duration,
    ) -> Self {
        let notes = Mutex::new(Notes {
            times: Times::new(received_at, memory_wait),
            counts: Counts::default(),
            largest: None,
            commit: None,
            handler_commit: None,
            error: None,
            is_rejected: false,
            group: None,
        });
        Self(Some(Arc::new(Request { meter, attachment, api, notes })))
    }

    fn note(&self, change: impl FnOnce(&mut Notes)) {
        if let Some(request) = &self.0 {
            change(&mut request.notes.lock());
        }
    }

    /// The handler has returned. The response may still wait for a commit.
    pub(crate) fn handled(&self, is_rejected: bool) {
        self.note(|notes| {
            let known = notes.times.handled.or(notes.times.responded);
            notes.times.handled = Some(known.unwrap_or_else(Instant::now));
            notes.is_rejected = is_rejected;
        });
    }

    /// The response was encoded at `now`, and has this first error.
    pub(crate) fn responded(&self, now: Instant, error: Option<ErrorCode>) {
        self.note(|notes| {
            notes.times.responded = Some(now);
            notes.error = error;
        });
    }

    /// A quota has muted the connection for this much longer.
    pub(crate) fn throttled(&self, delay: Duration) {
        self.note(|notes| notes.times.throttle += delay);
    }

    /// From `now` on, a produce's response only waits for the commit of its writes.
    pub(crate) fn awaits(&self, commit: Option<CommitWatch>, now: Instant) {
        self.note(|notes| {
            notes.commit = commit;
            notes.times.handled = Some(now);
        });
    }

    /// Notes for which replica `handler` waits, if a coordinator stores something for it.
    pub(in crate::kafka) fn watch<'a>(
        &'a self,
        handler: BoxFuture<'a, Outcome>,
    ) -> BoxFuture<'a, Outcome> {
        Box::pin(async move {
            let (outcome, commit) = watch_commits(handler).await;
            self.note(|notes| notes.handler_commit = commit);
            outcome
        })
    }

    /// Until the result is dropped, the handler waits because its client has asked for that.
    pub(crate) fn idle(&self) -> Pause<'_> {
        Pause { trace: self, began: Instant::now(), is_for_memory: false }
    }

    /// Runs a wait of the handler for memory.
    pub(crate) async fn memory<T>(&self, wait: impl Future<Output = T>) -> T {
        let _pause = Pause { trace: self, began: Instant::now(), is_for_memory: true };
        wait.await
    }

    /// The client has named its software (KIP-511).
    pub(crate) fn software(&self, name: &str, version: &str) {
        if let Some(request) = &self.0 {
            request.meter.note_software(name, version);
        }
    }

    /// Counts the whole request for `group` too. The client must be authorised for that group.
    pub(crate) fn for_group(&self, group: &str) {
        if let Some(request) = &self.0
            && (1..=GROUP_NAME_BYTES_MAX).contains(&group.len())
        {
            let group = request.meter.note_group(group);
            request.notes.lock().group = Some(group);
        }
    }

    /// As [`Self::for_group`], for a group whose members read with plain fetches, which name no
    /// group. The client's fetches then count for it. `committed` has the topics of a commit.
    pub(crate) fn member_of(&self, group: &str, committed: impl IntoIterator<Item = TopicId>) {
        self.for_group(group);
        let Some(request) = &self.0 else { return };
        let group = request.notes.lock().group.clone();
        let Some((attachment, group)) = request.attachment.as_ref().zip(group) else { return };
        for topic in committed.into_iter().map(Some).chain([None]) {
            let key = Key::Member(attachment.client.digest, Arc::clone(&group), topic);
            request.meter.activity().live.add(key, Counts { requests: 1, ..Counts::default() });
        }
    }

    /// Begins to count the request's traffic in one topic. The throttle so far is shared out by
    /// bytes, of which the whole request has `request_bytes`.
    pub(crate) fn topic(&self, id: TopicId, request_bytes: u64) -> TopicTraffic<'_> {
        let mut throttle = Duration::ZERO;
        self.note(|notes| throttle = notes.times.throttle);
        TopicTraffic {
            request: self.0.as_deref(),
            id,
            throttled_us_per_byte: throttle.as_secs_f64() * 1e6 / request_bytes.max(1) as f64,
            pending: SmallVec::new(),
            sum: Counts::default(),
            largest: None,
        }
    }

    /// As [`Self::topic`], with all of its partitions at once.
    pub(crate) fn traffic(
        &self,
        id: TopicId,
        request_bytes: u64,
        partitions: impl IntoIterator<Item = (PartitionIndex, Counts)>,
    ) {
        let mut topic = self.topic(id, request_bytes);
        partitions.into_iter().for_each(|(index, counts)| topic.add(index, counts));
    }

    /// A write that was counted at its append has failed to commit.
    pub(crate) fn commit_failed(&self, topic: TopicId, index: PartitionIndex) {
        if let Some(request) = &self.0 {
            for key in [Key::Partition(topic, index), Key::Topic(topic)] {
                request.meter.activity().live.add(key, Counts::error());
            }
        }
    }
}

/// A wait within a handler, which ends when this is dropped.
#[must_use]
pub(crate) struct Pause<'a> {
    trace: &'a Trace,
    began: Instant,
    is_for_memory: bool,
}

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        let time = self.began.elapsed();
        self.trace.note(|notes| {
            notes.times.paused += time;
            if self.is_for_memory {
                notes.times.memory += time;
            }
        });
    }
}

/// How many partitions of a request are counted together, under one lock.
const PENDING_MAX: usize = 8;

/// One request's traffic in one topic. The topic's total is counted when this is dropped.
pub(crate) struct TopicTraffic<'a> {
    request: Option<&'a Request>,
    id: TopicId,
    throttled_us_per_byte: f64,
    /// The partitions that are not in the node's counts yet.
    pending: SmallVec<(PartitionIndex, Counts), PENDING_MAX>,
    sum: Counts,
    largest: Option<(PartitionIndex, u64)>,
}

impl TopicTraffic<'_> {
    /// Counts a partition's bytes, records and errors. One without any of them counts no request.
    pub(crate) fn add(&mut self, index: PartitionIndex, counts: Counts) {
        let Some(request) = self.request.filter(|_| counts != Counts::default()) else { return };
        let bytes = counts.bytes();
        let throttled_us = (bytes as f64 * self.throttled_us_per_byte) as u64;
        let counts = Counts { requests: 1, throttled_us, ..counts };
        if self.pending.len() == PENDING_MAX {
            request.meter.activity().live.add_all(self.pending_rows());
            self.pending.clear();
        }
        self.pending.push((index, counts));
        self.sum += counts;
        if self.largest.is_none_or(|(_, most)| bytes > most) {
            self.largest = Some((index, bytes));
        }
    }

    fn pending_rows(&self) -> impl Iterator<Item = (Key<TopicId>, Counts)> {
        self.pending.iter().map(|&(index, counts)| (Key::Partition(self.id, index), counts))
    }
}

impl Drop for TopicTraffic<'_> {
    fn drop(&mut self) {
        let Some((request, (index, bytes))) = self.request.zip(self.largest) else { return };
        let live = &request.meter.activity().live;
        let counts = Counts { requests: 1, ..self.sum };
        live.add_all(self.pending_rows().chain([(Key::Topic(self.id), counts)]));
        if let Some(attachment) =
            request.attachment.as_ref().filter(|_| request.api == ApiKey::Fetch)
        {
            live.add(Key::Reads(attachment.client.digest, self.id), counts);
        }
        let mut notes = request.notes.lock();
        notes.counts += counts;
        if notes.largest.is_none_or(|(_, most)| bytes > most) {
            notes.largest = Some((PartitionId::new(self.id, index), bytes));
        }
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        let now = Instant::now();
        let notes = self.notes.get_mut();
        let commit = notes.commit.take().and_then(CommitWatch::finish);
        let commit = commit.or_else(|| notes.handler_commit.take().map(|commit| *commit));
        let stages = Stages::of(self.api, &notes.times, commit.as_ref(), now);
        metrics::request_stages(stages.iter());
        let Some(attachment) = &self.attachment else { return };
        let counts = Counts {
            requests: 1,
            errors: u64::from(notes.error.is_some() || notes.is_rejected),
            throttled_us: notes.times.throttle.as_micros() as u64,
            ..notes.counts
        };
        attachment.client.counts.add(counts);
        if let Some(group) = notes.group.take() {
            self.meter.activity().live.add(Key::Group(group), counts);
        }
        if stages.total() >= Duration::from_millis(SLOW_MS_MIN) {
            self.record_slow(attachment, stages, commit.as_ref(), now);
        }
    }
}

impl Request {
    #[cold]
    fn record_slow(
        &self,
        attachment: &Attachment,
        stages: Stages,
        commit: Option<&CommitWait>,
        now: Instant,
    ) {
        let activity = self.meter.activity();
        let is_long = |commit: &&CommitWait| commit.waited >= Duration::from_millis(WAIT_MS_MIN);
        // Other requests may begin to wait long after the append, which distorts the times.
        if let Some(commit) = commit.filter(is_long).filter(|_| self.api == ApiKey::Produce) {
            activity.suspects.lock().note(activity.ms_at(commit.began), commit);
        }
        let ended_ms = activity.ms_at(now);
        if !activity.floors.admits(&stages, ended_ms) {
            return;
        }
        let awaited = commit.and_then(|commit| commit.partition.upgrade()).map(|partition| {
            PartitionId::new(partition.topic_id(), partition.topic_partition().partition)
        });
        let notes = self.notes.lock();
        let floor = activity.slowest.lock().add(Slow {
            received_ms: activity.ms_at(notes.times.received),
            ended_ms,
            api: self.api,
            client: Arc::clone(&attachment.client.key),
            partition: awaited.or(notes.largest.map(|(id, _)| id)),
            stages,
            waited_for: commit.and_then(|commit| stages.waited_for(commit)),
            error: notes.error,
        });
        activity.floors.raise(stages.longest(), floor, ended_ms);
    }
}
