//! The one place where the configs of a topic or a broker are written.

use super::ConfigResource;
use super::resource::ConfigMap;
use crate::state::delta::Delta;
use crate::state::model::State;
use std::sync::Arc;

/// Replaces a resource's configs without validating them. If they differ from the old ones, the
/// resource is added to `delta`, the list of changes for the state's readers.
pub(in crate::state) fn store(
    state: &mut State,
    resource: &ConfigResource,
    configs: ConfigMap,
    delta: &mut Delta,
) {
    let before = state.configs(resource);
    if before.map_or(configs.is_empty(), |before| *before == configs) {
        return;
    }
    delta.configs.insert(resource.clone());
    if configs.is_empty() {
        state.configs.remove_mut(resource);
    } else {
        state.configs.insert_mut(resource.clone(), Arc::new(configs));
    }
}
