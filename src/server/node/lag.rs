//! How far the groups that this node coordinates are behind, by group and topic, for `/metrics`.
//!
//! Ends of partitions that are not on this node are asked of their leaders, on the rpc port; before
//! metadata version 6, on the plaintext client port. What cannot be had now is left out, never guessed.

use super::running::Services;
use crate::client::{Address, Admin, Cluster, ClusterOptions};
use crate::coordinator::Committed;
use crate::env::shutdown::Shutdown;
use crate::env::sync::Mutex;
use crate::limits::{GROUP_LAG_LOOK_MS, GROUP_LAG_OFFSETS_MAX};
use crate::metadata;
use crate::partition::Table;
use crate::security::login::Protocol;
use crate::types::version::Feature;
use crate::types::{NodeId, Offset, PartitionIndex, TopicName, TopicPartition};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Partitions that one call asks about.
const CALL_PARTITIONS_MAX: usize = 2_000;

/// Records behind, by group and topic.
type ByGroup = BTreeMap<(String, String), i64>;

/// The newest lags.
#[derive(Debug, Default)]
pub(super) struct Lags(Mutex<ByGroup>);

impl Lags {
    /// The lags as they were found last.
    pub(super) fn get(&self) -> ByGroup {
        self.0.lock().clone()
    }

    fn set(&self, lags: ByGroup) {
        *self.0.lock() = lags;
    }
}

/// Finds the lags every few seconds, until the shutdown.
pub(super) async fn watch(services: Arc<Services>, mut shutdown: Shutdown) {
    let look = Duration::from_millis(GROUP_LAG_LOOK_MS);
    while super::maintenance::sleep(look, &mut shutdown).await {
        // More cost more than the numbers are worth; tools compute them for one group at a time.
        let committed = services.coordinators.committed_where(has_lag, GROUP_LAG_OFFSETS_MAX);
        tokio::select! {
            () = shutdown.wait() => return,
            found = find(&committed, &services.table, &services.metadata) => services.lags.set(found),
        }
    }
}

/// A negative offset is no position. A finished redrive leaves one.
fn has_lag(committed: &Committed) -> bool {
    committed.offset >= Offset::ZERO
}

async fn find(committed: &[Committed], table: &Table, metadata: &metadata::Handle) -> ByGroup {
    let mut lags = ByGroup::new();
    let mut elsewhere: BTreeMap<&str, Vec<&Committed>> = BTreeMap::new();
    let mut count = |one: &Committed, end: Offset| {
        let key = (one.whose.group.to_string(), one.whose.topic.to_string());
        *lags.entry(key).or_default() += end.since(one.offset).max(0);
    };
    for one in committed {
        match end_here(table, &one.whose.topic, one.whose.partition) {
            Some(end) => count(one, end),
            None => elsewhere.entry(&one.whose.topic).or_default().push(one),
        }
    }
    if elsewhere.is_empty() {
        return lags;
    }
    let image = metadata.image();
    if image.state().metadata_version().supports(Feature::Security) {
        let mut by_leader: BTreeMap<NodeId, Vec<(TopicPartition, &Committed)>> = BTreeMap::new();
        for one in elsewhere.into_values().flatten() {
            let Ok(topic) = TopicName::new(&one.whose.topic) else { continue };
            let name = TopicPartition::new(topic, one.whose.partition);
            if let Some(leader) = image.partition(&name).and_then(|state| state.leader) {
                by_leader.entry(leader).or_default().push((name, one));
            }
        }
        for (leader, rows) in &by_leader {
            for rows in rows.chunks(CALL_PARTITIONS_MAX) {
                let names = rows.iter().map(|(name, _)| name.clone()).collect();
                let ends = metadata.high_watermarks_on(*leader, names).await;
                for ((_, one), end) in rows.iter().zip(ends) {
                    end.into_iter().for_each(|end| count(one, end));
                }
            }
        }
        return lags;
    }
    let Some(admin) = admin(metadata).await else { return lags };
    for (topic, rows) in elsewhere {
        let Ok(ends) = admin.offsets(topic).await else { continue };
        for one in rows {
            if let Some((_, end)) = ends.get(&one.whose.partition.0) {
                count(one, *end);
            }
        }
    }
    lags
}

/// The high watermark of a partition that is on this node.
fn end_here(table: &Table, topic: &str, partition: PartitionIndex) -> Option<Offset> {
    let name = TopicPartition::new(TopicName::new(topic).ok()?, partition);
    table.get(&name)?.offsets().ok().map(|offsets| offsets.high_watermark)
}

async fn admin(metadata: &metadata::Handle) -> Option<Admin> {
    let image = metadata.image();
    let endpoints = image.brokers_alive().flat_map(|one| &one.endpoints);
    let endpoints = endpoints.filter(|one| one.security_protocol == Protocol::Plaintext as i16);
    let bootstrap = endpoints.map(|one| Address::new(&one.host, one.port)).collect();
    let options = ClusterOptions { bootstrap, request_timeout_ms: 5_000, ..Default::default() };
    Cluster::connect(options).await.ok().map(Admin::new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::group::WhoseOffset;

    #[test]
    fn a_cleared_offset_has_no_lag() {
        let whose =
            WhoseOffset { group: "g".into(), topic: "t".into(), partition: PartitionIndex(0) };
        let at = |offset| Committed { whose: whose.clone(), offset };
        assert!(!has_lag(&at(Offset::NONE)) && has_lag(&at(Offset::ZERO)));
    }
}
