//! Consumes records as a member of a share group (KIP-932).
//!
//! Members share partitions, and the leader locks each record to one of them. The member then
//! accepts, releases or rejects it. A record that gets no acknowledgement is delivered again when
//! its lock expires, or when the member's connection ends.
//!
//! Invariants:
//! - Nothing is accepted implicitly, and an acknowledgement is confirmed only by its broker.
//! - An acknowledgement is sent once, in the session that acquired the record.
//! - A record whose lock is known to be lost is not handed out.
//! - One request is in flight per broker, and no fetch starts while records wait to be polled.

mod acks;
mod acquired;
mod membership;
mod requests;
mod session;

pub use acks::{AckKind, Acknowledgement, Commit};

use super::consumer::ConsumerRecord;
use super::reader;
use super::{Cluster, Error};
use crate::limits;
use crate::partition::TopicPartition;
use acks::{Outcomes, Pending};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use membership::Membership;
use purlin_base::env::spawn;
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::protocol::ErrorCode;
use purlin_base::types::{NodeId, PartitionId, PartitionIndex, TopicId};
use requests::{Purpose, Request, Requester, Response};
use session::Session;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often a waiting poll looks for back-offs that have ended.
const BACKOFF_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Settings of a share consumer. Where the group starts, its isolation level and its locks are
/// configs of the group: see [`Admin::alter_group_configs`](super::Admin::alter_group_configs).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ShareOptions {
    /// The share group.
    pub group: String,
    /// The topics to consume.
    pub topics: Vec<String>,
    /// The most records of one poll, and of one fetch from each broker. Their locks run from the
    /// fetch, so slow jobs need a small number.
    pub records_max: usize,
    /// Lets brokers round `records_max` up to the end of a batch, so that they need not send the
    /// same batch again for its remaining records.
    pub whole_batches: bool,
    /// Bytes of one fetch.
    pub fetch_bytes_max: usize,
    /// How long a broker waits for records.
    pub fetch_wait_ms_max: u64,
    /// How long retriable errors of a partition or of the coordinator last before a poll reports them.
    pub patience_ms: u64,
}

impl ShareOptions {
    /// The defaults: 500 records and 8 MiB per fetch, a wait of 500 ms, and errors after 60 s.
    #[must_use]
    pub fn new(group: impl Into<String>, topics: Vec<String>) -> Self {
        Self {
            group: group.into(),
            topics,
            records_max: 500,
            whole_batches: false,
            fetch_bytes_max: 8 * 1024 * 1024,
            fetch_wait_ms_max: 500,
            patience_ms: 60_000,
        }
    }
}

/// A record that is locked to this member.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ShareRecord {
    /// The record.
    pub record: ConsumerRecord,
    /// How often it has been delivered, from 1. Two deliveries can have the same count if the
    /// partition's leader changed between them.
    pub delivery_count: i16,
    #[doc(hidden)]
    pub lock: Lock,
}

impl std::ops::Deref for ShareRecord {
    type Target = ConsumerRecord;

    fn deref(&self) -> &ConsumerRecord {
        &self.record
    }
}

/// Where and when a record was acquired.
#[derive(Debug, Clone, Copy)]
pub struct Lock {
    topic_id: TopicId,
    pub node: NodeId,
    /// The id of the share session, which is distinct for each session of one consumer.
    pub session: u64,
    /// When the fetch was sent. The lock began between this time and `received`.
    pub requested: Instant,
    /// When the response to the fetch arrived.
    pub received: Instant,
    /// The time by which the lock has certainly expired.
    expires: Instant,
}

/// A partition with its topic's name and id. The id distinguishes topics that had the same name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Partition {
    topic_id: TopicId,
    index: i32,
    topic: Arc<str>,
}

impl Partition {
    fn id(&self) -> PartitionId {
        PartitionId::new(self.topic_id, PartitionIndex(self.index))
    }
}

impl ShareRecord {
    fn topic_partition(&self) -> Partition {
        Partition { topic_id: self.lock.topic_id, index: self.partition, topic: self.topic.clone() }
    }
}

/// The completion of a background task.
enum Event {
    /// A request to this broker has ended.
    Responded(NodeId, Result<Response, Error>),
    /// A refresh of the cluster's metadata has ended.
    Refreshed(Result<(), Error>),
}

