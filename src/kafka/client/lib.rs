//! A native Kafka client.
//!
#![doc = include_str!("README.md")]

pub use purlin_client_core::{
    Address, Admin, Cluster, ClusterOptions, Consumer, ConsumerOptions, Error, GroupConsumer,
    GroupOffsets, GroupOptions, Producer, ProducerOptions, ProducerRecord, Security, ShareConsumer,
    ShareOptions, ShareRecord, StartAt, TransactionError, TransactionOptions,
    TransactionalProducer,
};

/// Addresses of brokers.
pub mod address {
    pub use purlin_client_core::address::{Address, AddressError};
}

/// Administration: topics, partitions, settings, groups, transactions, the cluster.
pub mod admin {
    pub use purlin_client_core::admin::{
        Admin, ClusterBroker, ClusterInfo, ConfigChange, ConfigEntry, CreatedTopic, GroupInfo,
        GroupListing, GroupMember, Move, Moving, NewTopic, OpenTransaction, PartitionState,
        QuorumInfo, QuorumMember, ReplicaUsage, Resource, ShareOffset, TopicPartition,
        TransactionFilter, TransactionInfo, TransactionListing,
    };
}

/// The client's picture of the cluster: brokers, topics and leaders.
pub mod cluster {
    pub use purlin_client_core::cluster::{
        BrokerInfo, Cluster, ClusterOptions, PartitionInfo, Snapshot, TopicInfo,
    };
}

/// Reading the records of partitions that the caller or a [`group`] assigns.
pub mod consumer {
    pub use purlin_client_core::consumer::{
        Batch, Consumer, ConsumerOptions, ConsumerRecord, Isolation, OffsetQuery, Progress, StartAt,
    };
}

/// Why a call failed.
pub mod error {
    pub use purlin_client_core::error::{Attempt, Error, Unread};
}

/// Reading topics together with the other members of a group (KIP-848): the coordinator assigns the
/// partitions, and stores their committed offsets.
pub mod group {
    pub use purlin_client_core::group::{Committed, GroupConsumer, GroupOptions, Membership, Next};
}

/// How a record's key chooses its partition.
pub mod partitioner {
    pub use purlin_client_core::partitioner::Partitioner;
}

/// Writing records, with or without transactions.
pub mod producer {
    pub use purlin_client_core::producer::{
        Acknowledged, Acks, Delivery, GroupOffsets, Producer, ProducerOptions, ProducerRecord,
        Totals, TransactionError, TransactionOptions, TransactionVersion, TransactionalProducer,
    };
}

/// The parts of Kafka's protocol that the client's calls take or return.
pub mod protocol {
    pub use purlin_base::protocol::ErrorCode;

    /// Headers, codecs and other properties of records.
    pub mod records {
        pub use purlin_base::protocol::records::{BatchError, Compression, Header, TimestampKind};
    }
}

/// Consuming a topic as a queue, in a share group (KIP-932).
pub mod share {
    pub use purlin_client_core::share::{
        AckKind, Acknowledgement, Commit, ShareConsumer, ShareOptions, ShareRecord,
    };
}

/// Ids, epochs, offsets and times as newtypes.
pub mod types {
    pub use purlin_base::types::{
        BrokerEpoch, ClusterId, DirectoryId, DurationMs, IncarnationId, LeaderEpoch, NameError,
        NodeId, Offset, PartitionEpoch, PartitionIndex, ProducerEpoch, ProducerId, Sequence,
        TimestampMs, TopicId, TopicName, TopicPartition,
    };
}
