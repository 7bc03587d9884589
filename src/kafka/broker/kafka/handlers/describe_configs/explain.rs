//! Explains configs to the commands and the console: where a value comes from, and which value
//! applies if it is another.
//!
//! Kafka's fields keep Kafka's meaning. In them, a broker reports its own `log.retention.hours` even
//! where `log.retention.ms` or another node's longer retention overrides it.

use super::to_response_row;
use crate::kafka::call::Call;
use crate::kafka::context::Context;
use purlin_admin_api::configs::Explanation;
use purlin_admin_api::tags::EXPLAIN_TAG;
use purlin_base::ordered::SortDyn as _;
use purlin_base::protocol::messages::describe_configs::DescribeConfigsResourceResult;
use purlin_metadata::Image;
use purlin_metadata::state::configs::defaults::{self, Difference};
use purlin_metadata::state::configs::{
    ConfigEntry, ConfigResource, ConfigSource, canonical, remote_url,
};
use purlin_security::access::{Operation, Resource};
use purlin_settings::broker::REMOTE_URL;
use purlin_settings::{SafeValueRule, Setting, Visibility};

/// Adds the topic configs that Kafka's tools see only where they are set.
fn add_unset_topic_configs(entries: &mut Vec<ConfigEntry>) {
    for setting in purlin_settings::TOPIC {
        if setting.listed == Visibility::WhereSet
            && entries.iter().all(|entry| entry.name != setting.name())
        {
            entries.push(ConfigEntry {
                name: setting.name(),
                value: setting.default.map(str::to_owned),
                source: ConfigSource::Default,
                kind: setting.kind,
                read_only: false,
                sensitive: false,
                doc: setting.doc,
                synonyms: Vec::new(),
            });
        }
    }
    entries.sort_dyn_by_key(|entry| entry.name);
}

/// Explains the configs of one node to one caller.
pub(super) struct Explainer<'a> {
    context: &'a Context,
    image: &'a Image,
    /// The settings on which the nodes disagree, if the caller may describe brokers' configs.
    differences: Vec<Difference>,
}

impl<'a> Explainer<'a> {
    pub(super) fn new(context: &'a Context, image: &'a Image, call: &Call) -> Self {
        let differences = if call.access.allows(Operation::DescribeConfigs, Resource::CLUSTER) {
            defaults::differences(image.state(), context.node_id, &context.statics())
        } else {
            Vec::new()
        };
        Self { context, image, differences }
    }

    /// The response's rows for the entries of a resource, each with its explanation.
    pub(super) fn rows(
        &self,
        resource: &ConfigResource,
        mut entries: Vec<ConfigEntry>,
    ) -> Vec<DescribeConfigsResourceResult> {
        if matches!(resource, ConfigResource::Topic(_)) {
            add_unset_topic_configs(&mut entries);
        }
        let row = |entry: ConfigEntry| {
            let explanation = match resource {
                ConfigResource::Topic(_) => self.of_topic(&entry),
                ConfigResource::Broker(_) => self.of_broker(&entry),
                ConfigResource::BrokerDefault => None,
            };
            let explanation = explanation.filter(|found| *found != Explanation::default());
            let mut row = to_response_row(entry);
            if let Some(json) = explanation.and_then(|found| serde_json::to_vec(&found).ok()) {
                row.unknown_tagged_fields.push(EXPLAIN_TAG, json.into());
            }
            row
        };
        entries.into_iter().map(row).collect()
    }

    fn of_topic(&self, entry: &ConfigEntry) -> Option<Explanation> {
        let setting = purlin_settings::topic(entry.name)?;
        let is_inherited = entry.source != ConfigSource::Topic;
        let difference = self.difference(setting).filter(|_| is_inherited);
        Some(Explanation {
            note: difference.map(describe_difference),
            meaning: meaning(setting, entry.value.as_deref()),
            ..Explanation::default()
        })
    }

    fn of_broker(&self, entry: &ConfigEntry) -> Option<Explanation> {
        let setting = purlin_settings::broker(entry.name)?;
        let origin = match entry.source {
            ConfigSource::StaticBroker => {
                let given = self.context.config.source_of(entry.name);
                Some(given.unwrap_or_else(|| "set by the node".to_owned()))
            }
            ConfigSource::Default => Some(setting.default_source()),
            _ => None,
        };
        if entry.sensitive {
            return Some(Explanation { origin, ..Explanation::default() });
        }
        let (in_force, note) = self.in_force(setting, entry).unzip();
        let own = entry.value.as_deref().map(|value| canonical(entry.kind, value));
        let in_force = in_force.filter(|value| Some(value) != own.as_ref());
        Some(Explanation {
            origin,
            meaning: meaning(setting, in_force.as_deref().or(own.as_deref())),
            in_force,
            note: note.flatten().or_else(|| correction_note(entry)),
        })
    }

