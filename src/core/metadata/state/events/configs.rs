//! The events of changed configs: one for each key, with its earlier and later value.

use super::drafts::Drafts;
use crate::state::configs::named::NamedResource;
use crate::state::configs::{ConfigMap, ConfigResource};
use crate::state::{Delta, State};
use purlin_admin_api::events::{SubjectKind, kind};
use purlin_settings::broker::{
    DRAIN, MAINTENANCE, METADATA_VOTERS_TARGET, PUBLISHED_CONDITION, VERSION,
};
use purlin_settings::{BROKER, ConfigKind, Setting, TOPIC, Visibility, find};

/// Stands for a value that may be a secret.
const HIDDEN: &str = "(hidden)";

/// Compares the configs of topics and brokers.
pub(super) fn derive(drafts: &mut Drafts, before: &State, after: &State, delta: &Delta) {
    for resource in &delta.configs {
        let (subject, name, rows) = match resource {
            ConfigResource::Topic(name) => {
                // The configs of a new or deleted topic are no change of their own.
                let exists = |state: &State| state.topic_by_name(name.as_str()).is_some();
                if !exists(before) || !exists(after) {
                    continue;
                }
                (SubjectKind::Topic, name.to_string(), TOPIC)
            }
            ConfigResource::Broker(id) if after.broker(*id).is_none() => continue,
            ConfigResource::Broker(id) => (SubjectKind::Node, id.to_string(), BROKER),
            ConfigResource::BrokerDefault => (SubjectKind::Cluster, String::new(), BROKER),
        };
        let owner = Owner { subject, name: &name, rows, prefix: "" };
        owner.compare(drafts, before.configs(resource), after.configs(resource));
    }
}

/// Compares the configs of a group, or of a subscription to client metrics.
pub(super) fn derive_named(
    drafts: &mut Drafts,
    before: &State,
    after: &State,
    resource: &NamedResource,
) {
    let rows = resource.rows();
    let prefix = format!("{resource}: ");
    let owner = match resource {
        NamedResource::Group(name) => Owner { subject: SubjectKind::Group, name, rows, prefix: "" },
        NamedResource::ClientMetrics(_) => {
            Owner { subject: SubjectKind::Cluster, name: "", rows, prefix: &prefix }
        }
    };
    owner.compare(drafts, before.named_configs(resource), after.named_configs(resource));
}

/// The resource whose configs are compared.
struct Owner<'a> {
    subject: SubjectKind,
    name: &'a str,
    /// The definitions of its configs.
    rows: &'static [Setting],
    /// Precedes each key, if the subject alone does not identify the resource.
    prefix: &'a str,
}

impl Owner<'_> {
    fn compare(&self, drafts: &mut Drafts, old: Option<&ConfigMap>, new: Option<&ConfigMap>) {
        let empty = ConfigMap::new();
        let [old, new] = [old, new].map(|configs| configs.unwrap_or(&empty));
        let added = new.keys().filter(|key| !old.contains_key(*key));
        for key in old.keys().chain(added).filter(|key| old.get(*key) != new.get(*key)) {
            let row = find(self.rows, key);
            if row.is_some_and(is_bookkeeping) {
                continue;
            }
            let is_public = row.is_some_and(|row| row.kind != ConfigKind::Password);
            let [from, to] = [old, new].map(|configs| {
                configs.get(key).map(|value| if is_public { value.as_str() } else { HIDDEN })
            });
            let drains = self.subject == SubjectKind::Node
                && [DRAIN.name, MAINTENANCE.name].contains(&key.as_str());
            let kind = if drains { kind::NODE_DRAINED } else { kind::CONFIG_CHANGED };
            drafts.add(kind, (self.subject, self.name), |draft| {
                let draft = draft.detail(format_args!("{}{key}", self.prefix)).was(from).became(to);
                match key.as_str() {
                    key if key == VERSION.name => draft.because("the node runs this release"),
                    key if key == PUBLISHED_CONDITION.name => {
                        draft.because("the node reported the condition of its storage")
                    }
                    _ => draft,
                }
            });
        }
    }
}

/// Whether the cluster keeps state in this config that tells an operator nothing.
fn is_bookkeeping(row: &Setting) -> bool {
    let is_telling =
        [VERSION.name, PUBLISHED_CONDITION.name, METADATA_VOTERS_TARGET.name].contains(&row.name());
    let is_internal = row.listed == Visibility::Internal && row.name().starts_with("purlin.");
    !is_telling && (is_internal || row.listed == Visibility::Never)
}
