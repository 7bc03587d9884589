//! For each API, the small requests that have the largest responses.

use super::stored::{
    JOIN_VERSION, OPEN_TRANSACTIONS, PARTITIONS, Stored, TOPIC, TOPICS, names, topics_request,
};
use crate::common::msg;
use crate::common::wire::{Topic, fetch_request, produce_request};
use bytes::Bytes;
use purlin_admin_api::tags::{REBALANCE_TAG, REPORT_TAG, STOP_TAG, VERIFY_TAG};
use purlin_admin_api::{audit, rebalance};
use purlin_base::protocol::header::encode_request;
use purlin_base::protocol::messages::create_topics::CreateTopicsRequest;
use purlin_base::protocol::messages::describe_configs::DescribeConfigsRequest;
use purlin_base::protocol::messages::offset_fetch::OffsetFetchRequest;
use purlin_base::protocol::messages::streams_group_topology_description_update::StreamsGroupTopologyDescriptionUpdateRequest as TopologyUpdate;
use purlin_base::protocol::{ApiKey, Request, Str};
use purlin_base::types::{NodeId, PartitionIndex, TopicId};
use purlin_metadata::state::stop_cost::{StopCheckRequest, Target};

/// How many items a request names whose response only repeats them.
const ITEMS: usize = 100;

const BROKER: i8 = 4;
pub(super) const GROUP: i8 = 32;

pub(super) fn encoded<R: Request>(request: &R, version: i16) -> Vec<u8> {
    encode_request(request, version, 1, Some(&Str::from_static("wire-test"))).concat()
}

pub(super) fn newest<R: Request>(request: &R) -> Vec<u8> {
    encoded(request, *R::VERSIONS.end())
}

pub(super) fn configs_request(
    resource_type: i8,
    names: impl Iterator<Item = Str>,
) -> DescribeConfigsRequest {
    let resource = |resource_name| {
        msg!(describe_configs::DescribeConfigsResource { resource_type, resource_name })
    };
    msg!(describe_configs::DescribeConfigsRequest {
        resources: names.map(resource).collect(),
        include_synonyms: true,
        include_documentation: true,
    })
}

/// A request in its newest version.
macro_rules! frame {
    ($($request:tt)*) => {
        newest(&msg!($($request)*))
    };
}

/// A list of [`ITEMS`] equal entries.
macro_rules! many {
    ($($entry:tt)*) => {
        vec![msg!($($entry)*); ITEMS]
    };
}

impl Stored {
    pub(super) fn broker_configs(&self, times: usize) -> DescribeConfigsRequest {
        configs_request(BROKER, std::iter::repeat_n(Str::from(self.node_id.to_string()), times))
    }

    /// A request of 12 KB that names each partition several times.
    pub(super) fn offsets(&self) -> OffsetFetchRequest {
        let topics = vec![msg!(offset_fetch::OffsetFetchTopic {
            name: self.wide.name.clone(),
            partition_indexes: (0..3_000).map(|index| PartitionIndex(index % PARTITIONS)).collect(),
        })];
        msg!(offset_fetch::OffsetFetchRequest { group_id: "offsets".into(), topics: Some(topics) })
    }

