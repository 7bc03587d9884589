//! Passes roles and configs from the metadata to open partitions and their fetchers.

use super::throttles::Throttles;
use super::{Fetchers, Reconciler};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::records::TimestampKind;
use purlin_base::types::{BrokerEpoch, NodeId, PartitionId, PartitionIndex};
use purlin_metadata::state::configs::{ConfigResource, TopicConfig};
use purlin_metadata::state::{LeaderRecoveryState, Topic, TopicChange};
use purlin_metadata::{Delta, Image};
use purlin_replication::partition::{Assignment, Partition};
use purlin_replication::replica::Settings;
use purlin_settings::broker::{PRODUCER_ID_EXPIRATION_MS, REPLICA_LAG_TIME_MAX_MS};
use purlin_storage::LogConfig;
use std::collections::BTreeSet;
use std::sync::Arc;

impl<F: Fetchers> Reconciler<F> {
    /// Applies the config changes of `delta`, the latest change of the metadata, to the open
    /// partitions and the fetchers' throttles.
    pub(super) fn apply_config_changes(&self, image: &Image, delta: &Delta) {
        // Any change to a config that is not a topic's reconfigures all topics. Even another
        // broker's config matters, because where the brokers' defaults for retention and cleanup
        // differ, every node uses those that keep more records.
        let everywhere =
            delta.configs.iter().any(|resource| !matches!(resource, ConfigResource::Topic(_)));
        let changed = |topic: &&Topic| {
            everywhere || delta.configs.contains(&ConfigResource::Topic(topic.name.clone()))
        };
        // The throttles are recomputed after a deletion, because the deleted topic may have been
        // the last one that listed throttled replicas.
        let deletes = delta.topics.values().any(|change| matches!(change, TopicChange::Deleted(_)));
        // They are also recomputed if a changed topic may have started a reassignment whose
        // throttle was set earlier.
        let is_throttled = |topic: &Topic| !image.state().move_throttles(topic).is_empty();
        let may_move =
            delta.topics.keys().filter_map(|id| image.topic_by_id(*id)).any(is_throttled);
        if !delta.configs.is_empty() || delta.features || deletes || may_move {
            let Throttles { general, listed, moves } = self.throttles(image);
            self.fetchers.set_throttled_moves(moves);
            self.fetchers.set_throttles(general.bytes_per_second, listed.map(|(listed, _)| listed));
        }
        if delta.configs.is_empty() {
            return;
        }
        for topic in image.topics().filter(changed) {
            let values = image.topic_config(topic, self.node, &self.statics());
            for index in self.local_partitions(topic) {
                if let Some(partition) = self.table.by_id(topic.id, index) {
                    let settings = self.settings(image, topic, index, &values);
                    partition.configure(self.log_config(image, &values), settings);
                }
            }
        }
    }

    /// This node's replication throttles, which limit the rate for replicas that are far behind.
    pub(crate) fn throttles(&self, image: &Image) -> Throttles {
        Throttles::new(image, self.node, &self.statics())
    }

    /// Passes the current leader and replicas to each open partition that `delta` affects.
    pub(super) fn apply_assignment_changes(&self, image: &Image, delta: &Delta) {
        for (topic_id, change) in &delta.topics {
            let Some(topic) = image.topic_by_id(*topic_id) else { continue };
            let mut configs = None;
            for index in self.affected_partitions(topic, change) {
                let Some(partition) = self.table.by_id(topic.id, index) else { continue };
                let (config, values) = configs.get_or_insert_with(|| {
                    let values = image.topic_config(topic, self.node, &self.statics());
                    (self.log_config(image, &values), values)
                });
                // The partition is configured again, because its minimum ISR size depends on its
                // number of replicas, which may have changed.
                partition.configure(config.clone(), self.settings(image, topic, index, values));
                self.assign(image, topic, &partition);
            }
        }
        if delta.brokers.is_empty() {
            return;
        }
        // Unchanged partitions with a replica on a changed broker are assigned again too, so that
        // they learn that broker's new epoch or fencing.
        for topic in image.topics() {
            let changed = match delta.topics.get(&topic.id) {
                None => &BTreeSet::new(),
                Some(TopicChange::Changed(changed)) => changed,
                Some(_) => continue,
            };
            for (index, partition_state) in topic.partitions() {
                if partition_state.replicas.iter().any(|id| delta.brokers.contains(id))
                    && !changed.contains(&index)
                    && let Some(partition) = self.table.by_id(topic.id, index)
                {
                    self.assign(image, topic, &partition);
                }
            }
        }
    }

