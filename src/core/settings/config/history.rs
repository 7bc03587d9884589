//! Where a node's settings came from, and what a reload has changed since the start.

use super::layer::Origin;
use super::{BrokerConfig, ClusterProvisioning, OWN_KEYS, derived_from};
use crate::{Setting, broker};
use purlin_base::env::sync::RwLock;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Everything that a [`BrokerConfig`] holds besides the values that the node started with.
#[derive(Debug, Clone, Default)]
pub(super) struct History {
    /// The kind of source that each setting came from, by key.
    pub(super) origins: BTreeMap<String, Origin>,
    /// The flag, variable or file of each setting in words, by key. All clones share it.
    pub(super) sources: Arc<RwLock<BTreeMap<String, String>>>,
    /// What the settings set up in the cluster, such as default configs and topics.
    pub(super) provisions: ClusterProvisioning,
    /// The values that reloads have changed, which all clones share. `None` is a setting that was
    /// removed.
    reloaded: Arc<RwLock<BTreeMap<String, Option<String>>>>,
    /// The number of reloads so far.
    reloads: Arc<AtomicU64>,
}

/// All histories are equal, so that two `BrokerConfig`s compare by their values at startup alone.
impl PartialEq for History {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for History {}

impl BrokerConfig {
    /// The value in force now. [`Self::get`] returns the value at startup.
    pub(super) fn current(&self, name: &str) -> Option<Cow<'_, str>> {
        let changes = (self.reload_count() > 0).then(|| self.history.reloaded.read());
        let reloaded = changes.and_then(|all| all.get(name).cloned());
        reloaded.map_or_else(|| self.get(name).map(Cow::from), |value| value.map(Cow::from))
    }

    /// What the settings set up in the cluster, such as default configs and topics.
    pub fn provisions(&self) -> &ClusterProvisioning {
        &self.history.provisions
    }

    /// Describes the flag, variable or file that gave a setting. Some settings have one of Purlin's
    /// names and one of Kafka's, such as `rack` and `broker.rack`, and either gives both.
    pub fn source_of(&self, key: &str) -> Option<String> {
        let own_name = || OWN_KEYS.into_iter().find(|own| derived_from(own) == Some(key));
        let sources = self.history.sources.read();
        sources.get(key).or_else(|| sources.get(derived_from(key).or_else(own_name)?)).cloned()
    }

    /// The value that this node computes for a setting that has no default, if it computes one.
    pub fn computed_default(&self, setting: &Setting) -> Option<String> {
        let is_memory = setting.name() == broker::MEMORY_BYTES.name;
        is_memory.then(|| self.memory_budget().bytes().to_string())
    }

    /// Takes over the sources of the reloadable settings from `loaded`, which a reload has read.
    pub fn reload_sources(&self, loaded: &Self) {
        let is_reloadable = |key: &str| broker(key).is_some_and(Setting::is_reloadable);
        let mut fresh = loaded.history.sources.read().clone();
        fresh.retain(|key, _| is_reloadable(key));
        let mut sources = self.history.sources.write();
        sources.retain(|key, _| !is_reloadable(key));
        sources.extend(fresh);
    }

    /// Changes settings of the running node, all at once.
    pub fn reload(&self, changes: BTreeMap<String, Option<String>>) {
        self.history.reloaded.write().extend(changes);
        self.history.reloads.fetch_add(1, Ordering::Release);
    }

    /// The number of reloads so far. It rises only after the reload's settings are in force.
    pub fn reload_count(&self) -> u64 {
        self.history.reloads.load(Ordering::Acquire)
    }

    /// `at_startup` with the changes of all reloads applied; `None` if no reload has changed
    /// anything.
    pub fn with_reloads(
        &self,
        at_startup: &BTreeMap<String, String>,
    ) -> Option<BTreeMap<String, String>> {
        let reloaded = self.history.reloaded.read();
        if reloaded.is_empty() {
            return None;
        }
        let mut values = at_startup.clone();
        for (name, value) in reloaded.iter() {
            match value {
                Some(value) => values.insert(name.clone(), value.clone()),
                None => values.remove(name),
            };
        }
        Some(values)
    }
}
