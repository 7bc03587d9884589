//! The table of topic configs: those of Kafka 4.x, and Purlin's own.
//!
//! As in Kafka, a config with a broker synonym takes its default from that broker setting.
//!
//! `define` takes a config's name, type, default, valid values and help text. `inherit` takes a
//! name and a help text, and copies the rest from a broker setting. Two marks concern mirrors,
//! which copy a topic to another cluster. Each cluster has its own value of a `local` config, and a
//! mirror always sets a `pinned` config on its copy.

use super::ConfigKind::{Boolean, Int, List, Long, String as Text};
use super::Synonym;
use super::ValidValues::{Any, AtLeast, OneOf, PartitionRates, ThrottledReplicas};
use super::broker::{self}; // The module alone, without the function of that name.
use super::row::setting::{FROM_0, FROM_1, NEVER, Visibility, define, inherit};
use purlin_base::types::former_ends::ENDS_CONFIG;
use purlin_base::types::idempotency::GROWTH_CONFIG;
use purlin_base::types::pauses::PAUSES_CONFIG;
use purlin_base::types::restore::{LINEAGE_CONFIG, RESTORE_CONFIG};
use purlin_base::types::version::Feature;

/// A broker setting in milliseconds that gives a topic config its default.
const fn ms(name: &'static str) -> Synonym {
    Synonym { name, scale: 1 }
}

const fn minutes(name: &'static str) -> Synonym {
    Synonym { name, scale: 60_000 }
}

const fn hours(name: &'static str) -> Synonym {
    Synonym { name, scale: 3_600_000 }
}

/// The ways to name a record's subject in the schema registry: by topic, by record type, and by
/// both. Each has three spellings.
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

