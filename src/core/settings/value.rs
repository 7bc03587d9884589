//! Validates a setting's value against the setting's definition.
//!
//! A few settings have checks of their own here, so this module depends on the table of broker
//! settings.

use super::{ConfigKind, Owner, Setting, ValidValues, entries};
use purlin_base::types::PartitionIndex;

impl Setting {
    /// Checks a value against this setting's type and valid values.
    ///
    /// # Errors
    /// Returns a message that tells the user why the value is refused.
    pub fn check(&self, value: &str) -> Result<(), String> {
        check(self, value)
    }

    /// Checks a value that is given in a node's startup settings. Besides an invalid value, it
    /// refuses a config that only the cluster, a topic or a command may set.
    ///
    /// # Errors
    /// Returns a message that tells the user why the config is refused.
    pub fn check_setting(&self, value: &str) -> Result<(), String> {
        let name = self.name;
        match self.owner {
            Owner::Node | Owner::Derived => {}
            Owner::Cluster => {
                return Err(format!(
                    "{name} belongs to the cluster: use `purlin cluster config set`"
                ));
            }
            Owner::TopicOrCluster => {
                return Err(format!(
                    "{name} has to be the same on every node, so it is not a setting of one: give it \
                     to topics (`purlin topic alter TOPIC --config {name}={value}`), or to all brokers \
                     at once (`purlin cluster config set {name}={value}`)"
                ));
            }
            Owner::Command(command) => {
                return Err(format!("{name} is not a setting: use `{command}`"));
            }
        }
        if name == super::broker::GROUP_COORDINATOR_REBALANCE_PROTOCOLS.name
            && entries(value).all(|protocol| protocol != "classic")
        {
            return Err(format!(
                "{name} cannot be '{value}': the classic protocol cannot be left out"
            ));
        }
        self.check(value)
    }
}

/// Validates a value. The error is a whole message, because tools show it unchanged.
fn check(definition: &Setting, value: &str) -> Result<(), String> {
    let refuse = |why: String| Err(format!("{} cannot be '{value}': {why}", definition.name));
    if definition.name == super::broker::HTTP_ALLOWED_ORIGINS.name && !entries(value).all(is_origin)
    {
        return refuse("write each origin as a browser sends it, such as https://shop.example, without a path or a default port".to_owned());
    }
    if definition.name == super::broker::HTTP_ALLOWED_HOSTS.name && !entries(value).all(is_host) {
        return refuse(
            "write each name as api.example or *.shop.example, without a scheme or a port"
                .to_owned(),
        );
    }
    if definition.name == super::broker::HTTP_ADVERTISED_URL.name && !is_base_url(value.trim()) {
        return refuse(
            "write a URL such as https://api.example/kafka, without a login or a query".to_owned(),
        );
    }
    match check_kind(definition.kind, value)
        .and_then(|()| check_allowed_values(definition.valid, value))
    {
        Ok(()) => Ok(()),
        Err(why) => refuse(why),
    }
}

/// Whether `text` is a URL to which a path can be appended. An empty one counts as not set.
fn is_base_url(text: &str) -> bool {
    let rest = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"));
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"?#@".contains(&byte);
    rest.map_or(text.is_empty(), |rest| {
        !rest.is_empty() && !rest.starts_with(['/', ':']) && rest.bytes().all(is_plain)
    })
}

/// Whether `entry` is a host name or a wildcard. Anything else would never match a `Host` header.
fn is_host(entry: &str) -> bool {
    let name = entry.strip_prefix("*.").unwrap_or(entry);
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    ["*", ""].contains(&entry)
        || (!name.is_empty() && !name.starts_with('.') && name.bytes().all(is_plain))
}

