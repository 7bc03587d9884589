//! The API table: the one way from a request to its handler.
//!
//! A row names a request type, its authorisation rule, and how [`cost`] bounds its response. The
//! handler is the module of the same name, and an `estimated` row has a function of that name in
//! `handlers::estimates`. Every row runs the same steps: decode, reserve, authorise, handle, audit,
//! throttle, encode, charge the memory.
//!
//! The response of an `estimated` row reserves its memory before it is built, and that of a
//! `measured` row afterwards.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::audit::{self, Audited};
use super::broker::Broker;
use super::call::Call;
use super::commands::{self, Command};
use super::outcome::Outcome;
use super::rules::{
    self, AuthDecision, Rule, cluster, configs, groups, member, offsets, on_cluster, share,
    streams, topics, transactions,
};
use super::{cost, events, handlers};
use purlin_admin_api::tags;
use purlin_base::protocol::header::decode_request;
use purlin_base::protocol::{ApiKey, Reader, Request, messages};

macro_rules! commands {
    ($($carrier:ident, $tag:path, $rule:ident, $reply:ident => $serve:path;)*) => {
        &[$(Command {
            carrier: ApiKey::$carrier,
            tag: $tag,
            rule: commands::Rule::$rule,
            reply: commands::Reply::$reply,
            serve: |input| $serve(input).boxed(),
        }),*]
    };
}

/// Purlin's own commands. Each travels in a tagged field of a Kafka request, its *carrier*. A row
/// gives the carrier, the tag, who may send the command, the kind of reply, and the handler. A
/// `CommandOnly` response has only the command's reply, and a `WithCarrier` one also the carrier's
/// own result. Carriers have the flag `carrier` in the table of APIs. A reply is charged for its
/// memory as a part of its carrier's response.
static COMMANDS: &[Command] = commands! {
    DescribeCluster, tags::VERIFY_TAG, Administrator, CommandOnly => commands::verify;
    DescribeCluster, tags::STOP_TAG, Observer, CommandOnly => commands::stop_check;
    DescribeCluster, tags::REGISTRY_TAG, InHandler, CommandOnly => commands::registry;
    DescribeCluster, tags::MIRROR_TAG, InHandler, CommandOnly => commands::extension;
    DescribeCluster, tags::RESTORE_POINT_TAG, Administrator, CommandOnly => commands::restore_point;
    DescribeCluster, tags::INSPECT_TAG, InHandler, CommandOnly => super::inspect::serve;
    DescribeCluster, tags::REPORT_TAG, Observer, WithCarrier => commands::report;
    UpdateFeatures, tags::CONTROL_TAG, Administrator, CommandOnly => super::trust::serve;
    UpdateFeatures, tags::RESOLUTION_TAG, Administrator, CommandOnly => commands::bucket;
    UpdateFeatures, tags::VOTE_TAG, Administrator, CommandOnly => commands::move_vote;
    UpdateFeatures, tags::CONTROLLER_TAG, Administrator, CommandOnly => commands::move_controller;
    AlterPartitionReassignments, tags::REBALANCE_TAG, Administrator, CommandOnly => commands::rebalance;
    ListPartitionReassignments, tags::REBALANCE_TAG, Observer, WithCarrier => commands::rebalance_query;
};

