//! Every served API in every version, as an unauthenticated, an unauthorised and an authorised
//! principal.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::ops::RangeInclusive;

use purlin_base::protocol::messages::SERVED;
use purlin_base::protocol::{ApiKey, Request, Str, TaggedFields};
use purlin_base::types::{NodeId, PartitionIndex};

use super::*;
use crate::common::msg;
use crate::harness::{Topic, batch, create_request, fetch_request, produce_request};

/// The errors of a refusal, by resource type from [`TOPIC`] on.
const REFUSALS: [&str; 4] = [
    "TopicAuthorizationFailed",
    "GroupAuthorizationFailed",
    "ClusterAuthorizationFailed",
    "TransactionalIdAuthorizationFailed",
];
const FIRST: [PartitionIndex; 1] = [PartitionIndex(0)];
const EVERYTHING: [Right<'_>; 4] =
    [(ALL, TOPIC, "*"), (ALL, GROUP, "*"), (ALL, CLUSTER, CLUSTER_NAME), (ALL, TRANSACTION, "*")];

struct Table {
    user: User,
    topic: Topic,
    group: Str,
    id: Str,
    covered: BTreeSet<(ApiKey, i16)>,
}

fn on_cluster(operation: i8) -> Right<'static> {
    (operation, CLUSTER, CLUSTER_NAME)
}

fn tagged(tag: u32, value: &'static str) -> TaggedFields {
    let mut fields = TaggedFields::default();
    fields.push(tag, value.into());
    fields
}

