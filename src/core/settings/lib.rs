//! Defines every setting of a node, a topic or a group.
//!
//! The modules `broker`, `topic` and `group` each have a table. A row of a table defines one
//! setting, and declares the typed [`Key`] that reads its value. [`config`] loads a node's own
//! settings from flags, variables and files.
//!
//! Invariants:
//! - Every list of settings, every default and the reference documentation derive from the rows.
//! - Each table is sorted by name, because [`find`] searches it by bisection.

pub mod address_limits;
pub mod broker;
mod change_outcome;
pub mod config;
pub mod group;
pub mod limits;
mod row;
mod table;
pub mod topic;
mod value;

pub use change_outcome::{ABSENT, ChangeOutcome, change_outcome};
pub use row::definition::{ConfigKind, Synonym, UpdateMode, ValidValues, entries};
pub use row::key::{
    ClusterWide, Group, Key, PerBroker, ReadOnly, Scope, SingleLayer, Source, Topic, Value,
};
pub use row::setting::{Owner, SafeValueRule, Setting, UnsetValue, Visibility};
pub use value::{canonical, partition_rate};

use std::collections::BTreeMap;

/// The group configs, sorted by name.
pub static GROUP: &[Setting] = group::ROWS;

/// The broker settings, sorted by name.
pub static BROKER: &[Setting] = broker::ROWS;

/// The topic configs, sorted by name.
pub static TOPIC: &[Setting] = topic::ROWS;

/// The rows that DescribeConfigs always shows.
pub fn listed(rows: &'static [Setting]) -> impl Iterator<Item = &'static Setting> + Clone {
    rows.iter().filter(|row| row.listed == Visibility::Always)
}

pub fn find(rows: &'static [Setting], name: &str) -> Option<&'static Setting> {
    rows.binary_search_by(|row| row.name().cmp(name)).ok().map(|at| &rows[at])
}

/// The broker setting of this name.
pub fn broker(name: &str) -> Option<&'static Setting> {
    find(BROKER, name)
}

/// The topic config of this name.
pub fn topic(name: &str) -> Option<&'static Setting> {
    find(TOPIC, name)
}

/// Who sets a broker setting, or the topic config of the same name.
pub fn owner(name: &str) -> Owner {
    broker(name).map_or(Owner::Node, |setting| setting.owner)
}

/// The properties of a row that follow from rows of another table.
impl Setting {
    /// The topic config that a broker setting is the default of.
    pub fn topic_config(&self) -> Option<&'static Self> {
        let is_default =
            |topic: &&Self| topic.synonyms.iter().any(|synonym| synonym.name == self.name());
        TOPIC.iter().find(is_default)
    }

    /// Whether a change of this broker setting takes effect when the node reloads its settings,
    /// without a restart.
    pub fn is_reloadable(&self) -> bool {
        self.is_reloadable || self.topic_config().is_some()
    }

    /// Whether this topic config decides which records are deleted, and carries over to copies of
    /// the topic. A copy that used its own cluster's default could lose records that the original
    /// keeps.
    pub fn protects_records(&self) -> bool {
        let mut defaults = self.synonyms.iter().filter_map(|synonym| broker(synonym.name));
        !self.is_local && defaults.any(|setting| setting.safer.is_some())
    }

    /// Whether mirroring sets this config explicitly on the destination topic, even if the source
    /// topic only has its cluster's default.
    pub fn is_pinned(&self) -> bool {
        self.is_pinned || self.protects_records()
    }
}

/// Adjusts configs that were merged from topic, broker and cluster values, so that they can all be
/// set on one topic. The merged `min.compaction.lag.ms` can exceed `max.compaction.lag.ms`, which a
/// topic's own configs may not. The cleaner obeys the minimum in that case, so the maximum is
/// raised to match it.
pub fn reconcile(configs: &mut BTreeMap<String, String>) {
    let source = SingleLayer(Some(configs));
    let maximum = topic::MAX_COMPACTION_LAG_MS;
    if let Some((min_lag, max_lag)) =
        topic::MIN_COMPACTION_LAG_MS.given(&source).zip(maximum.given(&source))
    {
        configs.insert(maximum.to_string(), max_lag.max(min_lag).to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_credentials_fit_a_login_frame() {
        let credential = purlin_security::limits::login::CREDENTIAL_BYTES_MAX;
        assert!(3 * credential < broker::SASL_SERVER_MAX_RECEIVE_SIZE.default());
    }

    #[test]
    fn rows_are_sorted_and_their_defaults_are_valid() {
        for rows in [BROKER, TOPIC, GROUP, group::CLIENT_METRICS] {
            assert_eq!(
                rows.windows(2)
                    .find(|pair| pair[0].name() >= pair[1].name())
                    .map(|pair| pair[1].name()),
                None
            );
            for row in rows {
                let found = find(rows, row.name).expect("found");
                assert_eq!(row.default.and_then(|value| found.check(value).err()), None);
            }
        }
    }
}
