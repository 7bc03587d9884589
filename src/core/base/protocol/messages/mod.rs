//! The requests and responses, one module for each API, named as in Apache Kafka's schemas.
//!
//! [`SERVED`] lists the APIs that have a module here: what can be decoded, and what is
//! advertised.

pub mod add_offsets_to_txn;
pub mod add_partitions_to_txn;
pub mod alter_client_quotas;
pub mod alter_configs;
pub mod alter_partition_reassignments;
pub mod alter_replica_log_dirs;
pub mod alter_share_group_offsets;
pub mod alter_user_scram_credentials;
pub mod api_versions;
pub mod consumer_group_describe;
pub mod consumer_group_heartbeat;
pub mod create_acls;
pub mod create_partitions;
pub mod create_topics;
pub mod delegation_tokens;
pub mod delete_acls;
pub mod delete_groups;
pub mod delete_records;
pub mod delete_share_group_offsets;
pub mod delete_topics;
pub mod describe_acls;
pub mod describe_client_quotas;
pub mod describe_cluster;
pub mod describe_configs;
pub mod describe_groups;
pub mod describe_log_dirs;
pub mod describe_producers;
pub mod describe_quorum;
pub mod describe_share_group_offsets;
pub mod describe_topic_partitions;
pub mod describe_transactions;
pub mod describe_user_scram_credentials;
pub mod elect_leaders;
pub mod end_txn;
pub mod fetch;
pub mod find_coordinator;
pub mod heartbeat;
pub mod incremental_alter_configs;
pub mod init_producer_id;
pub mod join_group;
pub mod leave_group;
pub mod list_config_resources;
pub mod list_groups;
pub mod list_offsets;
pub mod list_partition_reassignments;
pub mod list_transactions;
pub mod metadata;
pub mod offset_commit;
pub mod offset_delete;
pub mod offset_fetch;
pub mod offset_for_leader_epoch;
pub mod produce;
pub mod sasl_authenticate;
pub mod sasl_handshake;
pub mod share_acknowledge;
pub mod share_fetch;
pub mod share_group_describe;
pub mod share_group_heartbeat;
pub mod streams_group_describe;
pub mod streams_group_heartbeat;
pub mod streams_group_topology_description_update;
pub mod sync_group;
pub mod txn_offset_commit;
pub mod unregister_broker;
pub mod update_features;
pub mod write_txn_markers;

use super::ApiKey;
use super::schema::Request;
use std::ops::RangeInclusive;

/// An API that is served.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServedApi {
    /// The API.
    pub key: ApiKey,
    /// The versions that can be decoded.
    pub versions: RangeInclusive<i16>,
    /// The lowest version that ApiVersions names. It is the lowest that can be decoded, except for
    /// Produce: see [`SERVED`].
    pub advertised_min: i16,
    /// The first flexible version; `i16::MAX` if there is none.
    pub flexible_from: i16,
}

const fn api<R: Request>() -> ServedApi {
    let versions = R::VERSIONS;
    let advertised_min = *versions.start();
    ServedApi { key: R::KEY, versions, advertised_min, flexible_from: R::FLEXIBLE_FROM }
}

