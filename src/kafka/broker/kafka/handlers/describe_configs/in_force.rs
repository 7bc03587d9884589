//! Makes DescribeConfigs report the value that is in force, for the broker configs where that can
//! differ from the configured one. The configured value stays visible among the synonyms.

use crate::kafka::context::Context;
use purlin_base::env::descriptors::Shares;
use purlin_coordinator::limits::GROUP_MEMBERS_MAX;
use purlin_coordinator::txn::TRANSACTIONS_TOPIC;
use purlin_coordinator::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use purlin_metadata::Image;
use purlin_metadata::state::configs::{ConfigEntry, ConfigSource, voters};
use purlin_settings::broker::names;
use purlin_settings::topic::{MIN_INSYNC_REPLICAS, SEGMENT_BYTES};

/// Replaces the entry's value with the one that the node uses.
pub(super) fn correct(context: &Context, image: &Image, entry: &mut ConfigEntry) {
    if let Some(value) = in_force(context, image, entry) {
        entry.value = Some(value);
    }
}

/// The value that the node uses for the entry's config, or `None` if the entry needs no correction.
fn in_force(context: &Context, image: &Image, entry: &ConfigEntry) -> Option<String> {
    // These are the settings that the node was started with. `layers` combines them with the
    // dynamic configs of the cluster, the node and a topic.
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
        names::FETCH_MAX_BYTES => context.config.fetch_bytes_max().to_string(),
        names::SOCKET_REQUEST_MAX_BYTES => context.config.request_bytes_max().to_string(),
        names::METADATA_HEARTBEAT_INTERVAL_MS => context.config.metadata_heartbeat_ms().to_string(),
        names::METADATA_VOTERS => voters::stored(image.state())?.to_string(),
        names::GROUP_INITIAL_REBALANCE_DELAY_MS => number()?.max(0).to_string(),
        names::GROUP_MAX_SIZE | names::GROUP_CONSUMER_MAX_SIZE => {
            usize::try_from(number()?).ok()?.min(GROUP_MEMBERS_MAX).to_string()
        }
        names::MAX_CONNECTIONS => {
            // Client connections may use only their share of the process's file descriptors.
            let descriptors = Shares::current().clients();
            layers(None).connection_limits().0.min(descriptors).to_string()
        }
        names::MAX_CONNECTIONS_PER_IP => layers(None).connection_limits().1.to_string(),
        names::OFFSETS_TOPIC_NUM_PARTITIONS
        | names::SHARE_COORDINATOR_STATE_TOPIC_NUM_PARTITIONS
        | names::TRANSACTION_STATE_LOG_NUM_PARTITIONS => internal()?.partition_count().to_string(),
        names::OFFSETS_TOPIC_REPLICATION_FACTOR
        | names::SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR
        | names::TRANSACTION_STATE_LOG_REPLICATION_FACTOR => {
            internal()?.replication_factor().to_string()
        }
        names::OFFSETS_TOPIC_SEGMENT_BYTES
        | names::SHARE_COORDINATOR_STATE_TOPIC_SEGMENT_BYTES
        | names::TRANSACTION_STATE_LOG_SEGMENT_BYTES => {
            layers(Some(internal()?)).topic_text(SEGMENT_BYTES.row)
        }
        names::SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR | names::TRANSACTION_STATE_LOG_MIN_ISR => {
            layers(Some(internal()?)).topic_text(MIN_INSYNC_REPLICAS.row)
        }
        // A cluster keeps an older release's default until its upgrade is finalised, so that
        // default is reported in place of this release's.
        name if entry.source == ConfigSource::Default => {
            image.state().old_default(name)?.to_owned()
        }
        _ => return None,
    })
}