/// A member of a share group. Dropping it releases its records, but only [`Self::close`] sends
/// pending acknowledgements and leaves the group at once.
pub struct ShareConsumer {
    requester: Arc<Requester>,
    options: ShareOptions,
    /// This consumer's membership of the share group: its member id, heartbeats and assignment.
    membership: Membership,
    /// The share session with each broker.
    sessions: BTreeMap<NodeId, Session>,
    /// How many sessions were created, which is also the id of the newest.
    sessions_opened: u64,
    /// The requests and metadata refreshes that are in flight.
    events: FuturesUnordered<BoxFuture<'static, Event>>,
    /// The records that are acquired, and not polled yet.
    ready: VecDeque<ShareRecord>,
    /// Whether the next requests also renew the locks of the records in `ready`.
    should_renew_ready: bool,
    /// The results of acknowledgements, which the next commit reports.
    outcomes: Outcomes,
    /// Since when each partition has had retriable errors.
    failing_since: BTreeMap<PartitionId, Instant>,
    /// An error that the next poll returns.
    error: Option<Error>,
    /// Whether a failure calls for a refresh of the metadata.
    wants_metadata: bool,
    is_refreshing: bool,
    lock_duration: Option<Duration>,
}

impl std::fmt::Debug for ShareConsumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ShareConsumer").field("options", &self.options).finish_non_exhaustive()
    }
}

impl ShareConsumer {
    /// Joins the group. A task sends heartbeats from then on, whatever the application does.
    ///
    /// # Errors
    /// [`Error::Settings`], [`Error::UnknownTopic`]; [`Error::Unsupported`] if the brokers have no
    /// share groups; [`Error::Refused`], with `GROUP_ID_NOT_FOUND` if the group is of another type.
    pub async fn join(cluster: Arc<Cluster>, options: ShareOptions) -> Result<Self, Error> {
        if options.group.is_empty() || options.topics.is_empty() || options.records_max == 0 {
            let text = "a share consumer needs a group, a topic and a records_max above 0";
            return Err(Error::Settings(text.to_owned()));
        }
        for topic in &options.topics {
            cluster.require_topic(topic).await?;
        }
        let membership = Membership::join(cluster.clone(), &options).await?;
        let group = options.group.as_str().into();
        let member = membership.id.clone();
        Ok(Self {
            requester: Arc::new(Requester { cluster, group, member }),
            options,
            membership,
            sessions: BTreeMap::new(),
            sessions_opened: 0,
            events: FuturesUnordered::new(),
            ready: VecDeque::new(),
            should_renew_ready: false,
            outcomes: Outcomes::default(),
            failing_since: BTreeMap::new(),
            error: None,
            wants_metadata: false,
            is_refreshing: false,
            lock_duration: None,
        })
    }

    /// The member's id.
    #[must_use]
    pub fn member_id(&self) -> &str {
        &self.membership.id
    }

    /// The partitions that the member fetches from. Other members may have them too.
    #[must_use]
    pub fn assignment(&self) -> Vec<TopicPartition> {
        let known = self.assigned().into_iter().filter_map(Result::ok);
        let mut all: Vec<_> =
            known.map(|(partition, _)| (partition.topic.to_string(), partition.index)).collect();
        all.sort_dyn();
        all
    }

    /// How long a record stays locked without a renewal, once a broker has reported that.
    #[must_use]
    pub fn lock_duration(&self) -> Option<Duration> {
        self.lock_duration
    }

    /// Changes [`ShareOptions::records_max`] for later polls.
    pub fn set_records_max(&mut self, records_max: usize) {
        self.options.records_max = records_max.max(1);
    }

