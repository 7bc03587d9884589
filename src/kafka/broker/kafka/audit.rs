//! Audit lines for administrative requests: one per item that the caller was allowed to change.
//!
//! Config values are left out, because they may be secrets. A request that only validates is not
//! logged.

use super::call::Call;
use super::handlers::resources;
use purlin_admin_api::quorum::{ControllerMove, VoteMove};
use purlin_admin_api::tags::{CONTROLLER_TAG, REBALANCE_TAG, RESOLUTION_TAG, VOTE_TAG};
use purlin_base::limits::access::CHANGES_PER_REQUEST_MAX;
use purlin_base::protocol::messages::alter_configs::AlterConfigsRequest;
use purlin_base::protocol::messages::alter_partition_reassignments::AlterPartitionReassignmentsRequest;
use purlin_base::protocol::messages::create_partitions::CreatePartitionsRequest;
use purlin_base::protocol::messages::create_topics::CreateTopicsRequest;
use purlin_base::protocol::messages::delete_groups::DeleteGroupsRequest;
use purlin_base::protocol::messages::delete_records::DeleteRecordsRequest;
use purlin_base::protocol::messages::delete_topics::DeleteTopicsRequest;
use purlin_base::protocol::messages::elect_leaders::ElectLeadersRequest;
use purlin_base::protocol::messages::incremental_alter_configs::IncrementalAlterConfigsRequest;
use purlin_base::protocol::messages::offset_delete::OffsetDeleteRequest;
use purlin_base::protocol::messages::unregister_broker::UnregisterBrokerRequest;
use purlin_base::protocol::messages::update_features::UpdateFeaturesRequest;
use purlin_base::protocol::messages::write_txn_markers::WriteTxnMarkersRequest;
use purlin_base::protocol::{ApiKey, ErrorCode, Message, Str, Writer};
use purlin_base::types::tier::Resolution;
use purlin_security::access::audit;

/// The lines of one request. They are written on drop, so that a client cannot avoid them by
/// disconnecting while its change is being committed.
pub(super) struct Entry<'a> {
    call: &'a Call,
    api: ApiKey,
    /// A description of each item that the request changes. Each gets one line.
    subjects: Vec<String>,
    /// The error codes of the outcome, or `None` until the request has finished.
    errors: Option<Vec<ErrorCode>>,
}

impl<'a> Entry<'a> {
    pub(super) fn new(call: &'a Call, api: ApiKey, subjects: Vec<String>) -> Self {
        Self { call, api, subjects, errors: None }
    }

    pub(super) fn finish(mut self, errors: &[ErrorCode]) {
        self.errors = Some(errors.to_vec());
    }

    /// Takes the outcome from the errors of a response.
    pub(super) fn finish_with(self, response: &impl Message) {
        if !self.subjects.is_empty() {
            let mut writer = Writer::new();
            response.encode(&mut writer, self.call.version);
            self.finish(writer.errors());
        }
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        if self.subjects.is_empty() {
            return;
        }
        let outcome = match self.errors.as_deref() {
            None => "unknown: the connection ended first".to_owned(),
            Some([]) => "ok".to_owned(),
            Some(errors) => {
                let names = errors.iter().map(|code| code.name()).collect::<Vec<_>>().join(", ");
                if self.subjects.len() == 1 { names } else { format!("some items: {names}") }
            }
        };
        let client_id = self.call.client_id.as_deref();
        for subject in &self.subjects {
            audit::attempted(&self.call.session, client_id, self.api.name(), subject, &outcome);
        }
    }
}

/// A request that changes the cluster.
pub(super) trait Audited {
    /// Describes each item that the request changes, such as a topic. Each gets one audit line.
    fn subjects(&self) -> Vec<String>;
}

/// The first `CHANGES_PER_REQUEST_MAX` items, or none if the request is not carried out.
fn limited_subjects(is_carried_out: bool, items: impl Iterator<Item = String>) -> Vec<String> {
    let mut items = items.take_while(|_| is_carried_out);
    let mut listed: Vec<String> = items.by_ref().take(CHANGES_PER_REQUEST_MAX).collect();
    listed.extend(items.next().map(|_| "further items".to_owned()));
    listed
}

/// Describes a config change by the resource's type and name, and the keys that it changes.
fn describe_config_change<'a>(kind: i8, name: &str, keys: impl Iterator<Item = &'a Str>) -> String {
    let kind = match kind {
        resources::TOPIC => "topic",
        resources::GROUP => "group",
        resources::BROKER => "broker",
        resources::BROKER_LOGGER => "loggers of broker",
        _ => "client metrics",
    };
    let name = if name.is_empty() { "defaults" } else { name };
    format!("{kind} {name}: {}", keys.map(Str::as_str).collect::<Vec<_>>().join(", "))
}

impl Audited for CreateTopicsRequest {
    fn subjects(&self) -> Vec<String> {
        limited_subjects(
            !self.validate_only,
            self.topics.iter().map(|topic| format!("topic {}", topic.name)),
        )
    }
}

