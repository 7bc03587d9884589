//! Refuses changes of a topic's configs that its mirror would revert.
//!
//! A *mirror* keeps copying a topic's records and configs from a source cluster, until the cut-over
//! makes the local topic writable.

use super::Phase;
use crate::state::configs::ConfigResource;
use crate::state::{ConfigChange, ConfigOpKind, State};
use purlin_base::types::restore::HIDDEN_CONFIGS;

impl State {
    /// Why a mirror keeps clients from making this change. Setting a copied value again is allowed,
    /// because provisioning tools do that.
    pub fn read_only_config_reason(
        &self,
        resource: &ConfigResource,
        change: &ConfigChange,
    ) -> Option<String> {
        let ConfigResource::Topic(topic) = resource else { return None };
        // A topic's *link* holds the state of its mirroring. In the phases `Ending` and `Open`, the
        // copying is over.
        let link = self.mirrors.link(self.topic_by_name(topic.as_str())?.id)?;
        let mirror =
            link.mirror.as_ref().filter(|_| !matches!(link.phase, Phase::Ending | Phase::Open))?;
        let current = |key: &str| self.configs(resource)?.get(key);
        let key = link.config_keys.iter().find(|key| alters(change, key, current(key)))?;
        Some(format!(
            "mirror '{mirror}' copies {key} of topic '{topic}'; change it at the source, or here \
             after the cut-over"
        ))
    }
}

/// Whether `change` would give the config `key` another value than `current`.
fn alters(change: &ConfigChange, key: &str, current: Option<&String>) -> bool {
    match change {
        ConfigChange::Incremental(ops) => ops.iter().any(|op| {
            op.name == key && (op.kind != ConfigOpKind::Set || op.value.as_ref() != current)
        }),
        ConfigChange::Replace(all) => match all.iter().find(|(name, _)| name == key) {
            Some((_, value)) => value.as_ref() != current,
            None => current.is_some() && !HIDDEN_CONFIGS.contains(&key),
        },
    }
}