    /// Waits for records, and returns none after `timeout`. Also sends pending acknowledgements,
    /// whose outcomes the next [`Self::commit`] reports. Cancelling it loses nothing.
    ///
    /// # Errors
    /// [`Error::Refused`] for a missing permission, [`Error::Corrupt`], and [`Error::Stalled`] after
    /// `patience_ms` of retriable errors. The consumer can go on after each.
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<ShareRecord>, Error> {
        let begun = Instant::now();
        loop {
            self.handle_ready_events();
            if let Some(error) = self.error.take().or_else(|| self.membership.take_error()) {
                return Err(error);
            }
            let now = Instant::now();
            self.ready.retain(|record| record.lock.expires > now);
            if !self.ready.is_empty() {
                self.send_acks();
                let limit =
                    if self.options.whole_batches { usize::MAX } else { self.options.records_max };
                return Ok(self.ready.drain(..limit.min(self.ready.len())).collect());
            }
            self.send_fetches();
            self.send_acks();
            let rest = timeout.saturating_sub(begun.elapsed());
            if rest.is_zero() {
                return Ok(Vec::new());
            }
            let event = tokio::select! {
                Some(event) = self.events.next() => event,
                () = tokio::time::sleep(rest.min(BACKOFF_CHECK_INTERVAL)) => continue,
            };
            self.handle(event);
        }
    }

    /// Marks a record as processed. Once that is confirmed, it is never delivered again.
    pub fn accept(&mut self, record: &ShareRecord) {
        self.acknowledge(record, AckKind::Accept);
    }

    /// Gives a record back for another attempt, unless it has reached the group's delivery limit.
    pub fn release(&mut self, record: &ShareRecord) {
        self.acknowledge(record, AckKind::Release);
    }

    /// Gives up on a record. It goes to the group's dead-letter topic, if there is one.
    pub fn reject(&mut self, record: &ShareRecord) {
        self.acknowledge(record, AckKind::Reject);
    }

    /// Restarts the lock of a record that needs more time, with the next commit or poll. Records
    /// that were fetched and wait to be polled are renewed with it.
    pub fn renew(&mut self, record: &ShareRecord) {
        self.acknowledge(record, AckKind::Renew);
        self.should_renew_ready = true;
    }

    /// Queues an acknowledgement, replacing any that is still pending for the record. It fails at
    /// once if the session that acquired the record has ended.
    fn acknowledge(&mut self, record: &ShareRecord, kind: AckKind) {
        let session = self.sessions.get_mut(&record.lock.node);
        match session.filter(|session| session.id == record.lock.session) {
            Some(session) => session.pending.add(record.topic_partition(), record.offset, kind),
            None => {
                let mut lost = Pending::default();
                lost.add(record.topic_partition(), record.offset, kind);
                self.outcomes.record_results(lost, |_| Err(session_lost_error(record.lock.node)));
            }
        }
    }

    /// Sends pending acknowledgements, and reports the outcome of all since the last commit. Those
    /// of one partition in one request succeed or fail together. A failed one is not retried: its
    /// record is delivered again, unless only the response was lost.
    pub async fn commit(&mut self) -> Commit {
        self.outcomes.is_committing = true;
        self.handle_ready_events();
        loop {
            self.send_acks();
            if !self.sessions.values().any(Session::has_acks) {
                break;
            }
            let Some(event) = self.events.next().await else { break };
            self.handle(event);
        }
        self.outcomes.take()
    }

    /// Commits, releases the records that have no acknowledgement, and leaves the group.
    pub async fn close(mut self) -> Commit {
        let commit = self.commit().await;
        let limit = Duration::from_millis(limits::CLIENT_LEAVE_MS_MAX);
        // Failures of these two steps are ignored. The brokers release the records when the
        // connections close, and the session timeout removes the member.
        let _ = tokio::time::timeout(limit, self.close_sessions()).await;
        let _ = tokio::time::timeout(limit, self.membership.leave()).await;
        commit
    }

    async fn close_sessions(&mut self) {
        loop {
            // A fetch in flight may still acquire records, so its session is closed after it.
            let idle = self.sessions.iter().filter(|(_, session)| session.is_open_and_idle());
            for node in idle.map(|(node, _)| *node).collect::<Vec<_>>() {
                self.send(node, Purpose::Close);
            }
            if self.sessions.values().all(Session::is_idle) {
                return;
            }
            let Some(event) = self.events.next().await else { return };
            self.handle(event);
        }
    }

    /// Each assigned partition with its leader; or its id, if the metadata lacks it.
    fn assigned(&self) -> Vec<Result<(Partition, Option<NodeId>), PartitionId>> {
        let infos =
            self.options.topics.iter().filter_map(|name| self.requester.cluster.topic(name));
        let topics: BTreeMap<_, _> = infos
            .map(|info| (info.id, (Arc::<str>::from(info.name.as_str()), info)))
            .collect_tree();
        let find = |&id: &PartitionId| {
            let topic_id = id.topic_id;
            let index = id.partition.0;
            let (topic, info) = topics.get(&topic_id).ok_or(id)?;
            let leader = info.partition(index).ok_or(id)?.leader;
            Ok((Partition { topic_id, index, topic: topic.clone() }, leader))
        };
        self.membership.assignment().iter().map(find).collect()
    }