/// Whether `entry` is an origin as a browser sends it. Any other text would never equal an `Origin`
/// header, except `null`, which is refused because any page can send it.
fn is_origin(entry: &str) -> bool {
    let entry = entry.to_ascii_lowercase();
    let Some((scheme, host)) = entry.split_once("://") else { return ["*", ""].contains(&&*entry) };
    let is_made_of = |text: &str, signs: &str| {
        !text.is_empty()
            && text
                .chars()
                .all(|character| character.is_ascii_alphanumeric() || signs.contains(character))
    };
    let port = host.rsplit_once(':').map(|(_, port)| port);
    let has_default_port = matches!((scheme, port), ("http", Some("80")) | ("https", Some("443")));
    is_made_of(scheme, "+-.") && is_made_of(host, "-._:[]") && !has_default_port
}

/// Checks that the value can be parsed as the type `kind`.
fn check_kind(kind: ConfigKind, value: &str) -> Result<(), String> {
    let trimmed = value.trim();
    let number = |parses: bool, name: &str| {
        if parses { Ok(()) } else { Err(format!("not a number of type {name}")) }
    };
    match kind {
        ConfigKind::Boolean => {
            let known = ["true", "false"].iter().any(|word| trimmed.eq_ignore_ascii_case(word));
            if known { Ok(()) } else { Err("it is true or false".to_owned()) }
        }
        ConfigKind::Int => number(trimmed.parse::<i32>().is_ok(), "INT"),
        ConfigKind::Short => number(trimmed.parse::<i16>().is_ok(), "SHORT"),
        ConfigKind::Long => number(trimmed.parse::<i64>().is_ok(), "LONG"),
        ConfigKind::Double => number(trimmed.parse::<f64>().is_ok_and(f64::is_finite), "DOUBLE"),
        ConfigKind::String | ConfigKind::List | ConfigKind::Password => Ok(()),
    }
}

/// The partition and the bytes per second of an entry of `purlin.move.throttles`.
pub fn partition_rate(entry: &str) -> Option<(PartitionIndex, u64)> {
    let (index, rate) = entry.trim().split_once(':')?;
    let index = index.parse::<i32>().ok().filter(|index| *index >= 0)?;
    Some((PartitionIndex(index), rate.parse::<u64>().ok().filter(|rate| *rate > 0)?))
}

/// Checks that a value of the right type is among those that `valid` allows.
fn check_allowed_values(valid: ValidValues, value: &str) -> Result<(), String> {
    let trimmed = value.trim();
    // The fallback to 0 is never used, because `check_kind` has accepted the value.
    let number = || trimmed.parse::<i64>().unwrap_or(0);
    match valid {
        ValidValues::Any => Ok(()),
        ValidValues::AtLeast(min) => check_at_least(number(), min),
        ValidValues::Between(min, max) => check_between(number(), min, max),
        ValidValues::DefaultOrBetween(default, min, max) => {
            if number() == default {
                Ok(())
            } else {
                check_between(number(), min, max)
            }
        }
        ValidValues::BetweenFractions(min, max) => {
            let fraction = trimmed.parse::<f64>().unwrap_or(f64::NAN);
            if fraction < min {
                Err(format!("it is at least {min}"))
            } else if fraction > max {
                Err(format!("it is at most {max}"))
            } else {
                Ok(())
            }
        }
        ValidValues::OneOf(texts) => {
            if texts.contains(&trimmed) {
                Ok(())
            } else {
                Err(format!("it is one of {}", texts.join(", ")))
            }
        }
        ValidValues::ListOf(texts) => match entries(value).find(|entry| !texts.contains(entry)) {
            None => Ok(()),
            Some(_) => Err(format!("it is one of {}", texts.join(", "))),
        },
        ValidValues::PartitionRates => {
            if entries(value).all(|entry| partition_rate(entry).is_some()) {
                Ok(())
            } else {
                Err("it is a list such as 0:1000,2:5000 of partitions with their bytes per second"
                    .to_owned())
            }
        }
        ValidValues::ThrottledReplicas => {
            let is_number =
                |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
            let is_valid_entry = |entry: &str| {
                entry.split_once(':').is_some_and(|(a, b)| is_number(a) && is_number(b))
            };
            if trimmed == "*" || entries(value).all(is_valid_entry) {
                Ok(())
            } else {
                Err("it is '*', or a list such as 0:1,2:3 of partitions with their brokers"
                    .to_owned())
            }
        }
    }
}

