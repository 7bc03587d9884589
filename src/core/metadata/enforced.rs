//! Whether a node applies the ACLs of groups, which depends on its settings and on the metadata.

use super::Image;
use super::state::configs::ConfigResource;
use purlin_base::types::NodeId;
use purlin_security::access::Enforced;
use purlin_settings::broker::ACL_GROUPS_ENABLE;
use purlin_settings::{Only, ReadOnly, Source, Value};

impl Image {
    /// Whether ACLs for groups apply on `node`, whose own settings are `settings`.
    pub fn applies_groups(&self, node: NodeId, settings: &dyn Source<ReadOnly>) -> bool {
        // This runs for client requests, so it avoids the copy of the settings that `config_layers`
        // needs.
        let stored = |resource| ACL_GROUPS_ENABLE.given(&Only(self.state.configs(&resource)));
        let own = || <bool as Value>::read(settings.lookup(ACL_GROUPS_ENABLE.row)?.trim());
        stored(ConfigResource::Broker(node))
            .or_else(|| stored(ConfigResource::BrokerDefault))
            .or_else(own)
            .unwrap_or_else(|| ACL_GROUPS_ENABLE.default())
    }

    /// The rules by which `node` decides requests.
    pub fn enforced(&self, node: NodeId, settings: &dyn Source<ReadOnly>) -> Enforced<'_> {
        let rules = &**self.state.access();
        let applies_groups = rules.acls().has_groups() && self.applies_groups(node, settings);
        Enforced { rules, applies_groups }
    }
}