/// Passes the table of APIs to the macro `$with`. A row may end with these flags:
///
/// - `audited` writes the request to the audit log, and names its caller in the history of events.
/// - `carrier` means that the request can carry one of Purlin's own commands in a tagged field.
/// - `no_throttle_field` marks a response that cannot report a throttle time.
macro_rules! apis {
    ($with:ident) => { $with! {
        // Produce and these handlers check Write or Read for each topic, and charge its bytes. They
        // reserve memory for records before they read them.
        data {
            fetch::FetchRequest;
            share_fetch::ShareFetchRequest;
            share_acknowledge::ShareAcknowledgeRequest;
        }
        api_versions::ApiVersionsRequest: rules::anyone => measured;
        metadata::MetadataRequest: rules::per_topic_in_handler => estimated;
        describe_topic_partitions::DescribeTopicPartitionsRequest: rules::per_topic_in_handler => estimated;
        list_offsets::ListOffsetsRequest: topics::list_offsets => measured;
        offset_for_leader_epoch::OffsetForLeaderEpochRequest: topics::offset_for_leader_epoch => measured;
        describe_producers::DescribeProducersRequest: topics::describe_producers => estimated;
        create_topics::CreateTopicsRequest: topics::create_topics => measured, audited;
        create_partitions::CreatePartitionsRequest: topics::create_partitions => measured, audited;
        delete_topics::DeleteTopicsRequest: topics::delete_topics => measured, audited;
        delete_records::DeleteRecordsRequest: topics::delete_records => measured, audited;
        describe_configs::DescribeConfigsRequest: configs::describe => estimated;
        alter_configs::AlterConfigsRequest: configs::alter => measured, audited;
        incremental_alter_configs::IncrementalAlterConfigsRequest: configs::alter_incrementally => measured, audited;
        list_config_resources::ListConfigResourcesRequest: on_cluster!(DescribeConfigs) => estimated;
        find_coordinator::FindCoordinatorRequest: groups::find_coordinator => measured;
        join_group::JoinGroupRequest: member!() => measured;
        sync_group::SyncGroupRequest: member!() => measured;
        heartbeat::HeartbeatRequest: member!() => measured;
        leave_group::LeaveGroupRequest: member!() => measured;
        consumer_group_heartbeat::ConsumerGroupHeartbeatRequest: groups::consumer_group_heartbeat => measured;
        consumer_group_describe::ConsumerGroupDescribeRequest: groups::consumer_group_describe => estimated;
        describe_groups::DescribeGroupsRequest: groups::describe_groups => estimated;
        list_groups::ListGroupsRequest: groups::list_groups => estimated;
        delete_groups::DeleteGroupsRequest: groups::delete_groups => measured, audited;
        offset_commit::OffsetCommitRequest: offsets::commit => measured;
        offset_fetch::OffsetFetchRequest: offsets::fetch => estimated;
        offset_delete::OffsetDeleteRequest: offsets::delete => measured, audited;
        share_group_heartbeat::ShareGroupHeartbeatRequest: share::heartbeat => measured;
        share_group_describe::ShareGroupDescribeRequest: share::describe => estimated;
        describe_share_group_offsets::DescribeShareGroupOffsetsRequest: share::describe_offsets => estimated;
        alter_share_group_offsets::AlterShareGroupOffsetsRequest: share::alter_offsets => measured, audited;
        delete_share_group_offsets::DeleteShareGroupOffsetsRequest: share::delete_offsets => measured, audited;
        streams_group_heartbeat::StreamsGroupHeartbeatRequest: streams::heartbeat => measured;
        streams_group_describe::StreamsGroupDescribeRequest: streams::describe => estimated;
        streams_group_topology_description_update::StreamsGroupTopologyDescriptionUpdateRequest: member!() => measured;
        init_producer_id::InitProducerIdRequest: transactions::init_producer_id => measured;
        add_partitions_to_txn::AddPartitionsToTxnRequest: transactions::add_partitions => measured;
        add_offsets_to_txn::AddOffsetsToTxnRequest: transactions::add_offsets => measured;
        txn_offset_commit::TxnOffsetCommitRequest: transactions::commit_offsets => measured;
        end_txn::EndTxnRequest: transactions::end => measured;
        describe_transactions::DescribeTransactionsRequest: transactions::describe => estimated;
        list_transactions::ListTransactionsRequest: transactions::list => estimated;
        write_txn_markers::WriteTxnMarkersRequest: transactions::write_markers => measured, audited, no_throttle_field;
        describe_cluster::DescribeClusterRequest: cluster::describe_cluster => measured, carrier;
        describe_quorum::DescribeQuorumRequest: on_cluster!(Describe) => measured, no_throttle_field;
        describe_log_dirs::DescribeLogDirsRequest: on_cluster!(Describe) => estimated;
        list_partition_reassignments::ListPartitionReassignmentsRequest: cluster::list_reassignments => estimated, carrier;
        alter_partition_reassignments::AlterPartitionReassignmentsRequest: cluster::alter_reassignments => measured, audited, carrier;
        alter_replica_log_dirs::AlterReplicaLogDirsRequest: cluster::alter_replica_log_dirs => measured;
        elect_leaders::ElectLeadersRequest: cluster::elect_leaders => measured, audited;
        update_features::UpdateFeaturesRequest: on_cluster!(Alter) => measured, audited, carrier;
        unregister_broker::UnregisterBrokerRequest: on_cluster!(Alter) => measured, audited;
        describe_acls::DescribeAclsRequest: on_cluster!(Describe) => estimated;
        create_acls::CreateAclsRequest: cluster::create_acls => measured;
        delete_acls::DeleteAclsRequest: cluster::delete_acls => measured;
        describe_client_quotas::DescribeClientQuotasRequest: on_cluster!(DescribeConfigs) => estimated;
        alter_client_quotas::AlterClientQuotasRequest: cluster::alter_client_quotas => measured;
        describe_user_scram_credentials::DescribeUserScramCredentialsRequest: cluster::describe_credentials => estimated;
        alter_user_scram_credentials::AlterUserScramCredentialsRequest: cluster::alter_credentials => measured;
        delegation_tokens::CreateDelegationTokenRequest: rules::anyone => measured;
        delegation_tokens::RenewDelegationTokenRequest: rules::anyone => measured;
        delegation_tokens::ExpireDelegationTokenRequest: rules::anyone => measured;
        delegation_tokens::DescribeDelegationTokenRequest: rules::anyone => measured;
    }};
}