    /// The value that applies in place of a broker setting's own, and the reason if it needs one.
    fn in_force(&self, setting: &Setting, entry: &ConfigEntry) -> Option<(String, Option<String>)> {
        let name = setting.name();
        let topic = setting.topic_config();
        if let Some(difference) = self.difference(topic.unwrap_or(setting)) {
            let value = in_unit_of(name, topic, &difference.kept);
            return Some((value, Some(describe_difference(difference))));
        }
        if name == REMOTE_URL.name {
            let url = remote_url::in_force(self.image.state())?;
            let is_own = entry.value.as_deref().is_some_and(|own| own.trim_end_matches('/') == url);
            let note = "the object store that most nodes have applies to all";
            return (!is_own).then(|| (url.to_owned(), Some(note.to_owned())));
        }
        // A time may have a name for each unit, and only one of those decides.
        let Some(topic) = topic.filter(|topic| topic.synonyms.len() > 1) else {
            let computed = self.context.config.computed_default(setting);
            return computed.filter(|_| entry.value.is_none()).map(|value| (value, None));
        };
        let statics = self.context.statics();
        let layers = self.image.config_layers(None, self.context.node_id, &statics);
        let value = in_unit_of(name, Some(topic), &layers.topic_text(topic));
        let is_overridden = entry.value.as_ref().is_some_and(|own| own.trim() != value);
        let note = is_overridden.then(|| {
            let described = layers.describe_topic();
            let entry = described.iter().find(|entry| entry.name == topic.name())?;
            let winner = entry.synonyms.first().filter(|winner| winner.name != name)?;
            Some(format!("{}={} takes precedence", winner.name, winner.value.as_ref()?))
        });
        Some((value, note.flatten()))
    }

    /// The disagreement of the nodes about a broker setting, or about a topic config's default.
    fn difference(&self, setting: &Setting) -> Option<&Difference> {
        self.differences.iter().find(|difference| {
            difference.name == setting.name()
                || setting.synonyms.iter().any(|synonym| synonym.name == difference.name)
        })
    }
}

fn meaning(setting: &Setting, value: Option<&str>) -> Option<String> {
    setting.meaning(value?).map(str::to_owned)
}

/// Converts a value of the topic config `topic` to the unit of the broker setting `name`.
fn in_unit_of(name: &str, topic: Option<&Setting>, value: &str) -> String {
    let synonym = topic.and_then(|topic| topic.synonyms.iter().find(|known| known.name == name));
    match (value.trim().parse::<i64>(), synonym.map_or(1, |synonym| synonym.scale)) {
        // A negative number means the same in every unit.
        (Ok(ms @ 0..), scale) if ms % scale == 0 => (ms / scale).to_string(),
        (Ok(ms @ 0..), _) => format!("{ms} ms"),
        _ => value.trim().to_owned(),
    }
}

/// Says which nodes have which value, and by which rule one of them applies.
fn describe_difference(difference: &Difference) -> String {
    let values = difference.nodes.iter().map(|(value, nodes)| {
        let ids: Vec<String> = nodes.iter().map(ToString::to_string).collect();
        match ids.as_slice() {
            [] => format!("{value} on a removed node"),
            [id] => format!("{value} on node {id}"),
            ids => format!("{value} on nodes {}", ids.join(", ")),
        }
    });
    let rule = match purlin_settings::broker(difference.name).and_then(|setting| setting.safer) {
        Some(SafeValueRule::Majority { .. }) => "the value of most nodes",
        _ => "the value that keeps the most",
    };
    let values = values.collect::<Vec<_>>().join("; ");
    format!("the nodes differ in {} ({values}), so {rule} applies", difference.name)
}

/// Names the value that was set, if a limit or the cluster's state has replaced it in the entry.
fn correction_note(entry: &ConfigEntry) -> Option<String> {
    let set = entry.synonyms.first().filter(|set| set.source != ConfigSource::Default)?;
    let set = set.value.as_deref()?.trim();
    (entry.value.as_deref()?.trim() != set).then(|| {
        format!("{set} is set, but a limit or what the cluster has already stored overrides it")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_converted_exactly_or_keeps_its_unit() {
        let retention = purlin_settings::topic("retention.ms");
        let hours = |value| in_unit_of("log.retention.hours", retention, value);
        assert_eq!([hours("604800000"), hours("90000"), hours("-1")], ["168", "90000 ms", "-1"]);
        assert_eq!(in_unit_of("log.retention.ms", retention, "90000"), "90000");
    }
}
