//! What ShareFetch and ShareAcknowledge have in common: admission, acknowledgements, error codes.

use purlin_base::ordered::CollectTree as _;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;

use crate::delivery::state::{Ack, AckError, AckKind};
use crate::delivery::{self, Delivery, Member, Queue, SessionError};
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::view::{LeaderHint, View};
use crate::limits::delivery::{
    ACTIVE_RECORDS_MAX, MEMBER_ID_CHARS_MAX, SESSION_PARTITIONS_MAX, STORE_WAIT_MS,
};
use purlin_base::protocol::messages::share_fetch::{
    AcknowledgementBatch, ShareLeader, ShareNodeEndpoint,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{Offset, PartitionId, TopicPartition};
use purlin_coordinator::share::Key;
use purlin_metadata::limits::GROUP_NAME_BYTES_MAX;
use purlin_security::access::{Operation, Resource};

/// The most offset ranges that one request may acknowledge in one partition.
const ACK_RANGES_MAX: usize = 2 * ACTIVE_RECORDS_MAX as usize;

/// The acknowledgements of a request. Every partition that it names has an entry.
pub(in crate::kafka::handlers) type Acks = BTreeMap<PartitionId, Vec<AcknowledgementBatch>>;

/// An error of a request, or of one partition.
#[derive(Debug, Clone)]
pub(in crate::kafka::handlers) struct Refusal {
    pub(in crate::kafka::handlers) code: ErrorCode,
    pub(in crate::kafka::handlers) message: Option<Str>,
}

impl Refusal {
    pub(super) fn new(code: ErrorCode, message: impl Into<Str>) -> Self {
        Self { code, message: Some(message.into()) }
    }

    pub(super) fn invalid(message: impl Into<Str>) -> Self {
        Self::new(ErrorCode::InvalidRequest, message)
    }
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None }
    }
}

impl From<SessionError> for Refusal {
    fn from(error: SessionError) -> Self {
        let code = match error {
            SessionError::NotFound => ErrorCode::ShareSessionNotFound,
            SessionError::Epoch => ErrorCode::InvalidShareSessionEpoch,
            SessionError::LimitReached(_) => ErrorCode::ShareSessionLimitReached,
            SessionError::TooManyPartitions => ErrorCode::InvalidRequest,
        };
        Self::new(code, error.to_string())
    }
}

impl From<delivery::Error> for Refusal {
    fn from(error: delivery::Error) -> Self {
        use delivery::Error as E;
        let code = match error {
            E::NotLeader | E::Fenced => ErrorCode::NotLeaderOrFollower,
            E::NoState => ErrorCode::UnknownTopicOrPartition,
            E::Unavailable | E::Downloading => ErrorCode::CoordinatorNotAvailable,
            // Clients log this code with its message, and continue.
            E::StoreFull | E::TooManyQueues => ErrorCode::UnknownServerError,
            E::Storage(_) => ErrorCode::KafkaStorageError,
            E::Ack(AckError::PastEnd(_)) => ErrorCode::InvalidRequest,
            E::Ack(_) => ErrorCode::InvalidRecordState,
        };
        Self::new(code, error.to_string())
    }
}

/// Makes the checks that do not depend on the share session. Returns the node's share group
/// service, the group id and the member id.
pub(in crate::kafka::handlers) fn admit<'a>(
    broker: &'a Broker,
    call: &Call,
    group: Option<&'a Str>,
    member: Option<&'a Str>,
    acks: &Acks,
) -> Result<(&'a Arc<Delivery>, &'a str, &'a str), Refusal> {
    let unsupported =
        || Refusal::new(ErrorCode::UnsupportedVersion, "share groups need a whole node");
    let delivery = broker.hooks.delivery.as_ref().ok_or_else(unsupported)?;
    if group.is_some_and(|group| !call.access.may(Operation::Read, Resource::group(group))) {
        return Err(ErrorCode::GroupAuthorizationFailed.into());
    }
    let group = group.filter(|group| (1..=GROUP_NAME_BYTES_MAX).contains(&group.len()));
    let group = group.ok_or_else(|| Refusal::invalid("the group id is missing or too long"))?;
    call.trace.for_group(group);
    let member = member.filter(|id| (1..=MEMBER_ID_CHARS_MAX).contains(&id.chars().count()));
    let member = member.ok_or_else(|| {
        Refusal::invalid(format!("a member id has 1 to {MEMBER_ID_CHARS_MAX} characters"))
    })?;
    if acks.len() > SESSION_PARTITIONS_MAX {
        return Err(SessionError::TooManyPartitions.into());
    }
    Ok((delivery, group.as_str(), member.as_str()))
}

/// Decodes an acknowledgement type. `may_renew` says whether the request may renew records' locks.
fn decode_ack_kind(number: i8, may_renew: bool) -> Result<AckKind, Refusal> {
    match number {
        0 => Ok(AckKind::Gap),
        1 => Ok(AckKind::Accept),
        2 => Ok(AckKind::Release),
        3 => Ok(AckKind::Reject),
        4 if may_renew => Ok(AckKind::Renew),
        4 => Err(Refusal::invalid("a renewal needs version 2 and IsRenewAck")),
        _ => Err(Refusal::invalid(format!("{number} is no acknowledgement type"))),
    }
}

