//! The client listeners of a node: names, addresses and security protocols.
//!
//! Without the setting `listeners`, a node has one listener, at the address of `--kafka`. With that
//! setting, `--kafka` and `--advertise` stand for the addresses of the first listener in it.

use super::layer::{Layer, Origin, Setting, excerpt};
use super::listener_security::{ListenerSecurity, split_listener_key};
use super::{Error, HostPort, NodeConfig};
use crate::broker::names::{
    ADVERTISED_LISTENERS as ADVERTISED, LISTENER_SECURITY_PROTOCOL_MAP as PROTOCOL_MAP, LISTENERS,
    SECURITY_PROTOCOL as PROTOCOL,
};
use crate::entries as items;
use purlin_security::login::Protocol;
use std::net::IpAddr;

/// The most client listeners that one node can have.
const LISTENERS_MAX: usize = 16;

/// One listener's settings.
#[derive(Debug, Clone)]
pub struct ListenerConfig {
    /// The listener's name, in upper case.
    pub name: String,
    pub protocol: Protocol,
    pub bind: HostPort,
    /// The address that clients are given. With `None`, it is derived from the bound address.
    pub advertise: Option<HostPort>,
    pub security: ListenerSecurity,
}

/// The key of an invalid setting, with the reason.
#[derive(Debug)]
pub(super) struct InvalidSetting {
    pub(super) key: String,
    pub(super) reason: String,
}

impl InvalidSetting {
    pub(super) fn new(key: &str, reason: impl Into<String>) -> Self {
        Self { key: key.to_owned(), reason: reason.into() }
    }
}

/// One item of a listener list, written as `NAME://HOST:PORT`. The host may be empty.
type NamedAddress = (String, HostPort);

