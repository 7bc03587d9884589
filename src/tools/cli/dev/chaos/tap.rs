//! The part of `purlin dev --chaos` that runs inside a node. It drops some responses, and reports
//! the redirections and assignments that the application under test receives. A redirection is an
//! error that says that a leader or coordinator has moved.

use super::CLIENT_ID;
use super::fault_tracker::{Event, Member};
use crate::dev::serve::Report;
use bytes::Bytes;
use purlin_base::env::rng::Seeded;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::sync::Mutex;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::header::{decode_request, decode_response};
use purlin_base::protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use purlin_base::protocol::messages::end_txn::EndTxnRequest;
use purlin_base::protocol::messages::fetch::FetchRequest;
use purlin_base::protocol::messages::heartbeat::HeartbeatRequest;
use purlin_base::protocol::messages::offset_commit::OffsetCommitRequest;
use purlin_base::protocol::messages::produce::ProduceRequest;
use purlin_base::protocol::messages::share_acknowledge::ShareAcknowledgeRequest;
use purlin_base::protocol::messages::share_fetch::ShareFetchRequest;
use purlin_base::protocol::messages::share_group_heartbeat::ShareGroupHeartbeatRequest;
use purlin_base::protocol::messages::streams_group_heartbeat::StreamsGroupHeartbeatRequest;
use purlin_base::protocol::messages::sync_group::SyncGroupRequest;
use purlin_base::protocol::messages::txn_offset_commit::TxnOffsetCommitRequest;
use purlin_base::protocol::{
    ApiKey, ErrorCode, Message as _, Reader, Request, RequestHeader, Writer,
};
use purlin_node::throwaway::{Interest, Tap, TappedConnection};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The APIs whose responses may be dropped: those that move records or offsets. A lost join would
/// only stall a group for a session timeout, and a lost CreateTopics would fail a test's set-up.
const DROPPABLE_APIS: [ApiKey; 7] = [
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::OffsetCommit,
    ApiKey::TxnOffsetCommit,
    ApiKey::EndTxn,
    ApiKey::ShareFetch,
    ApiKey::ShareAcknowledge,
];

/// The shortest time between two dropped responses of one API on one node. If responses were
/// dropped more often, clients would back off from the node.
const DROP_INTERVAL_MS_MIN: u64 = 5_000;
/// The upper bound of the random time that is added to `DROP_INTERVAL_MS_MIN`.
const DROP_INTERVAL_MS_JITTER: u64 = 10_000;

/// The client ids of Purlin's own clients, whose requests are ignored.
const INTERNAL_CLIENT_IDS: [&str; 2] = [CLIENT_ID, "purlin-console"];
const REDIRECT_ERRORS: [ErrorCode; 3] =
    [ErrorCode::NotLeaderOrFollower, ErrorCode::FencedLeaderEpoch, ErrorCode::NotCoordinator];
/// The errors that make a member rejoin its group.
const REJOIN_ERRORS: [ErrorCode; 3] =
    [ErrorCode::RebalanceInProgress, ErrorCode::UnknownMemberId, ErrorCode::FencedMemberEpoch];

/// Observes a node's client connections, and decides which responses to drop.
#[derive(Debug)]
pub(in crate::dev) struct NodeTap(Mutex<DropSchedule>);

#[derive(Debug)]
struct DropSchedule {
    random: Seeded,
    /// When the next response of each API in [`DROPPABLE_APIS`] is to be dropped.
    due: [Instant; DROPPABLE_APIS.len()],
}

impl DropSchedule {
    /// Schedules the API's next dropped response, after a random pause.
    fn postpone(&mut self, api_index: usize) {
        let pause_ms = DROP_INTERVAL_MS_MIN + self.random.below(DROP_INTERVAL_MS_JITTER);
        self.due[api_index] = Instant::now() + Duration::from_millis(pause_ms);
    }

    fn is_due(&self, api_index: usize) -> bool {
        self.due[api_index] <= Instant::now()
    }
}

impl NodeTap {
    /// `lost` names the APIs for which a response was already dropped in this run, before this node
    /// started. The first response of each other API is dropped, so that even the shortest command
    /// meets a fault.
    pub(in crate::dev) fn new(seed: u64, lost: &[String]) -> Self {
        let mut schedule =
            DropSchedule { random: Seeded::new(seed), due: [Instant::now(); DROPPABLE_APIS.len()] };
        for (api_index, api) in DROPPABLE_APIS.iter().enumerate() {
            if lost.iter().any(|name| name == api.name()) {
                schedule.postpone(api_index);
            }
        }
        Self(Mutex::new(schedule))
    }

