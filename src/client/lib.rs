//! A native Kafka client.
//!
#![doc = include_str!("README.md")]

#[path = "mod.rs"]
mod client;
pub mod limits;

/// For Purlin's other crates. No part of the API.
#[doc(hidden)]
pub mod internal {
    pub use crate::client::*;
}

use purlin_base::env;
use purlin_security::security;

pub use crate::client::{
    Address, Admin, Cluster, ClusterOptions, Consumer, ConsumerOptions, Error, GroupConsumer,
    GroupOffsets, GroupOptions, Producer, ProducerOptions, ProducerRecord, Security, ShareConsumer,
    ShareOptions, ShareRecord, StartAt, TransactionError, TransactionOptions,
    TransactionalProducer, address, error, partitioner, producer, share,
};

/// Administration: topics, partitions, settings, groups, transactions, the cluster.
pub mod admin {
    pub use crate::client::admin::{
        Admin, ClusterBroker, ClusterInfo, ConfigChange, ConfigEntry, CreatedTopic, GroupInfo,
        GroupListing, GroupMember, Move, Moving, NewTopic, OpenTransaction, PartitionState,
        QuorumInfo, QuorumMember, ReplicaUsage, Resource, ShareOffset, TopicPartition,
        TransactionFilter, TransactionInfo, TransactionListing,
    };
}

/// The client's picture of the cluster: brokers, topics, leaders, and a connection to each.
pub mod cluster {
    pub use crate::client::cluster::{
        BrokerInfo, Cluster, ClusterOptions, PartitionInfo, Snapshot, TopicInfo,
    };
}

/// One connection to one broker: TLS, version negotiation, pipelining, order, time limits.
pub mod connection {
    pub use crate::client::connection::{Connection, ConnectionOptions, Pending};
}

/// Reading records of assigned partitions. Who assigns them is left open: the caller, or a group
/// (`client::group`).
pub mod consumer {
    pub use crate::client::consumer::{
        Batch, Consumer, ConsumerOptions, ConsumerRecord, Isolation, OffsetQuery, Progress,
        StartAt, list_offsets,
    };
}

/// Reading topics together with the other members of a group (KIP-848): the coordinator shares the
/// partitions out, and keeps how far each was read.
pub mod group {
    pub use crate::client::group::{Committed, GroupConsumer, GroupOptions, Membership, Next};
}

/// The Kafka wire: primitives, messages by API, record batches.
pub mod protocol {
    pub use purlin_base::protocol::{
        ApiKey, DecodeError, ErrorCode, Message, Reader, Request, RequestHeader, ResponseHeader,
        SERVED, ServedApi, Str, TaggedFields, Writer, header, primitives, sample,
    };

    /// The requests and responses, one module for each API, named as in Apache Kafka's schemas.
    pub mod messages {
        pub use purlin_base::protocol::messages::{
            SERVED, ServedApi, add_offsets_to_txn, add_partitions_to_txn, all_served,
            alter_client_quotas, alter_configs, alter_partition_reassignments,
            alter_replica_log_dirs, alter_share_group_offsets, alter_user_scram_credentials,
            consumer_group_describe, consumer_group_heartbeat, create_acls, create_partitions,
            create_topics, delete_acls, delete_records, delete_share_group_offsets, delete_topics,
            describe_acls, describe_client_quotas, describe_cluster, describe_configs,
            describe_groups, describe_log_dirs, describe_producers, describe_quorum,
            describe_share_group_offsets, describe_topic_partitions, describe_transactions,
            describe_user_scram_credentials, elect_leaders, end_txn, fetch, find_coordinator,
            heartbeat, incremental_alter_configs, init_producer_id, join_group, leave_group,
            list_config_resources, list_groups, list_offsets, list_partition_reassignments,
            list_transactions, metadata, offset_commit, offset_delete, offset_fetch,
            offset_for_leader_epoch, produce, sasl_authenticate, sasl_handshake, served,
            share_acknowledge, share_fetch, share_group_describe, share_group_heartbeat,
            sync_group, txn_offset_commit, unregister_broker, update_features, write_txn_markers,
        };

        /// ApiVersions: which APIs, versions and features the broker has. The first request of most clients.
        /// KIP-35, KIP-511 (client software), KIP-584 (features).
        pub mod api_versions {
            pub use purlin_base::protocol::messages::api_versions::{
                ApiVersion, ApiVersionsRequest, ApiVersionsResponse, FinalizedFeatureKey,
                SupportedFeatureKey,
            };
        }

        /// DeleteGroups: forgets groups without members, with their offsets (KIP-229).
        pub mod delete_groups {
            pub use purlin_base::protocol::messages::delete_groups::{
                DeleteGroupsRequest, DeleteGroupsResponse, DeletedGroup,
            };
        }
    }

    /// Record batches, format version 2 (KIP-98), as they travel and as they lie in segment files.
    pub mod records {
        pub use purlin_base::protocol::records::{
            BatchBuilder, BatchError, BatchHeader, BatchIter, Compression, ControlKind,
            ControlRecord, Header, RawRecord, RawRecords, Record, RecordMeta, Records,
            TimestampKind, codec, decode_records, pack_records, record_bytes, scan_records,
            unpack_records,
        };
    }

    /// The schema: how a message's fields map to bytes in each version.
    pub mod schema {
        pub use purlin_base::protocol::schema::{Layout, Message, Request, Wire, WireNullable};
    }
}

/// The vocabulary: ids, epochs, offsets and times as newtypes, and the invariant catalogue.
pub mod types {
    pub use purlin_base::types::{
        BrokerEpoch, ClusterId, DirectoryId, DurationMs, IncarnationId, LeaderEpoch, NameError,
        NodeId, Offset, PartitionEpoch, PartitionIndex, ProducerEpoch, ProducerId, Sequence,
        TimestampMs, TopicId, TopicName, TopicPartition, invariant, mutant, version,
    };
}
