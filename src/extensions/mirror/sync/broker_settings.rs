//! Compares the broker settings that applications depend on between this cluster and a mirror's
//! source. They apply to a whole cluster, so a mirror copies none of them. It reports each as an
//! item, which blocks a planned cut-over if it is `LeftOut`, but not if it is `Noted`.
//!
//! A *mirror* copies topics from a source cluster to this one ("here"). The *cut-over* moves the
//! applications to this cluster. An *item* is one entry of the mirror's report on what it has
//! copied.

use super::access;
use crate::api::items::{AUTHORIZER_ITEM, Item, ItemState};
use crate::error::Result;
use crate::node::Task;
use crate::source::{Source, is_denied};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use purlin_base::types::text::shell_word;
use purlin_client_core::{bulk, requests};
use purlin_settings::UpdateMode;
use std::collections::BTreeMap;

/// Kafka's numbers for the resource type of a broker, and for a config that nobody has set.
const RESOURCE_TYPE_BROKER: i8 = 4;
const CONFIG_SOURCE_DEFAULT: i8 = 5;

const ACL_GROUPS: &str = purlin_settings::broker::ACL_GROUPS_ENABLE.name;
const CONFLUENT_BYTES: &str = purlin_settings::broker::HTTP_CONFLUENT_BYTES_ENABLE.name;
/// If a release changes a default, an upgrade stores the old default as a config, so that the
/// cluster behaves as before. This setting lists the configs that were stored in this way, and that
/// no user has set since.
const PRESERVED_DEFAULTS: &str = purlin_settings::broker::KEPT_SETTINGS.name;
const AUTHORIZER: &str = "authorizer.class.name";
const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
const RETENTION: &str = "log.retention.ms";
/// The older forms of `log.retention.ms`, each with the milliseconds in its unit.
const RETENTION_UNITS: [(&str, i64); 2] =
    [("log.retention.minutes", 60_000), ("log.retention.hours", 3_600_000)];
/// Before Kafka 3.6, this setting takes the place of both settings in `TIMESTAMP_BOUNDS`.
const TIMESTAMP_DIFFERENCE: &str = "log.message.timestamp.difference.max.ms";
/// The settings that limit how far a record's timestamp may be from the broker's clock.
const TIMESTAMP_BOUNDS: [&str; 2] =
    ["log.message.timestamp.after.max.ms", "log.message.timestamp.before.max.ms"];

/// How a setting's value here must relate to the source's for every application to keep working.
#[derive(Clone, Copy)]
enum Requirement {
    /// The value must be no lower. A negative number stands for no limit.
    AtLeast,
    /// The value must be no higher.
    AtMost,
    /// The value must be true if it is true at the source.
    Enabled,
    Same,
    /// The list must contain each of the source's entries.
    Includes,
    /// Any value works, but applications can notice a difference.
    Any,
}

