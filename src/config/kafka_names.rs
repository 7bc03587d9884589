//! Translates the keys of Kafka's `server.properties` that Purlin names differently or lacks.

use super::layer::{Layer, Problems, Setting, excerpt, misspelled, nearest, unknown};

/// Kafka's keys with ours. Of two keys for the same setting, the first wins.
const RENAMED: [(&str, &str); 6] = [
    ("node.id", "node-id"),
    ("broker.id", "node-id"),
    ("log.dirs", "data-dir"),
    ("log.dir", "data-dir"),
    ("listeners", "kafka"),
    ("advertised.listeners", "advertise"),
];

/// Prefixes of Kafka's keys for parts that Purlin does not have, or configures otherwise.
const NOT_APPLICABLE: &[&str] = &[
    "cluster.id",
    "confluent.",
    "control.plane.",
    "controller.",
    "delegation.",
    "group.share.",
    "group.streams.",
    "inter.broker.",
    "kafka.metrics.",
    "listener.",
    "log.message.format.",
    "metadata.",
    "metric",
    "process.roles",
    "remote.",
    "sasl.",
    "security.",
    "share.",
    "ssl.",
    "zookeeper.",
];

/// Our key for one of Kafka's.
pub(super) fn own_key(key: &str) -> Option<&'static str> {
    RENAMED.iter().find(|(kafka, _)| *kafka == key).map(|(_, own)| *own)
}

/// Leaves only keys of `names` in `layer`. A value that cannot be translated is an error, unless
/// `overrides` replaces it anyway.
pub(super) fn translate(
    layer: &mut Layer,
    overrides: &Layer,
    names: &[&str],
    problems: &mut Problems,
) {
    let listener = client_listener(layer, problems);
    for (key, own) in RENAMED {
        let Some(setting) = layer.remove(key) else { continue };
        let value = match own {
            // Kafka's "choose one for me".
            "node-id" if setting.value == "-1" => Ok(None),
            "data-dir" if items(&setting.value).count() > 1 => {
                Err("a node has one data directory; name one, or pass --data-dir".to_owned())
            }
            "data-dir" => Ok(items(&setting.value).next().map(str::to_owned)),
            "kafka" | "advertise" => address(&setting.value, listener.as_deref(), own == "kafka"),
            _ => Ok(Some(setting.value.clone())),
        };
        match value {
            Ok(Some(value)) => {
                layer.entry(own.to_owned()).or_insert(Setting { value, ..setting });
            }
            Err(reason) if !overrides.contains_key(own) => {
                problems.errors.push(setting.invalid(key, reason));
            }
            _ => {}
        }
    }
    drop_unknown(layer, names, problems);
}

/// Kafka ignores unknown keys. Here they are errors where ignoring one could lose or expose data.
fn drop_unknown(layer: &mut Layer, names: &[&str], problems: &mut Problems) {
    let names = || names.iter().copied();
    let mut not_applicable = Vec::new();
    let mut file = String::new();
    layer.retain(|key, setting| {
        if names().any(|name| name == key) {
            return true;
        }
        if NOT_APPLICABLE.iter().any(|prefix| key.starts_with(prefix)) {
            not_applicable.push(excerpt(key));
            file.clone_from(&setting.source_name);
        } else if key.contains("retention")
            || misspelled(key, names().chain(RENAMED.map(|(kafka, _)| kafka))).is_some()
        {
            let names = names().chain(RENAMED.map(|(kafka, _)| kafka));
            problems.errors.push(unknown(key, &setting.source_name, names));
        } else {
            let (shown, file) = (excerpt(key), &setting.source_name);
            let hint = super::suggestion_text(nearest(key, names()));
            problems.warnings.push(format!("ignoring unknown setting '{shown}' in {file}{hint}"));
        }
        false
    });
    if !not_applicable.is_empty() {
        let keys = not_applicable.join(", ");
        problems
            .warnings
            .push(format!("ignoring Kafka settings in {file} that do not apply: {keys}"));
    }
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// The name of the listener that clients use: the first that is not for controllers, preferring
/// one that is not for brokers.
fn client_listener(layer: &Layer, problems: &mut Problems) -> Option<String> {
    let value = |key: &str| layer.get(key).map_or("", |setting| setting.value.as_str());
    let (key, setting) = ["listeners", "advertised.listeners"]
        .into_iter()
        .find_map(|key| Some((key, layer.get(key)?)))?;
    let for_controllers = |name: &str| {
        items(value("controller.listener.names")).any(|other| other.eq_ignore_ascii_case(name))
    };
    let names: Vec<&str> = items(&setting.value)
        .filter_map(|item| Some(item.split_once("://")?.0))
        .filter(|name| !for_controllers(name))
        .collect();
    let for_brokers = |name: &str| value("inter.broker.listener.name").eq_ignore_ascii_case(name);
    let chosen = *names.iter().find(|name| !for_brokers(name)).or(names.first())?;
    let protocol = items(value("listener.security.protocol.map"))
        .filter_map(|item| item.split_once(':'))
        .find(|(name, _)| name.trim().eq_ignore_ascii_case(chosen))
        .map_or(chosen, |(_, protocol)| protocol.trim());
    if !protocol.eq_ignore_ascii_case("PLAINTEXT") {
        let reason = format!(
            "listener {} is not PLAINTEXT, the only security protocol that Purlin serves",
            excerpt(chosen)
        );
        problems.errors.push(setting.invalid(key, reason));
    } else if names.len() > 1 {
        problems.warnings.push(format!(
            "a node has one client listener; of '{key}' in {}, only {} is used",
            setting.source_name,
            excerpt(chosen)
        ));
    }
    Some(chosen.to_owned())
}

/// `HOST:PORT` of the named listener. An empty host binds every interface, and advertises the
/// default.
fn address(list: &str, listener: Option<&str>, binds: bool) -> Result<Option<String>, String> {
    let found = items(list)
        .filter_map(|item| item.split_once("://"))
        .find(|(name, _)| listener.is_some_and(|wanted| wanted.eq_ignore_ascii_case(name)));
    match found {
        Some((_, port)) if port.starts_with(':') => Ok(binds.then(|| format!("0.0.0.0{port}"))),
        Some((_, address)) => Ok(Some(address.to_owned())),
        None if list.trim().is_empty() => Ok(None),
        None => Err("it names no listener for clients; write PLAINTEXT://HOST:PORT".to_owned()),
    }
}
