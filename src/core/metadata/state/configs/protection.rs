//! `purlin.deletion.protection`: a topic that refuses whatever would destroy its records.

use super::super::delta::Delta;
use super::super::response::{Refusal, RefusalKind};
use super::resource::ConfigMap;
use super::{ConfigResource, defaults};
use crate::state::model::State;
use purlin_admin_api::losses::{self, Loss, Values};
use purlin_admin_api::risks::protection_refusal;
use purlin_base::types::TopicName;
use purlin_base::types::pauses::Pauses;
use purlin_base::types::restore::RESTORE_CONFIG;
use purlin_base::types::version::Feature;
use purlin_settings::SingleLayer;
use purlin_settings::broker::RETAINED_DEFAULTS;
use purlin_settings::topic::DELETION_PROTECTION;

/// Whether these configs protect the topic. The protection is suspended during a restore into the
/// topic. A restore sets the log start and the retention, and after a failed restore the topic may
/// have to be deleted.
fn is_protected(configs: &ConfigMap) -> bool {
    DELETION_PROTECTION.get(&SingleLayer(Some(configs)))
        && configs.get(RESTORE_CONFIG).is_none_or(String::is_empty)
}

fn refusal(topic: &TopicName) -> Refusal {
    Refusal::new(RefusalKind::PolicyViolation, protection_refusal(topic.as_str()))
}

impl State {
    /// Why neither the topic nor any of its records may be deleted.
    pub fn deletion_refusal(&self, topic: &TopicName) -> Option<Refusal> {
        let configs = self.configs(&ConfigResource::Topic(topic.clone()))?;
        is_protected(configs).then(|| refusal(topic))
    }
}

/// Refuses configs under which a protected topic would retain fewer records. The current configs
/// say what is protected, so one request cannot both lift the protection and destroy records.
pub(super) fn check(
    state: &State,
    resource: &ConfigResource,
    next: &ConfigMap,
) -> Result<(), Refusal> {
    let empty = ConfigMap::new();
    let current = state.configs(resource).unwrap_or(&empty);
    let affected_topic = match resource {
        ConfigResource::Topic(name) if is_protected(current) => {
            let topic = state.topic_by_name(name.as_str());
            let is_copy = topic.is_some_and(|topic| state.mirrors().is_mirrored(topic.id));
            // Before the feature `ProtectedCopies`, a mirrored topic takes over its source's
            // configs even if they destroy records. The only destructive change that is refused
            // then is one that drops the topic's remote tier.
            let follows_source =
                is_copy && !state.metadata_version().supports(Feature::ProtectedCopies);
            let mut losses = destructive_losses((state, current), (state, next)).into_iter();
            let loses_records = losses.any(|loss| !follows_source || loss == Loss::RemoteTier)
                // Pauses are periods that do not count towards retention, so dropping one can
                // expire records.
                || !Pauses::of(next).includes(&Pauses::of(current));
            loses_records.then_some(name)
        }
        ConfigResource::Topic(_) => None,
        _ if changes_defaults(current, next) => {
            let mut after = state.clone();
            super::store(&mut after, resource, next.clone(), &mut Delta::default());
            state.all_configs().find_map(|(resource, topic_configs)| match resource {
                ConfigResource::Topic(name) if is_protected(topic_configs) => {
                    destructive_losses((state, topic_configs), (&after, topic_configs))
                        .first()
                        .map(|_| name)
                }
                _ => None,
            })
        }
        _ => None,
    };
    affected_topic.map_or(Ok(()), |topic| Err(refusal(topic)))
}

/// Whether a default that can destroy records changes. The settings that a node publishes do not
/// count, because a node must be able to start.
fn changes_defaults(current: &ConfigMap, next: &ConfigMap) -> bool {
    let names = losses::CONFIGS.iter().filter_map(|(_, default)| *default);
    names.chain([RETAINED_DEFAULTS.name]).any(|name| current.get(name) != next.get(name))
}

/// The ways in which a topic would lose records if the state and the topic's configs changed from
/// `before` to `after`.
fn destructive_losses(before: (&State, &ConfigMap), after: (&State, &ConfigMap)) -> Vec<Loss> {
    defaults::with_cluster_wide_layers(before.0, before.1, |old| {
        defaults::with_cluster_wide_layers(after.0, after.1, |new| {
            let old = |name: &str| Some(old.topic_text(purlin_settings::topic(name)?));
            let new = |name: &str| Some(new.topic_text(purlin_settings::topic(name)?));
            let all = losses::between(Values(&old), Values(&new));
            all.into_iter().filter(|loss| loss.destroys_records()).collect()
        })
    })
}

#[cfg(test)]
mod tests {
    use super::super::super::tests::{Script, versions::upgraded};
    use super::super::super::{Command, DeleteTopics, Response, TopicSelector};
    use super::super::StaticConfigs;
    use super::*;
    use purlin_base::types::NodeId;
    use purlin_base::types::pauses::PAUSES_CONFIG;

    const ON: (&str, &str) = (DELETION_PROTECTION.name, "true");

    fn topic(name: &str) -> ConfigResource {
        ConfigResource::Topic(TopicName::new(name).expect("valid"))
    }