/// Each setting, and what happens if its requirement is not met.
const RULES: &[(&str, Requirement, &str)] = &[
    (ALLOW_EVERYONE, Requirement::Same, "clients without ACLs get other rights"),
    ("auto.create.topics.enable", Requirement::Enabled, "topics are not created on first use"),
    ("compression.type", Requirement::Any, "new topics are compressed differently"),
    ("connections.max.idle.ms", Requirement::Any, "idle connections last another time"),
    ("delete.topic.enable", Requirement::Any, "the deletion of topics is handled differently"),
    (
        "errors.deadletterqueue.auto.create.topics.enable",
        Requirement::Enabled,
        "dead-letter topics are not created",
    ),
    (
        "errors.deadletterqueue.topic.name.prefix",
        Requirement::Same,
        "dead-letter topics are refused",
    ),
    ("group.consumer.max.size", Requirement::AtLeast, "large groups are refused"),
    ("group.consumer.session.timeout.ms", Requirement::Any, "consumers expire after another time"),
    (
        "group.max.session.timeout.ms",
        Requirement::AtLeast,
        "consumers with long sessions cannot join",
    ),
    ("group.max.size", Requirement::AtLeast, "large groups are refused"),
    (
        "group.min.session.timeout.ms",
        Requirement::AtMost,
        "consumers with short sessions cannot join",
    ),
    ("group.share.delivery.count.limit", Requirement::AtLeast, "queues give up on a record sooner"),
    ("group.share.max.size", Requirement::AtLeast, "large share groups are refused"),
    ("group.share.record.lock.duration.ms", Requirement::AtLeast, "slow jobs are delivered again"),
    (
        "group.streams.num.standby.replicas",
        Requirement::Any,
        "Streams gets another number of standby tasks",
    ),
    ("log.cleaner.delete.retention.ms", Requirement::AtLeast, "new topics lose tombstones sooner"),
    ("log.cleaner.min.compaction.lag.ms", Requirement::AtLeast, "new topics are compacted sooner"),
    ("log.cleanup.policy", Requirement::Same, "new topics keep other records"),
    (TIMESTAMP_BOUNDS[0], Requirement::AtLeast, "new topics refuse records with late timestamps"),
    (TIMESTAMP_BOUNDS[1], Requirement::AtLeast, "new topics refuse records with old timestamps"),
    ("log.message.timestamp.type", Requirement::Same, "new topics store other timestamps"),
    ("log.retention.bytes", Requirement::AtLeast, "new topics keep fewer records"),
    (RETENTION, Requirement::AtLeast, "new topics delete records sooner"),
    ("message.max.bytes", Requirement::AtLeast, "new topics refuse large batches"),
    ("num.partitions", Requirement::Any, "new topics get another number of partitions"),
    ("offset.metadata.max.bytes", Requirement::AtLeast, "commits with much metadata are refused"),
    ("offsets.retention.minutes", Requirement::AtLeast, "idle groups lose their offsets sooner"),
    ("producer.id.expiration.ms", Requirement::AtLeast, "idle producers are forgotten sooner"),
    (ACL_GROUPS, Requirement::Same, "the members of groups get other rights"),
    ("purlin.http.allowed.origins", Requirement::Includes, "web pages are refused"),
    (
        CONFLUENT_BYTES,
        Requirement::Same,
        "keys that are written through Confluent's routes can move",
    ),
    ("purlin.http.idempotency.ms", Requirement::AtLeast, "late retries are stored twice"),
    ("purlin.oauthbearer.groups.claim.name", Requirement::Same, "tokens give other groups"),
    ("socket.request.max.bytes", Requirement::AtLeast, "large requests are refused"),
    (
        "ssl.principal.mapping.rules",
        Requirement::Same,
        "certificates give other user names than the ACLs have",
    ),
    (
        "transaction.max.timeout.ms",
        Requirement::AtLeast,
        "producers with long transactions cannot start",
    ),
    (
        "transactional.id.expiration.ms",
        Requirement::AtLeast,
        "idle transactional ids expire sooner",
    ),
];

/// A setting's value in one of the two clusters.
#[derive(Clone)]
struct Value {
    text: String,
    /// Whether someone chose the value, as opposed to a default.
    is_set: bool,
    /// Whether `text` is a guess. Kafka lists `allow.everyone.if.no.acl.found` if it is set, but
    /// hides its value. It is then taken to be true, since false is the default.
    is_guessed: bool,
}

type Values = BTreeMap<String, Value>;

impl Requirement {
    fn is_met(self, local: &str, at_source: &str) -> bool {
        let number = |text: &str| text.trim().parse::<i64>().ok();
        let numbers = number(local).zip(number(at_source));
        let limit = |value: i64| if value < 0 { i64::MAX } else { value };
        local.eq_ignore_ascii_case(at_source)
            || match self {
                Self::AtLeast => {
                    numbers.is_some_and(|(local, at_source)| limit(local) >= limit(at_source))
                }
                Self::AtMost => numbers.is_some_and(|(local, at_source)| local <= at_source),
                Self::Enabled => local.eq_ignore_ascii_case("true"),
                Self::Includes => at_source.split(',').map(str::trim).all(|entry| {
                    entry.is_empty() || local.split(',').any(|listed| listed.trim() == entry)
                }),
                Self::Same | Self::Any => false,
            }
    }
}

