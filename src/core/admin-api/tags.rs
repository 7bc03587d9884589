//! The tagged fields that Purlin adds to Kafka's messages. Kafka and older releases ignore them.
//!
//! A number must be unique only within one message.

/// DescribeCluster: requests a health report, and carries it.
pub const REPORT_TAG: u32 = 10_000;
/// Produce: makes it a restore, and repeats the value of the topic config `purlin.restore`.
pub const RESTORE_TAG: u32 = 10_001;
/// ListOffsets: requests the compaction horizon, and carries one per partition.
pub const HORIZON_TAG: u32 = 10_002;
/// Produce, beside [`RESTORE_TAG`] and without records: an `Attachment`.
pub const ATTACH_TAG: u32 = 10_003;
/// Metadata: a node without a quorum echoes this tag, empty, if the request has it.
pub const NO_QUORUM_TAG: u32 = 10_004;
/// Fetch: a mirror or a backup also gets the empty batches that hold idempotency keys.
pub const COPIER_TAG: u32 = 10_005;
/// A partition of a Produce response: how many records the stored batch of an idempotency key has.
pub const KEY_RECORDS_TAG: u32 = 10_006;
/// On a topic of a Produce request with idempotency keys, and on a partition with records in the
/// response to [`COPIER_TAG`]: the topic's partition count as the sender knows it.
pub const KNOWN_PARTITIONS_TAG: u32 = 10_007;
/// A partition of the response to [`HORIZON_TAG`]: which tombstones its leader has removed.
pub const TOMBSTONES_TAG: u32 = 10_008;
/// A partition of a Produce response that refuses a new idempotency key: the age in milliseconds of
/// the key that must expire before another fits.
pub const KEY_AGE_TAG: u32 = 10_009;
/// ListPartitionReassignments: a `rebalance::Query`. AlterPartitionReassignments: a
/// `rebalance::Order`.
pub const REBALANCE_TAG: u32 = 10_100;
/// AlterPartitionReassignments: Purlin chose these replicas, so they are not pinned.
pub const PLANNED_TAG: u32 = 10_101;
/// UpdateFeatures: `quorum move-vote`.
pub const VOTE_TAG: u32 = 10_150;
/// UpdateFeatures: `quorum move-controller`.
pub const CONTROLLER_TAG: u32 = 10_151;
/// UpdateFeatures: `node token` and `node ca`.
pub const CONTROL_TAG: u32 = 10_200;
/// The SCRAM APIs: a stored credential, for backups (docs/contributing/FORMAT.md).
pub const CREDENTIAL_TAG: u32 = 10_200;
/// DescribeUserScramCredentials: requests the memberships of groups, and carries them. An item of
/// AlterUserScramCredentials: the group that its user joins or leaves.
pub const MEMBERSHIP_TAG: u32 = 10_201;
/// DescribeCluster: `cluster verify`.
pub const VERIFY_TAG: u32 = 10_300;
/// DescribeCluster: `node can-stop`.
pub const STOP_TAG: u32 = 10_301;
/// DescribeCluster: a request to the schema registry.
pub const REGISTRY_TAG: u32 = 10_400;
/// DescribeAcls: makes a filter for any resource type match schema subjects too, which Kafka's
/// tools do not know.
pub const SUBJECT_ACLS_TAG: u32 = 10_401;
/// A partition of AlterShareGroupOffsets: what the group has finished stays finished.
pub const KEEPS_FINISHED_TAG: u32 = 10_401;
/// ShareGroupHeartbeat, ShareFetch and ShareAcknowledge: locks belong to receipts, not to a
/// session.
pub const RECEIPT_TAG: u32 = 10_402;
/// DescribeLogDirs: requests the remote size, and carries one for each tiered partition.
pub const TIER_USAGE_TAG: u32 = 10_500;
/// UpdateFeatures: `cluster bucket`.
pub const RESOLUTION_TAG: u32 = 10_501;
/// DeleteTopics and DeleteRecords: refuses to delete what the bucket lacks. A row of their
/// responses: what the bucket lacks, as text.
pub const UNSAVED_TAG: u32 = 10_503;
/// A row of a DeleteRecords response: why it was refused, as text. Kafka's row has no field for
/// that.
pub const REFUSAL_TAG: u32 = 10_504;
/// DescribeCluster: has the cluster take a restore point now.
pub const RESTORE_POINT_TAG: u32 = 10_502;
/// DescribeCluster: `purlin mirror`. A stored offset: marks it as copied by a mirror.
pub const MIRROR_TAG: u32 = 10_600;
/// A group of OffsetFetch: requests the details of its position, and each partition carries them.
/// A stored offset: how much was deleted unread.
pub const POSITION_TAG: u32 = 10_700;