    fn send_fetches(&mut self) {
        let assignment = self.membership.assignment();
        self.failing_since.retain(|partition, _| assignment.contains(partition));
        let mut by_leader: BTreeMap<NodeId, BTreeSet<Partition>> = BTreeMap::new();
        for assigned in self.assigned() {
            match assigned {
                Ok((partition, Some(leader))) => {
                    by_leader.entry(leader).or_default().insert(partition);
                }
                Ok((partition, None)) => {
                    let Partition { topic, index, .. } = &partition;
                    self.note_failure(partition.id(), &format!("{topic}-{index} has no leader"));
                }
                Err(id) => self.note_failure(id, &"an assigned partition is not in the metadata"),
            }
        }
        for (node, wanted) in by_leader {
            let opened = &mut self.sessions_opened;
            let session = self.sessions.entry(node).or_insert_with(|| {
                *opened += 1;
                Session::new(*opened)
            });
            if session.can_fetch(&wanted, Instant::now()) {
                self.send(node, Purpose::Fetch { wanted, limits: (&self.options).into() });
            }
        }
        if (self.wants_metadata || self.requester.cluster.is_stale()) && !self.is_refreshing {
            self.refresh();
        }
    }

    fn send_acks(&mut self) {
        if std::mem::take(&mut self.should_renew_ready) {
            let now = Instant::now();
            self.ready.retain(|record| record.lock.expires > now);
            for record in &self.ready {
                if let Some(session) = self.sessions.get_mut(&record.lock.node) {
                    session.pending.renew_prefetched(record.topic_partition(), record.offset);
                }
            }
        }
        let due = self
            .sessions
            .iter()
            .filter(|(_, session)| session.is_open_and_idle() && session.has_acks());
        for node in due.map(|(node, _)| *node).collect::<Vec<_>>() {
            self.send(node, Purpose::Acknowledge);
        }
    }

    /// Sends a request in a task, which notes when the response arrives even if the application is
    /// not polling. The expiry of the locks is computed from that time.
    fn send(&mut self, node: NodeId, purpose: Purpose) {
        let Some(session) = self.sessions.get_mut(&node) else { return };
        let request: Request = session.begin(node, purpose);
        let task = spawn::spawn("client-share", request.send(self.requester.clone()));
        let event = move |done: Result<_, _>| {
            Event::Responded(node, done.ok().flatten().unwrap_or(Err(Error::Closed)))
        };
        self.events.push(task.map(event).boxed());
    }

    fn refresh(&mut self) {
        (self.wants_metadata, self.is_refreshing) = (false, true);
        let cluster = self.requester.cluster.clone();
        let topics = self.options.topics.clone();
        let refresh = async move {
            // The wait limits the rate of refreshes while a partition has no leader.
            cluster.backoff().wait().await;
            cluster.refresh(Some(&topics.iter().map(String::as_str).collect::<Vec<_>>())).await
        };
        let task = spawn::spawn("client-share-metadata", refresh);
        let event = |done: Result<_, _>| Event::Refreshed(done.ok().flatten().unwrap_or(Ok(())));
        self.events.push(task.map(event).boxed());
    }

    /// Handles what happened while the application was busy.
    fn handle_ready_events(&mut self) {
        while let Some(Some(event)) = self.events.next().now_or_never() {
            self.handle(event);
        }
        let broken = self.sessions.iter().filter(|(_, session)| session.is_disconnected());
        for node in broken.map(|(node, _)| *node).collect::<Vec<_>>() {
            self.end_session(node, &session_lost_error(node));
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Refreshed(result) => {
                self.is_refreshing = false;
                // A transient error is dropped: the partitions that keep failing are reported
                // later.
                self.error =
                    self.error.take().or(result.err().filter(|error| !is_transient(error)));
            }
            Event::Responded(node, Ok(response)) => self.handle_response(node, response),
            Event::Responded(node, Err(error)) => {
                for partition in self.end_session(node, &error) {
                    self.fail(&partition, error.clone());
                }
            }
        }
    }

