//! Translates Kafka's listeners and voters into a node's addresses. The settings come from the
//! `KAFKA_*` variables of Kafka's images, or a mounted `server.properties`. Purlin's rpc port, on
//! which nodes talk to each other, replaces Kafka's controller listener. A `Layer` is the settings
//! of one source, and a node's *seeds* are the nodes that it asks in order to join their cluster.

use crate::broker::names::{ADVERTISED_LISTENERS as ADVERTISED, LISTENERS};
use crate::config::layer::{Layer, Problems, Setting};
use crate::config::{ClusterProvisioning, HostPort};
use crate::entries as items;
use purlin_base::env::platform;
use purlin_base::ordered::SortDyn as _;

const VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";

/// `NAME://HOST:PORT`, whose host may be empty. The node's own checks report a malformed one.
#[derive(Debug, Clone)]
struct Listener(String);

impl Listener {
    fn name(&self) -> &str {
        self.0.split("://").next().unwrap_or_default()
    }

    fn is_named_in(&self, names: &str) -> bool {
        items(names).any(|name| name.eq_ignore_ascii_case(self.name()))
    }

    fn address(&self) -> Option<HostPort> {
        let (_, address) = self.0.split_once("://")?;
        let wildcard_host = if address.starts_with(':') { "0.0.0.0" } else { "" };
        HostPort::parse(&format!("{wildcard_host}{address}"))
    }

    fn on_all_interfaces(&self) -> Self {
        self.address().map_or_else(
            || self.clone(),
            |at| Self(format!("{}://0.0.0.0:{}", self.name(), at.port)),
        )
    }
}

fn listeners(setting: Option<&Setting>) -> Vec<Listener> {
    setting
        .iter()
        .flat_map(|list| items(&list.value))
        .map(|item| Listener(item.to_owned()))
        .collect()
}

/// A setting with this `value`, and with the origin of `source`.
fn with_value(source: &Setting, value: String) -> Setting {
    Setting { value, ..source.clone() }
}

/// Rewrites Kafka's settings in `layer` so that only the client listeners remain, and returns the
/// settings of the rpc port. It records in `provisions` whether this node creates the cluster.
pub(super) fn translate(
    layer: &mut Layer,
    provisions: &mut ClusterProvisioning,
    problems: &mut Problems,
) -> Layer {
    check_roles(layer, problems);
    let mut take = |key: &str, default: &str| {
        layer.remove(key).map_or(default.to_owned(), |given| given.value)
    };
    let controllers = take("controller.listener.names", "CONTROLLER");
    let inter_broker_listener = take("inter.broker.listener.name", "PLAINTEXT");
    let port = take("advertised.port", "9092");
    if let Some(host) = layer.remove("advertised.host.name") {
        let list = format!("PLAINTEXT://{}:{port}", host.value);
        layer.entry(ADVERTISED.to_owned()).or_insert(with_value(&host, list));
        layer
            .entry(LISTENERS.to_owned())
            .or_insert(with_value(&host, "PLAINTEXT://:9092".to_owned()));
    }
    let advertised = listeners(layer.get(ADVERTISED));
    let mut bound = listeners(layer.get(LISTENERS));
    let hosts = bound.iter().chain(&advertised).filter_map(Listener::address).map(|at| at.host);
    let hosts: Vec<String> = hosts.chain([platform::host_name()]).collect();
    if let Some(source) = layer.get(ADVERTISED).filter(|_| bound.is_empty()).cloned() {
        bound = advertised.iter().map(Listener::on_all_interfaces).collect();
        layer.insert(LISTENERS.to_owned(), source);
    }
    let controller = bound
        .iter()
        .find(|listener| listener.is_named_in(&controllers))
        .and_then(Listener::address);
    for (key, mut list) in [(LISTENERS, bound), (ADVERTISED, advertised)] {
        list.retain(|listener| !listener.is_named_in(&controllers));
        // The inter-broker listener is moved to the front. The node's other ports take their host
        // from the first listener, so other nodes must be able to reach that host.
        list.sort_dyn_by_key(|listener| !listener.is_named_in(&inter_broker_listener));
        let list: Vec<String> = list.into_iter().map(|listener| listener.0).collect();
        if let Some(source) = layer.remove(key).filter(|_| !list.is_empty()) {
            layer.insert(key.to_owned(), with_value(&source, list.join(",")));
        }
    }
    match Quorum::take(layer, problems) {
        Some(quorum) => quorum.settings(controller, &hosts, provisions),
        None => {
            check_zookeeper(layer, provisions, problems);
            Layer::new()
        }
    }
}

