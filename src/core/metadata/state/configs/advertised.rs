//! The dynamic config `advertised.listeners` of a running node. It serves a node whose external
//! port is known only after its start, as in a container.
//!
//! The broker's next registration deletes the config. If it stayed, a node that starts from a copy
//! of the data directory would send clients to the original node.

use super::super::{Broker, Delta, Endpoint, State};
use super::ConfigResource;
use super::store::store;
use core::net::{IpAddr, Ipv6Addr};
use purlin_base::types::NodeId;
use purlin_settings::broker::names::ADVERTISED_LISTENERS as CONFIG;
use std::borrow::Cow;
use std::collections::BTreeSet;

/// Parses `NAME://HOST:PORT` into a listener's name, host and port.
fn parse(item: &str) -> Option<(&str, &str, u16)> {
    let (name, address) = item.split_once("://")?;
    let (host, port) = address.rsplit_once(':')?;
    let is_name = |name: &&str| {
        (1..=255).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
    };
    let host = match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']').filter(|address| address.parse::<Ipv6Addr>().is_ok()),
        None => Some(host).filter(is_name),
    };
    let host = host.filter(|host| !host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()))?;
    Some((name, host, port.parse().ok().filter(|port| *port > 0)?))
}

/// Checks that `list` is well formed and names each of the broker's listeners at most once.
pub(super) fn check(broker: &Broker, list: &str) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    for item in purlin_settings::entries(list) {
        let (name, ..) = parse(item).ok_or_else(|| {
            format!("{CONFIG}: write {item:?} as NAME://HOST:PORT, with an address for clients")
        })?;
        let names: Vec<&str> =
            broker.endpoints.iter().map(|endpoint| &*endpoint.listener).collect();
        if !names
            .iter()
            .any(|listener| listener.eq_ignore_ascii_case(name) && seen.insert(*listener))
        {
            return Err(format!(
                "{CONFIG}: {name:?} is unknown or repeated; node {} has {}",
                broker.id,
                names.join(", ")
            ));
        }
    }
    Ok(())
}

/// The address that is advertised to the clients of a listener.
pub fn endpoint<'a>(
    state: &State,
    broker: &'a Broker,
    listener: &str,
) -> Option<Cow<'a, Endpoint>> {
    let registered = broker.endpoint(listener)?;
    let list =
        state.configs(&ConfigResource::Broker(broker.id)).and_then(|configs| configs.get(CONFIG));
    let set = list.and_then(|list| {
        purlin_settings::entries(list)
            .filter_map(parse)
            .find(|entry| entry.0.eq_ignore_ascii_case(listener))
    });
    Some(match set {
        Some((_, host, port)) => {
            Cow::Owned(Endpoint { host: host.to_owned(), port, ..registered.clone() })
        }
        None => Cow::Borrowed(registered),
    })
}

/// The [`endpoint`] of each listener.
pub fn endpoints(state: &State, broker: &Broker) -> Vec<Endpoint> {
    broker
        .endpoints
        .iter()
        .filter_map(|registered| endpoint(state, broker, &registered.listener))
        .map(Cow::into_owned)
        .collect()
}

/// Deletes the node's dynamic `advertised.listeners`.
pub(in crate::state) fn reset(state: &mut State, node: NodeId, delta: &mut Delta) {
    let resource = ConfigResource::Broker(node);
    let mut configs = state.configs(&resource).cloned().unwrap_or_default();
    if configs.remove(CONFIG).is_some() {
        store(state, &resource, configs, delta);
    }
}
