//! Purlin: a Kafka-class replicated log in one binary.
//!
//! This crate is the public API: a list of names from the workspace's members, which promise none
//! of their own. A program that needs only [`client`] builds faster with `purlin-client`.
//! `docs/contributing/ARCHITECTURE.md` walks through a produce and a fetch.

#![warn(missing_docs)]

pub mod limits;

pub use purlin_base::plot;
pub use purlin_bench::bench;
pub use purlin_cli::cli;
pub use purlin_client::{protocol, types};
pub use purlin_replication::replica;

/// A native Kafka client: producer with or without transactions, consumer alone or in a group, share
/// consumer, admin.
/// The commands, `bench` and `torture` stand on it; it speaks to any Kafka broker. `docs/examples` has a
/// program for each.
pub mod client {
    pub use purlin_client::{
        Address, Admin, Cluster, ClusterOptions, Consumer, ConsumerOptions, Error, GroupConsumer,
        GroupOffsets, GroupOptions, Producer, ProducerOptions, ProducerRecord, Security,
        ShareConsumer, ShareOptions, ShareRecord, StartAt, TransactionError, TransactionOptions,
        TransactionalProducer, address, admin, cluster, connection, consumer, error, group,
        partitioner, producer, share,
    };
}

/// Settings of a node: flags, then `PURLIN_*` environment, then a TOML or properties file, then
/// what is saved in the data directory.
pub mod config {
    pub use purlin_net::config::{
        ADMIN_ADDRESS_DEFAULT, BrokerConfig, Error, HostPort, KAFKA_ADDRESS_DEFAULT,
        KEPT_SETTINGS_FILE, KnownBrokerKeys, NODE_ID_DEFAULT, NodeConfig, NodeFlags,
        RPC_ADDRESS_DEFAULT, StartMode,
    };
}

/// The group and transaction coordinators.
pub mod coordinator {
    pub use purlin_coordinator::coordinator::{
        Caller, Committed, Coordinators, Error, FetchOffsets, OFFSETS_TOPIC, OffsetsTopic, Request,
        Response, Settings,
    };

    /// The rules of consumer groups and committed offsets, for one shard: one partition of
    /// `__consumer_offsets`.
    pub mod group {
        pub use purlin_coordinator::coordinator::group::{
            Call, Caller, Effects, FetchOffsets, GroupConfig, Groups, Now, Request, Response,
            Ticket, Topic, Topics, TopicsChange, WhoseOffset, record,
        };
    }

    /// The transaction state machine for one partition of `__transaction_state` (KIP-98, KIP-360,
    /// KIP-890).
    pub mod txn {
        pub use purlin_coordinator::coordinator::txn::record;
    }
}

/// The only door to the world: clock, randomness, tasks, shutdown, disk; and memory that is used again.
pub mod env {
    pub use purlin_base::env::{
        buffers, chores, clock, disk, disk_memory, lock, page_cache, rng, shutdown,
    };

    /// How many files and connections the process may have open.
    pub mod descriptors {
        pub use purlin_base::env::descriptors::raise_limit;
    }

    /// Free memory that the allocator holds on to.
    pub mod memory {
        pub use purlin_base::env::memory::give_back;
    }

    /// Starting tasks whose panics are caught, counted and logged, never spread.
    pub mod spawn {
        pub use purlin_base::env::spawn::{
            blocking, count_panic, in_parallel, panics_caught, spawn, thread,
        };
    }

    /// What processes and the machine have taken so far, as the kernel counts it in `/proc`.
    pub mod usage {
        pub use purlin_base::env::usage::{Machine, Usage, free_memory_bytes, of, of_machine};
    }
}

/// The client port: Kafka's protocol over TCP or TLS.
pub mod kafka {
    pub use purlin_broker::kafka::{Context, Metrics, serve};
}

/// One partition's bytes: segments, indexes, recovery, retention.
pub mod log {
    pub use purlin_storage::log::{
        AbortedTransaction, ActiveProducer, AheadPlan, AppendError, Appended, CheckpointJob,
        Damage, DamageKind, Error, FlushJob, Integrity, Log, LogConfig, OpenHints, Origin, Piece,
        Quarantined, ReadPlan, Reason, RecordError, RecoveryReport, Redundancy, Removed, Shared,
        SharedBounds, TimestampedOffset, dump, flush, read_small, remove_dir, replace_small,
    };

    /// Small text files, in Kafka's formats.
    pub mod checkpoint {
        pub use purlin_storage::log::checkpoint::{
            CLEAN_SHUTDOWN, COMPACTED, HIGH_WATERMARK, LOG_START, META_PROPERTIES, MetaProperties,
            PARTITION_METADATA, RECOVERY_POINT, read_offsets, read_topic_id, take_clean_shutdown,
            write_clean_shutdown, write_offsets,
        };
    }

    /// Compaction: of every key the last record stays, at its own offset.
    pub mod compact {
        pub use purlin_storage::log::compact::{
            Allowance, CompactTarget, Compacted, Dirtiness, compact,
        };
    }
}