impl Audited for CreatePartitionsRequest {
    fn subjects(&self) -> Vec<String> {
        let items = self
            .topics
            .iter()
            .map(|topic| format!("topic {}: {} partitions", topic.name, topic.count));
        limited_subjects(!self.validate_only, items)
    }
}

impl Audited for DeleteTopicsRequest {
    fn subjects(&self) -> Vec<String> {
        let by_name = |name: &Str| format!("topic {name}");
        let newer = self.topics.iter().map(|topic| {
            topic.name.as_ref().map_or_else(|| format!("topic id {}", topic.topic_id), by_name)
        });
        limited_subjects(true, newer.chain(self.topic_names.iter().map(by_name)))
    }
}

impl Audited for DeleteRecordsRequest {
    fn subjects(&self) -> Vec<String> {
        let items = self.topics.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|partition| {
                format!("{}-{} before {}", topic.name, partition.partition_index, partition.offset)
            })
        });
        limited_subjects(true, items)
    }
}

impl Audited for AlterConfigsRequest {
    fn subjects(&self) -> Vec<String> {
        let items = self.resources.iter().map(|resource| {
            describe_config_change(
                resource.resource_type,
                &resource.resource_name,
                resource.configs.iter().map(|key| &key.name),
            )
        });
        limited_subjects(!self.validate_only, items)
    }
}

impl Audited for IncrementalAlterConfigsRequest {
    fn subjects(&self) -> Vec<String> {
        let items = self.resources.iter().map(|resource| {
            describe_config_change(
                resource.resource_type,
                &resource.resource_name,
                resource.configs.iter().map(|key| &key.name),
            )
        });
        limited_subjects(!self.validate_only, items)
    }
}

impl Audited for DeleteGroupsRequest {
    fn subjects(&self) -> Vec<String> {
        limited_subjects(true, self.groups_names.iter().map(|group| format!("group {group}")))
    }
}

impl Audited for OffsetDeleteRequest {
    fn subjects(&self) -> Vec<String> {
        limited_subjects(
            true,
            self.topics
                .iter()
                .map(|topic| format!("group {}: topic {}", self.group_id, topic.name)),
        )
    }
}

impl Audited for WriteTxnMarkersRequest {
    fn subjects(&self) -> Vec<String> {
        let items = self.markers.iter().flat_map(|marker| {
            let end = if marker.transaction_result { "commit" } else { "abort" };
            let producer = marker.producer_id;
            marker
                .topics
                .iter()
                .map(move |topic| format!("{end} producer {producer} in {}", topic.name))
        });
        limited_subjects(true, items)
    }
}

impl Audited for AlterPartitionReassignmentsRequest {
    fn subjects(&self) -> Vec<String> {
        let order = self.unknown_tagged_fields.get(REBALANCE_TAG);
        let order = order.map(|json| format!("rebalance {}", String::from_utf8_lossy(json)));
        let topics = self.topics.iter();
        let moves = topics
            .map(|topic| format!("topic {}: {} partitions", topic.name, topic.partitions.len()));
        limited_subjects(true, order.into_iter().chain(moves))
    }
}

impl Audited for ElectLeadersRequest {
    fn subjects(&self) -> Vec<String> {
        let kind = if self.election_type == 0 { "preferred" } else { "unclean" };
        match &self.topic_partitions {
            None => vec![format!("{kind} election in all topics")],
            Some(all) => limited_subjects(
                true,
                all.iter().map(|topic| format!("{kind} election in {}", topic.topic)),
            ),
        }
    }
}

impl Audited for UpdateFeaturesRequest {
    fn subjects(&self) -> Vec<String> {
        let updates = self.feature_updates.iter();
        let items = updates.map(|update| {
            format!("feature {}: level {}", update.feature, update.max_version_level)
        });
        // Purlin's tagged fields carry further commands: `cluster bucket`, `quorum move-vote`, and
        // a move of the controller role.
        let json = self.unknown_tagged_fields.get(RESOLUTION_TAG);
        let choice = json.and_then(|json| serde_json::from_slice::<Resolution>(json).ok());
        let choice = choice.map(|choice| format!("the bucket: {choice:?}"));
        let json = self.unknown_tagged_fields.get(VOTE_TAG);
        let order = json.and_then(|json| serde_json::from_slice::<VoteMove>(json).ok());
        let order = order.map(|VoteMove { from, to }| format!("vote of node {from}: to node {to}"));
        let json = self.unknown_tagged_fields.get(CONTROLLER_TAG);
        let role = json.and_then(|json| serde_json::from_slice::<ControllerMove>(json).ok());
        let role = role.map(|ControllerMove { to }| match to {
            Some(to) => format!("the controller: to node {to}"),
            None => "the controller: to another voter".to_owned(),
        });
        limited_subjects(!self.validate_only, items.chain(choice).chain(order).chain(role))
    }
}

impl Audited for UnregisterBrokerRequest {
    fn subjects(&self) -> Vec<String> {
        vec![format!("node {}", self.broker_id)]
    }
}