    /// Claims the response drop that is due for an API. Returns false if none is due, as when
    /// another connection has claimed it.
    fn claim_drop(&self, api_index: usize) -> bool {
        let mut schedule = self.0.lock();
        let is_due = schedule.is_due(api_index);
        if is_due {
            schedule.postpone(api_index);
        }
        is_due
    }
}

impl Tap for NodeTap {
    fn connect(self: Arc<Self>, shutdown: Shutdown) -> Box<dyn TappedConnection> {
        Box::new(ClientConnection { tap: self, shutdown, is_reported: AtomicBool::new(false) })
    }
}

#[derive(Debug)]
struct ClientConnection {
    /// The node's observer, whose schedule of dropped responses all connections share.
    tap: Arc<NodeTap>,
    /// Tells whether the node is stopping.
    shutdown: Shutdown,
    /// Whether this connection has been reported as one of the application's.
    is_reported: AtomicBool,
}

impl TappedConnection for ClientConnection {
    fn request(&self, frame: &Bytes) -> Option<Interest> {
        let mut body = Reader::new(frame.clone());
        let header = RequestHeader::decode(&mut body).ok()?;
        let api = header.api_key;
        let client = header.client_id.as_deref().unwrap_or_default();
        // These two APIs are ignored. Probes and idle bootstrap connections send nothing else, and
        // must not count as connections of the application.
        if matches!(api, ApiKey::ApiVersions | ApiKey::Metadata)
            || INTERNAL_CLIENT_IDS.contains(&client)
        {
            return None;
        }
        if !self.is_reported.swap(true, Relaxed) {
            Report::Seen(Event::Connected).print();
        }
        let api_index = DROPPABLE_APIS.iter().position(|droppable| *droppable == api);
        let api_index = api_index.filter(|api_index| self.tap.0.lock().is_due(*api_index));
        let tap = Arc::clone(&self.tap);
        let client = client.to_owned();
        let version = header.api_version;
        let inspect = move |response| {
            let mut exchange = Exchange { version, body, response, errors: Vec::new() };
            let response_kind = exchange.classify(api);
            let is_lost = matches!(response_kind, Some(ResponseKind::Progress))
                && exchange.errors.is_empty()
                && api_index.is_some_and(|api_index| tap.claim_drop(api_index));
            let event = match response_kind {
                _ if is_lost => Event::Lost { api: api.name().to_owned(), client },
                Some(ResponseKind::Membership(event)) => event,
                _ if exchange.has_any_error(&REDIRECT_ERRORS) => Event::Redirected,
                _ => return false,
            };
            Report::Seen(event).print();
            is_lost
        };
        Some(Interest { may_lose: api_index.is_some(), inspect: Box::new(inspect) })
    }
}

impl Drop for ClientConnection {
    fn drop(&mut self) {
        if *self.is_reported.get_mut() {
            Report::Seen(Event::Disconnected { by_stop: self.shutdown.has_begun() }).print();
        }
    }
}

/// What a response means to its client.
enum ResponseKind {
    /// The response transfers records or confirms offsets, unless it has errors.
    Progress,
    /// The response gives a group member an assignment, or makes it rejoin.
    Membership(Event),
}

/// A request and its response, both still encoded.
struct Exchange {
    version: i16,
    /// The request, after its header.
    body: Reader,
    response: Bytes,
    /// The error codes in the response, once it is decoded.
    errors: Vec<ErrorCode>,
}

impl Exchange {
    fn decode<R: Request>(&mut self) -> Option<(R, R::Response)> {
        let request = decode_request::<R>(&mut self.body, self.version).ok()?;
        let (_, response) = decode_response::<R>(self.response.clone(), self.version).ok()?;
        // The encoder collects the error codes, wherever they are nested.
        let mut writer = Writer::new();
        response.encode(&mut writer, self.version);
        self.errors = writer.errors().to_vec();
        Some((request, response))
    }

    fn has_any_error(&self, codes: &[ErrorCode]) -> bool {
        self.errors.iter().any(|code| codes.contains(code))
    }

