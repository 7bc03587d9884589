//! The metadata version that introduced each config key.
//!
//! Some config commands in the Raft log are validated when they are applied, and so again at every
//! replay. A replay must refuse each key that did not exist yet when the command was first applied.
//! These tables therefore never change.

use crate::state::configs::ConfigResource;
use purlin_base::types::version::MetadataVersion;
use purlin_settings::broker::names as broker;
use purlin_settings::topic::names as topic;

/// The metadata version that introduced a key. Keys of the latest version are not listed, because
/// their definitions in the settings table give the version as `since`.
pub(super) fn first_version(resource: &ConfigResource, name: &str) -> MetadataVersion {
    MetadataVersion(match resource {
        ConfigResource::Topic(_) => first_version_of_topic_key(name),
        ConfigResource::Broker(_) | ConfigResource::BrokerDefault => {
            first_version_of_broker_key(name)
        }
    })
}

fn first_version_of_topic_key(name: &str) -> i16 {
    match name {
        topic::RESTORE => 4,
        topic::DEAD_LETTER_TOPIC_FLAG
        | topic::INTERNAL_SEGMENT_BYTES
        | topic::MAX_DECOMPRESSED_MESSAGE_BYTES
        | topic::REMOTE_COPY_LAG_BYTES
        | topic::REMOTE_COPY_LAG_MS => 5,
        topic::CONFLUENT_KEY_SCHEMA_VALIDATION
        | topic::CONFLUENT_KEY_SUBJECT_NAME_STRATEGY
        | topic::CONFLUENT_VALUE_SCHEMA_VALIDATION
        | topic::CONFLUENT_VALUE_SUBJECT_NAME_STRATEGY
        | topic::REMOTE_DELETE_ATTACHED
        | topic::RESTORED_FROM
        | topic::SCHEMA_VALIDATION_MODE => 8,
        topic::REMOTE_SNAPSHOT_ENABLE => 9,
        topic::FORMER_PARTITIONS => 10,
        topic::DELETION_PROTECTION | topic::FORMER_ENDS => 11,
        _ => 1,
    }
}

fn first_version_of_broker_key(name: &str) -> i16 {
    match name {
        broker::DISK_TIMEOUT_MS => 3,
        broker::REBALANCE_AUTO_ENABLE => 4,
        broker::LOG_REMOTE_COPY_LAG_BYTES
        | broker::LOG_REMOTE_COPY_LAG_MS
        | broker::MAX_DECOMPRESSED_MESSAGE_BYTES => 5,
        broker::DEAD_LETTER_CREATE
        | broker::DEAD_LETTER_PREFIX
        | broker::ADVERTISED_PROXY_ENABLE
        | broker::AUDIT_BYTES_PER_SECOND
        | broker::AUDIT_INTERVAL_MS
        | broker::MAINTENANCE
        | broker::PUBLISHED_DEFAULTS
        | broker::PUBLISHED_REMOTE_URL
        | broker::PUBLISHED_REMOTE_URL_INHERITED
        | broker::REBALANCE_DISK_CAPACITY_BYTES
        | broker::REBALANCE_DISK_THRESHOLD_PERCENT
        | broker::REBALANCE_NODE_TIMEOUT_MS
        | broker::REMOTE_SWEEP_INTERVAL_MS
        | broker::REMOTE_UPLOAD_INTERVAL_MS
        | broker::REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND
        | broker::REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND => 8,
        broker::ADVERTISED_LISTENERS
        | broker::ELECTION_WAIT_MS
        | broker::PUBLISHED_CONDITION
        | broker::REMOTE_DELETE_GRACE_MS
        | broker::RETAINED_DEFAULTS => 9,
        broker::HTTP_ALLOWED_ORIGINS
        | broker::HTTP_IDEMPOTENCY_MS
        | broker::HTTP_MAX_CONNECTIONS => 10,
        broker::BACKGROUND_THREADS
        | broker::CORDONED_LOG_DIRS
        | broker::FOLLOWER_FETCH_LAST_TIERED_OFFSET_ENABLE
        | broker::GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS
        | broker::GROUP_CONSUMER_ASSIGNOR_OFFLOAD_ENABLE
        | broker::GROUP_COORDINATOR_CACHED_BUFFER_MAX_BYTES
        | broker::GROUP_SHARE_ASSIGNMENT_INTERVAL_MS
        | broker::GROUP_SHARE_ASSIGNOR_OFFLOAD_ENABLE
        | broker::GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS
        | broker::GROUP_STREAMS_ASSIGNOR_OFFLOAD_ENABLE
        | broker::LOG_CLEANER_IO_BUFFER_LOAD_FACTOR
        | broker::LOG_CLEANER_IO_BUFFER_SIZE
        | broker::MAX_CONNECTION_CREATION_RATE
        | broker::MAX_CONNECTIONS_PER_IP_OVERRIDES
        | broker::NUM_IO_THREADS
        | broker::NUM_NETWORK_THREADS
        | broker::ACL_GROUPS_ENABLE
        | broker::HTTP_ADVERTISED_URL
        | broker::HTTP_CONFLUENT_BYTES_ENABLE
        | broker::REBALANCE_SOFT_PINS_ENABLE
        | broker::REMOTE_FETCH_MAX_WAIT_MS
        | broker::REMOTE_LIST_OFFSETS_REQUEST_TIMEOUT_MS
        | broker::REMOTE_LOG_INDEX_FILE_CACHE_TOTAL_SIZE_BYTES
        | broker::REMOTE_LOG_MANAGER_COPIER_THREAD_POOL_SIZE
        | broker::REMOTE_LOG_MANAGER_EXPIRATION_THREAD_POOL_SIZE
        | broker::REMOTE_LOG_MANAGER_FOLLOWER_THREAD_POOL_SIZE
        | broker::REMOTE_LOG_READER_THREADS
        | broker::REPLICA_ALTER_LOG_DIRS_IO_MAX_BYTES_PER_SECOND
        | broker::SHARE_COORDINATOR_CACHED_BUFFER_MAX_BYTES => 11,
        _ => 1,
    }
}