super::table::table! {
    CLEANUP_POLICY: Topic<Vec<String>> = inherit("cleanup.policy", broker::LOG_CLEANUP_POLICY.row,
        "What happens to old segments: 'delete' drops them by age and size, 'compact' keeps the \
         last record of every key; both may be given.");
    COMPRESSION_GZIP_LEVEL: Topic<i32> = inherit("compression.gzip.level", broker::COMPRESSION_GZIP_LEVEL.row,
        "The level used when the leader recompresses a batch with gzip.");
    COMPRESSION_LZ4_LEVEL: Topic<i32> = inherit("compression.lz4.level", broker::COMPRESSION_LZ4_LEVEL.row,
        "Accepted, without effect: lz4 always uses its fast mode.");
    COMPRESSION_TYPE: Topic<String> = inherit("compression.type", broker::COMPRESSION_TYPE.row,
        "The codec of stored batches. The leader recompresses batches that arrive in another; \
         'producer' stores them as sent.")
        .pinned();
    COMPRESSION_ZSTD_LEVEL: Topic<i32> = inherit("compression.zstd.level", broker::COMPRESSION_ZSTD_LEVEL.row,
        "The level used when the leader recompresses a batch with zstd.");
    CONFLUENT_KEY_SCHEMA_VALIDATION: Topic<bool> = define("confluent.key.schema.validation", Boolean, Some("false"), Any,
        "Reject records whose key does not name a schema that is registered under its subject.")
        .listed(Visibility::WhereSet);
    CONFLUENT_KEY_SUBJECT_NAME_STRATEGY: Topic<String> = define("confluent.key.subject.name.strategy", Text, Some("TopicNameStrategy"), OneOf(SUBJECT_STRATEGIES),
        "How the subject of a key's schema is named.")
        .listed(Visibility::WhereSet);
    CONFLUENT_VALUE_SCHEMA_VALIDATION: Topic<bool> = define("confluent.value.schema.validation", Boolean, Some("false"), Any,
        "Reject records whose value does not name a schema that is registered under its subject.")
        .listed(Visibility::WhereSet);
    CONFLUENT_VALUE_SUBJECT_NAME_STRATEGY: Topic<String> = define("confluent.value.subject.name.strategy", Text, Some("TopicNameStrategy"), OneOf(SUBJECT_STRATEGIES),
        "How the subject of a value's schema is named.")
        .listed(Visibility::WhereSet);
    DELETE_RETENTION_MS: Topic<i64> = inherit("delete.retention.ms", broker::LOG_CLEANER_DELETE_RETENTION_MS.row,
        "How long a compacted topic keeps tombstones, in milliseconds, so that readers get to see \
         them.");
    DEAD_LETTER_TOPIC_FLAG: Topic<bool> = define("errors.deadletterqueue.group.enable", Boolean, Some("false"), Any,
        "Whether share groups may write dead letters to this topic.");
    FILE_DELETE_DELAY_MS: Topic<i64> = inherit("file.delete.delay.ms", broker::LOG_SEGMENT_DELETE_DELAY_MS.row,
        "Accepted, but has no effect: readers finish with files that are removed at once.");
    FLUSH_MESSAGES: Topic<i64> = inherit("flush.messages", broker::LOG_FLUSH_INTERVAL_MESSAGES.row,
        "Accepted, but has no effect. What is acknowledged with acks=all is synced first, unless \
         write.caching is on.")
        .local();
    FLUSH_MS: Topic<i64> = define("flush.ms", Long, Some(NEVER), FROM_0,
        "Accepted, but has no effect. What is acknowledged with acks=all is synced first, unless \
         write.caching is on.")
        .synonyms(&[ms(broker::LOG_FLUSH_INTERVAL_MS.name), ms(broker::LOG_FLUSH_SCHEDULER_INTERVAL_MS.name)]).local();
    FOLLOWER_REPLICATION_THROTTLED_REPLICAS: Topic<Vec<String>> = define("follower.replication.throttled.replicas", List, Some(""), ThrottledReplicas,
        "Replicas, as PARTITION:BROKER or *, that follower.replication.throttled.rate slows. While any topic lists some, it slows no others.")
        .local();
    INDEX_INTERVAL_BYTES: Topic<i32> = inherit("index.interval.bytes", broker::LOG_INDEX_INTERVAL_BYTES.row,
        "Bytes of records between two entries of a segment's offset index.");
    INTERNAL_SEGMENT_BYTES: Topic<Option<i32>> = define("internal.segment.bytes", Int, None, AtLeast(14),
        "Overrides segment.bytes.")
        .listed(Visibility::Internal);
    LEADER_REPLICATION_THROTTLED_REPLICAS: Topic<Vec<String>> = define("leader.replication.throttled.replicas", List, Some(""), ThrottledReplicas,
        "Replicas, as PARTITION:BROKER or *, that follower.replication.throttled.rate slows. While any topic lists some, it slows no others.")
        .local();
    LOCAL_RETENTION_BYTES: Topic<i64> = inherit("local.retention.bytes", broker::LOG_LOCAL_RETENTION_BYTES.row,
        "Bytes that a tiered partition keeps on local disks; -2 follows retention.bytes.")
        .local();
    LOCAL_RETENTION_MS: Topic<i64> = inherit("local.retention.ms", broker::LOG_LOCAL_RETENTION_MS.row,
        "Milliseconds that a tiered partition keeps records on local disks; -2 follows retention.ms.")
        .local();
    MAX_COMPACTION_LAG_MS: Topic<i64> = inherit("max.compaction.lag.ms", broker::LOG_CLEANER_MAX_COMPACTION_LAG_MS.row,
        "The longest that a record may stay uncompacted, in milliseconds.");
    MAX_DECOMPRESSED_MESSAGE_BYTES: Topic<i32> = inherit("max.decompressed.message.bytes", broker::MAX_DECOMPRESSED_MESSAGE_BYTES.row,
        "The largest record that a compressed batch may hold, in decompressed bytes. Checked on \
         produce.");
    MAX_MESSAGE_BYTES: Topic<i32> = inherit("max.message.bytes", broker::MESSAGE_MAX_BYTES.row,
        "Bytes of the largest record batch, as stored.")
        .pinned();
    MESSAGE_TIMESTAMP_AFTER_MAX_MS: Topic<i64> = inherit("message.timestamp.after.max.ms", broker::LOG_MESSAGE_TIMESTAMP_AFTER_MAX_MS.row,
        "How far a record's own timestamp may lie after the broker's clock, in milliseconds. \
         Records that lie further off are refused.")
        .pinned();
    MESSAGE_TIMESTAMP_BEFORE_MAX_MS: Topic<i64> = inherit("message.timestamp.before.max.ms", broker::LOG_MESSAGE_TIMESTAMP_BEFORE_MAX_MS.row,
        "How far a record's own timestamp may lie before the broker's clock, in milliseconds. \
         Records that lie further off are refused.")
        .pinned();
    MESSAGE_TIMESTAMP_TYPE: Topic<String> = inherit("message.timestamp.type", broker::LOG_MESSAGE_TIMESTAMP_TYPE.row,
        "Whose clock a record's timestamp comes from: the producer's, or the broker's at the \
         append.");
    MIN_CLEANABLE_DIRTY_RATIO: Topic<f64> = inherit("min.cleanable.dirty.ratio", broker::LOG_CLEANER_MIN_CLEANABLE_RATIO.row,
        "How much of a compacted log has to be uncompacted before the next pass, as a fraction.");
    MIN_COMPACTION_LAG_MS: Topic<i64> = inherit("min.compaction.lag.ms", broker::LOG_CLEANER_MIN_COMPACTION_LAG_MS.row,
        "The shortest that a record stays uncompacted, in milliseconds.");
    MIN_INSYNC_REPLICAS: Topic<i32> = inherit("min.insync.replicas", broker::MIN_INSYNC_REPLICAS.row,
        "How many replicas have to be in sync for acks=all writes to be taken, and for the high \
         watermark to move. Where it is not set: 2 for partitions with 3 or more replicas, else 1.")
        .local();
    PREALLOCATE: Topic<bool> = inherit("preallocate", broker::LOG_PREALLOCATE.row,
        "Accepted, but has no effect.");
    DELETION_PROTECTION: Topic<bool> = define("purlin.deletion.protection", Boolean, Some("false"), Any,
        "Refuses to delete the topic or its records, and any change of configs by which it would keep fewer records.")
        .listed(Visibility::WhereSet).local();
    FORMER_ENDS: Topic<String> = define(ENDS_CONFIG, Text, Some(""), Any,
        "Where the topic's partitions ended before partitions were added.")
        .listed(Visibility::Internal).local();
    FORMER_PARTITIONS: Topic<String> = define(GROWTH_CONFIG, Text, Some(""), Any,
        "The topic's earlier partition counts, under which an HTTP write may have been stored.")
        .listed(Visibility::Internal).local();
    MOVE_THROTTLES: Topic<Vec<String>> = define("purlin.move.throttles", List, Some(""), PartitionRates,
        "Bytes a second for the new replicas of moving partitions, as PARTITION:RATE. An entry is deleted when its move ends.")
        .listed(Visibility::WhereSet).local().since(Feature::MoveThrottles);
    REMOTE_DELETE_ATTACHED: Topic<bool> = define("purlin.remote.delete.attached", Boolean, Some("false"), Any,
        "Whether retention also deletes the objects that a restore attached from another cluster.")
        .listed(Visibility::WhereSet).local();
    REMOTE_SNAPSHOT_ENABLE: Topic<bool> = define("purlin.remote.snapshot.enable", Boolean, Some("false"), Any,
        "Whether restore points include the topic although it is not tiered, as a compacted one cannot be.")
        .listed(Visibility::WhereSet).local();
    RESTORE: Topic<String> = define(RESTORE_CONFIG, Text, Some(""), Any,
        "Marks a topic that a restore is filling.")
        .listed(Visibility::Internal).local();
    RESTORED_FROM: Topic<String> = define(LINEAGE_CONFIG, Text, Some(""), Any,
        "The topics that this one was restored from.")
        .listed(Visibility::Internal).local();
    RETENTION_PAUSES: Topic<String> = define(PAUSES_CONFIG, Text, Some(""), Any,
        "The times that do not count towards the retention of the topic's records, such as those in a backup.")
        .listed(Visibility::Internal).local().since(Feature::RestoredRetention);
    SCHEMA_VALIDATION_MODE: Topic<String> = define("purlin.schema.validation.mode", Text, Some("id"), OneOf(&["id", "full"]),
        "What schema validation checks: the schema id, or also the payload.")
        .listed(Visibility::WhereSet);
    REMOTE_COPY_LAG_BYTES: Topic<i64> = inherit("remote.copy.lag.bytes", broker::LOG_REMOTE_COPY_LAG_BYTES.row,
        "Newer bytes after which a segment is uploaded, unless remote.copy.lag.ms is reached \
         first; 0 for no delay, -1 follows local.retention.bytes.")
        .local();
    REMOTE_COPY_LAG_MS: Topic<i64> = inherit("remote.copy.lag.ms", broker::LOG_REMOTE_COPY_LAG_MS.row,
        "Age at which a segment is uploaded, unless remote.copy.lag.bytes is reached first; 0 for \
         no delay, -1 follows local.retention.ms.")
        .local();
    REMOTE_LOG_COPY_DISABLE: Topic<bool> = define("remote.log.copy.disable", Boolean, Some("false"), Any,
        "Stops the uploads of a tiered topic. Its remote records stay readable.")
        .local();
    REMOTE_LOG_DELETE_ON_DISABLE: Topic<bool> = define("remote.log.delete.on.disable", Boolean, Some("false"), Any,
        "Allows turning off remote.storage.enable, which deletes the remote records.")
        .local();
    REMOTE_STORAGE_ENABLE: Topic<bool> = define("remote.storage.enable", Boolean, Some("false"), Any,
        "Whether the topic is tiered: its records are uploaded to purlin.remote.url.")
        .local();
    RETENTION_BYTES: Topic<i64> = inherit("retention.bytes", broker::LOG_RETENTION_BYTES.row,
        "Bytes that a partition keeps before its oldest segments are deleted; -1 for no bound.");
    RETENTION_MS: Topic<i64> = define("retention.ms", Long, Some("604800000"), AtLeast(-1),
        "Milliseconds that a partition keeps records before their segments are deleted; -1 for no \
         bound.")
        .synonyms(&[ms(broker::LOG_RETENTION_MS.name), minutes(broker::LOG_RETENTION_MINUTES.name), hours(broker::LOG_RETENTION_HOURS.name)]).special(-1, "unlimited");
    SEGMENT_BYTES: Topic<i32> = inherit("segment.bytes", broker::LOG_SEGMENT_BYTES.row,
        "Bytes of a segment file before the next one is begun. Also the largest batch that fits.");
    SEGMENT_INDEX_BYTES: Topic<i32> = inherit("segment.index.bytes", broker::LOG_INDEX_SIZE_MAX_BYTES.row,
        "Bytes of a segment's offset index before the next segment is begun.");
    SEGMENT_JITTER_MS: Topic<i64> = define("segment.jitter.ms", Long, Some("0"), FROM_0,
        "Accepted, but has no effect.")
        .synonyms(&[ms(broker::LOG_ROLL_JITTER_MS.name), hours(broker::LOG_ROLL_JITTER_HOURS.name)]);
    SEGMENT_MS: Topic<i64> = define("segment.ms", Long, Some("604800000"), FROM_1,
        "Milliseconds before a segment that has records is closed, full or not, so that retention \
         and compaction can work on it.")
        .synonyms(&[ms(broker::LOG_ROLL_MS.name), hours(broker::LOG_ROLL_HOURS.name)]);
    UNCLEAN_LEADER_ELECTION_ENABLE: Topic<bool> = inherit("unclean.leader.election.enable", broker::UNCLEAN_LEADER_ELECTION_ENABLE.row,
        "Whether a replica that lacks committed records may lead when no other replica is available. Loses \
         data.")
        .local();
    WRITE_CACHING: Topic<bool> = inherit("write.caching", broker::WRITE_CACHING.row,
        "Whether acks=all is acknowledged from the page cache, before fsync. This is faster, but a power loss on all replicas at once loses acknowledged records. Transaction markers and internal topics are always synced.")
        .local();
}