/// The replicated metadata: a Raft group, its state machine, and the image that others read.
pub mod metadata {
    pub use purlin_metadata::metadata::{
        Admission, Admitted, Answer, Command, ControllerOptions, Delta, Error, Handle, Heartbeat,
        HeartbeatAnswer, Image, MetadataOptions, NoPeers, Peers, Quorum, QuorumReplica, RaftCall,
        RaftTiming, Response, SnapshotOptions, StartAs, Status, Subscription, admission_answer,
        admission_call, describe_entry, describe_file, liveness, start,
    };

    /// The controller: what the leader of the Raft group does besides committing entries.
    pub mod controller {
        pub use purlin_metadata::metadata::controller::{
            Admission, Admitted, Heartbeat, HeartbeatAnswer, Quorum, QuorumReplica,
            admission_answer, admission_call,
        };
    }

    /// The metadata state machine: `apply` and what it decides.
    pub mod state {
        pub use purlin_metadata::metadata::state::{
            AdmitNode, AllocateProducerIds, AlterConfigs, AlterPartitions, AlterReassignments,
            Broker, ChangeFencing, Command, ConfigAlteration, ConfigChange, ConfigMap, ConfigOp,
            ConfigOpKind, CreatePartitions, CreateTopics, CreatedTopic, DeleteTopics, DeletedTopic,
            Delta, ElectLeaders, ElectionKind, ElectionResult, Endpoint, FencingChange, IsrChange,
            LeaderRecoveryState, MorePartitions, NewTopic, Node, Partition, ProducerIdBlock,
            Reassignment, Refusal, RefusalKind, RegisterBroker, ReplicasFailed, Response, State,
            Topic, TopicChange, TopicResult, TopicSelector, UnregisterBroker, UpdateFeatures,
            apply, codec, record,
        };

        /// The command that advances log starts, compaction horizons (decision 050) and remote tiers
        /// (decision 080). It is stored in the Raft log, so the order of fields is a format.
        pub mod bounds {
            pub use purlin_metadata::metadata::state::bounds::{AdvanceBounds, advance};
        }

        /// Topic, broker, group and client metrics configs: their definitions, their checks, and the value that counts.
        pub mod configs {
            pub use purlin_metadata::metadata::state::configs::{
                BROKER_CONFIGS, ConfigDef, ConfigEntry, ConfigKind, ConfigLayers, ConfigResource,
                ConfigSource, ConfigSynonymValue, DRAIN, Dynamic, SharedConfig, StaticConfigs,
                Synonym, TOPIC_CONFIGS, TopicConfig, VERSION, Valid,
            };
        }

        /// Plans: which commands bring the cluster to a wanted shape. They only read; the controller or a
        /// tool proposes what comes out.
        pub mod plan {
            pub use purlin_metadata::metadata::state::plan::{
                Layout, LayoutBroker, LayoutPartition, plan_preferred_leaders, plan_removal,
                plan_replication_factor,
            };
        }

        /// Recovery elections: choosing a leader by comparing logs once the ISR is empty (decision 010).
        pub mod recovery {
            pub use purlin_metadata::metadata::state::recovery::{
                ElectRecovered, LogReports, Recovery, Risk, RiskyElection, elect,
            };
        }
    }
}

/// A process of the cluster: start, lifecycle, reconciliation, admin port.
pub mod node {
    pub use purlin_server::node::{
        Error, RunningNode, Signals, check_settings, holds_node, load_config, run, start,
    };
    #[doc(hidden)]
    pub use purlin_server::node::{fuzz, simulated};
}

/// The shell around one partition: its log, its replica state, its waiters.
pub mod partition {
    pub use purlin_replication::partition::{
        Acks, Appended, Assignment, Checkpoint, Error, FetchPosition, FollowError, Isolation,
        LeaderAnswer, ListedOffset, LogSummary, Notices, OffsetSpec, Offsets, OpenOptions,
        Partition, ReadAnswer, ReadRequest, Records, ReplicaAnswer, ReplicaFetch, ReplicaRecords,
        Table, Took, WatchGuard, fetcher, serve,
    };
}

/// Node-to-node calls over tarpc.
pub mod rpc {
    #[doc(hidden)]
    pub use purlin_net::rpc::fuzzing;
    pub use purlin_net::rpc::{
        Alive, BulkPeer, Caller, Class, ControlHandler, ControlPeer, Declined, Disconnected, Error,
        Handlers, Identity, Own, Payload, Pool, RaftHandler, RaftPeer, ReplicaHandler, Server,
        admit, frame, handshake, identify, replica,
    };
}

/// Jepsen-style failure tests: a cluster, clients, faults, and a judgement on what the clients saw.
pub mod torture {
    pub use purlin_torture::torture::{
        Anomaly, Bounds, Error, FaultKind, FileSystem, Finding, Options, Own, SiteError, Target,
        Verdict, Who, Workload, disk, history, network, report, run,
    };

    /// Judges a history.
    pub mod check {
        pub use purlin_torture::torture::check::{
            Anomaly, Bounds, Finding, Totals, Verdict, check,
        };
    }
}
