//! What the handlers of group APIs share: admission (refusing new group state when memory is
//! short), calls to the coordinator, and a bound on the size of responses.

use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::{errors, read_only};
use purlin_base::env::rng;
use purlin_base::protocol::schema::{Layout, Wire};
use purlin_base::protocol::{ErrorCode, Str, Writer};
use purlin_coordinator::admission::{Addition, REFUSAL};
use purlin_coordinator::limits::GROUP_RESPONSE_BYTES_MAX;
use purlin_coordinator::share::Refusal;
use purlin_coordinator::{Caller, Error, Request, Response};
use purlin_settings::broker::GROUP_COORDINATOR_REBALANCE_PROTOCOLS;

/// The number of groups that one request handles before it yields to other tasks.
const GROUPS_PER_YIELD: usize = 64;

/// Every operation that exists on a group, as bits (KIP-430): read, delete, describe, describe
/// configs, alter configs. Without access control everything is allowed.
const GROUP_OPERATIONS: i32 = 1 << 3 | 1 << 6 | 1 << 8 | 1 << 10 | 1 << 11;

/// The authorised operations on a group if they were requested, and otherwise `i32::MIN`.
pub(super) fn authorized_operation_bits(included: bool) -> i32 {
    if included { GROUP_OPERATIONS } else { i32::MIN }
}

/// Describes the sender of a request for the coordinators.
pub(super) fn caller(call: &Call) -> Caller {
    Caller {
        version: call.version,
        client_id: call.client_id.as_ref().map(Str::detach).unwrap_or_default(),
        client_host: call.client_host.clone(),
        fresh_id: Str::from(uuid_text(rng::id_bytes())),
    }
}

/// The usual text of a UUID.
fn uuid_text(bytes: [u8; 16]) -> String {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let [a, b, c, d, e, f, g, h, i, j, tail @ ..] = bytes;
    [hex(&[a, b, c, d]), hex(&[e, f]), hex(&[g, h]), hex(&[i, j]), hex(&tail)].join("-")
}

/// Refuses a request that would add `addition` to the group's state, if the coordinator's memory is
/// short and the caller has already added much state.
pub(super) fn admit(
    broker: &Broker,
    call: &Call,
    group: &str,
    addition: Addition<'_>,
) -> Result<(), Refusal> {
    match broker.context.coordinators.admits_group(group, call.owner(&call.client_host), addition) {
        true => Ok(()),
        false => Err(Refusal::new(ErrorCode::PolicyViolation, REFUSAL)),
    }
}

/// Refuses the members of a protocol that `group.coordinator.rebalance.protocols` leaves out.
pub(super) fn check_protocol(broker: &Broker, protocol: &str) -> Result<(), Refusal> {
    let protocols = GROUP_COORDINATOR_REBALANCE_PROTOCOLS;
    if protocols.has(&broker.context.config, protocol) {
        return Ok(());
    }
    let message = format!("the broker's {protocols} lacks {protocol}");
    Err(Refusal::new(ErrorCode::UnsupportedVersion, message))
}

/// The error message for a code from [`send_request`]. Only a refusal by `admit` has one.
pub(super) fn message(code: ErrorCode) -> Option<Str> {
    (code == ErrorCode::PolicyViolation).then(|| Str::from_static(REFUSAL))
}

/// Estimates the state that a member's request adds to the coordinator, for `admit`. The estimate
/// is the size of the request.
pub(super) fn member_addition(call: &Call, is_new: bool) -> Addition<'static> {
    if is_new { Addition::Member(call.frame_bytes) } else { Addition::Update(call.frame_bytes) }
}

/// Sends a request to the coordinator of `group`. `extract` unwraps the expected response variant.
pub(super) async fn send_request<T>(
    broker: &Broker,
    call: &Call,
    group: &str,
    request: Request,
    extract: impl FnOnce(Response) -> Option<T>,
) -> Result<T, ErrorCode> {
    trace_member(broker, call, group, &request);
    if read_only::is_without_quorum(broker) {
        // This node is cut off from the metadata quorum. The nodes that still have the quorum may
        // already have chosen another coordinator for the group.
        return Err(ErrorCode::NotCoordinator);
    }
    let addition = match &request {
        Request::JoinGroup(join) => Some(member_addition(call, join.member_id.is_empty())),
        Request::SyncGroup(_) => Some(member_addition(call, false)),
        Request::ConsumerGroupHeartbeat(heartbeat) => {
            Some(member_addition(call, heartbeat.member_epoch == 0))
        }
        Request::OffsetCommit(commit) => Some(Addition::Offsets(&commit.topics)),
        _ => None,
    };
    addition
        .map_or(Ok(()), |addition| admit(broker, call, group, addition))
        .map_err(|error| error.code)?;
    // A heartbeat may subscribe by regular expression. The `viewer` limits the matches to the
    // topics that the ACLs let the caller see.
    let matches_patterns = matches!(request, Request::ConsumerGroupHeartbeat(_));
    let viewer = matches_patterns.then(|| call.access.viewer()).flatten();
    let result = tokio::select! {
        biased;
        result = broker.context.coordinators.call_as(group, caller(call), request, viewer) => result,
        () = read_only::quorum_lost(broker) => Err(Error::NotCoordinator),
    };
    // A response of another kind should not occur. If it does, the client looks for the
    // coordinator.
    let response = result.map_err(|error| errors::coordinator_code(&error))?;
    extract(response).ok_or(errors::coordinator_code(&Error::NotCoordinator))
}

