//! Authorisation rules of the cluster-wide APIs that need more than one check, or report a refusal
//! per item. A rule runs before its API's handler.

use super::{AuthDecision, message};
use crate::kafka::call::Call;
use purlin_admin_api::tags::CREDENTIAL_TAG;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, EntryResult,
};
use purlin_base::protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use purlin_base::protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
};
use purlin_base::protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult,
};
use purlin_base::protocol::messages::create_acls::{
    AclCreationResult, CreateAclsRequest, CreateAclsResponse,
};
use purlin_base::protocol::messages::delete_acls::{
    DeleteAclsFilterResult, DeleteAclsRequest, DeleteAclsResponse,
};
use purlin_base::protocol::messages::describe_cluster::{
    DescribeClusterRequest, DescribeClusterResponse,
};
use purlin_base::protocol::messages::describe_user_scram_credentials::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
};
use purlin_base::protocol::messages::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};
use purlin_base::protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_security::access::{Operation, Resource};
use std::collections::BTreeSet;

const DENIED: ErrorCode = ErrorCode::ClusterAuthorizationFailed;

/// Refuses the request unless the caller may do `operation` on the cluster.
fn require_on_cluster<T>(
    call: &Call,
    operation: Operation,
    refusal: impl FnOnce() -> T,
) -> AuthDecision<T> {
    match call.access.may(operation, Resource::CLUSTER) {
        true => AuthDecision::Allow,
        false => AuthDecision::Refuse(refusal()),
    }
}

/// Everyone may list the brokers. Only the authorised operations in the response are filtered.
pub(in crate::kafka) fn describe_cluster(
    call: &Call,
    _: &mut DescribeClusterRequest,
) -> AuthDecision<DescribeClusterResponse> {
    let access = call.access.clone();
    AuthDecision::then(move |response: &mut DescribeClusterResponse| {
        response.cluster_authorized_operations =
            access.operations(response.cluster_authorized_operations, Resource::CLUSTER);
    })
}

pub(in crate::kafka) fn alter_replica_log_dirs(
    call: &Call,
    request: &mut AlterReplicaLogDirsRequest,
) -> AuthDecision<AlterReplicaLogDirsResponse> {
    let results = request.dirs.iter().flat_map(|dir| &dir.topics).map(|topic| {
        let rows = topic.partitions.iter().map(|index| AlterReplicaLogDirPartitionResult {
            partition_index: *index,
            error_code: DENIED,
            ..Default::default()
        });
        let topic_name = topic.name.clone();
        let partitions = rows.collect();
        AlterReplicaLogDirTopicResult { topic_name, partitions, ..Default::default() }
    });
    require_on_cluster(call, Operation::Alter, || AlterReplicaLogDirsResponse {
        results: results.collect(),
        ..Default::default()
    })
}

/// Needs Alter on the cluster. Each partition carries the error too, because version 0 has no
/// top-level error.
pub(in crate::kafka) fn elect_leaders(
    call: &Call,
    request: &mut ElectLeadersRequest,
) -> AuthDecision<ElectLeadersResponse> {
    let results = request.topic_partitions.iter().flatten().map(|topic| {
        let rows = topic.partitions.iter().map(|index| PartitionResult {
            partition_id: *index,
            error_code: DENIED,
            ..Default::default()
        });
        let topic = topic.topic.clone();
        let partition_result = rows.collect();
        ReplicaElectionResult { topic, partition_result, ..Default::default() }
    });
    require_on_cluster(call, Operation::Alter, || ElectLeadersResponse {
        error_code: DENIED,
        replica_election_results: results.collect(),
        ..Default::default()
    })
}

pub(in crate::kafka) fn alter_reassignments(
    call: &Call,
    request: &mut AlterPartitionReassignmentsRequest,
) -> AuthDecision<AlterPartitionReassignmentsResponse> {
    let responses = request.topics.iter().map(|topic| {
        let rows = topic.partitions.iter().map(|requested| ReassignablePartitionResponse {
            partition_index: requested.partition_index,
            error_code: DENIED,
            error_message: message(DENIED),
            ..Default::default()
        });
        let name = topic.name.clone();
        let partitions = rows.collect();
        ReassignableTopicResponse { name, partitions, ..Default::default() }
    });
    require_on_cluster(call, Operation::Alter, || AlterPartitionReassignmentsResponse {
        error_code: DENIED,
        error_message: message(DENIED),
        responses: responses.collect(),
        ..Default::default()
    })
}

