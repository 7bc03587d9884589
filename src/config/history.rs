//! Where a node's settings came from, and what a reload has changed since the start.

use super::BrokerConfig;
use super::layer::Origin;
use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

/// Carried by [`BrokerConfig`], because `NodeConfig` is exhaustive and cannot gain a field.
#[derive(Debug, Clone, Default)]
pub(super) struct History {
    pub(super) origins: BTreeMap<String, Origin>,
    /// Shared by all clones. `None` is a setting that was removed.
    reloaded: Arc<RwLock<BTreeMap<String, Option<String>>>>,
}

/// Configs with the same values are equal, whatever their sources.
impl PartialEq for History {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for History {}

impl BrokerConfig {
    /// The value in force now. [`Self::get`] returns the value at startup.
    pub(super) fn current(&self, name: &str) -> Option<String> {
        let reloaded = self.history.reloaded.read().unwrap_or_else(PoisonError::into_inner);
        reloaded.get(name).cloned().unwrap_or_else(|| self.get(name).map(str::to_owned))
    }

    /// Changes settings of the running node, all at once.
    pub(crate) fn reload(&self, changes: BTreeMap<String, Option<String>>) {
        self.history.reloaded.write().unwrap_or_else(PoisonError::into_inner).extend(changes);
    }

    /// `at_startup`, with the changes of all reloads applied.
    pub(crate) fn with_reloads(
        &self,
        at_startup: &BTreeMap<String, String>,
    ) -> BTreeMap<String, String> {
        let mut values = at_startup.clone();
        for (name, value) in &*self.history.reloaded.read().unwrap_or_else(PoisonError::into_inner)
        {
            match value {
                Some(value) => values.insert(name.clone(), value.clone()),
                None => values.remove(name),
            };
        }
        values
    }
}
