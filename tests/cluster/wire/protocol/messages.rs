//! Every message, in every version, in both directions.

use super::debug_tree::{Tree, assert_same};
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages as theirs;
use kafka_protocol::protocol::{Decodable, Encodable, Message as TheirMessage};
use proptest::prelude::*;
use purlin_base::protocol::messages as ours;
use purlin_base::protocol::sample::Tape;
use purlin_base::protocol::{ApiKey, Message, Reader, Request, Writer};
use std::fmt::Debug;
use std::ops::RangeInclusive;

/// Checks one message of one version, ours through theirs and back.
fn check<O, T>(tape: &[u8], version: i16)
where
    O: Message + Debug + PartialEq,
    T: Decodable + Encodable + Debug,
{
    let message = O::sample(&mut Tape::new(tape), version);
    let bytes = encode(&message, version);
    assert_eq!(decode::<O>(&bytes, version), message, "version {version}, ours and back");

    let mut rest = bytes.clone();
    let seen = T::decode(&mut rest, version)
        .unwrap_or_else(|error| panic!("version {version}: {error:#} in {message:?}"));
    assert!(rest.is_empty(), "version {version}: {} bytes left of {message:?}", rest.len());
    assert_same(&Tree::of(&message), &Tree::of(&seen), &format!("v{version}"));

    let mut back = BytesMut::new();
    seen.encode(&mut back, version).expect("what was decoded can be encoded");
    assert_eq!(back.freeze(), bytes, "version {version} of {message:?}");
}

fn encode(message: &impl Message, version: i16) -> Bytes {
    let mut writer = Writer::new();
    message.encode(&mut writer, version);
    let length = writer.len();
    let bytes = writer.into_bytes();
    assert_eq!(length, bytes.len());
    bytes
}

fn decode<M: Message>(bytes: &Bytes, version: i16) -> M {
    let mut reader = Reader::new(bytes.clone());
    let message = M::decode(&mut reader, version).expect("what was encoded can be decoded");
    reader.finish().expect("nothing follows the message");
    message
}

/// The versions that both know.
fn shared_versions<O: Request, T: TheirMessage>() -> RangeInclusive<i16> {
    let theirs = T::VERSIONS;
    *O::VERSIONS.start().max(&theirs.min)..=*O::VERSIONS.end().min(&theirs.max)
}

macro_rules! every_api {
    ($($test:ident: $module:ident::$request:ident, $response:ident;)*) => {
        proptest! {
            #![proptest_config(crate::seed::proptest!(64))]
            $(#[test]
            fn $test(tape in proptest::collection::vec(any::<u8>(), 0..600)) {
                type Ours = ours::$module::$request;
                for version in shared_versions::<Ours, theirs::$request>() {
                    check::<Ours, theirs::$request>(&tape, version);
                    check::<<Ours as Request>::Response, theirs::$response>(&tape, version);
                }
            })*
        }

        /// The APIs and versions that the tests above cover.
        fn covered() -> Vec<(ApiKey, RangeInclusive<i16>)> {
            vec![$((
                ours::$module::$request::KEY,
                shared_versions::<ours::$module::$request, theirs::$request>(),
            ),)*]
        }
    };
}