    fn handle_response(&mut self, node: NodeId, response: Response) {
        let Some(session) = self.sessions.get_mut(&node) else { return };
        let Response { connection, received, lock_duration, throttle, mut partitions } = response;
        self.lock_duration = lock_duration.or(self.lock_duration);
        let expires = received + self.lock_duration.unwrap_or(LOCK_DURATION_MAX);
        let sent = session.finish(connection, received + throttle);
        let outcome = |partition: &Partition| match partitions.get(partition) {
            Some(response) => response.acknowledged.clone(),
            None => Err(Error::refused("acknowledging", ErrorCode::UnknownServerError, None)),
        };
        for record in self.ready.iter_mut().filter(|record| record.lock.node == node) {
            let topic_partition = record.topic_partition();
            if sent.acks.renews(&topic_partition, record.offset)
                && outcome(&topic_partition).is_ok()
            {
                record.lock.expires = expires;
            }
        }
        self.outcomes.record_results(sent.acks, outcome);
        let mut errors = Vec::new();
        for partition in sent.fetched {
            let topic_id = partition.topic_id;
            let id = partition.id();
            match partitions.remove(&partition).map(|response| response.fetched) {
                Some(Ok(acquired)) => {
                    let session_id = session.id;
                    let requested = sent.at;
                    let lock =
                        Lock { topic_id, node, session: session_id, requested, received, expires };
                    let ready = &mut self.ready;
                    let pending = &mut session.pending;
                    errors.extend(
                        acquired
                            .unpack(&partition, lock, ready, pending)
                            .err()
                            .map(|error| (partition, error)),
                    );
                    self.failing_since.remove(&id);
                }
                Some(Err(error)) => errors.push((partition, error)),
                None => drop(self.failing_since.remove(&id)),
            }
        }
        if !errors.is_empty() {
            session.back_off(self.requester.cluster.backoff().step());
        }
        for (partition, error) in errors {
            self.fail(&partition, error);
        }
    }

    /// Ends the session with `node`, and so its locks. Returns the partitions that it was fetching.
    fn end_session(&mut self, node: NodeId, error: &Error) -> BTreeSet<Partition> {
        self.sessions_opened += 1;
        let mut next = Session::new(self.sessions_opened);
        next.back_off(self.requester.cluster.backoff().step());
        let Some(ended) = self.sessions.insert(node, next) else { return BTreeSet::new() };
        self.ready.retain(|record| record.lock.node != node);
        let (pending, sent) = ended.end();
        self.outcomes.record_results(pending, |_| Err(session_lost_error(node)));
        let Some(sent) = sent else { return BTreeSet::new() };
        self.outcomes.record_results(sent.acks, |_| Err(error.clone()));
        sent.fetched
    }

    /// Handles a partition's error. The next poll returns it, unless it is transient.
    fn fail(&mut self, partition: &Partition, error: Error) {
        if is_transient(&error) {
            self.note_failure(partition.id(), &error);
        } else {
            self.error.get_or_insert(error);
        }
    }

    /// Notes a transient failure. Once the partition has failed for `patience_ms`, the next poll
    /// returns an error.
    fn note_failure(&mut self, partition: PartitionId, cause: &dyn std::fmt::Display) {
        self.wants_metadata = true;
        let waited = self.failing_since.entry(partition).or_insert_with(Instant::now).elapsed();
        if waited >= Duration::from_millis(self.options.patience_ms) {
            self.failing_since.remove(&partition);
            let waited_ms = waited.as_millis() as u64;
            let last = cause.to_string();
            self.error.get_or_insert(Error::Stalled { waited_ms, last });
        }
    }
}

/// The longest lock that a broker can be configured for.
const LOCK_DURATION_MAX: Duration = Duration::from_secs(3_600);

fn is_transient(error: &Error) -> bool {
    reader::is_transient(error) || error.code() == Some(ErrorCode::FencedStateEpoch)
}

fn session_lost_error(node: NodeId) -> Error {
    let message = Some("the session that acquired the record has ended");
    Error::refused(
        format!("acknowledging to broker {node}"),
        ErrorCode::ShareSessionNotFound,
        message,
    )
}
