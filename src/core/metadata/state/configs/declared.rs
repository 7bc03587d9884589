//! Cluster-wide default configs that are declared in a node's startup settings, such as a Helm
//! chart's values or Kafka's environment variables.
//!
//! Invariant: a node changes a default only when its startup settings declare something different
//! from before. A restart with the same settings therefore never undoes an operator's later change
//! to that default.

use super::super::command::Command;
use super::resource::ConfigMap;
use super::{ConfigResource, defaults};
use crate::state::model::State;

/// The command that updates the cluster's defaults, when a node that declared `earlier` now
/// declares `declared`. A new node has no earlier declaration, and sets only the defaults that the
/// cluster lacks.
pub fn change(state: &State, earlier: Option<&ConfigMap>, declared: &ConfigMap) -> Option<Command> {
    let in_force = |key: &str| state.configs(&ConfigResource::BrokerDefault)?.get(key);
    let mut values = Vec::new();
    for (key, value) in declared {
        let is_changed =
            earlier.map_or(in_force(key).is_none(), |earlier| earlier.get(key) != Some(value));
        if is_changed && in_force(key) != Some(value) {
            values.push((key.as_str(), Some(value.as_str())));
        }
    }
    for (key, value) in earlier.into_iter().flatten() {
        if !declared.contains_key(key) && in_force(key) == Some(value) {
            values.push((key.as_str(), None));
        }
    }
    (!values.is_empty()).then(|| defaults::alter(ConfigResource::BrokerDefault, values))
}

#[cfg(test)]
mod tests {
    use super::super::super::tests::Script;
    use super::*;

    const KEY: &str = "min.insync.replicas";

    fn declaring(value: Option<&str>) -> ConfigMap {
        value.map(|value| (KEY.to_owned(), value.to_owned())).into_iter().collect()
    }

    #[test]
    fn only_a_changed_declaration_changes_a_default() {
        for (case, in_force, earlier, declared, expected) in [
            ("a new cluster", None, None, Some("2"), Some("2")),
            ("a new node", Some("1"), None, Some("2"), Some("1")),
            ("added", Some("1"), Some(None), Some("2"), Some("2")),
            ("changed", Some("2"), Some(Some("2")), Some("3"), Some("3")),
            ("overridden", Some("1"), Some(Some("2")), Some("2"), Some("1")),
            ("removed", Some("2"), Some(Some("2")), None, None),
            ("overridden and removed", Some("1"), Some(Some("2")), None, Some("1")),
        ] {
            let mut script = Script::default();
            script.apply(defaults::alter(ConfigResource::BrokerDefault, vec![(KEY, in_force)]));
            if let Some(command) =
                change(&script.state, earlier.map(declaring).as_ref(), &declaring(declared))
            {
                script.apply(command);
            }
            let found =
                script.state.configs(&ConfigResource::BrokerDefault).and_then(|all| all.get(KEY));
            assert_eq!(found.map(String::as_str), expected, "{case}");
        }
    }
}