/// Every API that is served.
///
/// Produce is advertised from version 0, though 3 is the lowest that is served: librdkafka before
/// 2.11.1 looks for exact old versions there, and without them silently gives up compression
/// (KAFKA-18659).
pub static SERVED: &[ServedApi] = &[
    ServedApi { advertised_min: 0, ..api::<produce::ProduceRequest>() },
    api::<fetch::FetchRequest>(),
    api::<list_offsets::ListOffsetsRequest>(),
    api::<metadata::MetadataRequest>(),
    api::<offset_commit::OffsetCommitRequest>(),
    api::<offset_fetch::OffsetFetchRequest>(),
    api::<find_coordinator::FindCoordinatorRequest>(),
    api::<join_group::JoinGroupRequest>(),
    api::<heartbeat::HeartbeatRequest>(),
    api::<leave_group::LeaveGroupRequest>(),
    api::<sync_group::SyncGroupRequest>(),
    api::<describe_groups::DescribeGroupsRequest>(),
    api::<list_groups::ListGroupsRequest>(),
    api::<api_versions::ApiVersionsRequest>(),
    api::<create_topics::CreateTopicsRequest>(),
    api::<delete_topics::DeleteTopicsRequest>(),
    api::<delete_records::DeleteRecordsRequest>(),
    api::<init_producer_id::InitProducerIdRequest>(),
    api::<offset_for_leader_epoch::OffsetForLeaderEpochRequest>(),
    api::<describe_configs::DescribeConfigsRequest>(),
    api::<alter_configs::AlterConfigsRequest>(),
    api::<alter_replica_log_dirs::AlterReplicaLogDirsRequest>(),
    api::<describe_log_dirs::DescribeLogDirsRequest>(),
    api::<create_partitions::CreatePartitionsRequest>(),
    api::<delete_groups::DeleteGroupsRequest>(),
    api::<elect_leaders::ElectLeadersRequest>(),
    api::<incremental_alter_configs::IncrementalAlterConfigsRequest>(),
    api::<alter_partition_reassignments::AlterPartitionReassignmentsRequest>(),
    api::<list_partition_reassignments::ListPartitionReassignmentsRequest>(),
    api::<offset_delete::OffsetDeleteRequest>(),
    api::<describe_quorum::DescribeQuorumRequest>(),
    api::<update_features::UpdateFeaturesRequest>(),
    api::<describe_cluster::DescribeClusterRequest>(),
    api::<describe_producers::DescribeProducersRequest>(),
    api::<unregister_broker::UnregisterBrokerRequest>(),
    api::<consumer_group_heartbeat::ConsumerGroupHeartbeatRequest>(),
    api::<consumer_group_describe::ConsumerGroupDescribeRequest>(),
    api::<list_config_resources::ListConfigResourcesRequest>(),
    api::<describe_topic_partitions::DescribeTopicPartitionsRequest>(),
    api::<add_partitions_to_txn::AddPartitionsToTxnRequest>(),
    api::<add_offsets_to_txn::AddOffsetsToTxnRequest>(),
    api::<end_txn::EndTxnRequest>(),
    api::<write_txn_markers::WriteTxnMarkersRequest>(),
    api::<txn_offset_commit::TxnOffsetCommitRequest>(),
    api::<describe_acls::DescribeAclsRequest>(),
    api::<create_acls::CreateAclsRequest>(),
    api::<delete_acls::DeleteAclsRequest>(),
    api::<describe_client_quotas::DescribeClientQuotasRequest>(),
    api::<alter_client_quotas::AlterClientQuotasRequest>(),
    api::<describe_user_scram_credentials::DescribeUserScramCredentialsRequest>(),
    api::<alter_user_scram_credentials::AlterUserScramCredentialsRequest>(),
    api::<describe_transactions::DescribeTransactionsRequest>(),
    api::<list_transactions::ListTransactionsRequest>(),
    api::<sasl_handshake::SaslHandshakeRequest>(),
    api::<sasl_authenticate::SaslAuthenticateRequest>(),
    api::<delegation_tokens::CreateDelegationTokenRequest>(),
    api::<delegation_tokens::RenewDelegationTokenRequest>(),
    api::<delegation_tokens::ExpireDelegationTokenRequest>(),
    api::<delegation_tokens::DescribeDelegationTokenRequest>(),
    api::<share_group_heartbeat::ShareGroupHeartbeatRequest>(),
    api::<share_group_describe::ShareGroupDescribeRequest>(),
    api::<share_fetch::ShareFetchRequest>(),
    api::<share_acknowledge::ShareAcknowledgeRequest>(),
    api::<describe_share_group_offsets::DescribeShareGroupOffsetsRequest>(),
    api::<alter_share_group_offsets::AlterShareGroupOffsetsRequest>(),
    api::<delete_share_group_offsets::DeleteShareGroupOffsetsRequest>(),
    api::<streams_group_heartbeat::StreamsGroupHeartbeatRequest>(),
    api::<streams_group_describe::StreamsGroupDescribeRequest>(),
    api::<streams_group_topology_description_update::StreamsGroupTopologyDescriptionUpdateRequest>(
    ),
];

/// The served API with this key.
#[must_use]
pub fn served(key: ApiKey) -> Option<&'static ServedApi> {
    SERVED.iter().find(|api| api.key == key)
}