/// Checks the acknowledgement batches of one partition, and joins adjacent offset ranges of the
/// same type.
fn parse(batches: &[AcknowledgementBatch], may_renew: bool) -> Result<Vec<Ack>, Refusal> {
    let mut acks: Vec<Ack> = Vec::new();
    for batch in batches {
        let first = batch.first_offset;
        let last = batch.last_offset;
        let types = &batch.acknowledge_types;
        let min_offset = acks.last().map_or(Offset::ZERO, |(offsets, _)| offsets.end);
        if first < min_offset || last < first || last.0 == i64::MAX {
            return Err(Refusal::invalid("acknowledged offsets must ascend, and must not overlap"));
        }
        let count = last.next().since(first);
        if types.len() != 1 && i64::try_from(types.len()) != Ok(count) {
            return Err(Refusal::invalid(
                "a range needs one acknowledgement type, or one per offset",
            ));
        }
        let mut at = first;
        for same in types.chunk_by(|a, b| a == b) {
            let end = if types.len() == 1 { last.next() } else { at.plus(same.len() as i64) };
            let kind = decode_ack_kind(same[0], may_renew)?;
            match acks.last_mut() {
                Some((offsets, known)) if (offsets.end, *known) == (at, kind) => offsets.end = end,
                _ => acks.push((at..end, kind)),
            }
            if acks.len() > ACK_RANGES_MAX {
                return Err(Refusal::invalid("more offsets are acknowledged than can be acquired"));
            }
            at = end;
        }
    }
    Ok(acks)
}

/// A ShareFetch or ShareAcknowledge that has passed `admit`, and the member that sent it.
pub(in crate::kafka::handlers) struct ShareRequest<'a> {
    pub(in crate::kafka::handlers) broker: &'a Broker,
    pub(in crate::kafka::handlers) call: &'a Call,
    /// The node's share group service, which delivers records to the members.
    pub(in crate::kafka::handlers) delivery: &'a Arc<Delivery>,
    pub(in crate::kafka::handlers) member: Member,
}

impl ShareRequest<'_> {
    /// The name of a partition that exists and that the sender may read.
    pub(super) fn resolve(&self, id: PartitionId) -> Result<TopicPartition, Refusal> {
        let image = self.broker.context.metadata.image();
        let topic = image.topic_by_id(id.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        if !self.call.access.may_read(&topic.name) {
            return Err(ErrorCode::TopicAuthorizationFailed.into());
        }
        topic.partition(id.partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        Ok(TopicPartition::new(topic.name.clone(), id.partition))
    }

    /// Returns the share-partition, which tracks the delivery of partition `id` to the member's
    /// group.
    pub(super) async fn queue(&self, id: PartitionId) -> Result<Arc<Queue>, delivery::Error> {
        let key = Key {
            group: Arc::clone(&self.member.group),
            topic: id.topic_id,
            partition: id.partition,
        };
        self.delivery.queue(&key, self.call.owner(&self.call.client_host)).await
    }

    /// Converts `error` for the client. If the topic is gone or may not be read, that is reported
    /// instead, because a deleted topic also shows as lost leadership or state.
    pub(super) fn refusal(&self, id: PartitionId, error: delivery::Error) -> Refusal {
        self.resolve(id).err().unwrap_or_else(|| error.into())
    }

    /// Applies all acknowledgements, and waits until they are stored. Returns the failures.
    pub(in crate::kafka::handlers) async fn acknowledge(
        &self,
        acks: &Acks,
        may_renew: bool,
    ) -> BTreeMap<PartitionId, Refusal> {
        let mut all = Vec::new();
        for (id, batches) in acks.iter().filter(|(_, batches)| !batches.is_empty()) {
            all.push(self.acknowledge_one(*id, batches, may_renew));
        }
        join_all(all).await.into_iter().flatten().collect_tree()
    }

    async fn acknowledge_one(
        &self,
        id: PartitionId,
        batches: &[AcknowledgementBatch],
        may_renew: bool,
    ) -> Option<(PartitionId, Refusal)> {
        let acks = match self.resolve(id).and_then(|_| parse(batches, may_renew)) {
            Ok(acks) => acks,
            Err(refusal) => return Some((id, refusal)),
        };
        let stored = async { self.queue(id).await?.acknowledge(self.member.owner, &acks).await };
        let result = timeout(Duration::from_millis(STORE_WAIT_MS), stored).await;
        let error = result.unwrap_or(Err(delivery::Error::Unavailable)).err()?;
        Some((id, self.refusal(id, error)))
    }

    /// The group's lock duration, as a response states it.
    pub(in crate::kafka::handlers) fn lock_duration_ms(&self) -> i32 {
        i32::try_from(self.delivery.lock_duration_ms(&self.member.group)).unwrap_or(i32::MAX)
    }

    /// Returns the partition's current leader if `code` is NOT_LEADER_OR_FOLLOWER (KIP-951). It
    /// also adds that leader's address to `endpoints`.
    pub(in crate::kafka::handlers) fn leader_hint_for(
        &self,
        id: PartitionId,
        code: ErrorCode,
        endpoints: &mut Vec<ShareNodeEndpoint>,
    ) -> Option<ShareLeader> {
        let name = (code == ErrorCode::NotLeaderOrFollower).then(|| self.resolve(id).ok())??;
        let image = self.broker.context.metadata.image();
        let LeaderHint { leader, epoch, endpoint } =
            View::of(&self.broker.context, self.call, &image).leader_hint(&name);
        if let Some(address) = endpoint
            && !endpoints.iter().any(|known| known.node_id == address.node_id)
        {
            endpoints.push(ShareNodeEndpoint {
                node_id: address.node_id,
                host: address.host,
                port: address.port,
                rack: address.rack,
                ..Default::default()
            });
        }
        Some(ShareLeader { leader_id: leader, leader_epoch: epoch, ..Default::default() })
    }
}