    /// The small requests of an API that have the largest responses. None of them changes the state.
    pub(super) fn requests(&self, api: ApiKey) -> Vec<Vec<u8>> {
        let wide = || self.wide.name.clone();
        let absent = || Str::from_static("absent");
        let indexes = || Vec::from_iter((0..PARTITIONS).map(PartitionIndex));
        let repeated = |name: &str| vec![Str::from(name); ITEMS];
        let frame = match api {
            ApiKey::Produce => {
                let topic = Topic { name: absent(), id: TopicId::ZERO };
                let mut request = produce_request(&topic, None, 1);
                request.topic_data = vec![request.topic_data[0].clone(); ITEMS];
                encoded(&request, 12)
            }
            ApiKey::Fetch => encoded(&fetch_request(&self.wide, 0), 12),
            ApiKey::Metadata => frame!(metadata::MetadataRequest { topics: None }),
            ApiKey::DescribeTopicPartitions => {
                frame!(describe_topic_partitions::DescribeTopicPartitionsRequest {})
            }
            ApiKey::DescribeConfigs => {
                let topics = configs_request(TOPIC, names("topic", TOPICS));
                let groups = configs_request(GROUP, names("group", 700));
                return vec![newest(&topics), newest(&self.broker_configs(200)), newest(&groups)];
            }
            ApiKey::ListConfigResources => {
                frame!(list_config_resources::ListConfigResourcesRequest {})
            }
            ApiKey::DescribeLogDirs => {
                frame!(describe_log_dirs::DescribeLogDirsRequest { topics: None })
            }
            ApiKey::DescribeProducers => frame!(describe_producers::DescribeProducersRequest {
                topics: vec![msg!(describe_producers::TopicRequest {
                    name: wide(),
                    partition_indexes: indexes()
                })]
            }),
            ApiKey::ListOffsets => {
                let partitions = many!(list_offsets::ListOffsetsPartition { timestamp: -1 });
                let topics =
                    vec![msg!(list_offsets::ListOffsetsTopic { name: wide(), partitions })];
                frame!(list_offsets::ListOffsetsRequest { replica_id: NodeId::NONE, topics })
            }
            ApiKey::OffsetForLeaderEpoch => {
                let partitions = many!(offset_for_leader_epoch::OffsetForLeaderPartition {});
                let topics = vec![msg!(offset_for_leader_epoch::OffsetForLeaderTopic {
                    topic: wide(),
                    partitions
                })];
                frame!(offset_for_leader_epoch::OffsetForLeaderEpochRequest { topics })
            }
            ApiKey::CreateTopics => {
                newest(&CreateTopicsRequest { validate_only: true, ..topics_request("new", 40) })
            }
            ApiKey::CreatePartitions => frame!(create_partitions::CreatePartitionsRequest {
                topics: many!(create_partitions::CreatePartitionsTopic {})
            }),
            ApiKey::DeleteTopics => {
                let topic_names = names("absent", ITEMS).collect();
                encoded(&msg!(delete_topics::DeleteTopicsRequest { topic_names }), 5)
            }
            ApiKey::DeleteRecords => {
                let partitions = many!(delete_records::DeleteRecordsPartition {});
                let topics =
                    vec![msg!(delete_records::DeleteRecordsTopic { name: absent(), partitions })];
                frame!(delete_records::DeleteRecordsRequest { topics })
            }
            ApiKey::AlterConfigs => frame!(alter_configs::AlterConfigsRequest {
                resources: many!(alter_configs::AlterConfigsResource {})
            }),
            ApiKey::IncrementalAlterConfigs => {
                frame!(incremental_alter_configs::IncrementalAlterConfigsRequest {
                    resources: many!(incremental_alter_configs::AlterConfigsResource {})
                })
            }
            ApiKey::FindCoordinator => {
                frame!(find_coordinator::FindCoordinatorRequest {
                    coordinator_keys: repeated("stable")
                })
            }
            ApiKey::JoinGroup => encoded(&self.join, JOIN_VERSION),
            ApiKey::SyncGroup => encoded(&self.sync, 3),
            ApiKey::LeaveGroup => frame!(leave_group::LeaveGroupRequest {
                group_id: absent(),
                members: many!(leave_group::LeavingMember {})
            }),
            ApiKey::ListGroups => frame!(list_groups::ListGroupsRequest {}),
            ApiKey::DescribeGroups => {
                frame!(describe_groups::DescribeGroupsRequest { groups: repeated("stable") })
            }
            ApiKey::ConsumerGroupDescribe => {
                frame!(consumer_group_describe::ConsumerGroupDescribeRequest {
                    group_ids: repeated("consumers")
                })
            }
            ApiKey::ShareGroupDescribe => {
                frame!(share_group_describe::ShareGroupDescribeRequest {
                    group_ids: repeated("workers")
                })
            }
            ApiKey::StreamsGroupDescribe => {
                frame!(streams_group_describe::StreamsGroupDescribeRequest {
                    group_ids: repeated("streams")
                })
            }
            ApiKey::DeleteGroups => {
                frame!(delete_groups::DeleteGroupsRequest { groups_names: vec![absent(); ITEMS] })
            }
            ApiKey::OffsetFetch => {
                let groups = many!(offset_fetch::OffsetFetchGroup {
                    group_id: "offsets".into(),
                    topics: None
                });
                return vec![
                    encoded(&self.offsets(), 7),
                    frame!(offset_fetch::OffsetFetchRequest { groups }),
                ];
            }
            ApiKey::OffsetCommit => {
                let partitions = many!(offset_commit::OffsetCommitPartition {});
                let topics = vec![msg!(offset_commit::OffsetCommitTopic { partitions })];
                frame!(offset_commit::OffsetCommitRequest { group_id: absent(), topics })
            }
            ApiKey::OffsetDelete => {
                let partitions = many!(offset_delete::OffsetDeletePartition {});
                let topics =
                    vec![msg!(offset_delete::OffsetDeleteTopic { name: absent(), partitions })];
                frame!(offset_delete::OffsetDeleteRequest { group_id: "offsets".into(), topics })
            }
            ApiKey::DescribeShareGroupOffsets => {
                let groups = many!(describe_share_group_offsets::DescribeShareOffsetsGroup {
                    group_id: "queues".into(),
                    topics: None
                });
                frame!(describe_share_group_offsets::DescribeShareGroupOffsetsRequest { groups })
            }
            ApiKey::AlterShareGroupOffsets => {
                frame!(alter_share_group_offsets::AlterShareGroupOffsetsRequest {
                    topics: many!(alter_share_group_offsets::AlterShareTopic {})
                })
            }
            ApiKey::DeleteShareGroupOffsets => {
                frame!(delete_share_group_offsets::DeleteShareGroupOffsetsRequest {
                    topics: many!(delete_share_group_offsets::DeleteShareTopic {})
                })
            }
            ApiKey::ShareFetch => frame!(share_fetch::ShareFetchRequest {
                topics: many!(share_fetch::ShareFetchTopic {})
            }),
            ApiKey::ShareAcknowledge => frame!(share_acknowledge::ShareAcknowledgeRequest {
                topics: many!(share_acknowledge::ShareAcknowledgeTopic {})
            }),
            ApiKey::AddPartitionsToTxn => {
                let topic = msg!(add_partitions_to_txn::AddPartitionsToTxnTopic {
                    name: absent(),
                    partitions: indexes()
                });
                encoded(
                    &msg!(add_partitions_to_txn::AddPartitionsToTxnRequest {
                        v3_and_below_topics: vec![topic]
                    }),
                    3,
                )
            }
            ApiKey::TxnOffsetCommit => {
                let partitions = many!(txn_offset_commit::TxnOffsetCommitRequestPartition {});
                let topics =
                    vec![msg!(txn_offset_commit::TxnOffsetCommitRequestTopic { partitions })];
                frame!(txn_offset_commit::TxnOffsetCommitRequest { topics })
            }
            ApiKey::WriteTxnMarkers => {
                let topics = vec![msg!(write_txn_markers::WritableTxnMarkerTopic {
                    name: absent(),
                    partition_indexes: indexes()
                })];
                let markers = vec![msg!(write_txn_markers::WritableTxnMarker { topics })];
                frame!(write_txn_markers::WriteTxnMarkersRequest { markers })
            }
            ApiKey::ListTransactions => frame!(list_transactions::ListTransactionsRequest {}),
            ApiKey::DescribeTransactions => {
                frame!(describe_transactions::DescribeTransactionsRequest {
                    transactional_ids: (0..10)
                        .flat_map(|_| names("open", OPEN_TRANSACTIONS))
                        .collect()
                })
            }
            ApiKey::DescribeCluster => {
                let command = |tag: u32, json: Bytes| {
                    let mut request =
                        msg!(describe_cluster::DescribeClusterRequest { endpoint_type: 1 });
                    request.unknown_tagged_fields.push(tag, json);
                    newest(&request)
                };
                let stop = StopCheckRequest::new(Target::Nodes(vec![self.node_id]));
                return vec![
                    command(REPORT_TAG, Bytes::new()),
                    command(
                        VERIFY_TAG,
                        serde_json::to_vec(&audit::Request::List { topic: None }).unwrap().into(),
                    ),
                    command(STOP_TAG, serde_json::to_vec(&stop).unwrap().into()),
                ];
            }
            ApiKey::DescribeQuorum => {
                let partitions = many!(describe_quorum::PartitionData {});
                let topics = vec![msg!(describe_quorum::TopicData { partitions })];
                frame!(describe_quorum::DescribeQuorumRequest { topics })
            }
            ApiKey::ListPartitionReassignments => {
                let all = msg!(list_partition_reassignments::ListPartitionReassignmentsRequest {
                    topics: None
                });
                let mut plan = all.clone();
                let query = serde_json::to_vec(&rebalance::Query::Plan).unwrap();
                plan.unknown_tagged_fields.push(REBALANCE_TAG, query.into());
                return vec![newest(&all), newest(&plan)];
            }
            ApiKey::AlterPartitionReassignments => {
                let partitions = many!(alter_partition_reassignments::ReassignablePartition {});
                let topics = vec![msg!(alter_partition_reassignments::ReassignableTopic {
                    name: absent(),
                    partitions
                })];
                frame!(alter_partition_reassignments::AlterPartitionReassignmentsRequest { topics })
            }
            ApiKey::AlterReplicaLogDirs => {
                let topics = vec![msg!(alter_replica_log_dirs::AlterReplicaLogDirTopic {
                    name: wide(),
                    partitions: indexes()
                })];
                let dirs = vec![msg!(alter_replica_log_dirs::AlterReplicaLogDir { topics })];
                frame!(alter_replica_log_dirs::AlterReplicaLogDirsRequest { dirs })
            }
            ApiKey::ElectLeaders => {
                frame!(elect_leaders::ElectLeadersRequest { topic_partitions: None })
            }
            ApiKey::UpdateFeatures => frame!(update_features::UpdateFeaturesRequest {
                feature_updates: many!(update_features::FeatureUpdateKey {}),
                validate_only: true
            }),
            // The filter 1 matches anything.
            ApiKey::DescribeAcls => frame!(describe_acls::DescribeAclsRequest {
                resource_type_filter: 1,
                resource_name_filter: None,
                pattern_type_filter: 1,
                principal_filter: None,
                host_filter: None,
                operation: 1,
                permission_type: 1
            }),
            ApiKey::CreateAcls => frame!(create_acls::CreateAclsRequest {
                creations: many!(create_acls::AclCreation {})
            }),
            ApiKey::DeleteAcls => frame!(delete_acls::DeleteAclsRequest {
                filters: many!(delete_acls::DeleteAclsFilter {})
            }),
            ApiKey::DescribeClientQuotas => {
                frame!(describe_client_quotas::DescribeClientQuotasRequest {})
            }
            ApiKey::AlterClientQuotas => frame!(alter_client_quotas::AlterClientQuotasRequest {
                entries: many!(alter_client_quotas::EntryData {})
            }),
            ApiKey::DescribeUserScramCredentials => {
                frame!(describe_user_scram_credentials::DescribeUserScramCredentialsRequest {})
            }
            ApiKey::AlterUserScramCredentials => {
                frame!(alter_user_scram_credentials::AlterUserScramCredentialsRequest {
                    deletions: many!(alter_user_scram_credentials::ScramCredentialDeletion {})
                })
            }
            // The responses to the rest have a fixed size, or hold one member's assignment.
            ApiKey::ApiVersions => encoded(&msg!(api_versions::ApiVersionsRequest {}), 0),
            ApiKey::Heartbeat => frame!(heartbeat::HeartbeatRequest {}),
            ApiKey::ConsumerGroupHeartbeat => {
                frame!(consumer_group_heartbeat::ConsumerGroupHeartbeatRequest {})
            }
            ApiKey::ShareGroupHeartbeat => {
                frame!(share_group_heartbeat::ShareGroupHeartbeatRequest {})
            }
            ApiKey::StreamsGroupHeartbeat => {
                frame!(streams_group_heartbeat::StreamsGroupHeartbeatRequest {})
            }
            ApiKey::StreamsGroupTopologyDescriptionUpdate => newest(&TopologyUpdate::default()),
            ApiKey::InitProducerId => encoded(&msg!(init_producer_id::InitProducerIdRequest {}), 4),
            ApiKey::AddOffsetsToTxn => frame!(add_offsets_to_txn::AddOffsetsToTxnRequest {}),
            ApiKey::EndTxn => frame!(end_txn::EndTxnRequest {}),
            ApiKey::UnregisterBroker => frame!(unregister_broker::UnregisterBrokerRequest {
                broker_id: NodeId(self.node_id.0 ^ 1)
            }),
            ApiKey::SaslHandshake => frame!(sasl_handshake::SaslHandshakeRequest {}),
            ApiKey::SaslAuthenticate => frame!(sasl_authenticate::SaslAuthenticateRequest {}),
            ApiKey::CreateDelegationToken => {
                frame!(delegation_tokens::CreateDelegationTokenRequest {})
            }
            ApiKey::RenewDelegationToken => {
                frame!(delegation_tokens::RenewDelegationTokenRequest {})
            }
            ApiKey::ExpireDelegationToken => {
                frame!(delegation_tokens::ExpireDelegationTokenRequest {})
            }
            ApiKey::DescribeDelegationToken => {
                frame!(delegation_tokens::DescribeDelegationTokenRequest {})
            }
            other => panic!("{other} has no case: add its small request with the largest response"),
        };
        vec![frame]
    }
}
