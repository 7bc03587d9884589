//! Kafka's topic configs (4.x), and ours.

use super::definition::{ConfigDef, ConfigKind, Dynamic, Synonym, Valid};
use super::setting::{Listed, Setting};
use crate::types::version::Feature;

/// A broker config in the same unit.
const fn same(name: &'static str) -> Synonym {
    Synonym { name, scale: 1 }
}

const MS_PER_MINUTE: i64 = 60_000;
const MS_PER_HOUR: i64 = 60 * MS_PER_MINUTE;

const fn define(
    name: &'static str,
    kind: ConfigKind,
    default: &'static str,
    valid: Valid,
    synonyms: &'static [Synonym],
    doc: &'static str,
) -> Setting {
    // Topic configs always change while brokers run.
    let dynamic = Dynamic::ClusterWide;
    Setting::new(ConfigDef { name, kind, default: Some(default), valid, synonyms, dynamic, doc })
}

use ConfigKind::{Boolean, Double, Int, List, Long, String as Text};

/// Largest value of a 64-bit config: Kafka's "never".
const NEVER: &str = "9223372036854775807";

/// The codecs that `compression.type` takes.
pub(super) const COMPRESSION_TYPES: &[&str] =
    &["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"];

/// The policies that `cleanup.policy` takes.
pub(super) const CLEANUP_POLICIES: &[&str] = &["compact", "delete"];

/// The default and maximum of `max.decompressed.message.bytes`: the largest Java array.
pub const RECORD_BYTES_UNLIMITED: i64 = 2_147_483_639;

/// Three spellings of each subject strategy: by topic, by record, and by both.
pub const SUBJECT_STRATEGIES: &[&str] = &[
    "topic",
    "TopicNameStrategy",
    "io.confluent.kafka.serializers.subject.TopicNameStrategy",
    "record",
    "RecordNameStrategy",
    "io.confluent.kafka.serializers.subject.RecordNameStrategy",
    "topic_record",
    "TopicRecordNameStrategy",
    "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy",
];