fn check_at_least(value: i64, min: i64) -> Result<(), String> {
    if value < min { Err(format!("it is at least {min}")) } else { Ok(()) }
}

fn check_between(value: i64, min: i64, max: i64) -> Result<(), String> {
    check_at_least(value, min)?;
    if value > max { Err(format!("it is at most {max}")) } else { Ok(()) }
}

/// A stored value as Kafka reports it: without padding, and with booleans in lower case.
pub fn canonical(kind: ConfigKind, value: &str) -> String {
    let trimmed = value.trim();
    match kind {
        ConfigKind::Boolean => trimmed.to_ascii_lowercase(),
        ConfigKind::Int | ConfigKind::Short | ConfigKind::Long => {
            trimmed.parse::<i64>().map_or_else(|_| trimmed.to_owned(), |number| number.to_string())
        }
        ConfigKind::Double if trimmed.parse::<u32>().is_ok() => format!("{trimmed}.0"),
        ConfigKind::List => entries(value).collect::<Vec<_>>().join(","),
        ConfigKind::Double | ConfigKind::String | ConfigKind::Password => trimmed.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_topic(name: &str, value: &str) -> Result<(), String> {
        let definition = super::super::topic(name).expect("defined");
        check(definition, value)
    }

    /// Brokers that refused values which Kafka takes broke clients' test suites.
    #[test]
    fn trap_9_create_full_ranges_of_values_are_taken() {
        for (name, value) in [
            ("flush.messages", "9223372036854775807"),
            ("flush.ms", "9223372036854775807"),
            ("retention.ms", "-1"),
            ("retention.ms", "9223372036854775807"),
            ("retention.bytes", "-1"),
            ("segment.bytes", "2147483647"),
            ("max.message.bytes", "0"),
            ("min.cleanable.dirty.ratio", "1"),
            ("min.cleanable.dirty.ratio", "0.0"),
            ("cleanup.policy", "compact,delete"),
            ("cleanup.policy", "compact, delete"),
            ("compression.type", "zstd"),
            ("compression.gzip.level", "-1"),
            ("compression.zstd.level", "-131072"),
            ("unclean.leader.election.enable", "TRUE"),
            ("retention.ms", " 1000 "),
            ("leader.replication.throttled.replicas", "*"),
            ("leader.replication.throttled.replicas", "0:1,1:2"),
        ] {
            assert_eq!(check_topic(name, value), Ok(()), "{name}={value}");
        }
    }

    #[test]
    fn values_out_of_range_or_of_another_type_are_refused_with_kafkas_words() {
        for (name, value, why) in [
            ("segment.bytes", "2147483648", "not a number of type INT"),
            ("segment.bytes", "13", "it is at least 14"),
            ("retention.ms", "-2", "it is at least -1"),
            ("retention.ms", "a week", "not a number of type LONG"),
            ("retention.ms", "", "not a number of type LONG"),
            ("min.insync.replicas", "0", "it is at least 1"),
            ("min.cleanable.dirty.ratio", "1.1", "it is at most 1"),
            ("min.cleanable.dirty.ratio", "NaN", "not a number of type DOUBLE"),
            ("preallocate", "yes", "it is true or false"),
            ("cleanup.policy", "shred", "it is one of compact, delete"),
            ("compression.type", "brotli", "it is one of"),
            ("compression.gzip.level", "0", "it is at least 1"),
            ("compression.lz4.level", "18", "it is at most 17"),
            ("remote.storage.enable", "on", "it is true or false"),
            ("leader.replication.throttled.replicas", "0-1", "it is '*'"),
        ] {
            let error = check_topic(name, value).expect_err(name);
            let start = format!("{name} cannot be '{value}': ");
            assert!(error.starts_with(&start) && error.contains(why), "{error}");
        }
    }
}
