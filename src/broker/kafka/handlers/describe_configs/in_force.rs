//! Broker configs whose value in force can differ from the configured one. The configured value
//! stays visible among the synonyms.

use crate::coordinator::txn::TRANSACTIONS_TOPIC;
use crate::coordinator::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use crate::env::descriptors::Shares;
use crate::kafka::context::Context;
use crate::limits::GROUP_MEMBERS_MAX;
use crate::metadata::Image;
use crate::metadata::state::configs::ConfigEntry;

/// Replaces the entry's value with the one that the node uses.
pub(super) fn correct(context: &Context, image: &Image, entry: &mut ConfigEntry) {
    if let Some(value) = in_force(context, image, entry) {
        entry.value = Some(value);
    }
}

fn in_force(context: &Context, image: &Image, entry: &ConfigEntry) -> Option<String> {
    let statics = context.statics();
    let layers = |topic| image.config_layers(topic, context.node_id, &statics);
    let number = || entry.value.as_ref()?.trim().parse::<i64>().ok();
    // Once an internal topic exists, the settings that created it no longer apply.
    let internal = || {
        image.topic_by_name(match entry.name.split('.').next() {
            Some("offsets") => OFFSETS_TOPIC,
            Some("share") => SHARE_STATE_TOPIC,
            _ => TRANSACTIONS_TOPIC,
        })
    };
    Some(match entry.name {
        "fetch.max.bytes" => context.config.fetch_bytes_max().to_string(),
        "socket.request.max.bytes" => context.config.request_bytes_max().to_string(),
        "purlin.metadata.heartbeat.interval.ms" => {
            context.config.metadata_heartbeat_ms().to_string()
        }
        "group.initial.rebalance.delay.ms" => number()?.max(0).to_string(),
        "group.max.size" | "group.consumer.max.size" => {
            usize::try_from(number()?).ok()?.min(GROUP_MEMBERS_MAX).to_string()
        }
        "max.connections" => {
            let descriptors = Shares::current().clients();
            layers(None).connection_limits().0.min(descriptors).to_string()
        }
        "max.connections.per.ip" => layers(None).connection_limits().1.to_string(),
        "offsets.topic.num.partitions"
        | "share.coordinator.state.topic.num.partitions"
        | "transaction.state.log.num.partitions" => internal()?.partition_count().to_string(),
        "offsets.topic.replication.factor"
        | "share.coordinator.state.topic.replication.factor"
        | "transaction.state.log.replication.factor" => {
            internal()?.replication_factor().to_string()
        }
        "offsets.topic.segment.bytes"
        | "share.coordinator.state.topic.segment.bytes"
        | "transaction.state.log.segment.bytes" => {
            layers(Some(internal()?)).topic_value("segment.bytes")
        }
        "share.coordinator.state.topic.min.isr" | "transaction.state.log.min.isr" => {
            layers(Some(internal()?)).topic_value("min.insync.replicas")
        }
        _ => return None,
    })
}
