//! The resources that have configs, as the config APIs name them, and how their changes are
//! proposed.

mod dead_letters;
pub(super) mod loggers;
pub(super) mod named;

use super::super::errors;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{NodeId, TopicName};
use purlin_metadata::state::configs::ConfigResource;
use purlin_metadata::state::configs::named::NamedResource;
use purlin_metadata::state::{
    AlterConfigs, Command, ConfigAlteration, ConfigChange, Refusal, Response,
};
use std::collections::HashMap;

/// Kafka's number for topics.
pub(in crate::kafka) const TOPIC: i8 = 2;
/// Kafka's number for brokers; an empty name stands for all of them.
pub(in crate::kafka) const BROKER: i8 = 4;
/// Kafka's number for the log levels of one broker.
pub(in crate::kafka) const BROKER_LOGGER: i8 = 8;
/// Kafka's number for subscriptions to client metrics.
pub(super) const CLIENT_METRICS: i8 = 16;
/// Kafka's number for groups.
pub(in crate::kafka) const GROUP: i8 = 32;

/// A resource of any type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Target {
    /// A topic, a broker, or the defaults of all brokers.
    Standard(ConfigResource),
    /// A group, or a subscription to client metrics.
    Named(NamedResource),
    /// The loggers of this node.
    Loggers,
}

/// Why one resource was refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ResourceError {
    /// Kafka's error code.
    pub(super) code: ErrorCode,
    /// A description of the error, for people.
    pub(super) message: String,
}

impl ResourceError {
    pub(super) fn invalid_request(message: impl Into<String>) -> Self {
        Self { code: ErrorCode::InvalidRequest, message: message.into() }
    }
}

impl From<Refusal> for ResourceError {
    fn from(refusal: Refusal) -> Self {
        Self { code: errors::refusal_code(refusal.kind), message: refusal.message }
    }
}

impl From<purlin_metadata::Error> for ResourceError {
    fn from(error: purlin_metadata::Error) -> Self {
        Self { code: errors::metadata_code(&error), message: error.to_string() }
    }
}

/// One resource of a request: what it is, and how it is to change.
pub(super) struct ResourceRequest {
    /// Kafka's number of its kind.
    pub(super) kind: i8,
    /// Its name.
    pub(super) name: Str,
    /// The change, or why it could not be parsed.
    pub(super) change: Result<ConfigChange, ResourceError>,
}

/// What became of one resource, with the fields that the responses of AlterConfigs and
/// IncrementalAlterConfigs share.
pub(super) struct AlterResult {
    /// Kafka's error code.
    pub(super) error_code: ErrorCode,
    /// More about an error, for people.
    pub(super) error_message: Option<Str>,
    /// The resource's type, as in the request.
    pub(super) resource_type: i8,
    /// The resource's name, as in the request.
    pub(super) resource_name: Str,
}

/// Parses a request's resource type and name. It calls `parse_standard` for topics, brokers and
/// unknown types.
pub(super) fn target(
    kind: i8,
    name: &str,
    local_node: NodeId,
    parse_standard: impl FnOnce(i8, &str) -> Result<ConfigResource, ResourceError>,
) -> Result<Target, ResourceError> {
    match kind {
        GROUP | CLIENT_METRICS if name.is_empty() => {
            Err(ResourceError::invalid_request("the resource name must not be empty"))
        }
        GROUP => Ok(Target::Named(NamedResource::Group(name.to_owned()))),
        CLIENT_METRICS => Ok(Target::Named(NamedResource::ClientMetrics(name.to_owned()))),
        BROKER_LOGGER if name.parse() == Ok(local_node.0) => Ok(Target::Loggers),
        BROKER_LOGGER => Err(ResourceError::invalid_request(format!(
            "this is broker {local_node}, not {name:?}; each broker serves only its own loggers"
        ))),
        _ => parse_standard(kind, name).map(Target::Standard),
    }
}

/// Parses a request's resource type and name as a topic or a broker.
fn resource(kind: i8, name: &str) -> Result<ConfigResource, ResourceError> {
    let refuse = |code, message| Err(ResourceError { code, message });
    match kind {
        TOPIC => match TopicName::new(name) {
            Ok(name) => Ok(ConfigResource::Topic(name)),
            Err(error) => refuse(ErrorCode::InvalidTopicException, error.to_string()),
        },
        BROKER if name.is_empty() => Ok(ConfigResource::BrokerDefault),
        BROKER => match name.parse() {
            Ok(id) => Ok(ConfigResource::Broker(NodeId(id))),
            Err(_) => refuse(
                ErrorCode::InvalidRequest,
                format!("a broker's name is its number, not '{name}'"),
            ),
        },
        other => refuse(ErrorCode::InvalidRequest, format!("unknown resource type {other}")),
    }
}

