//! The records of streams groups (KIP-1071) in `__consumer_offsets`. They have Kafka's formats,
//! except for the graph: the description of the application's processors, which a member uploads
//! for tools to show.

use super::layout::{GroupKey, GroupMemberKey, VersionedValue};
use super::{EncodedRecord, TargetValue, read, value};
use bytes::Bytes;
use purlin_base::protocol::messages::streams_group_heartbeat::{
    KeyValue, Subtopology, UserEndpoint,
};
use purlin_base::protocol::schema::{request, schema};
use purlin_base::protocol::{DecodeError, Message, Reader, Str};
use purlin_base::types::PartitionIndex;

// The record types. Each is stored in the first two bytes of a record's key.
const GROUP: i16 = 17;
const MEMBER: i16 = 19;
const TARGET: i16 = 20;
const TARGET_MEMBER: i16 = 21;
const CURRENT_MEMBER: i16 = 22;
const TOPOLOGY: i16 = 23;
const GRAPH: i16 = 1023;

/// A record of one group. Without a value it is a tombstone.
#[derive(Debug)]
pub(crate) enum StreamsRecord {
    /// The group's epoch and other metadata.
    Group(Option<GroupValue>),
    /// The subtopologies, from which the group's tasks are derived.
    Topology(Option<TopologyValue>),
    /// The encoded description of the application's processors.
    Graph(Option<Bytes>),
    /// The epoch and time of the target assignment.
    Target(Option<TargetValue>),
    /// The metadata of the member with this id.
    Member(Str, Option<MemberValue>),
    /// The tasks that the target assignment gives to the member with this id.
    TargetMember(Str, Option<TasksValue>),
    /// The tasks that the member with this id has now, and those that it must give up.
    CurrentMember(Str, Option<CurrentValue>),
}

schema! {
    /// `StreamsGroupMetadataValue`.
    struct GroupValue {
        /// The group epoch.
        epoch: i32, 0..;
        /// A hash of the topics and configs that the assignment depends on.
        inputs_hash: i64, 0..;
        /// Purlin's extension: the member that has asked all to stop.
        stopped_by: Str, 0.., tag 10_400;
    }

    /// `StreamsGroupTopologyValue`.
    struct TopologyValue {
        /// The topology epoch.
        epoch: i32, 0..;
        /// The subtopologies.
        subtopologies: Vec<Subtopology>, 0..;
    }

    /// `StreamsGroupMemberMetadataValue`.
    struct MemberValue {
        /// The instance id of a static member.
        instance: Option<Str>, 0.., nullable 0..;
        /// Its rack.
        rack: Option<Str>, 0.., nullable 0..;
        /// Its client id.
        client_id: Str, 0..;
        /// Its address.
        client_host: Str, 0..;
        /// How long a revocation may take.
        rebalance_timeout_ms: i32, 0..;
        /// The epoch of the topology that the member runs.
        topology_epoch: i32, 0..;
        /// The id of the process that the member is a thread of.
        process: Str, 0..;
        /// Where it serves interactive queries.
        endpoint: Option<UserEndpoint>, 0.., nullable 0..;
        /// The client tags, which name the member's failure domains.
        tags: Vec<KeyValue>, 0..;
        /// Purlin's extension: the session timeout that it gets after a failover.
        session_timeout_ms: i32, 0.., tag 10_400, default 45_000;
    }

    /// `StreamsGroupTargetAssignmentMemberValue`.
    struct TasksValue {
        /// The active tasks.
        active: Vec<StoredTasks>, 0..;
        /// The standby tasks.
        standby: Vec<StoredTasks>, 0..;
        /// Always empty.
        warmup: Vec<StoredTasks>, 0..;
    }

    /// `StreamsGroupCurrentMemberAssignmentValue`.
    struct CurrentValue {
        /// The member's epoch.
        epoch: i32, 0..;
        /// The member's previous epoch.
        previous_epoch: i32, 0..;
        /// 1 stable, 2 revoking, 3 waiting.
        state: i8, 0..;
        /// The active tasks.
        active: Vec<StoredTasks>, 0..;
        /// The standby tasks.
        standby: Vec<StoredTasks>, 0..;
        /// Always empty.
        warmup: Vec<StoredTasks>, 0..;
        /// Active tasks that it must give up.
        revoking_active: Vec<StoredTasks>, 0..;
        /// Standbys that it must give up.
        revoking_standby: Vec<StoredTasks>, 0..;
        /// Always empty.
        revoking_warmup: Vec<StoredTasks>, 0..;
    }

    /// Tasks of one subtopology.
    struct StoredTasks {
        /// The subtopology.
        subtopology: Str, 0..;
        /// Their partitions.
        partitions: Vec<PartitionIndex>, 0..;
        /// The member epoch since which each is held.
        epochs: Vec<i32>, 0.., tag 0;
    }
}

super::share::values!(GroupValue, TopologyValue, MemberValue, TasksValue, CurrentValue);

impl StreamsRecord {
    pub(crate) fn encode(&self, group: &Str) -> EncodedRecord {
        let (kind, member, value) = match self {
            Self::Group(stored) => (GROUP, None, value(stored.as_ref())),
            Self::Topology(stored) => (TOPOLOGY, None, value(stored.as_ref())),
            Self::Graph(stored) => (GRAPH, None, stored.clone()),
            Self::Target(stored) => (TARGET, None, value(stored.as_ref())),
            Self::Member(id, stored) => (MEMBER, Some(id), value(stored.as_ref())),
            Self::TargetMember(id, stored) => (TARGET_MEMBER, Some(id), value(stored.as_ref())),
            Self::CurrentMember(id, stored) => (CURRENT_MEMBER, Some(id), value(stored.as_ref())),
        };
        EncodedRecord { key: super::share::key(kind, group, member), value }
    }

    /// The group and the record; `None` for records of other kinds.
    pub(crate) fn decode(
        key: Bytes,
        value: Option<Bytes>,
    ) -> Result<Option<(Str, Self)>, DecodeError> {
        let mut reader = Reader::new(key);
        let kind = i16::from_be_bytes(reader.array()?);
        let (group, member) = match kind {
            GROUP | TOPOLOGY | GRAPH | TARGET => {
                (GroupKey::decode(&mut reader, kind)?.group, Str::EMPTY)
            }
            MEMBER | TARGET_MEMBER | CURRENT_MEMBER => {
                let key = GroupMemberKey::decode(&mut reader, kind)?;
                (key.group, key.member)
            }
            _ => return Ok(None),
        };
        let record = match kind {
            GROUP => Self::Group(read(value)?),
            TOPOLOGY => Self::Topology(read(value)?),
            GRAPH => Self::Graph(value),
            TARGET => Self::Target(read(value)?),
            MEMBER => Self::Member(member, read(value)?),
            TARGET_MEMBER => Self::TargetMember(member, read(value)?),
            _ => Self::CurrentMember(member, read(value)?),
        };
        Ok(Some((group, record)))
    }
}