/// Converts settings that have an older name or unit to their current form. An old default that an
/// upgrade has stored still counts as a default, because nobody chose it.
fn with_current_names(mut values: Values) -> Values {
    for (key, scale) in RETENTION_UNITS {
        if let Some(old) = values.remove(key)
            && let Ok(count) = old.text.parse::<i64>()
        {
            let text = count.saturating_mul(scale).max(-1).to_string();
            values.entry(RETENTION.to_owned()).or_insert(Value { text, ..old });
        }
    }
    if let Some(old) = values.remove(TIMESTAMP_DIFFERENCE) {
        for key in TIMESTAMP_BOUNDS {
            if values.get(key).is_none_or(|value| !value.is_set) {
                values.insert(key.to_owned(), old.clone());
            }
        }
    }
    // A cluster with an HTTP port but without this setting is release 0.1.3, which behaves as if it
    // were false.
    if values.contains_key(purlin_settings::broker::HTTP_IDEMPOTENCY_MS.name) {
        let unset = Value { text: "false".to_owned(), is_set: false, is_guessed: false };
        values.entry(CONFLUENT_BYTES.to_owned()).or_insert(unset);
    }
    if let Some(kept) = values.remove(PRESERVED_DEFAULTS) {
        for key in purlin_settings::entries(&kept.text) {
            values.entry(key.to_owned()).and_modify(|value| value.is_set = false);
        }
    }
    values
}

/// The advice on how to give a setting this value in this cluster.
fn advice_to_set(key: &str, value: &str) -> String {
    let pair = shell_word(format!("{key}={value}"));
    match purlin_settings::broker(key).map(|setting| setting.dynamic) {
        Some(UpdateMode::ClusterWide) => format!("run purlin cluster config set {pair}"),
        _ => format!(
            "put it into each node's config file and restart, or use purlin node start --set {pair}"
        ),
    }
}

fn has_authorizer(values: &Values) -> bool {
    values.get(AUTHORIZER).is_some_and(|value| !value.text.is_empty())
}

/// Whether a resource without ACLs is closed to clients, or may be as far as is known.
fn may_deny_by_default(values: &Values) -> bool {
    values
        .get(ALLOW_EVERYONE)
        .is_none_or(|value| value.is_guessed || !value.text.eq_ignore_ascii_case("true"))
}

/// Returns an item for each compared setting. A difference between two defaults is only noted,
/// since nobody has asked for either value. A value that is less strict here is also only noted,
/// since every application works with it. `exposes_data` says that the source's ACLs protect data
/// that would be open to all here.
fn compare_values(local: Values, at_source: Values, exposes_data: bool) -> Vec<Item> {
    let local = with_current_names(local);
    let mut at_source = with_current_names(at_source);
    let authorises = [&local, &at_source].map(has_authorizer);
    // Kafka lists this setting only where it is set.
    at_source.entry(ALLOW_EVERYONE.to_owned()).or_insert(Value {
        text: "false".to_owned(),
        is_set: false,
        is_guessed: false,
    });
    let mut items = Vec::new();
    if authorises[0] != authorises[1] {
        let cause = match authorises[0] {
            true => "only this cluster has an authorizer, so each application needs purlin acl add"
                .to_owned(),
            false => format!(
                "this cluster has no authorizer, so every client may read and write everything here; {}",
                advice_to_set(AUTHORIZER, "standard")
            ),
        };
        let state = if exposes_data { ItemState::LeftOut } else { ItemState::Noted };
        items.push(Item::new(state, AUTHORIZER_ITEM, cause));
    }
    for (key, requirement, effect) in RULES {
        let is_on = |values: &Values| values.get(*key).is_some_and(|value| value.text == "true");
        // If only this cluster applies ACLs for groups of users, that is only noted. Matching the
        // source would take those rights from this cluster's own users.
        if *key == ACL_GROUPS && is_on(&local) && !is_on(&at_source) {
            let cause = "only this cluster applies ACLs for groups, and so also any that it copies; see purlin acl list";
            items.push(Item::new(ItemState::Noted, format!("setting:{key}"), cause.to_owned()));
            continue;
        }
        let Some((local, at_source)) = local.get(*key).zip(at_source.get(*key)) else { continue };
        let name = format!("setting:{key}");
        let is_met = requirement.is_met(&local.text, &at_source.text);
        // A laxer value here is reported if someone chose the source's limit, because that limit
        // would be gone once applications move here.
        let is_laxer =
            is_met && at_source.is_set && !requirement.is_met(&at_source.text, &local.text);
        if (is_met && !is_laxer) || (*key == ALLOW_EVERYONE && !authorises[1]) {
            items.push(Item::equal(name));
            continue;
        }
        let effect = if is_laxer { "this cluster is less strict" } else { *effect };
        let is_harmless = is_laxer
            || matches!(requirement, Requirement::Any)
            || (*key == ALLOW_EVERYONE && !authorises[0]);
        let state = if !is_harmless && (local.is_set || at_source.is_set) {
            ItemState::LeftOut
        } else {
            ItemState::Noted
        };
        let local_text = &local.text;
        let source_text = &at_source.text;
        let command = advice_to_set(key, &at_source.text);
        let local_text = if local_text.is_empty() { "empty" } else { local_text.as_str() };
        let cause = match at_source.is_guessed {
            true => format!(
                "Kafka hides its value, so look it up in server.properties; if it is {local_text}, as here, waive this item; only if it is {source_text}, {command}"
            ),
            false => format!(
                "it is {source_text} at the source and {local_text} here, so {effect}; {command}"
            ),
        };
        items.push(Item::new(state, name, cause));
    }
    items
}

