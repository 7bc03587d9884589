//! One row of the table: a definition, and what follows from it elsewhere.

use super::definition::ConfigDef;
use crate::types::version::Feature;

/// A broker setting or topic config. [`ConfigDef`] is released, and cannot gain fields.
#[derive(Debug, Clone, Copy)]
pub struct Setting {
    pub definition: ConfigDef,
    pub listed: Listed,
    pub owner: Owner,
    /// What the metadata version must support to store it. An older binary would reject the command.
    pub since: Option<Feature>,
    /// Set if it decides what is deleted.
    pub safer: Option<Safer>,
    /// Accepted only for the sake of Kafka's tools and templates.
    pub is_unused: bool,
    /// A topic config for replication, durability or tiering, which each cluster decides.
    pub is_local: bool,
    is_reloadable: bool,
    is_pinned: bool,
}

/// Where DescribeConfigs and the manual show it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listed {
    Always,
    /// Kafka lacks it, so DescribeConfigs shows it only where it is set.
    WhereSet,
    /// The same, and it is not meant for users.
    Internal,
    /// A node publishes it for the other nodes.
    Never,
}

/// Who gives a broker setting its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    /// A node's settings, and the metadata as far as [`ConfigDef::dynamic`] allows.
    Node,
    /// It follows from the node's flags or its binary.
    Derived,
    Cluster,
    /// Elections and acknowledgements both depend on it, so one node has no say (KIP-966).
    TopicOrCluster,
    /// This command.
    Command(&'static str),
}

/// The value that applies on every node while the nodes' own differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Safer {
    /// The largest count. Anything but a count means no limit, and is written as `unlimited`.
    Largest { unlimited: i64 },
    /// The entries of a list that all nodes have.
    Shared,
    /// That of most nodes, because each value can destroy something.
    Majority { tie: &'static str },
}

impl Setting {
    pub(super) const fn new(definition: ConfigDef) -> Self {
        Self {
            definition,
            listed: Listed::Always,
            owner: Owner::Node,
            since: None,
            safer: None,
            is_unused: false,
            is_local: false,
            is_reloadable: false,
            is_pinned: false,
        }
    }

    pub(super) const fn without_default(self) -> Self {
        Self { definition: ConfigDef { default: None, ..self.definition }, ..self }
    }

    pub(super) const fn listed(self, listed: Listed) -> Self {
        Self { listed, ..self }
    }

    pub(super) const fn owner(self, owner: Owner) -> Self {
        Self { owner, ..self }
    }

    pub(super) const fn since(self, feature: Feature) -> Self {
        Self { since: Some(feature), ..self }
    }

    /// For a broker setting that decides what is deleted. Its topic config then does too.
    pub(super) const fn deletes(self, safer: Safer) -> Self {
        Self { safer: Some(safer), ..self }
    }

    pub(super) const fn unused(self) -> Self {
        Self { is_unused: true, ..self }
    }

    pub(super) const fn local(self) -> Self {
        Self { is_local: true, ..self }
    }

    /// For a broker setting that is read at each use. The defaults of topic configs always are.
    pub(super) const fn reloadable(self) -> Self {
        Self { is_reloadable: true, ..self }
    }

    /// For a topic config that decides which batches are accepted, or how they are stored.
    pub(super) const fn pinned(self) -> Self {
        Self { is_pinned: true, ..self }
    }

    pub fn name(&self) -> &'static str {
        self.definition.name
    }

    /// The topic config that a broker setting is the default of.
    pub fn topic_config(&self) -> Option<&'static Self> {
        let is_default =
            |topic: &&Self| topic.definition.synonyms.iter().any(|it| it.name == self.name());
        super::TOPIC.iter().find(is_default)
    }

    /// Whether a reload applies a change of a broker setting.
    pub fn is_reloadable(&self) -> bool {
        self.is_reloadable || self.topic_config().is_some()
    }

    /// Whether another cluster's default for a topic config could delete records that this one keeps.
    pub fn protects_records(&self) -> bool {
        let mut defaults = self.definition.synonyms.iter().filter_map(|it| super::broker(it.name));
        !self.is_local && defaults.any(|it| it.safer.is_some())
    }

    /// Whether a mirror's copy gets a topic config even where the source has its default.
    pub fn is_pinned(&self) -> bool {
        self.is_pinned || self.protects_records()
    }
}