    /// Whether the protection refuses these `KEY=VALUE` words. A bare key is deleted.
    fn is_refused(script: &mut Script, resource: ConfigResource, words: &str) -> bool {
        let values = words.split(' ').map(|word| match word.split_once('=') {
            Some((key, value)) => (key, Some(value)),
            None => (word, None),
        });
        match script.apply(defaults::alter(resource, values.collect())) {
            Response::AlterConfigs(results) => results[0].as_ref().is_err_and(|refusal| {
                assert_eq!(refusal.kind, RefusalKind::PolicyViolation, "{refusal}");
                true
            }),
            other => panic!("{other:?}"),
        }
    }

    fn deletes(script: &mut Script, name: &str) -> bool {
        let id = script.state.topic_by_name(name).expect("there").id;
        script.apply(Command::DeleteTopics(DeleteTopics { topics: vec![TopicSelector::Id(id)] }));
        script.state.topic_by_name(name).is_none()
    }

    #[test]
    fn a_protected_topic_takes_only_changes_that_keep_as_much() {
        let mut script = upgraded();
        script.by_hand("t", &[&[1]], &[ON, ("retention.ms", "-1")]);
        script.by_hand("other", &[&[1]], &[]);
        for words in [
            "retention.ms=5",
            "retention.ms",
            "retention.bytes=5",
            "cleanup.policy=compact",
            "purlin.deletion.protection=false retention.ms=5",
        ] {
            assert!(is_refused(&mut script, topic("t"), words), "{words}");
            assert!(!is_refused(&mut script, topic("other"), words), "{words}");
        }
        assert!(!is_refused(&mut script, topic("t"), "segment.ms=1000 write.caching=true"));
        assert!(!deletes(&mut script, "t") && deletes(&mut script, "other"));
        assert!(!is_refused(&mut script, topic("t"), "purlin.deletion.protection=false"));
        assert!(!is_refused(&mut script, topic("t"), "retention.ms=5"));
        assert!(deletes(&mut script, "t"));
    }

    #[test]
    fn a_default_is_refused_only_while_a_protected_topic_follows_it() {
        let mut script = upgraded();
        let cluster = || ConfigResource::BrokerDefault;
        script.by_hand("t", &[&[1]], &[ON]);
        assert!(is_refused(&mut script, cluster(), "log.retention.ms=5"));
        assert!(is_refused(&mut script, cluster(), "log.cleanup.policy=compact"));
        assert!(!is_refused(&mut script, cluster(), "log.retention.ms=-1"));
        assert!(is_refused(&mut script, cluster(), "log.retention.ms"));
        assert!(!is_refused(&mut script, topic("t"), "retention.ms=-1"));
        assert!(!is_refused(&mut script, cluster(), "log.retention.ms=5"));

        let statics = StaticConfigs([("log.retention.bytes".to_owned(), "5".to_owned())].into());
        script.apply(defaults::publication(&script.state, NodeId(1), &statics).expect("new"));
        assert_eq!(
            defaults::publication(&script.state, NodeId(1), &statics),
            None,
            "it was stored"
        );
    }

    #[test]
    fn the_protection_of_a_restored_topic_begins_with_its_release() {
        let mut script = upgraded();
        for name in ["failed", "t"] {
            script.by_hand(name, &[&[1]], &[ON, (RESTORE_CONFIG, "1"), ("retention.ms", "-1")]);
        }
        assert!(deletes(&mut script, "failed"));
        assert!(!is_refused(&mut script, topic("t"), "purlin.restore retention.ms=5"));
        assert!(!deletes(&mut script, "t"));
    }

    #[test]
    fn a_protected_topic_keeps_its_pauses_and_may_get_more() {
        let mut script = upgraded();
        script.by_hand("t", &[&[1]], &[ON, (PAUSES_CONFIG, "1-9:5")]);
        assert!(is_refused(&mut script, topic("t"), PAUSES_CONFIG));
        assert!(!is_refused(&mut script, topic("t"), &format!("{PAUSES_CONFIG}=1-9:5;20-30:7")));
    }

    #[test]
    fn an_older_cluster_cannot_store_the_protection() {
        assert!(!Script::with_brokers(1).state.accepts_topic_config(ON.0, ON.1));
        assert!(upgraded().state.accepts_topic_config(ON.0, ON.1));
    }

    #[test]
    fn the_rule_of_losses_agrees_with_the_table_of_settings() {
        for (name, default) in losses::CONFIGS {
            let first = purlin_settings::topic(name).expect(name).synonyms.first();
            assert_eq!(first.map(|synonym| synonym.name), default, "{name}");
        }
        assert_eq!(DELETION_PROTECTION.name, purlin_admin_api::risks::PROTECTION_CONFIG);
        // The first affects only later records. The second removes none that compaction must keep.
        let exempt = ["message.timestamp.type", "max.compaction.lag.ms"];
        for row in purlin_settings::TOPIC.iter().filter(|row| row.protects_records()) {
            let is_read = losses::CONFIGS.iter().any(|(name, _)| *name == row.name());
            assert!(is_read || exempt.contains(&row.name()), "{}", row.name());
        }
    }
}