/// Reads the settings of both clusters, and returns an item for each comparison.
pub(crate) async fn compare(task: &Task, source: &Source) -> Result<Vec<Item>> {
    let others = RETENTION_UNITS.iter().map(|(key, _)| *key).chain([
        TIMESTAMP_DIFFERENCE,
        AUTHORIZER,
        PRESERVED_DEFAULTS,
    ]);
    let keys = Vec::from_iter(RULES.iter().map(|(key, ..)| *key).chain(others));
    let session = source.session();
    let read = async || {
        let what = || "the source's broker settings".to_owned();
        let node = source.cluster.snapshot().brokers.into_keys().next().unwrap_or(NodeId::NONE);
        let request =
            requests::describe_configs(RESOURCE_TYPE_BROKER, &[&node.to_string()], Some(&keys));
        let result = session
            .call(node, &request)
            .await?
            .results
            .pop()
            .ok_or_else(|| bulk::omitted(what()))?;
        bulk::check(result.error_code, result.error_message.as_deref(), what)
            .map(|()| result.configs)
    };
    let configs = match Box::pin(session.retrying(Some(&[]), read)).await {
        Err(error) if is_denied(&error) => {
            let cause = "broker settings are not compared: the mirror's user needs DescribeConfigs on the source cluster";
            return Ok(vec![Item::left_out("settings", cause)]);
        }
        configs => configs?,
    };
    let at_source = configs.iter().filter_map(|config| {
        let is_guessed = config.value.is_none() && config.name.as_str() == ALLOW_EVERYONE;
        let text = config.value.as_deref().or(is_guessed.then_some("true"))?.to_owned();
        Some((
            config.name.to_string(),
            Value {
                text,
                is_set: is_guessed || config.config_source != CONFIG_SOURCE_DEFAULT,
                is_guessed,
            },
        ))
    });
    let image = task.node.image();
    let host = &task.node.host;
    let layers = image.config_layers(None, host.node, &host.statics);
    let local = keys.iter().filter_map(|key| {
        if *key == CONFLUENT_BYTES {
            // The value comes from the metadata, because until an upgrade is finalised, the
            // effective default can differ from the one in the table of settings.
            let text = image.state().is_confluent_bytes_enabled().to_string();
            let is_set =
                purlin_settings::broker::HTTP_CONFLUENT_BYTES_ENABLE.given(&layers).is_some();
            return Some((key.to_string(), Value { text, is_set, is_guessed: false }));
        }
        let text = layers.broker_value(key)?;
        let is_set = purlin_settings::broker(key)?.fixed_default().as_deref() != Some(&text);
        Some((key.to_string(), Value { text, is_set, is_guessed: false }))
    });
    let local = local.filter(|(key, _)| key != ACL_GROUPS || !source.settings.without_access);
    let mut local: Values = local.collect_tree();
    let text = purlin_settings::broker::KEPT_SETTINGS.get(&layers).join(",");
    local.insert(PRESERVED_DEFAULTS.to_owned(), Value { text, is_set: true, is_guessed: false });
    let at_source: Values = at_source.collect_tree();
    let exposes_data = !source.settings.without_access
        && has_authorizer(&at_source)
        && !has_authorizer(&local)
        && (may_deny_by_default(&at_source) || Box::pin(access::has_acls(source)).await?);
    Ok(compare_values(local, at_source, exposes_data))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A value in brackets is a default.
    fn compared_item(local: &[(&str, &str)], at_source: &[(&str, &str)]) -> Item {
        let value = |(key, text): &(&str, &str)| {
            let is_set = !text.starts_with('(');
            (
                key.to_string(),
                Value { text: text.replace(['(', ')'], ""), is_set, is_guessed: false },
            )
        };
        compare_values(
            local.iter().map(value).collect(),
            at_source.iter().map(value).collect(),
            false,
        )
        .pop()
        .expect("an item")
    }

    #[test]
    fn only_a_stricter_value_that_someone_chose_is_a_gap() {
        assert!(RULES.iter().all(|(key, ..)| purlin_settings::broker(key).is_some()));
        for (key, local, at_source, state) in [
            ("transaction.max.timeout.ms", "(9)", "10", ItemState::LeftOut),
            ("transaction.max.timeout.ms", "(9)", "8", ItemState::Noted),
            ("transaction.max.timeout.ms", "(9)", "(8)", ItemState::Equal),
            ("log.retention.bytes", "(-1)", "9223372036854775807", ItemState::Equal),
            ("group.min.session.timeout.ms", "9", "(8)", ItemState::LeftOut),
            ("log.retention.bytes", "9", "(-1)", ItemState::LeftOut),
            ("auto.create.topics.enable", "(true)", "false", ItemState::Noted),
            ("auto.create.topics.enable", "(true)", "true", ItemState::Equal),
            ("purlin.acl.groups.enable", "(false)", "true", ItemState::LeftOut),
            ("purlin.http.allowed.origins", "()", "https://a", ItemState::LeftOut),
            ("purlin.http.allowed.origins", "https://b, https://a", "https://a", ItemState::Noted),
            (
                "purlin.http.allowed.origins",
                "https://b, https://a",
                "https://a,https://b",
                ItemState::Equal,
            ),
            ("num.partitions", "(1)", "3", ItemState::Noted),
            (TIMESTAMP_BOUNDS[0], "(9)", "(10)", ItemState::Noted),
            (ALLOW_EVERYONE, "(false)", "true", ItemState::Equal),
        ] {
            assert_eq!(compared_item(&[(key, local)], &[(key, at_source)]).state, state, "{key}");
        }
        // An older release lists only its other settings of the HTTP port.
        let older = [("purlin.http.idempotency.ms", "(9)")];
        assert_eq!(compared_item(&[(CONFLUENT_BYTES, "(true)")], &older).state, ItemState::Noted);
        let secure = |allows| [(AUTHORIZER, "standard"), (ALLOW_EVERYONE, allows)];
        assert!(compared_item(&secure("(false)"), &secure("true")).is_gap());
    }

    #[test]
    fn a_value_that_an_upgrade_stored_is_no_gap_until_a_user_sets_it() {
        let new = [(CONFLUENT_BYTES, "(true)")];
        for (kept, state) in [(CONFLUENT_BYTES, ItemState::Noted), ("", ItemState::LeftOut)] {
            let upgraded = [(CONFLUENT_BYTES, "false"), (PRESERVED_DEFAULTS, kept)];
            assert_eq!(compared_item(&new, &upgraded).state, state, "at the source");
            assert_eq!(compared_item(&upgraded, &new).state, state, "here");
        }
    }

    #[test]
    fn older_settings_count_under_their_new_names() {
        let hours = |count| [("log.retention.hours", count)];
        assert!(
            compared_item(&hours("(1)"), &hours("2"))
                .cause
                .ends_with("config set log.retention.ms=7200000")
        );
        assert!(!compared_item(&[(RETENTION, "-1"), hours("(1)")[0]], &hours("2")).is_gap());
        assert!(
            compared_item(&[(TIMESTAMP_BOUNDS[0], "(9)")], &[(TIMESTAMP_DIFFERENCE, "10")])
                .is_gap()
        );
    }
}