/// Whether a request may have to wait for the memory of its response.
pub(super) fn is_estimated(api: ApiKey) -> bool {
    macro_rules! waits {
        (estimated) => {
            true
        };
        (measured) => {
            false
        };
    }
    macro_rules! table {
        (
            data { $($data:tt)* }
            $($module:ident::$request:ident: $rule:expr => $bound:ident $(, $flag:ident)*;)*
        ) => {
            match api {
                $(messages::$module::$request::KEY => waits!($bound),)*
                _ => false,
            }
        };
    }
    apis!(table)
}

/// Decodes the body and returns its handler, or the reason to close the connection. Handlers are
/// boxed, so that the future of an idle connection does not take as much memory as the largest
/// handler's.
pub(super) fn route<'a>(
    api: ApiKey,
    broker: &'a Arc<Broker>,
    call: &'a Call,
    mut reader: Reader,
) -> Result<BoxFuture<'a, Outcome>, String> {
    macro_rules! table {
        (
            data { $($data:ident::$data_request:ident;)* }
            $($module:ident::$request:ident: $rule:expr => $bound:ident $(, $flag:ident)*;)*
        ) => {
            match api {
                ApiKey::Produce => {
                    let body = reader.take_rest();
                    let request = decode(broker, call, Reader::new(body.clone()))?;
                    handlers::produce::handle(broker, call, request, body).boxed()
                }
                $(messages::$data::$data_request::KEY => {
                    handlers::$data::handle(broker, call, decode(broker, call, reader)?).boxed()
                })*
                $(messages::$module::$request::KEY => {
                    type R = messages::$module::$request;
                    let mut request = decode::<R>(broker, call, reader)?;
                    with_response_memory!($bound, $module, request, async move {
                        let mut response = match authorize::<R>(call, &mut request, $rule) {
                            AuthDecision::Refuse(response) => response,
                            decision => {
                                let entry = audit_subjects!(request $(, $flag)*);
                                let entry = audit::Entry::new(call, R::KEY, entry);
                                let handling = handle!($module, request $(, $flag)*);
                                let response = attributed!(handling $(, $flag)*).await;
                                entry.finish_with(&response);
                                decision.amend(response)
                            }
                        };
                        throttle!(response $(, $flag)*);
                        call.response::<R>(&response)
                    })
                })*
                // SaslHandshake and SaslAuthenticate are answered before dispatch.
                other => return Err(format!("API {other} is not served here")),
            }
        };
    }
    macro_rules! with_response_memory {
        (estimated, $module:ident, $request:ident, $respond:expr) => {
            async move {
                let estimator: cost::Estimator<R> = handlers::estimates::$module;
                let bytes = cost::estimate(broker, call, &mut $request, estimator).await;
                let respond = $respond.boxed();
                cost::build(broker, call, R::KEY, bytes, respond).await
            }
            .boxed()
        };
        (measured, $module:ident, $request:ident, $respond:expr) => {
            $respond.map(move |encoded| cost::measure(broker, call, encoded)).boxed()
        };
    }
    macro_rules! audit_subjects {
        ($request:ident, audited $(, $flag:ident)*) => {
            Audited::subjects(&$request)
        };
        ($request:ident $(, $flag:ident)*) => {
            Vec::new()
        };
    }
    macro_rules! attributed {
        ($handling:ident, audited $(, $flag:ident)*) => {
            events::cause(call).scope($handling)
        };
        ($handling:ident $(, $flag:ident)*) => {
            $handling
        };
    }
    macro_rules! handle {
        ($module:ident, $request:ident $(, audited)?, carrier) => {
            commands::serve(COMMANDS, broker, call, $request, |request| {
                handlers::$module::handle(broker, call, request)
            })
        };
        ($module:ident, $request:ident $(, $flag:ident)*) => {
            handlers::$module::handle(broker, call, $request)
        };
    }
    macro_rules! throttle {
        ($response:ident $(, audited)? $(, carrier)?) => {
            $response.throttle_time_ms = call.quotas.throttle_time_ms()
        };
        ($response:ident $(, $flag:ident)*) => {
            // This response has no field for the throttle time. The call is made anyway, because it
            // also pauses reading from the connection for that time.
            (_, _) = (&mut $response, call.quotas.throttle_time_ms())
        };
    }
    call.conduct.note(api);
    Ok(apis!(table))
}

/// Decodes a request. It consumes the reader, so that only the request holds the frame.
fn decode<R: Request>(broker: &Broker, call: &Call, mut reader: Reader) -> Result<R, String> {
    reader.limit_small_entries(broker.hooks.pools.items_max);
    decode_request(&mut reader, call.version)
        .map_err(|error| format!("{} version {} does not decode: {error}", R::KEY, call.version))
}

/// Applies the API's rule, unless the caller may do everything.
fn authorize<R: Request>(call: &Call, request: &mut R, rule: Rule<R>) -> AuthDecision<R::Response> {
    if call.access.is_restricted() { rule(call, request) } else { AuthDecision::Allow }
}