pub(in crate::kafka) fn list_reassignments(
    call: &Call,
    request: &mut ListPartitionReassignmentsRequest,
) -> AuthDecision<ListPartitionReassignmentsResponse> {
    let topics = request.topics.iter().flatten().map(|topic| {
        let rows = topic.partition_indexes.iter().map(|index| OngoingPartitionReassignment {
            partition_index: *index,
            ..Default::default()
        });
        let name = topic.name.clone();
        let partitions = rows.collect();
        OngoingTopicReassignment { name, partitions, ..Default::default() }
    });
    require_on_cluster(call, Operation::Describe, || ListPartitionReassignmentsResponse {
        error_code: DENIED,
        error_message: message(DENIED),
        topics: topics.collect(),
        ..Default::default()
    })
}

pub(in crate::kafka) fn create_acls(
    call: &Call,
    request: &mut CreateAclsRequest,
) -> AuthDecision<CreateAclsResponse> {
    let row = AclCreationResult {
        error_code: DENIED,
        error_message: message(DENIED),
        ..Default::default()
    };
    require_on_cluster(call, Operation::Alter, || CreateAclsResponse {
        results: vec![row; request.creations.len()],
        ..Default::default()
    })
}

pub(in crate::kafka) fn delete_acls(
    call: &Call,
    request: &mut DeleteAclsRequest,
) -> AuthDecision<DeleteAclsResponse> {
    let error_message = message(DENIED);
    let row = DeleteAclsFilterResult { error_code: DENIED, error_message, ..Default::default() };
    require_on_cluster(call, Operation::Alter, || DeleteAclsResponse {
        filter_results: vec![row; request.filters.len()],
        ..Default::default()
    })
}

pub(in crate::kafka) fn alter_client_quotas(
    call: &Call,
    request: &mut AlterClientQuotasRequest,
) -> AuthDecision<AlterClientQuotasResponse> {
    let rows = request.entries.iter().map(|entry| EntryResult {
        error_code: DENIED,
        error_message: message(DENIED),
        entity: entry.entity.clone(),
        ..Default::default()
    });
    require_on_cluster(call, Operation::AlterConfigs, || AlterClientQuotasResponse {
        entries: rows.collect(),
        ..Default::default()
    })
}

/// Needs Describe on the cluster. With Purlin's own tagged field `CREDENTIAL_TAG`, a request asks
/// for the stored credentials themselves. That needs Alter, so only a principal that could replace
/// them can read them.
pub(in crate::kafka) fn describe_credentials(
    call: &Call,
    request: &mut DescribeUserScramCredentialsRequest,
) -> AuthDecision<DescribeUserScramCredentialsResponse> {
    let exports = request.unknown_tagged_fields.get(CREDENTIAL_TAG).is_some();
    let operation = if exports { Operation::Alter } else { Operation::Describe };
    let row = DescribeUserScramCredentialsResult { error_code: DENIED, ..Default::default() };
    require_on_cluster(call, operation, || DescribeUserScramCredentialsResponse {
        error_code: DENIED,
        error_message: message(DENIED),
        results: vec![row; request.users.as_ref().map_or(0, Vec::len)],
        ..Default::default()
    })
}

pub(in crate::kafka) fn alter_credentials(
    call: &Call,
    request: &mut AlterUserScramCredentialsRequest,
) -> AuthDecision<AlterUserScramCredentialsResponse> {
    require_on_cluster(call, Operation::Alter, || {
        let deleted = request.deletions.iter().map(|item| &item.name);
        let users: BTreeSet<&Str> =
            deleted.chain(request.upsertions.iter().map(|item| &item.name)).collect_tree();
        let rows = users.into_iter().map(|user| AlterUserScramCredentialsResult {
            user: user.clone(),
            error_code: DENIED,
            error_message: message(DENIED),
            ..Default::default()
        });
        AlterUserScramCredentialsResponse { results: rows.collect(), ..Default::default() }
    })
}
