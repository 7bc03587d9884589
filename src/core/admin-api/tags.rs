//! The tagged fields that Purlin adds to Kafka's messages. Kafka and older releases ignore them.
//!
//! A number must be unique only within one message. Each comment names the message that has the
//! tag, and then what the tag does there, or the `purlin` command whose request it carries. The
//! *bucket* is the object store of tiered storage. A *mirror* copies topics from another cluster.
//! An *idempotency key* lets a broker recognise the retry of an HTTP write.

/// DescribeCluster: requests a health report, and carries it.
pub const REPORT_TAG: u32 = 10_000;
/// Produce: marks the request as part of a restore from a backup. The tag's value equals that of
/// the topic config `purlin.restore`.
pub const RESTORE_TAG: u32 = 10_001;
/// ListOffsets: requests each partition's compaction horizon, and carries it in the response. That
/// is the offset below which compaction may have removed tombstones and transaction markers.
pub const HORIZON_TAG: u32 = 10_002;
/// Produce, beside [`RESTORE_TAG`] and without records: an `Attachment`. It asks the leader to take
/// another cluster's objects in the bucket as the older part of the partition's log.
pub const ATTACH_TAG: u32 = 10_003;
/// Metadata: asks whether the node has lost the metadata quorum. If so, its response has the tag
/// too, with an empty value.
pub const NO_QUORUM_TAG: u32 = 10_004;
/// Fetch: marks the sender as a mirror or a backup, which copies the log. The response then also
/// includes the empty batches that hold the idempotency keys of HTTP producers.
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
/// AlterPartitionReassignments: Purlin chose these replicas, and not a user, so later rebalances
/// may move them.
pub const PLANNED_TAG: u32 = 10_101;
/// UpdateFeatures: `quorum move-vote`.
pub const VOTE_TAG: u32 = 10_150;
/// UpdateFeatures: `quorum move-controller`.
pub const CONTROLLER_TAG: u32 = 10_151;
/// UpdateFeatures: `node token` and `node ca`.
pub const CONTROL_TAG: u32 = 10_200;
/// The SCRAM APIs: a stored credential, for backups (docs/contributing/FORMAT.md).
pub const CREDENTIAL_TAG: u32 = 10_200;
/// DescribeUserScramCredentials: asks which users belong to which access groups, and carries the
/// answer. An item of AlterUserScramCredentials: the access group that its user joins or leaves.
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
/// A partition of AlterShareGroupOffsets: the records that the group has finished are not delivered
/// again after the change.
pub const KEEPS_FINISHED_TAG: u32 = 10_401;
/// ShareGroupHeartbeat, ShareFetch and ShareAcknowledge: the request uses no share session. Each
/// record lock belongs to a token, the receipt, that an HTTP worker gets with the record.
pub const RECEIPT_TAG: u32 = 10_402;
/// DescribeLogDirs: requests the remote size, and carries one for each tiered partition.
pub const TIER_USAGE_TAG: u32 = 10_500;
/// UpdateFeatures: `cluster bucket`.
pub const RESOLUTION_TAG: u32 = 10_501;
/// DeleteTopics and DeleteRecords: asks the broker to refuse if the records are not uploaded to the
/// bucket yet. A topic or partition of their responses: what is not uploaded, as text.
pub const UNSAVED_TAG: u32 = 10_503;
/// A partition of a DeleteRecords response: why the deletion was refused, as text. Kafka's response
/// has no field for that.
pub const REFUSAL_TAG: u32 = 10_504;
/// DescribeCluster: has the cluster take a restore point, to which it can later be restored from
/// the bucket.
pub const RESTORE_POINT_TAG: u32 = 10_502;
/// DescribeCluster: `purlin mirror`.
pub const MIRROR_TAG: u32 = 10_600;
/// A group of OffsetFetch: requests a `lag::Detail` on each partition of the response, and a
/// `lag::Activity` on the group. OffsetCommit: marks an operator's reset. A stored offset: how many
/// offsets were deleted from the log before the group's committed offset had passed them.
pub const POSITION_TAG: u32 = 10_700;
/// DescribeCluster: an `inspect::Query`, for `top`, `client list`, `cluster slow` and `cluster
/// events`.
pub const INSPECT_TAG: u32 = 10_800;
/// DescribeConfigs: requests a `configs::Explanation`, which each config that has one carries. A
/// topic then also lists the configs that Kafka lacks, even where they are not set.
pub const EXPLAIN_TAG: u32 = 10_900;
