//! How many members of the metadata quorum shall vote.
//!
//! The number is stored as a cluster config that is hidden from clients. Because it is hidden, a
//! request that replaces all configs leaves the number in place, and a backup does not carry the
//! number into a cluster of another size.
//!
//! Invariant: no node's own setting lowers the number of voters. A `Mutant` is a deliberate bug
//! that only a test can switch on.

use super::super::{Command, State};
use super::{ConfigResource, defaults};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::version::Feature;
use purlin_settings::SingleLayer;
use purlin_settings::broker::METADATA_VOTERS_TARGET;

/// The number that the cluster has stored, if it has one yet.
pub fn stored(state: &State) -> Option<usize> {
    METADATA_VOTERS_TARGET.get(&SingleLayer(state.configs(&ConfigResource::BrokerDefault)))
}

/// The number of voters that a controller aims at: the stored number, or else the larger of its own
/// setting (`local_setting`) and the current number of voters (`voter_count`).
pub(crate) fn target(state: &State, local_setting: usize, voter_count: usize) -> usize {
    let fallback = if Mutant::OwnSettingShrinksQuorum.is_active() {
        local_setting
    } else {
        local_setting.max(voter_count)
    };
    stored(state).filter(|_| !Mutant::StoredVotersIgnored.is_active()).unwrap_or(fallback)
}

/// Whether the metadata version supports a stored number of voters, and none is stored yet.
pub(crate) fn is_missing(state: &State) -> bool {
    state.metadata_version().supports(Feature::StoredVoters) && stored(state).is_none()
}

/// The command that stores a number.
pub(crate) fn store(count: usize) -> Command {
    let count = count.to_string();
    let values = vec![(METADATA_VOTERS_TARGET.name, Some(count.as_str()))];
    defaults::alter(ConfigResource::BrokerDefault, values)
}

#[cfg(test)]
mod tests {
    use super::super::super::tests::{Script, versions::upgraded};
    use super::super::super::{AlterConfigs, ConfigAlteration, ConfigChange};
    use super::*;

    #[test]
    fn a_nodes_setting_only_raises_the_target_and_only_until_a_number_is_stored() {
        let mut script = upgraded();
        assert!(is_missing(&script.state));
        assert_eq!([1, 3, 5].map(|own| target(&script.state, own, 3)), [3, 3, 5]);
        script.apply(store(1));
        assert!(!is_missing(&script.state));
        assert_eq!([1, 3, 5].map(|own| target(&script.state, own, 3)), [1, 1, 1]);
    }

    #[test]
    fn an_older_cluster_stores_no_number() {
        let mut script = Script::with_brokers(3);
        assert!(!is_missing(&script.state));
        script.apply(store(5));
        assert_eq!(stored(&script.state), None);
    }

    #[test]
    fn the_number_outlasts_an_even_one_and_a_replacement_of_all_configs() {
        let mut script = upgraded();
        script.apply(store(5));
        script.apply(store(2));
        let resource = ConfigResource::BrokerDefault;
        let resources =
            vec![ConfigAlteration { resource, change: ConfigChange::Replace(Vec::new()) }];
        script.apply(Command::AlterConfigs(AlterConfigs { resources, validate_only: false }));
        assert_eq!(stored(&script.state), Some(5));
    }
}