/// As [`resource`], for DescribeConfigs. Only a broker itself knows its static configs, so it
/// describes no other broker. Dynamic configs are in the metadata, so any node can alter them.
pub(super) fn parse_resource_to_describe(
    kind: i8,
    name: &str,
    local_node: NodeId,
) -> Result<ConfigResource, ResourceError> {
    match resource(kind, name)? {
        ConfigResource::Broker(id) if id != local_node => Err(ResourceError {
            code: ErrorCode::InvalidRequest,
            message: format!(
                "this is broker {local_node}; ask broker {id} itself, or use an empty name for the defaults of all"
            ),
        }),
        known => Ok(known),
    }
}

/// Proposes the alterations that were understood, and gives every resource its outcome, in the
/// order requested.
pub(super) async fn alter(
    broker: &Broker,
    call: &Call,
    requested: Vec<ResourceRequest>,
    validate_only: bool,
) -> Vec<AlterResult> {
    let mut counts: HashMap<(i8, Str), usize> = HashMap::new();
    for ResourceRequest { kind, name, .. } in &requested {
        *counts.entry((*kind, name.clone())).or_default() += 1;
    }
    let mut outcomes: Vec<Result<(), ResourceError>> = Vec::with_capacity(requested.len());
    let mut indexes = Vec::new();
    let mut resources = Vec::new();
    let mut named_indexes = Vec::new();
    let mut named = Vec::new();
    let mut names = Vec::with_capacity(requested.len());
    for (index, ResourceRequest { kind, name, change }) in requested.into_iter().enumerate() {
        let parsed_target = if counts[&(kind, name.clone())] > 1 {
            Err(ResourceError::invalid_request(
                "the resource is named more than once in the request",
            ))
        } else if kind == TOPIC && name.is_empty() {
            Err(ResourceError::invalid_request("the resource name must not be empty"))
        } else {
            target(kind, &name, broker.context.node_id, resource)
        };
        outcomes.push(parsed_target.and_then(|target| {
            let change = change?;
            match target {
                Target::Standard(resource) => {
                    let image = broker.context.metadata.image();
                    if let Some(message) = image.state().read_only_config_reason(&resource, &change)
                    {
                        return Err(ResourceError { code: ErrorCode::PolicyViolation, message });
                    }
                    indexes.push(index);
                    resources.push(ConfigAlteration { resource, change });
                }
                Target::Named(resource) => {
                    named_indexes.push(index);
                    named.push((resource, change));
                }
                Target::Loggers => loggers::alter(broker, call, &change, validate_only)?,
            }
            Ok(())
        }));
        names.push((kind, name));
    }
    let mut results = propose(broker, resources, validate_only).await;
    results.extend(named::alter(broker, call, &named, validate_only).await);
    for (index, result) in indexes.into_iter().chain(named_indexes).zip(results) {
        outcomes[index] = result;
    }
    let rows = names.into_iter().zip(outcomes).map(|((resource_type, resource_name), outcome)| {
        let (error_code, message) =
            outcome.err().map(|refused| (refused.code, refused.message)).unzip();
        AlterResult {
            error_code: error_code.unwrap_or_default(),
            error_message: message.map(Str::from),
            resource_type,
            resource_name,
        }
    });
    rows.collect()
}

/// Proposes the changes of topics and brokers in one command, and returns a result for each.
async fn propose(
    broker: &Broker,
    resources: Vec<ConfigAlteration>,
    validate_only: bool,
) -> Vec<Result<(), ResourceError>> {
    let count = resources.len();
    if count == 0 {
        return Vec::new();
    }
    let command = Command::AlterConfigs(AlterConfigs { resources, validate_only });
    match broker.context.metadata.propose(command).await {
        Ok(Response::AlterConfigs(results)) => {
            results.into_iter().map(|result| result.map_err(ResourceError::from)).collect()
        }
        Ok(other) => unreachable!("AlterConfigs returned an unexpected result: {other:?}"),
        Err(error) => vec![Err(error.into()); count],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trap_9_describe_broker_resource() {
        let local_node = NodeId(3);
        let described = |kind, name| parse_resource_to_describe(kind, name, local_node);
        assert_eq!(described(BROKER, "3"), Ok(ConfigResource::Broker(local_node)));
        assert_eq!(described(BROKER, ""), Ok(ConfigResource::BrokerDefault));
        for (kind, name) in [(BROKER, "4"), (BROKER, "x"), (8, "3"), (16, "client"), (0, "")] {
            let refused = described(kind, name).expect_err("refused");
            assert_eq!(refused.code, ErrorCode::InvalidRequest, "{kind} {name}");
        }
        let bad = described(TOPIC, "no such/topic").expect_err("refused");
        assert_eq!(bad.code, ErrorCode::InvalidTopicException);
    }

    #[test]
    fn trap_9_routing_any_node_changes_the_configs_of_any_broker() {
        assert_eq!(resource(BROKER, "4"), Ok(ConfigResource::Broker(NodeId(4))));
        let refused = resource(BROKER, "x").expect_err("refused");
        assert_eq!(refused.code, ErrorCode::InvalidRequest);
    }
}