    /// Turns a response to a group member into an event. `owned` is the member's new assignment, if
    /// the response has one.
    fn membership_event(
        &self,
        group: &str,
        id: &str,
        owned: Option<BTreeSet<String>>,
    ) -> Option<ResponseKind> {
        let member = Member { group: group.to_owned(), id: id.to_owned() };
        Some(ResponseKind::Membership(if self.has_any_error(&REJOIN_ERRORS) {
            Event::Displaced(member)
        } else {
            Event::Assigned { member, owned: owned.filter(|_| self.errors.is_empty())? }
        }))
    }

    fn classify(&mut self, api: ApiKey) -> Option<ResponseKind> {
        let progress_if = |has_records: bool| has_records.then_some(ResponseKind::Progress);
        match api {
            ApiKey::Produce => self.decode::<ProduceRequest>().map(|_| ResponseKind::Progress),
            ApiKey::EndTxn => self.decode::<EndTxnRequest>().map(|_| ResponseKind::Progress),
            ApiKey::TxnOffsetCommit => {
                self.decode::<TxnOffsetCommitRequest>().map(|_| ResponseKind::Progress)
            }
            ApiKey::ShareAcknowledge => {
                let (request, _) = self.decode::<ShareAcknowledgeRequest>()?;
                progress_if(!request.topics.is_empty())
            }
            ApiKey::Fetch => {
                let (_, response) = self.decode::<FetchRequest>()?;
                let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
                progress_if(
                    partitions
                        .flat_map(|partition| &partition.records)
                        .any(|records| !records.is_empty()),
                )
            }
            ApiKey::ShareFetch => {
                let (_, response) = self.decode::<ShareFetchRequest>()?;
                let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
                progress_if(partitions.any(|partition| !partition.acquired_records.is_empty()))
            }
            ApiKey::OffsetCommit => {
                let (request, _) = self.decode::<OffsetCommitRequest>()?;
                self.membership_event(&request.group_id, &request.member_id, None)
                    .or(Some(ResponseKind::Progress))
            }
            _ => self.classify_group_response(api),
        }
    }

    /// Interprets the responses of the group protocols. `purlin dev` counts a rebalance when a
    /// member's assignment loses a partition, or when the member gets one of `REJOIN_ERRORS`. The
    /// assignments of classic and share members are reported as empty, because a classic member
    /// loses partitions only after such an error, and a share member holds none exclusively.
    fn classify_group_response(&mut self, api: ApiKey) -> Option<ResponseKind> {
        match api {
            ApiKey::SyncGroup => {
                let (request, _) = self.decode::<SyncGroupRequest>()?;
                self.membership_event(&request.group_id, &request.member_id, Some(BTreeSet::new()))
            }
            ApiKey::Heartbeat => {
                let (request, _) = self.decode::<HeartbeatRequest>()?;
                self.membership_event(&request.group_id, &request.member_id, None)
            }
            ApiKey::ShareGroupHeartbeat => {
                let (request, response) = self.decode::<ShareGroupHeartbeatRequest>()?;
                let owned = response.assignment.map(|_| BTreeSet::new());
                self.membership_event(&request.group_id, &request.member_id, owned)
            }
            ApiKey::ConsumerGroupHeartbeat => {
                let (request, response) = self.decode::<ConsumerGroupHeartbeatRequest>()?;
                let owned = response.assignment.map(|assignment| {
                    let topics = assignment.topic_partitions.iter();
                    topics
                        .flat_map(|topic| partition_names(&topic.topic_id, &topic.partitions))
                        .collect_tree()
                });
                let id = response.member_id.unwrap_or(request.member_id);
                self.membership_event(&request.group_id, &id, owned)
            }
            ApiKey::StreamsGroupHeartbeat => {
                let (request, response) = self.decode::<StreamsGroupHeartbeatRequest>()?;
                let owned = response.active_tasks.map(|tasks| {
                    tasks
                        .iter()
                        .flat_map(|task| partition_names(&task.subtopology_id, &task.partitions))
                        .collect_tree()
                });
                self.membership_event(&request.group_id, &request.member_id, owned)
            }
            _ => None,
        }
    }
}

fn partition_names(
    source: &impl std::fmt::Display,
    partitions: &[impl std::fmt::Display],
) -> Vec<String> {
    partitions.iter().map(|partition| format!("{source}-{partition}")).collect()
}