fn is_valid_listener_name(name: &str) -> bool {
    (1..=100).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

/// Parses the list of listeners that is the value of the setting `key`.
fn parse_listener_list(key: &str, list: Option<&str>) -> Result<Vec<NamedAddress>, InvalidSetting> {
    let mut entries: Vec<NamedAddress> = Vec::new();
    for item in items(list.unwrap_or_default()) {
        let entry = item
            .split_once("://")
            .filter(|(name, _)| is_valid_listener_name(name))
            .and_then(|(name, rest)| {
                let port = rest.strip_prefix(':').and_then(|port| port.parse().ok());
                let hostless = port.map(|port| HostPort { host: String::new(), port });
                Some((name.to_ascii_uppercase(), hostless.or_else(|| HostPort::parse(rest))?))
            });
        let Some(entry) = entry else {
            let reason = format!("write '{}' as NAME://HOST:PORT", excerpt(item));
            return Err(InvalidSetting::new(key, reason));
        };
        if entries.iter().any(|(name, _)| *name == entry.0) {
            return Err(InvalidSetting::new(
                key,
                format!("{} occurs twice; names must differ", entry.0),
            ));
        }
        if entries.len() == LISTENERS_MAX {
            return Err(InvalidSetting::new(
                key,
                format!("a node has at most {LISTENERS_MAX} listeners"),
            ));
        }
        entries.push(entry);
    }
    Ok(entries)
}

fn render(entries: &[NamedAddress]) -> String {
    let items: Vec<String> = entries.iter().map(|(name, at)| format!("{name}://{at}")).collect();
    items.join(",")
}

/// The address to bind for a listener. An empty host means every interface.
fn bind_address(address: &HostPort) -> HostPort {
    let host = if address.host.is_empty() { "0.0.0.0" } else { &address.host };
    HostPort { host: host.to_owned(), port: address.port }
}

impl HostPort {
    /// Whether the host stands for every interface.
    pub fn is_wildcard(&self) -> bool {
        self.host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
    }

    /// Whether the host means the machine that uses the address.
    pub fn is_loopback(&self) -> bool {
        self.host.eq_ignore_ascii_case("localhost")
            || self.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }
}

/// Parses a list of `NAME:PROTOCOL` pairs.
fn parse_protocol_map(list: &str) -> Result<Vec<(&str, Protocol)>, InvalidSetting> {
    let pair = |item| {
        let parsed = str::split_once(item, ':')
            .and_then(|(name, protocol)| Some((name.trim(), Protocol::from_name(protocol)?)));
        parsed.ok_or_else(|| {
            let reason =
                format!("write '{}' as NAME:PROTOCOL; {}", excerpt(item), Protocol::EXPECTED);
            InvalidSetting::new(PROTOCOL_MAP, reason)
        })
    };
    items(list).map(pair).collect()
}

impl NodeConfig {
    /// The client listeners; there is at least one.
    ///
    /// # Errors
    /// The first setting that does not fit the others.
    pub fn listeners(&self) -> Result<Vec<ListenerConfig>, Error> {
        self.resolve_listeners(Protocol::Plaintext).map_err(|InvalidSetting { key, reason }| {
            let value = self.broker.get(&key).unwrap_or_default();
            Setting::new(value, "the node's settings", Origin::Unknown).invalid(&key, reason)
        })
    }

    /// Checks the listeners while the settings are loaded. The default security protocol is not
    /// known yet, so it is guessed from the name of the first advertised listener.
    pub(super) fn check_listeners(&self, settings: &Layer) -> Result<(), Error> {
        let advertised =
            parse_listener_list(ADVERTISED, self.broker.get(ADVERTISED)).unwrap_or_default();
        let likely_protocol = advertised.first().and_then(|(name, _)| Protocol::from_name(name));
        let Err(InvalidSetting { key, reason }) =
            self.resolve_listeners(likely_protocol.unwrap_or_default())
        else {
            return Ok(());
        };
        let unset = Setting::new("", "the node's settings", Origin::Unknown);
        Err(settings.get(&key).unwrap_or(&unset).invalid(&key, reason))
    }

    /// Builds the listeners from the settings. `fallback` is the protocol of a node's only listener
    /// if no setting gives one.
    fn resolve_listeners(&self, fallback: Protocol) -> Result<Vec<ListenerConfig>, InvalidSetting> {
        let settings = &self.broker;
        let mut bound = parse_listener_list(LISTENERS, settings.get(LISTENERS))?;
        if bound.is_empty() {
            let protocol = settings.get(PROTOCOL).map_or(Some(fallback), Protocol::from_name);
            let protocol =
                protocol.ok_or_else(|| InvalidSetting::new(PROTOCOL, Protocol::EXPECTED))?;
            bound.push((protocol.name().to_owned(), self.kafka.clone()));
        }
        let advertised = parse_listener_list(ADVERTISED, settings.get(ADVERTISED))?;
        check_addresses(&bound, &advertised)?;
        for key in settings.given().keys() {
            // A key for an unknown listener is refused. If the name is a typo, the intended
            // listener would lack the setting, and without `ssl.client.auth` it could let anyone
            // in.
            if let Some((name, _)) = split_listener_key(key)
                && settings.get(LISTENERS).is_some()
                && !bound.iter().any(|(known, _)| known.eq_ignore_ascii_case(name))
            {
                return Err(InvalidSetting::new(key, "`listeners` has no listener of this name"));
            }
        }
        let map = parse_protocol_map(settings.get(PROTOCOL_MAP).unwrap_or_default())?;
        let listener = |(index, (name, address)): (usize, &NamedAddress)| {
            let mapped = map.iter().find(|(mapped, _)| mapped.eq_ignore_ascii_case(name));
            let protocol = mapped.map(|(_, protocol)| *protocol).or(Protocol::from_name(name));
            let protocol = protocol.ok_or_else(|| {
                let reason = format!(
                    "{name} has no security protocol; add {name}:PLAINTEXT, {name}:SSL or \
                     {name}:SASL_SSL to {PROTOCOL_MAP}"
                );
                InvalidSetting::new(LISTENERS, reason)
            })?;
            let advertised_address =
                advertised.iter().find(|(other, _)| other == name).map(|(_, at)| at.clone());
            Ok(ListenerConfig {
                name: name.clone(),
                protocol,
                bind: bind_address(address),
                advertise: advertised_address
                    .or_else(|| self.advertise.clone().filter(|_| index == 0)),
                security: ListenerSecurity::of(self, name, protocol)?,
            })
        };
        bound.iter().enumerate().map(listener).collect()
    }

    /// Makes the settings `kafka` and `advertise` agree with the first listener in the lists
    /// `listeners` and `advertised.listeners`. The source with the higher precedence wins. Within
    /// one source, `kafka` and `advertise` win over the lists.
    pub(super) fn align_first_listener(&mut self, settings: &Layer) {
        // The precedence of a setting's source. A *saved* value is one that the node has kept in
        // its `node.toml` from an earlier start.
        let rank = |key: &str| {
            settings.get(key).map(|setting| match setting.origin {
                _ if setting.saved => 0,
                Origin::Default => 0,
                Origin::Flag => 3,
                Origin::Variable => 2,
                _ => 1,
            })
        };
        // `node.toml` saves both the single address and the list. If both come from there, the list
        // wins, because that is the one that a person would edit.
        let outranks =
            |flag_key: &str, list: &str| rank(flag_key) >= rank(list) && rank(flag_key) > Some(0);
        let (Ok(mut bound), Ok(mut advertised)) = (
            parse_listener_list(LISTENERS, self.broker.get(LISTENERS)),
            parse_listener_list(ADVERTISED, self.broker.get(ADVERTISED)),
        ) else {
            return;
        };
        let mut derived = Vec::new();
        match bound.first_mut() {
            Some((_, address)) if outranks("kafka", LISTENERS) => {
                *address = self.kafka.clone();
                self.broker.set(LISTENERS, &render(&bound));
            }
            Some((_, address)) => {
                // An `advertise` that was saved at an earlier start has the port that the first
                // listener had then. If `listeners` now gives that listener another port, clients
                // would be sent to the old one. So the advertised port is reset to 0, which means
                // the bound port.
                if let Some(advertise) = &mut self.advertise
                    && rank("advertise") == Some(0)
                    && self.kafka.port != address.port
                {
                    advertise.port = 0;
                }
                self.kafka = bind_address(address);
                derived.push(("kafka", LISTENERS));
            }
            None => {}
        }
        let is_first = |name: &str| bound.first().is_none_or(|(first, _)| first == name);
        match (advertised.iter_mut().find(|(name, _)| is_first(name)), &self.advertise) {
            (Some((_, address)), Some(flag_address)) if outranks("advertise", ADVERTISED) => {
                *address = flag_address.clone();
                self.broker.set(ADVERTISED, &render(&advertised));
            }
            (Some((_, address)), _) if !address.host.is_empty() => {
                self.advertise = Some(address.clone());
                derived.push(("advertise", ADVERTISED));
            }
            _ => {}
        }
        for (flag_key, list) in derived {
            let origin = settings.get(list).map(|setting| (flag_key.to_owned(), setting.origin));
            self.broker.history.origins.extend(origin);
        }
    }
}

/// Rejects addresses that cannot be bound, or that clients could not use.
fn check_addresses(
    bound: &[NamedAddress],
    advertised: &[NamedAddress],
) -> Result<(), InvalidSetting> {
    for (index, (name, address)) in bound.iter().enumerate() {
        let clashes = |(_, other): &&NamedAddress| {
            let this = bind_address(address);
            let other = bind_address(other);
            this.port == other.port
                && this.port != 0
                && (this.host == other.host || this.is_wildcard() || other.is_wildcard())
        };
        if let Some((other, _)) = bound[..index].iter().find(clashes) {
            let reason = format!("{other} and {name} have the same port; give each its own");
            return Err(InvalidSetting::new(LISTENERS, reason));
        }
    }
    for (index, (name, address)) in advertised.iter().enumerate() {
        let has_same_address = |(_, other): &&NamedAddress| other == address && address.port != 0;
        let reason = if !bound.iter().any(|(known, _)| known == name) {
            let known: Vec<&str> = bound.iter().map(|(known, _)| known.as_str()).collect();
            format!(
                "{name} is not among the listeners ({}); add it to `listeners`",
                known.join(", ")
            )
        } else if address.is_wildcard() {
            format!(
                "clients cannot connect to {}; give {name} a host that they reach",
                address.host
            )
        } else if let Some((other, _)) = advertised[..index].iter().find(has_same_address) {
            format!("{other} and {name} have the same address, which can lead to only one of them")
        } else {
            continue;
        };
        return Err(InvalidSetting::new(ADVERTISED, reason));
    }
    Ok(())
}
