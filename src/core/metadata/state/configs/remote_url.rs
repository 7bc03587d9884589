//! The cluster's `purlin.remote.url`, the object store for tiered topics. The URL that most nodes
//! have in their settings applies.
//!
//! Each node publishes its setting as a hidden broker config. A node without the setting publishes
//! the URL that is in force under a second hidden config, as *inherited*. Inherited URLs count only
//! if no node has the setting. Tiered topics thus keep their URL when the nodes that set it are
//! removed.

use super::super::model::State;
use super::effective::StaticConfigs;
use super::{ConfigResource, tier};
use purlin_base::types::NodeId;
use purlin_settings::broker::{PUBLISHED_REMOTE_URL, PUBLISHED_REMOTE_URL_INHERITED, REMOTE_URL};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The nodes that have each URL, in the order of their ids.
pub(crate) type NodesByUrl<'a> = BTreeMap<&'a str, Vec<NodeId>>;

fn nodes_by_url<'a>(state: &'a State, key: &str) -> NodesByUrl<'a> {
    let mut nodes_by_url = NodesByUrl::new();
    for broker in state.brokers() {
        let configs = state.configs(&ConfigResource::Broker(broker.id));
        if let Some(url) = configs.and_then(|configs| configs.get(key)) {
            nodes_by_url.entry(url).or_default().push(broker.id);
        }
    }
    nodes_by_url
}

fn most_common(nodes_by_url: NodesByUrl<'_>) -> Option<&str> {
    let rank = |ids: &[NodeId]| (ids.len(), Reverse(ids.iter().min().copied()));
    nodes_by_url.into_iter().max_by_key(|(_, ids)| rank(ids)).map(|(url, _)| url)
}

/// The URLs that nodes have in their own settings.
pub fn configured(state: &State) -> NodesByUrl<'_> {
    nodes_by_url(state, PUBLISHED_REMOTE_URL.name)
}

/// The URL that applies on every node. In a tie, the lowest node id decides.
pub fn in_force(state: &State) -> Option<&str> {
    most_common(configured(state))
        .or_else(|| most_common(nodes_by_url(state, PUBLISHED_REMOTE_URL_INHERITED.name)))
}

/// A node's own setting. A trailing slash is ignored.
pub(super) fn local_url(statics: &StaticConfigs) -> Option<&str> {
    let url = statics.0.get(REMOTE_URL.name)?.trim();
    let trimmed = url.strip_suffix('/').filter(|trimmed| !trimmed.ends_with('/')).unwrap_or(url);
    (!trimmed.is_empty()).then_some(trimmed)
}

/// The hidden configs that a node with these settings should have.
pub(super) fn publication<'a>(
    state: &'a State,
    statics: &'a StaticConfigs,
) -> [(&'static str, Option<&'a str>); 2] {
    let local_url = local_url(statics);
    let is_needed = || {
        !configured(state).is_empty()
            || state.topics().any(|topic| tier::is_tiered(state, &topic.name))
    };
    [
        (PUBLISHED_REMOTE_URL.name, local_url),
        (
            PUBLISHED_REMOTE_URL_INHERITED.name,
            in_force(state).filter(|_| local_url.is_none() && is_needed()),
        ),
    ]
}