/// Counts the request of a member for its group, and with it the fetches of that client.
fn trace_member(broker: &Broker, call: &Call, group: &str, request: &Request) {
    match request {
        Request::JoinGroup(_)
        | Request::SyncGroup(_)
        | Request::Heartbeat(_)
        | Request::ConsumerGroupHeartbeat(_) => call.trace.member_of(group, []),
        Request::OffsetCommit(commit) => {
            let image = broker.context.metadata.image();
            let topics = commit.topics.iter().filter_map(|topic| match topic.topic_id.is_zero() {
                true => image.topic_by_name(&topic.name),
                false => image.topic_by_id(topic.topic_id),
            });
            call.trace.member_of(group, topics.map(|topic| topic.id));
        }
        _ => {}
    }
}

/// Runs a share group's request, unless this node is or becomes cut off from the quorum.
pub(super) async fn with_quorum<T>(
    broker: &Broker,
    request: impl Future<Output = Result<T, Refusal>>,
) -> Result<T, Refusal> {
    if read_only::is_without_quorum(broker) {
        return Err(ErrorCode::NotCoordinator.into());
    }
    tokio::select! {
        biased;
        response = request => response,
        () = read_only::quorum_lost(broker) => Err(ErrorCode::NotCoordinator.into()),
    }
}

/// Sends a request for each group in `names`, in turn. `error_row` builds the response entry of a
/// group whose request fails.
pub(super) async fn request_each<T: Wire>(
    broker: &Broker,
    call: &Call,
    names: Vec<Str>,
    request: fn(Str) -> Request,
    extract: fn(Response) -> Option<T>,
    error_row: fn(Str, ErrorCode) -> T,
) -> Vec<T> {
    let describe = |name: Str| async move {
        Ok(send_request(broker, call, &name, request(name.clone()), extract).await?)
    };
    describe_each(broker, call, names, describe, |name, refusal| error_row(name, refusal.code))
        .await
}

/// Bounds the size of a response about several groups, since a small request may name many.
#[derive(Debug)]
pub(super) struct ResponseBudget {
    /// The bytes that the response may still take.
    left: usize,
}

impl ResponseBudget {
    /// Creates the budget of one request.
    pub(super) fn new(broker: &Broker) -> Self {
        Self { left: GROUP_RESPONSE_BYTES_MAX.min(broker.hooks.pools.responses.bytes()) }
    }

    /// Checks that the response has room for another group.
    ///
    /// # Errors
    /// If the response is full, the error is one that makes clients request the group
    /// again.
    pub(super) fn check(&self) -> Result<(), ErrorCode> {
        if self.left > 0 { Ok(()) } else { Err(ErrorCode::CoordinatorLoadInProgress) }
    }

    /// Subtracts the size of one group's response entry from the budget.
    pub(super) fn take(&mut self, row: &impl Wire, version: i16) {
        let mut writer = Writer::new();
        row.write(&mut writer, Layout { version, flexible: true, nullable: false });
        self.left = self.left.saturating_sub(writer.len() + ROW_OVERHEAD_BYTES);
    }
}

/// The bytes of memory that a group's response entry takes in addition to its encoded size.
const ROW_OVERHEAD_BYTES: usize = 128;

/// Gives other tasks a turn every now and then in a loop over many groups.
pub(super) async fn yield_periodically(handled_count: usize) {
    if handled_count % GROUPS_PER_YIELD == GROUPS_PER_YIELD - 1 {
        tokio::task::yield_now().await;
    }
}

/// Describes groups in turn, within the size limit of one response. `refused` builds the response
/// entry of a group that fails or no longer fits.
pub(super) async fn describe_each<T: Wire, F: Future<Output = Result<T, Refusal>>>(
    broker: &Broker,
    call: &Call,
    names: Vec<Str>,
    describe: impl Fn(Str) -> F,
    refused: impl Fn(Str, Refusal) -> T,
) -> Vec<T> {
    let mut rows = Vec::with_capacity(names.len());
    let mut budget = ResponseBudget::new(broker);
    for (handled_count, name) in names.into_iter().enumerate() {
        let described = match budget.check() {
            Ok(()) => with_quorum(broker, describe(name.clone())).await,
            Err(code) => Err(code.into()),
        };
        let row = described.unwrap_or_else(|refusal| refused(name, refusal));
        budget.take(&row, call.version);
        rows.push(row);
        yield_periodically(handled_count).await;
    }
    rows
}