    /// Tells a partition who leads it, and the fetchers whom to copy it from.
    pub(super) fn assign(&self, image: &Image, topic: &Topic, partition: &Arc<Partition>) {
        let index = partition.topic_partition().partition;
        let Some(partition_state) = topic.partition(index) else { return };
        if partition_state.leader == Some(self.node)
            && partition_state.leader_epoch > partition.leader_epoch()
        {
            self.controller_requests.counts.leaderships.add_one();
            if partition_state.recovery == LeaderRecoveryState::Recovering {
                purlin_base::metrics::elected_uncleanly();
            }
        }
        let registration = |id: &NodeId| {
            image.broker(*id).filter(|broker| !broker.fenced).map(|broker| broker.epoch)
        };
        // The bounds are the offsets that all replicas share through the metadata, such as the log
        // start. A topic has a link if it is, or was, a mirror's copy.
        partition.history().set_bounds(topic.bounds(index));
        if let Some(link) = image.state().mirrors().link(topic.id) {
            partition.history().apply_upstream_state(link.writers(), link.fork(index));
        }
        let is_replicated = partition_state.replicas.len() > 1;
        // An open risk is an election that may have lost records, and is not yet acknowledged or
        // disproved. This replica's log may hold those records if it was absent then.
        let was_absent =
            topic.open_risk(index).is_some_and(|risk| risk.absent.contains(&self.node));
        partition.commits().set_log_trust(is_replicated, is_replicated && was_absent);
        self.review_departures(image, topic, partition);
        partition.assign(
            self.node,
            Assignment {
                leader: partition_state.leader.unwrap_or(NodeId::NONE),
                leader_epoch: partition_state.leader_epoch,
                partition_epoch: partition_state.partition_epoch,
                replicas: partition_state
                    .replicas
                    .iter()
                    .map(|id| (*id, registration(id)))
                    .collect(),
                isr: partition_state.isr.iter().copied().collect_tree(),
                elr: partition_state.elr.iter().copied().collect_tree(),
            },
        );
        // Every leader epoch that this node wrote to the log, even before a restart, was first
        // issued in the metadata. An epoch in the log that is higher than the metadata's must
        // therefore be corrupt.
        partition.integrity().distrust_epochs_after(partition_state.leader_epoch);
        let electing = partition_state.leader.is_none() && partition_state.replicas.len() > 1;
        let in_sync = partition_state.isr.contains(&self.node);
        self.controller_requests.evidence.assigned(
            PartitionId::new(topic.id, index),
            in_sync,
            electing,
        );
        if partition_state.offline.contains(&self.node) {
            // This replica is open, but the metadata lists it as offline. This node reports a
            // replica to the controller as failed, and after reopening it as only lacking records.
            // If a retry of the first report arrives after the second, the replica stays offline.
            // So the second report is sent again.
            self.controller_requests.lost(PartitionId::new(topic.id, index));
        }
        let leader = partition_state.leader.filter(|leader| *leader != self.node);
        match leader.and_then(|leader| image.broker(leader)) {
            Some(leader) => {
                self.fetchers.assign(
                    partition,
                    leader.id,
                    &leader.rpc,
                    partition_state.leader_epoch,
                );
            }
            None => self.fetchers.remove(topic.id, index),
        }
    }

    /// Notes that a peer has announced its stop. The image is read under the reconciler's lock, so
    /// that it is no older than the partitions' current assignments.
    pub(crate) fn note_stop(
        &self,
        node: NodeId,
        epoch: BrokerEpoch,
        image: &dyn Fn() -> Arc<Image>,
    ) {
        self.departures.lock().note_stop(node, epoch);
        let _changes_guard = self.lock_deferred_work();
        let image = image();
        for partition in self.table.all() {
            let Some(topic) = image.topic_by_id(partition.topic_id()) else { continue };
            self.review_departures(&image, topic, &partition);
        }
    }

    /// Tells the partition whether most of its replicas have shut down in a planned way. If so, its
    /// leader acknowledges only committed writes, because one of those replicas may be elected when
    /// it returns, and would lack what the leader took alone.
    fn review_departures(&self, image: &Image, topic: &Topic, partition: &Partition) {
        let index = partition.topic_partition().partition;
        let is_in_minority =
            self.departures.lock().observe_partition(image.state(), self.node, topic, index);
        partition.handover().set_in_minority(is_in_minority);
    }

    /// A replica's settings. The minimum ISR size comes from the metadata, never from this node's
    /// settings, because the controller uses it to decide who may lead.
    pub(super) fn settings(
        &self,
        image: &Image,
        topic: &Topic,
        index: PartitionIndex,
        values: &TopicConfig,
    ) -> Settings {
        let partition_state = topic.partition(index);
        Settings {
            min_insync_replicas: partition_state
                .map_or(1, |partition| image.insync_replicas_min(topic, partition)),
            write_caching: values.write_caching,
            lag_ms_max: REPLICA_LAG_TIME_MAX_MS.get(&self.config),
        }
    }

    pub(super) fn log_config(&self, image: &Image, values: &TopicConfig) -> LogConfig {
        let statics = self.statics();
        let producer_expiration_ms = image
            .in_force(None, self.node, &statics, |layers| PRODUCER_ID_EXPIRATION_MS.get(layers));
        // The settings' definitions keep these values above zero.
        let size = |value: i32| u32::try_from(value).unwrap_or(0);
        LogConfig {
            segment_bytes: size(values.segment_bytes),
            segment_roll_ms: values.segment_ms,
            index_interval_bytes: size(values.index_interval_bytes),
            index_bytes_max: size(values.segment_index_bytes),
            retention_ms: values.retention_ms,
            retention_bytes: values.retention_bytes,
            message_bytes_max: size(values.message_bytes_max),
            timestamp_kind: if values.log_append_time {
                TimestampKind::LogAppendTime
            } else {
                TimestampKind::CreateTime
            },
            timestamp_before_ms_max: values.timestamp_before_ms_max,
            timestamp_after_ms_max: values.timestamp_after_ms_max,
            compact: values.compact,
            delete: values.delete,
            dirty_ratio_min: values.cleanable_dirty_ratio_min,
            compaction_lag_ms_min: values.compaction_lag_ms_min,
            compaction_lag_ms_max: values.compaction_lag_ms_max,
            delete_retention_ms: values.delete_retention_ms,
            write_caching: values.write_caching,
            producer_expiration_ms,
        }
    }
}
