//! Authorisation rules of the config APIs. Broker configs, including `purlin.drain`, which drains a
//! node, need rights on the cluster.

use super::{AuthDecision, message, take_refused};
use crate::kafka::call::Call;
use crate::kafka::handlers::resources::{GROUP, TOPIC};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResponse, DescribeConfigsResult,
};
use purlin_base::protocol::messages::{alter_configs, incremental_alter_configs};
use purlin_security::access::{Operation, Resource};

/// The error if the caller may not do `operation` on the resource of type `kind`, or else `None`.
fn denial(call: &Call, operation: Operation, kind: i8, name: &str) -> Option<ErrorCode> {
    let (resource, code) = match kind {
        TOPIC => (Resource::topic(name), ErrorCode::TopicAuthorizationFailed),
        GROUP => (Resource::group(name), ErrorCode::GroupAuthorizationFailed),
        _ => (Resource::CLUSTER, ErrorCode::ClusterAuthorizationFailed),
    };
    (!call.access.may(operation, resource)).then_some(code)
}

/// Removes the denied resources from the request, and yields an error entry for each. It is a macro
/// because the three APIs have distinct types with the same fields.
macro_rules! refused {
    ($call:ident, $request:ident, $operation:ident, $row:ident) => {
        take_refused(&mut $request.resources, |requested| {
            let resource_type = requested.resource_type;
            let name = &requested.resource_name;
            denial($call, Operation::$operation, resource_type, name).map(|error_code| $row {
                error_code,
                error_message: message(error_code),
                resource_type,
                resource_name: name.clone(),
                ..Default::default()
            })
        })
    };
}

pub(in crate::kafka) fn describe(
    call: &Call,
    request: &mut DescribeConfigsRequest,
) -> AuthDecision<DescribeConfigsResponse> {
    let refused = refused!(call, request, DescribeConfigs, DescribeConfigsResult);
    AuthDecision::then(|response: &mut DescribeConfigsResponse| response.results.extend(refused))
}

pub(in crate::kafka) fn alter(
    call: &Call,
    request: &mut alter_configs::AlterConfigsRequest,
) -> AuthDecision<alter_configs::AlterConfigsResponse> {
    use alter_configs::{AlterConfigsResourceResponse as Row, AlterConfigsResponse as Response};
    let refused = refused!(call, request, AlterConfigs, Row);
    AuthDecision::then(|response: &mut Response| response.responses.extend(refused))
}

pub(in crate::kafka) fn alter_incrementally(
    call: &Call,
    request: &mut incremental_alter_configs::IncrementalAlterConfigsRequest,
) -> AuthDecision<incremental_alter_configs::IncrementalAlterConfigsResponse> {
    use incremental_alter_configs::{
        AlterConfigsResourceResponse as Row, IncrementalAlterConfigsResponse as Response,
    };
    let refused = refused!(call, request, AlterConfigs, Row);
    AuthDecision::then(|response: &mut Response| response.responses.extend(refused))
}