/// Sorted by name.
pub(super) const ROWS: &[Setting] = &[
    define(
        "cleanup.policy",
        List,
        "delete",
        Valid::ListOf(CLEANUP_POLICIES),
        &[same("log.cleanup.policy")],
        "What happens to old segments: 'delete' drops them by age and size, 'compact' keeps the \
         last record of every key; both may be given.",
    ),
    define(
        "compression.gzip.level",
        Int,
        "-1",
        Valid::DefaultOrBetween(-1, 1, 9),
        &[same("compression.gzip.level")],
        "The level used when the leader recompresses a batch with gzip.",
    ),
    define(
        "compression.lz4.level",
        Int,
        "9",
        Valid::Between(1, 17),
        &[same("compression.lz4.level")],
        "Accepted, without effect: lz4 always uses its fast mode.",
    ),
    define(
        "compression.type",
        Text,
        "producer",
        Valid::OneOf(COMPRESSION_TYPES),
        &[same("compression.type")],
        "The codec of stored batches. The leader recompresses batches that arrive in another; \
         'producer' stores them as sent.",
    )
        .pinned(),
    define(
        "compression.zstd.level",
        Int,
        "3",
        Valid::Between(-131_072, 22),
        &[same("compression.zstd.level")],
        "The level used when the leader recompresses a batch with zstd.",
    ),
    define(
        "confluent.key.schema.validation",
        Boolean,
        "false",
        Valid::Any,
        &[],
        "Reject records whose key does not name a schema that is registered under its subject.",
    )
        .listed(Listed::WhereSet).since(Feature::Schemas),
    define(
        "confluent.key.subject.name.strategy",
        Text,
        "TopicNameStrategy",
        Valid::OneOf(SUBJECT_STRATEGIES),
        &[],
        "How the subject of a key's schema is named.",
    )
        .listed(Listed::WhereSet).since(Feature::Schemas),
    define(
        "confluent.value.schema.validation",
        Boolean,
        "false",
        Valid::Any,
        &[],
        "Reject records whose value does not name a schema that is registered under its subject.",
    )
        .listed(Listed::WhereSet).since(Feature::Schemas),
    define(
        "confluent.value.subject.name.strategy",
        Text,
        "TopicNameStrategy",
        Valid::OneOf(SUBJECT_STRATEGIES),
        &[],
        "How the subject of a value's schema is named.",
    )
        .listed(Listed::WhereSet).since(Feature::Schemas),
    define(
        "delete.retention.ms",
        Long,
        "86400000",
        Valid::AtLeast(0),
        &[same("log.cleaner.delete.retention.ms")],
        "How long a compacted topic keeps tombstones, in milliseconds, so that readers get to see \
         them.",
    ),
    define(
        "errors.deadletterqueue.group.enable",
        Boolean,
        "false",
        Valid::Any,
        &[],
        "Whether share groups may write dead letters to this topic.",
    )
        .since(Feature::KafkaConfigs),
    define(
        "file.delete.delay.ms",
        Long,
        "60000",
        Valid::AtLeast(0),
        &[same("log.segment.delete.delay.ms")],
        "Accepted, but has no effect: readers finish with files that are removed at once.",
    ),
    define(
        "flush.messages",
        Long,
        NEVER,
        Valid::AtLeast(1),
        &[same("log.flush.interval.messages")],
        "Accepted, but has no effect. What is acknowledged with acks=all is synced first, unless \
         write.caching is on.",
    )
        .local(),
    define(
        "flush.ms",
        Long,
        NEVER,
        Valid::AtLeast(0),
        &[same("log.flush.interval.ms"), same("log.flush.scheduler.interval.ms")],
        "Accepted, but has no effect. What is acknowledged with acks=all is synced first, unless \
         write.caching is on.",
    )
        .local(),
    define(
        "follower.replication.throttled.replicas",
        List,
        "",
        Valid::ThrottledReplicas,
        &[],
        "Accepted, but has no effect: all replicas that are far behind are throttled.",
    )
        .local(),
    define(
        "index.interval.bytes",
        Int,
        "4096",
        Valid::AtLeast(0),
        &[same("log.index.interval.bytes")],
        "Bytes of records between two entries of a segment's offset index.",
    ),
    define("internal.segment.bytes", Int, "", Valid::AtLeast(14), &[], "Overrides segment.bytes.")
        .without_default().listed(Listed::Internal).since(Feature::KafkaConfigs),
    define(
        "leader.replication.throttled.replicas",
        List,
        "",
        Valid::ThrottledReplicas,
        &[],
        "Accepted, but has no effect: followers throttle themselves.",
    )
        .local(),
    define(
        "local.retention.bytes",
        Long,
        "-2",
        Valid::AtLeast(-2),
        &[same("log.local.retention.bytes")],
        "Bytes that a tiered partition keeps on local disks; -2 follows retention.bytes.",
    )
        .local(),
    define(
        "local.retention.ms",
        Long,
        "-2",
        Valid::AtLeast(-2),
        &[same("log.local.retention.ms")],
        "Milliseconds that a tiered partition keeps records on local disks; -2 follows retention.ms.",
    )
        .local(),
    define(
        "max.compaction.lag.ms",
        Long,
        NEVER,
        Valid::AtLeast(1),
        &[same("log.cleaner.max.compaction.lag.ms")],
        "The longest that a record may stay uncompacted, in milliseconds.",
    ),
    define(
        "max.decompressed.message.bytes",
        Int,
        "2147483639",
        Valid::Between(1, RECORD_BYTES_UNLIMITED),
        &[same("max.decompressed.message.bytes")],
        "The largest record that a compressed batch may hold, in decompressed bytes. Checked on \
         produce.",
    )
        .since(Feature::KafkaConfigs),
    define(
        "max.message.bytes",
        Int,
        "1048588",
        Valid::AtLeast(0),
        &[same("message.max.bytes")],
        "Bytes of the largest record batch, as stored.",
    )
        .pinned(),
    define(
        "message.timestamp.after.max.ms",
        Long,
        "3600000",
        Valid::AtLeast(0),
        &[same("log.message.timestamp.after.max.ms")],
        "How far a record's own timestamp may lie after the broker's clock, in milliseconds. \
         Records that lie further off are refused.",
    )
        .pinned(),
    define(
        "message.timestamp.before.max.ms",
        Long,
        NEVER,
        Valid::AtLeast(0),
        &[same("log.message.timestamp.before.max.ms")],
        "How far a record's own timestamp may lie before the broker's clock, in milliseconds. \
         Records that lie further off are refused.",
    )
        .pinned(),
    define(
        "message.timestamp.type",
        Text,
        "CreateTime",
        Valid::OneOf(&["CreateTime", "LogAppendTime"]),
        &[same("log.message.timestamp.type")],
        "Whose clock a record's timestamp comes from: the producer's, or the broker's at the \
         append.",
    ),
    define(
        "min.cleanable.dirty.ratio",
        Double,
        "0.5",
        Valid::BetweenFractions(0.0, 1.0),
        &[same("log.cleaner.min.cleanable.ratio")],
        "How much of a compacted log has to be uncompacted before the next pass, as a fraction.",
    ),
    define(
        "min.compaction.lag.ms",
        Long,
        "0",
        Valid::AtLeast(0),
        &[same("log.cleaner.min.compaction.lag.ms")],
        "The shortest that a record stays uncompacted, in milliseconds.",
    ),
    define(
        "min.insync.replicas",
        Int,
        "1",
        Valid::AtLeast(1),
        &[same("min.insync.replicas")],
        "How many replicas have to be in sync for acks=all writes to be taken, and for the high \
         watermark to move. Where it is not set: 2 for partitions with 3 or more replicas, else 1.",
    )
        .local(),
    define(
        "preallocate",
        Boolean,
        "false",
        Valid::Any,
        &[same("log.preallocate")],
        "Accepted, but has no effect.",
    ),
    define(
        "purlin.remote.delete.attached",
        Boolean,
        "false",
        Valid::Any,
        &[],
        "Whether retention also deletes the objects that a restore attached from another cluster.",
    )
        .listed(Listed::WhereSet).local().since(Feature::Tiering),
    define(
        crate::types::point::SNAPSHOT_CONFIG,
        Boolean,
        "false",
        Valid::Any,
        &[],
        "Whether restore points include the topic although it is not tiered, as a compacted one cannot be.",
    )
        .listed(Listed::WhereSet).local().since(Feature::BucketClaims),
    define("purlin.restore", Text, "", Valid::Any, &[], "Marks a topic that a restore is filling.")
        .listed(Listed::Internal).local().since(Feature::Restore),
    define(
        "purlin.restored.from",
        Text,
        "",
        Valid::Any,
        &[],
        "The topics that this one was restored from.",
    )
        .listed(Listed::Internal).local().since(Feature::SharedHistory),
    define(
        "purlin.schema.validation.mode",
        Text,
        "id",
        Valid::OneOf(&["id", "full"]),
        &[],
        "What schema validation checks: the schema id, or also the payload.",
    )
        .listed(Listed::WhereSet).since(Feature::Schemas),
    define(
        "remote.copy.lag.bytes",
        Long,
        "-1",
        Valid::AtLeast(-1),
        &[same("log.remote.copy.lag.bytes")],
        "Newer bytes after which a segment is uploaded, unless remote.copy.lag.ms is reached \
         first; 0 for no delay, -1 follows local.retention.bytes.",
    )
        .local().since(Feature::KafkaConfigs),
    define(
        "remote.copy.lag.ms",
        Long,
        "0",
        Valid::AtLeast(-1),
        &[same("log.remote.copy.lag.ms")],
        "Age at which a segment is uploaded, unless remote.copy.lag.bytes is reached first; 0 for \
         no delay, -1 follows local.retention.ms.",
    )
        .local().since(Feature::KafkaConfigs),
    define(
        "remote.log.copy.disable",
        Boolean,
        "false",
        Valid::Any,
        &[],
        "Stops the uploads of a tiered topic. Its remote records stay readable.",
    )
        .local(),
    define(
        "remote.log.delete.on.disable",
        Boolean,
        "false",
        Valid::Any,
        &[],
        "Allows turning off remote.storage.enable, which deletes the remote records.",
    )
        .local(),
    define(
        "remote.storage.enable",
        Boolean,
        "false",
        Valid::Any,
        &[],
        "Whether the topic is tiered: its records are uploaded to purlin.remote.url.",
    )
        .local(),
    define(
        "retention.bytes",
        Long,
        "-1",
        Valid::Any,
        &[same("log.retention.bytes")],
        "Bytes that a partition keeps before its oldest segments are deleted; -1 for no bound.",
    ),
    define(
        "retention.ms",
        Long,
        "604800000",
        Valid::AtLeast(-1),
        &[
            same("log.retention.ms"),
            Synonym { name: "log.retention.minutes", scale: MS_PER_MINUTE },
            Synonym { name: "log.retention.hours", scale: MS_PER_HOUR },
        ],
        "Milliseconds that a partition keeps records before their segments are deleted; -1 for no \
         bound.",
    ),
    define(
        "segment.bytes",
        Int,
        "1073741824",
        Valid::AtLeast(14),
        &[same("log.segment.bytes")],
        "Bytes of a segment file before the next one is begun. Also the largest batch that fits.",
    ),
    define(
        "segment.index.bytes",
        Int,
        "10485760",
        Valid::AtLeast(4),
        &[same("log.index.size.max.bytes")],
        "Bytes of a segment's offset index before the next segment is begun.",
    ),
    define(
        "segment.jitter.ms",
        Long,
        "0",
        Valid::AtLeast(0),
        &[
            same("log.roll.jitter.ms"),
            Synonym { name: "log.roll.jitter.hours", scale: MS_PER_HOUR },
        ],
        "Accepted, but has no effect.",
    ),
    define(
        "segment.ms",
        Long,
        "604800000",
        Valid::AtLeast(1),
        &[same("log.roll.ms"), Synonym { name: "log.roll.hours", scale: MS_PER_HOUR }],
        "Milliseconds before a segment that has records is closed, full or not, so that retention \
         and compaction can work on it.",
    ),
    define(
        "unclean.leader.election.enable",
        Boolean,
        "false",
        Valid::Any,
        &[same("unclean.leader.election.enable")],
        "Whether a replica that lacks committed records may lead when no other replica is available. Loses \
         data.",
    )
        .local(),
    define(
        "write.caching",
        Boolean,
        "false",
        Valid::Any,
        &[same("write.caching")],
        "Whether acks=all is acknowledged from the page cache, before fsync. This is faster, but a power loss on all replicas at once loses acknowledged records. Transaction markers and internal topics are always synced.",
    )
        .local(),
];