every_api! {
    produce: produce::ProduceRequest, ProduceResponse;
    fetch: fetch::FetchRequest, FetchResponse;
    list_offsets: list_offsets::ListOffsetsRequest, ListOffsetsResponse;
    metadata: metadata::MetadataRequest, MetadataResponse;
    offset_commit: offset_commit::OffsetCommitRequest, OffsetCommitResponse;
    offset_fetch: offset_fetch::OffsetFetchRequest, OffsetFetchResponse;
    offset_delete: offset_delete::OffsetDeleteRequest, OffsetDeleteResponse;
    join_group: join_group::JoinGroupRequest, JoinGroupResponse;
    sync_group: sync_group::SyncGroupRequest, SyncGroupResponse;
    heartbeat: heartbeat::HeartbeatRequest, HeartbeatResponse;
    leave_group: leave_group::LeaveGroupRequest, LeaveGroupResponse;
    describe_groups: describe_groups::DescribeGroupsRequest, DescribeGroupsResponse;
    list_groups: list_groups::ListGroupsRequest, ListGroupsResponse;
    delete_groups: delete_groups::DeleteGroupsRequest, DeleteGroupsResponse;
    consumer_group_heartbeat:
        consumer_group_heartbeat::ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse;
    consumer_group_describe:
        consumer_group_describe::ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse;
    find_coordinator: find_coordinator::FindCoordinatorRequest, FindCoordinatorResponse;
    api_versions: api_versions::ApiVersionsRequest, ApiVersionsResponse;
    create_topics: create_topics::CreateTopicsRequest, CreateTopicsResponse;
    delete_topics: delete_topics::DeleteTopicsRequest, DeleteTopicsResponse;
    delete_records: delete_records::DeleteRecordsRequest, DeleteRecordsResponse;
    init_producer_id: init_producer_id::InitProducerIdRequest, InitProducerIdResponse;
    offset_for_leader_epoch:
        offset_for_leader_epoch::OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse;
    describe_configs: describe_configs::DescribeConfigsRequest, DescribeConfigsResponse;
    alter_configs: alter_configs::AlterConfigsRequest, AlterConfigsResponse;
    describe_log_dirs: describe_log_dirs::DescribeLogDirsRequest, DescribeLogDirsResponse;
    create_partitions: create_partitions::CreatePartitionsRequest, CreatePartitionsResponse;
    incremental_alter_configs:
        incremental_alter_configs::IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse;
    describe_cluster: describe_cluster::DescribeClusterRequest, DescribeClusterResponse;
    describe_producers: describe_producers::DescribeProducersRequest, DescribeProducersResponse;
    describe_topic_partitions:
        describe_topic_partitions::DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse;
    alter_partition_reassignments: alter_partition_reassignments::AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse;
    alter_replica_log_dirs: alter_replica_log_dirs::AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse;
    describe_quorum: describe_quorum::DescribeQuorumRequest, DescribeQuorumResponse;
    elect_leaders: elect_leaders::ElectLeadersRequest, ElectLeadersResponse;
    list_config_resources: list_config_resources::ListConfigResourcesRequest, ListConfigResourcesResponse;
    list_partition_reassignments: list_partition_reassignments::ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse;
    unregister_broker: unregister_broker::UnregisterBrokerRequest, UnregisterBrokerResponse;
    update_features: update_features::UpdateFeaturesRequest, UpdateFeaturesResponse;
    describe_acls:
        describe_acls::DescribeAclsRequest, DescribeAclsResponse;
    create_acls:
        create_acls::CreateAclsRequest, CreateAclsResponse;
    delete_acls:
        delete_acls::DeleteAclsRequest, DeleteAclsResponse;
    describe_client_quotas:
        describe_client_quotas::DescribeClientQuotasRequest, DescribeClientQuotasResponse;
    alter_client_quotas:
        alter_client_quotas::AlterClientQuotasRequest, AlterClientQuotasResponse;
    describe_user_scram_credentials:
        describe_user_scram_credentials::DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse;
    alter_user_scram_credentials:
        alter_user_scram_credentials::AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse;
    sasl_handshake: sasl_handshake::SaslHandshakeRequest, SaslHandshakeResponse;
    sasl_authenticate: sasl_authenticate::SaslAuthenticateRequest, SaslAuthenticateResponse;
    add_offsets_to_txn:
        add_offsets_to_txn::AddOffsetsToTxnRequest, AddOffsetsToTxnResponse;
    add_partitions_to_txn:
        add_partitions_to_txn::AddPartitionsToTxnRequest, AddPartitionsToTxnResponse;
    describe_transactions:
        describe_transactions::DescribeTransactionsRequest, DescribeTransactionsResponse;
    end_txn:
        end_txn::EndTxnRequest, EndTxnResponse;
    list_transactions:
        list_transactions::ListTransactionsRequest, ListTransactionsResponse;
    txn_offset_commit:
        txn_offset_commit::TxnOffsetCommitRequest, TxnOffsetCommitResponse;
    create_delegation_token:
        delegation_tokens::CreateDelegationTokenRequest, CreateDelegationTokenResponse;
    renew_delegation_token:
        delegation_tokens::RenewDelegationTokenRequest, RenewDelegationTokenResponse;
    expire_delegation_token:
        delegation_tokens::ExpireDelegationTokenRequest, ExpireDelegationTokenResponse;
    describe_delegation_token:
        delegation_tokens::DescribeDelegationTokenRequest, DescribeDelegationTokenResponse;
    write_txn_markers:
        write_txn_markers::WriteTxnMarkersRequest, WriteTxnMarkersResponse;
    share_group_heartbeat:
        share_group_heartbeat::ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse;
    share_group_describe:
        share_group_describe::ShareGroupDescribeRequest, ShareGroupDescribeResponse;
    share_fetch:
        share_fetch::ShareFetchRequest, ShareFetchResponse;
    share_acknowledge:
        share_acknowledge::ShareAcknowledgeRequest, ShareAcknowledgeResponse;
    describe_share_group_offsets:
        describe_share_group_offsets::DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse;
    alter_share_group_offsets:
        alter_share_group_offsets::AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse;
    delete_share_group_offsets:
        delete_share_group_offsets::DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse;
    streams_group_heartbeat:
        streams_group_heartbeat::StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse;
    streams_group_describe:
        streams_group_describe::StreamsGroupDescribeRequest, StreamsGroupDescribeResponse;
    streams_group_topology_description_update:
        streams_group_topology_description_update::StreamsGroupTopologyDescriptionUpdateRequest,
        StreamsGroupTopologyDescriptionUpdateResponse;
}

#[test]
fn trap_1_versions_half_supported_ranges() {
    // Every version that is served is covered above.
    let covered = covered();
    let mut without_witness = Vec::new();
    for api in ours::SERVED {
        let missing = api.versions.clone().filter(|version| {
            !covered.iter().any(|(key, versions)| *key == api.key && versions.contains(version))
        });
        without_witness.extend(missing.map(|version| (api.key, version)));
    }
    assert!(without_witness.is_empty(), "{without_witness:?}");
    assert_eq!(covered.len(), ours::SERVED.len());
}