impl Table {
    fn check<R: Request<Response: Debug>>(&mut self, request: &R, rights: &[Right<'_>]) {
        self.check_in(R::VERSIONS, request, rights);
    }

    /// The request needs each of `rights`, and nothing else.
    fn check_in<R: Request<Response: Debug>>(
        &mut self,
        versions: RangeInclusive<i16>,
        request: &R,
        rights: &[Right<'_>],
    ) {
        let mut unauthorized = Client::connect(node());
        unauthorized.send(request, *versions.end());
        assert_eq!(
            unauthorized.is_closed(),
            R::KEY != ApiKey::ApiVersions,
            "{} without a login",
            R::KEY
        );

        for missing in rights {
            self.user.revoke_all();
            // Create and Delete on the cluster would cover the topic.
            let covers = missing.1 == TOPIC && [CREATE, DELETE].contains(&missing.0);
            let denied = [*missing, on_cluster(missing.0)];
            let denied = &denied[..if covers { 2 } else { 1 }];
            let alternatives: &[Right<'_>] = match R::KEY {
                ApiKey::InitProducerId => &[(WRITE, TOPIC, "*")],
                ApiKey::WriteTxnMarkers | ApiKey::OffsetForLeaderEpoch => {
                    &[on_cluster(CLUSTER_ACTION)]
                }
                _ => &[],
            };
            let allowed = EVERYTHING.map(|right| self.user.acl(ALLOW, right));
            let denied = denied.iter().chain(alternatives).map(|it| self.user.acl(DENY, *it));
            let acls = denied.chain(allowed).collect();
            assert!(self.user.create(acls).iter().all(|code| code.is_ok()));
            let expected = REFUSALS[usize::try_from(missing.1 - TOPIC).expect("a resource type")];
            for version in versions.clone() {
                let response = format!("{:?}", self.user.client.call(request, version));
                assert!(response.contains(expected), "v{version} without {missing:?}: {response}");
            }
        }

        self.user.revoke_all();
        self.user.add(ALLOW, rights);
        for version in versions {
            let response = format!("{:?}", self.user.client.call(request, version));
            assert!(!response.contains("AuthorizationFailed"), "v{version}: {response}");
            self.covered.insert((R::KEY, version));
        }
    }

    fn streams_groups(&mut self) {
        let (group, topic) =
            (Str::from(format!("{}-streams", self.group)), self.topic.name.clone());
        let rights =
            |operation| [(operation, GROUP, group.as_str()), (DESCRIBE, TOPIC, topic.as_str())];
        let subtopologies =
            vec![msg!(streams_group_heartbeat::Subtopology { source_topics: vec![topic.clone()] })];
        let join = msg!(streams_group_heartbeat::StreamsGroupHeartbeatRequest {
            group_id: group.clone(),
            member_id: "member".into(),
            rebalance_timeout_ms: 1_000,
            topology: Some(msg!(streams_group_heartbeat::Topology { subtopologies })),
            active_tasks: Some(vec![]),
            standby_tasks: Some(vec![]),
            warmup_tasks: Some(vec![])
        });
        self.check(&join, &rights(READ));
        eventually(|| self.user.client.call(&join, 1).error_code.is_ok().then_some(()));
        self.check(
            &msg!(streams_group_describe::StreamsGroupDescribeRequest {
                group_ids: vec![group.clone()]
            }),
            &rights(DESCRIBE),
        );
        let upload = msg!(streams_group_topology_description_update::StreamsGroupTopologyDescriptionUpdateRequest { group_id: group.clone() });
        self.check(&upload, &rights(READ)[..1]);
    }

    fn records(&mut self) {
        let Topic { name, id: topic_id } = self.topic.clone();
        let (on_topic, id) = (|operation| (operation, TOPIC, name.as_str()), self.id.clone());
        let mut produce = produce_request(&self.topic, Some(batch(&["a"])), -1);
        self.check(&produce, &[on_topic(WRITE)]);
        let mut nameless = produce.clone();
        nameless.topic_data[0].name = Str::EMPTY;
        self.check_in(3..=12, &nameless, &[(WRITE, TOPIC, "*")]);
        produce.transactional_id = Some(id.clone());
        self.check(&produce, &[on_topic(WRITE), (WRITE, TRANSACTION, &id)]);
        (produce.transactional_id, produce.unknown_tagged_fields) =
            (None, tagged(10_001, "restore"));
        self.check_in(13..=13, &produce, &[on_topic(WRITE), on_topic(ALTER)]);
        self.check(&fetch_request(&self.topic, 0), &[on_topic(READ)]);

        let partitions = vec![msg!(list_offsets::ListOffsetsPartition { timestamp: -1 })];
        let topics = vec![msg!(list_offsets::ListOffsetsTopic { name: name.clone(), partitions })];
        let request = msg!(list_offsets::ListOffsetsRequest { replica_id: NodeId::NONE, topics });
        self.check(&request, &[on_topic(DESCRIBE)]);
        let topics = vec![msg!(offset_for_leader_epoch::OffsetForLeaderTopic {
            topic: name.clone(),
            partitions: vec![Default::default()],
        })];
        let request = msg!(offset_for_leader_epoch::OffsetForLeaderEpochRequest { topics });
        self.check(&request, &[on_topic(DESCRIBE)]);
        let topics = vec![msg!(describe_producers::TopicRequest {
            name: name.clone(),
            partition_indexes: FIRST.to_vec(),
        })];
        self.check(
            &msg!(describe_producers::DescribeProducersRequest { topics }),
            &[on_topic(READ)],
        );
        let partitions = vec![Default::default()];
        let topics =
            vec![msg!(delete_records::DeleteRecordsTopic { name: name.clone(), partitions })];
        self.check(&msg!(delete_records::DeleteRecordsRequest { topics }), &[on_topic(DELETE)]);

        let by_name = msg!(metadata::MetadataRequestTopic { name: Some(name.clone()) });
        let by_id = msg!(metadata::MetadataRequestTopic { topic_id });
        for (versions, topic) in [(0..=13, by_name), (12..=13, by_id)] {
            let request = msg!(metadata::MetadataRequest { topics: Some(vec![topic]) });
            self.check_in(versions, &request, &[on_topic(DESCRIBE)]);
        }
        let topics = vec![msg!(describe_topic_partitions::TopicRequest { name: name.clone() })];
        let request = msg!(describe_topic_partitions::DescribeTopicPartitionsRequest { topics });
        self.check(&request, &[on_topic(DESCRIBE)]);
    }

    fn topics_and_configs(&mut self) {
        let name = Str::from(fresh_name("managed"));
        let on_topic = |operation| (operation, TOPIC, name.as_str());
        self.check(&create_request(&name, 1, &[]), &[on_topic(CREATE)]);
        let topics =
            vec![msg!(create_partitions::CreatePartitionsTopic { name: name.clone(), count: 2 })];
        self.check(
            &msg!(create_partitions::CreatePartitionsRequest { topics }),
            &[on_topic(ALTER)],
        );

        let group = self.group.clone();
        let resources = [
            (2, &*name, TOPIC),
            (32, &*group, GROUP),
            (4, "1", CLUSTER),
            (8, "1", CLUSTER),
            (16, "m", CLUSTER),
        ];
        for (resource_type, resource, kind) in resources {
            let right = |operation| {
                (operation, kind, if kind == CLUSTER { CLUSTER_NAME } else { resource })
            };
            macro_rules! of {
                ($module:ident::$request:ident, $item:ident) => {
                    msg!($module::$request {
                        resources: vec![msg!($module::$item {
                            resource_type,
                            resource_name: resource.into()
                        })],
                    })
                };
            }
            let request = of!(describe_configs::DescribeConfigsRequest, DescribeConfigsResource);
            self.check(&request, &[right(DESCRIBE_CONFIGS)]);
            let request = of!(alter_configs::AlterConfigsRequest, AlterConfigsResource);
            self.check(&request, &[right(ALTER_CONFIGS)]);
            let request = of!(
                incremental_alter_configs::IncrementalAlterConfigsRequest,
                AlterConfigsResource
            );
            self.check(&request, &[right(ALTER_CONFIGS)]);
        }

        let request = msg!(delete_topics::DeleteTopicsRequest {
            topics: vec![msg!(delete_topics::DeleteTopicState { name: Some(name.clone()) })],
            topic_names: vec![name.clone()],
        });
        self.check(&request, &[on_topic(DELETE)]);
        let doomed = self.user.admin.create("doomed", 1, &[]);
        let topics = vec![msg!(delete_topics::DeleteTopicState { topic_id: doomed.id })];
        let request = msg!(delete_topics::DeleteTopicsRequest { topics });
        self.check_in(6..=6, &request, &[(DELETE, TOPIC, &doomed.name)]);

        let name = fresh_name("on-first-use");
        let topics =
            Some(vec![msg!(metadata::MetadataRequestTopic { name: Some(name.as_str().into()) })]);
        self.check(
            &msg!(metadata::MetadataRequest { topics }),
            &[(DESCRIBE, TOPIC, &name), (CREATE, TOPIC, &name)],
        );
    }

    fn groups(&mut self) {
        let (name, group) = (self.topic.name.clone(), self.group.clone());
        let on_group = |operation| (operation, GROUP, group.as_str());
        let (group_id, member) = (|| group.clone(), [on_group(READ)]);
        let request = msg!(find_coordinator::FindCoordinatorRequest {
            key: group_id(),
            coordinator_keys: vec![group_id()],
        });
        self.check(&request, &[on_group(DESCRIBE)]);
        self.check(&msg!(join_group::JoinGroupRequest { group_id: group_id() }), &member);
        self.check(&msg!(sync_group::SyncGroupRequest { group_id: group_id() }), &member);
        self.check(&msg!(heartbeat::HeartbeatRequest { group_id: group_id() }), &member);
        self.check(&msg!(leave_group::LeaveGroupRequest { group_id: group_id() }), &member);
        let request = msg!(consumer_group_heartbeat::ConsumerGroupHeartbeatRequest {
            group_id: group_id(),
            subscribed_topic_names: Some(vec![name.clone()]),
        });
        self.check(&request, &[on_group(READ), (DESCRIBE, TOPIC, &name)]);
        let request = msg!(consumer_group_describe::ConsumerGroupDescribeRequest {
            group_ids: vec![group_id()]
        });
        self.check(&request, &[on_group(DESCRIBE)]);
        let request = msg!(describe_groups::DescribeGroupsRequest { groups: vec![group_id()] });
        self.check(&request, &[on_group(DESCRIBE)]);
        let request = msg!(delete_groups::DeleteGroupsRequest { groups_names: vec![group_id()] });
        self.check(&request, &[on_group(DELETE)]);
        self.check(&newest::delete_groups_v3(&group_id()), &[on_group(DELETE)]);
        self.check(
            &purlin_base::protocol::messages::list_groups::ListGroupsRequest::default(),
            &[],
        );
    }

    fn offsets(&mut self) {
        let (Topic { name, id: topic_id }, group) = (self.topic.clone(), self.group.clone());
        let rights = |on_group, on_topic| [(on_group, GROUP, &*group), (on_topic, TOPIC, &*name)];
        let topics = vec![msg!(offset_commit::OffsetCommitTopic {
            name: name.clone(),
            topic_id,
            partitions: vec![Default::default()],
        })];
        let request = msg!(offset_commit::OffsetCommitRequest { group_id: group.clone(), topics });
        self.check(&request, &rights(READ, READ));
        let request = msg!(offset_fetch::OffsetFetchRequest {
            group_id: group.clone(),
            topics: Some(vec![msg!(offset_fetch::OffsetFetchTopic {
                name: name.clone(),
                partition_indexes: FIRST.to_vec(),
            })]),
            groups: vec![msg!(offset_fetch::OffsetFetchGroup {
                group_id: group.clone(),
                topics: Some(vec![msg!(offset_fetch::OffsetFetchGroupTopic {
                    name: name.clone(),
                    topic_id,
                    partition_indexes: FIRST.to_vec(),
                })]),
            })],
        });
        self.check(&request, &rights(DESCRIBE, DESCRIBE));
        let partitions = vec![Default::default()];
        let topics =
            vec![msg!(offset_delete::OffsetDeleteTopic { name: name.clone(), partitions })];
        let request = msg!(offset_delete::OffsetDeleteRequest { group_id: group.clone(), topics });
        self.check(&request, &rights(DELETE, READ));
    }

    fn share_groups(&mut self) {
        let Topic { name, id: topic_id } = self.topic.clone();
        let group = Str::from(fresh_name("share"));
        let (group_id, topic_name) = (|| group.clone(), || name.clone());
        let rights = |on_group, on_topic| [(on_group, GROUP, &*group), (on_topic, TOPIC, &*name)];
        let topics = vec![msg!(alter_share_group_offsets::AlterShareTopic {
            topic_name: topic_name(),
            partitions: vec![Default::default()]
        })];
        let request = msg!(alter_share_group_offsets::AlterShareGroupOffsetsRequest {
            group_id: group_id(),
            topics
        });
        self.check(&request, &rights(READ, READ));
        let topics = Some(vec![msg!(describe_share_group_offsets::DescribeShareOffsetsTopic {
            topic_name: topic_name(),
            partitions: FIRST.to_vec()
        })]);
        let groups = vec![msg!(describe_share_group_offsets::DescribeShareOffsetsGroup {
            group_id: group_id(),
            topics
        })];
        let request =
            msg!(describe_share_group_offsets::DescribeShareGroupOffsetsRequest { groups });
        self.check(&request, &rights(DESCRIBE, DESCRIBE));
        let topics =
            vec![msg!(delete_share_group_offsets::DeleteShareTopic { topic_name: topic_name() })];
        let request = msg!(delete_share_group_offsets::DeleteShareGroupOffsetsRequest {
            group_id: group_id(),
            topics
        });
        self.check(&request, &rights(DELETE, READ));

        let join = msg!(share_group_heartbeat::ShareGroupHeartbeatRequest {
            group_id: group_id(),
            member_id: "member".into(),
            subscribed_topic_names: Some(vec![topic_name()]),
        });
        self.check(&join, &rights(READ, DESCRIBE));
        eventually(|| self.user.client.call(&join, 1).error_code.is_ok().then_some(()));
        let request =
            msg!(share_group_describe::ShareGroupDescribeRequest { group_ids: vec![group_id()] });
        self.check(&request, &rights(DESCRIBE, DESCRIBE));

        let (group_id, member_id) = (Some(group_id()), Some(Str::from("member")));
        let partitions = vec![Default::default()];
        let fetch = msg!(share_fetch::ShareFetchRequest {
            group_id: group_id.clone(),
            member_id: member_id.clone(),
            max_records: 1,
            topics: vec![msg!(share_fetch::ShareFetchTopic { topic_id, partitions })],
        });
        let batch = msg!(share_fetch::AcknowledgementBatch { acknowledge_types: vec![1] });
        let partitions = vec![msg!(share_acknowledge::ShareAcknowledgePartition {
            acknowledgement_batches: vec![batch]
        })];
        let close = msg!(share_acknowledge::ShareAcknowledgeRequest {
            group_id,
            member_id,
            share_session_epoch: -1,
            topics: vec![msg!(share_acknowledge::ShareAcknowledgeTopic { topic_id, partitions })],
        });
        // Topics are checked only within a session, and this request closes it.
        self.check(&close, &[(READ, GROUP, &group)]);
        for version in 1..=2 {
            self.user.client.call(&fetch, version);
            let row = &self.user.client.call(&close, version).responses[0].partitions[0];
            assert_eq!(row.error_code, ErrorCode::TopicAuthorizationFailed);
        }
        self.check(&fetch, &rights(READ, READ));
    }

    fn transactions(&mut self) {
        let (Topic { name, id: topic_id }, group) = (self.topic.clone(), self.group.clone());
        let id = self.id.clone();
        let (owner, observer) = ((WRITE, TRANSACTION, &*id), (DESCRIBE, TRANSACTION, &*id));
        let request = msg!(find_coordinator::FindCoordinatorRequest {
            key_type: 1,
            key: id.clone(),
            coordinator_keys: vec![id.clone()],
        });
        self.check_in(1..=6, &request, &[observer]);
        let mut request =
            msg!(init_producer_id::InitProducerIdRequest { transaction_timeout_ms: 60_000 });
        self.check(&request, &[on_cluster(IDEMPOTENT_WRITE)]);
        request.transactional_id = Some(id.clone());
        self.check(&request, &[owner]);
        let request = msg!(add_partitions_to_txn::AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: id.clone(),
            v3_and_below_topics: vec![msg!(add_partitions_to_txn::AddPartitionsToTxnTopic {
                name: name.clone(),
                partitions: FIRST.to_vec(),
            })],
        });
        self.check_in(0..=3, &request, &[owner, (WRITE, TOPIC, &name)]);
        self.check_in(4..=5, &request, &[on_cluster(CLUSTER_ACTION)]);
        let request = msg!(add_offsets_to_txn::AddOffsetsToTxnRequest {
            transactional_id: id.clone(),
            group_id: group.clone(),
        });
        self.check(&request, &[owner, (READ, GROUP, &group)]);
        let request = msg!(txn_offset_commit::TxnOffsetCommitRequest {
            transactional_id: id.clone(),
            group_id: group.clone(),
            topics: vec![msg!(txn_offset_commit::TxnOffsetCommitRequestTopic {
                name: name.clone(),
                topic_id,
                partitions: vec![Default::default()],
            })],
        });
        self.check(&request, &[owner, (READ, GROUP, &group), (READ, TOPIC, &name)]);
        self.check(&msg!(end_txn::EndTxnRequest { transactional_id: id.clone() }), &[owner]);
        let transactional_ids = vec![id.clone()];
        self.check(
            &msg!(describe_transactions::DescribeTransactionsRequest { transactional_ids }),
            &[observer],
        );
        self.check(&msg!(list_transactions::ListTransactionsRequest { duration_filter: -1 }), &[]);
        let topics = vec![msg!(write_txn_markers::WritableTxnMarkerTopic {
            name,
            partition_indexes: FIRST.to_vec()
        })];
        let markers = vec![msg!(write_txn_markers::WritableTxnMarker { topics })];
        self.check(
            &msg!(write_txn_markers::WriteTxnMarkersRequest { markers }),
            &[on_cluster(ALTER)],
        );
    }

    fn cluster(&mut self) {
        let (describe, alter) = ([on_cluster(DESCRIBE)], [on_cluster(ALTER)]);
        self.check(&msg!(api_versions::ApiVersionsRequest {}), &[]);
        self.check(&newest::api_versions_v5(), &[]);
        self.check(&msg!(describe_cluster::DescribeClusterRequest {}), &[]);
        let health = msg!(describe_cluster::DescribeClusterRequest {
            unknown_tagged_fields: tagged(10_000, "")
        });
        self.check(&health, &describe);
        self.check(&msg!(describe_quorum::DescribeQuorumRequest {}), &describe);
        let request = msg!(describe_log_dirs::DescribeLogDirsRequest {});
        self.check_in(3..=5, &request, &describe);
        self.user.revoke_all();
        for version in [1, 2] {
            // These versions have no field for the error.
            assert_eq!(self.user.client.call(&request, version).results, []);
            assert_ne!(self.user.admin.call(&request, version).results, []);
            self.covered.insert((ApiKey::DescribeLogDirs, version));
        }
        for unknown_tagged_fields in [TaggedFields::default(), tagged(10_100, "{}")] {
            let request = msg!(list_partition_reassignments::ListPartitionReassignmentsRequest {
                unknown_tagged_fields: unknown_tagged_fields.clone(),
            });
            self.check(&request, &describe);
            let request = msg!(alter_partition_reassignments::AlterPartitionReassignmentsRequest {
                unknown_tagged_fields
            });
            self.check(&request, &alter);
        }
        let name = self.topic.name.clone();
        let topics = vec![msg!(alter_replica_log_dirs::AlterReplicaLogDirTopic {
            name: name.clone(),
            partitions: FIRST.to_vec()
        })];
        let dirs = vec![msg!(alter_replica_log_dirs::AlterReplicaLogDir { topics })];
        self.check(&msg!(alter_replica_log_dirs::AlterReplicaLogDirsRequest { dirs }), &alter);
        let topics =
            vec![msg!(elect_leaders::TopicPartitions { topic: name, partitions: FIRST.to_vec() })];
        self.check(
            &msg!(elect_leaders::ElectLeadersRequest { topic_partitions: Some(topics) }),
            &alter,
        );
        self.check(&msg!(update_features::UpdateFeaturesRequest {}), &alter);
        self.check(
            &msg!(unregister_broker::UnregisterBrokerRequest { broker_id: NodeId(99) }),
            &alter,
        );
        self.check(
            &msg!(list_config_resources::ListConfigResourcesRequest {}),
            &[on_cluster(DESCRIBE_CONFIGS)],
        );
    }

    fn security(&mut self) {
        let (describe, alter) = ([on_cluster(DESCRIBE)], [on_cluster(ALTER)]);
        self.check(&msg!(describe_acls::DescribeAclsRequest {}), &describe);
        self.check(&msg!(delegation_tokens::CreateDelegationTokenRequest {}), &[]);
        self.check(&msg!(delegation_tokens::RenewDelegationTokenRequest {}), &[]);
        self.check(&msg!(delegation_tokens::ExpireDelegationTokenRequest {}), &[]);
        self.check(&msg!(delegation_tokens::DescribeDelegationTokenRequest {}), &[]);
        let tokens =
            self.user.client.call(&msg!(delegation_tokens::DescribeDelegationTokenRequest {}), 3);
        assert_eq!(tokens.error_code, ErrorCode::DelegationTokenAuthDisabled);
        let creations = vec![self.user.acl(ALLOW, (READ, TOPIC, "granted"))];
        self.check(&msg!(create_acls::CreateAclsRequest { creations }), &alter);
        let filter = DeleteAclsFilter { operation: READ, ..self.user.filter() };
        self.check(&msg!(delete_acls::DeleteAclsRequest { filters: vec![filter] }), &alter);
        self.check(
            &msg!(describe_client_quotas::DescribeClientQuotasRequest {}),
            &[on_cluster(DESCRIBE_CONFIGS)],
        );
        let request = msg!(alter_client_quotas::AlterClientQuotasRequest {
            entries: vec![Default::default()]
        });
        self.check(&request, &[on_cluster(ALTER_CONFIGS)]);
        let mut request =
            msg!(describe_user_scram_credentials::DescribeUserScramCredentialsRequest {});
        self.check(&request, &describe);
        request.unknown_tagged_fields = tagged(10_200, "");
        self.check(&request, &alter);
        let upsertions = vec![upsertion(&fresh_name("created"))];
        self.check(
            &msg!(alter_user_scram_credentials::AlterUserScramCredentialsRequest { upsertions }),
            &alter,
        );
    }
}

#[test]
fn every_api_needs_a_login_and_exactly_its_rights() {
    let parts: [fn(&mut Table); 9] = [
        Table::records,
        Table::topics_and_configs,
        Table::groups,
        Table::offsets,
        Table::share_groups,
        Table::streams_groups,
        Table::transactions,
        Table::cluster,
        Table::security,
    ];
    let mut user = User::new();
    let topic = user.admin.create("table", 1, &[]);
    let (group, id) = (fresh_name("group").into(), fresh_name("id").into());
    let mut table = Table { user, topic, group, id, covered: BTreeSet::new() };
    parts.iter().for_each(|part| part(&mut table));

    let is_login = |key| matches!(key, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate);
    for api in SERVED.iter().filter(|api| !is_login(api.key)) {
        for version in api.versions.clone() {
            assert!(table.covered.contains(&(api.key, version)), "add {} v{version} here", api.key);
        }
    }
}