/// The setting that lists Kafka's voters, if it has more than one.
pub(in crate::config) fn voters_setting_if_several(layer: &Layer) -> Option<Setting> {
    let list = [VOTERS, BOOTSTRAP_SERVERS].into_iter().find_map(|key| layer.get(key))?;
    (items(&list.value).count() > 1).then(|| list.clone())
}

/// Refuses `zookeeper.connect` if the broker seems to have peers, because each of them would create
/// a cluster of its own.
fn check_zookeeper(layer: &Layer, provisions: &ClusterProvisioning, problems: &mut Problems) {
    let Some(zookeeper) = layer.get("zookeeper.connect") else { return };
    let mut factors =
        layer.iter().filter(|(key, _)| key.ends_with("replication.factor")).peekable();
    let has_peers = match factors.peek() {
        Some(_) => {
            factors.any(|(_, factor)| factor.value.parse().is_ok_and(|count: i16| count > 1))
        }
        None => provisions.preferred_id.is_some_and(|id| id.0 > 1),
    };
    if has_peers {
        let reason = "nodes of Purlin do not meet in ZooKeeper; give all the same KAFKA_CONTROLLER_QUORUM_VOTERS, such as \
                      1@kafka1:9192,2@kafka2:9192,3@kafka3:9192, or remove this variable from a single node";
        problems.errors.push(zookeeper.invalid("zookeeper.connect", reason));
    }
}

/// Removes `process.roles`, and refuses a node that would be only a controller.
fn check_roles(layer: &mut Layer, problems: &mut Problems) {
    if let Some(roles) = layer
        .remove("process.roles")
        .filter(|roles| items(&roles.value).all(|role| role != "broker"))
    {
        let reason = "every node of Purlin is a broker too; remove this service, and name the brokers as the voters";
        problems.errors.push(roles.invalid("process.roles", reason));
    }
}

/// The voters of Kafka's controller quorum, each with its node id if the setting gives one.
struct Quorum {
    voters: Vec<(Option<i32>, HostPort)>,
    /// The setting that listed the voters.
    source: Setting,
}

impl Quorum {
    /// Removes the list of voters from `layer` and parses it. A malformed list is added to
    /// `problems`.
    fn take(layer: &mut Layer, problems: &mut Problems) -> Option<Self> {
        let [voters, servers] = [VOTERS, BOOTSTRAP_SERVERS].map(|key| layer.remove(key));
        let source = voters.or(servers)?;
        let voter = |item: &str| match item.split_once('@') {
            Some((id, address)) => Some((Some(id.parse().ok()?), HostPort::parse(address)?)),
            None => Some((None, HostPort::parse(item)?)),
        };
        let Some(mut voters) = items(&source.value).map(voter).collect::<Option<Vec<_>>>() else {
            problems.errors.push(source.invalid(VOTERS, "write it as ID@HOST:PORT,ID@HOST:PORT"));
            return None;
        };
        // The voters are sorted because the first one creates the cluster, and all nodes must agree
        // on which that is.
        voters.sort_dyn_by_key(|(id, address)| (*id, address.to_string()));
        Some(Self { voters, source })
    }

    /// Returns the node's rpc addresses and seeds. `controller` is the address of the controller
    /// listener, and `hosts` are this node's names.
    fn settings(
        mut self,
        controller: Option<HostPort>,
        hosts: &[String],
        provisions: &mut ClusterProvisioning,
    ) -> Layer {
        let is_this_node =
            |(id, address): &(Option<i32>, HostPort)| match id.zip(provisions.preferred_id) {
                Some((id, node_id)) => id == node_id.0,
                None => {
                    controller.as_ref().is_none_or(|bound| bound.port == address.port)
                        && (address.is_loopback()
                            || hosts.iter().any(|host| host.eq_ignore_ascii_case(&address.host)))
                }
            };
        let is_sole_controller = self.voters.len() == 1 && controller.is_some();
        let position =
            self.voters.iter().position(is_this_node).or(is_sole_controller.then_some(0));
        let mut rpc_settings = Layer::new();
        let mut set = |key: &str, value: String| {
            rpc_settings.insert(key.to_owned(), with_value(&self.source, value))
        };
        if let Some((_, address)) = position.map(|position| self.voters.remove(position)) {
            set(
                "rpc",
                controller.map_or(format!("0.0.0.0:{}", address.port), |bound| bound.to_string()),
            );
            set("advertise-rpc", address.to_string());
        }
        if !self.voters.is_empty() {
            provisions.is_first_voter = Some(position == Some(0));
            let seeds: Vec<String> =
                self.voters.iter().map(|(_, address)| address.to_string()).collect();
            set("seed", seeds.join(","));
        }
        rpc_settings
    }
}
