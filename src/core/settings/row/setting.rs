//! One row of a table of settings: Kafka's definition of a config, and the properties that Purlin adds.
//!
//! Code that treats some settings specially reads a property of the row, not a list of names.

use crate::{ConfigKind, Key, ReadOnly, Synonym, UpdateMode, ValidValues, entries};
use purlin_base::types::version::Feature;
use std::borrow::Cow;

pub(crate) type Str = &'static str;

/// Largest value of a 64-bit config: Kafka's "never".
pub(crate) const NEVER: &str = "9223372036854775807";
/// Accepts numbers of at least 0.
pub(crate) const FROM_0: ValidValues = ValidValues::AtLeast(0);
/// Accepts numbers of at least 1.
pub(crate) const FROM_1: ValidValues = ValidValues::AtLeast(1);

/// A broker setting, or a config of a topic or group.
#[derive(Debug, Clone, Copy)]
pub struct Setting {
    pub(crate) name: Str,
    pub kind: ConfigKind,
    /// The value that applies if none is set; `None` for Kafka's null.
    pub default: Option<Str>,
    pub valid: ValidValues,
    /// For a topic config, the broker settings that give its default, most important first.
    pub synonyms: &'static [Synonym],
    /// For a broker setting, whether it can change while the broker runs.
    pub dynamic: UpdateMode,
    /// The description that DescribeConfigs and the manual show.
    pub doc: Str,
    /// When DescribeConfigs and the manual show the setting.
    pub listed: Visibility,
    pub owner: Owner,
    /// For a setting that the previous release lacks, the feature that introduces it. The setting
    /// cannot be stored until the metadata version has that feature.
    pub since: Option<Feature>,
    /// The rule that picks one value while the nodes' own values differ. Only settings that decide
    /// which data is deleted have one.
    pub safer: Option<SafeValueRule>,
    /// Whether it is accepted only for the sake of Kafka's tools and templates.
    pub is_unused: bool,
    /// The advice for a user who tries to change this read-only broker setting, in place of the
    /// usual advice to edit the config file and restart.
    pub(crate) instead: Option<Str>,
    /// Whether it is a topic config that each cluster decides for itself, such as one for
    /// replication, durability or tiering. It is not carried over to a copy of the topic.
    pub is_local: bool,
    /// Whether `listener.name.<name>.<key>` overrides it.
    pub is_per_listener: bool,
    /// What applies if nobody has set a value.
    pub unset: UnsetValue,
    /// For a setting without a default of its own, what decides in its place.
    derivation: Option<Str>,
    /// A number that is no amount, such as -1, and what it stands for.
    special: Option<(i64, Str)>,
    /// The settings that give a group config's minimum and maximum.
    pub bounds: Option<[Key<i32, ReadOnly>; 2]>,
    /// Other settings whose values this one should not exceed, and the warning's text about the
    /// effect if it does.
    pub ceilings: (&'static [&'static Self], Str),
    /// The smallest value that works as expected, and the warning's text about the effect of a
    /// smaller one. Smaller values are still accepted, as in Kafka.
    pub effective_min: Option<(i64, Str)>,
    /// Alternative spellings of its values, each paired with the usual spelling.
    aliases: &'static [(Str, Str)],
    /// Whether its values may be written in any case. They are converted to lower case.
    takes_any_case: bool,
    /// Whether reloading the node's config file applies a change, without a restart.
    pub(crate) is_reloadable: bool,
    /// Whether a mirror always sets this topic config on its copy, even if the source uses the
    /// default.
    pub(crate) is_pinned: bool,
    /// A list of synonyms that names only this row. `inherit` borrows it, because a `const fn`
    /// cannot create a static slice.
    as_synonyms: [Synonym; 1],
}

/// What applies where nobody has set a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnsetValue {
    /// The default that the row states applies.
    Default,
    /// This value applies. It is lower than Kafka's default, which the row states.
    Lower(usize),
    /// The value follows from the replica count: 2 for three or more replicas, and otherwise 1.
    InsyncMin,
    /// One replica for each broker, up to 3.
    Replicas,
    /// The partitions of an internal topic, which are fewer on a single node.
    InternalTopicPartitions,
    /// The value is 0 on a single node, and otherwise the default.
    ZeroOnSingleNode,
}

/// When DescribeConfigs and the manual show a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Visibility {
    Always,
    /// Kafka lacks it, so DescribeConfigs shows it only where it is set.
    WhereSet,
    /// DescribeConfigs shows it only where it is set. This is for a setting that is not meant for
    /// users.
    Internal,
    /// It is never shown, because only nodes read it: a node publishes it for the others, or the
    /// cluster stores its own state in it.
    Never,
}

/// Who gives a broker setting its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    /// A node's settings, and the metadata as far as the field `dynamic` allows.
    Node,
    /// It follows from the node's flags or its binary.
    Derived,
    /// Only a cluster-wide config sets it, and never a node's own settings.
    Cluster,
    /// Only a topic or the whole cluster sets it, because elections and acknowledgements must agree
    /// on it (KIP-966).
    TopicOrCluster,
    /// Only the command that the text names sets it.
    Command(&'static str),
}

/// How to choose the value that applies on every node while the nodes' own values differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SafeValueRule {
    /// The largest value applies. A value that is not a non-negative number means no limit, and the
    /// field `unlimited` is the number that stands for that, such as -1.
    Largest { unlimited: i64 },
    /// For a setting that is a list, only the entries that all nodes have apply.
    Shared,
    /// The value that most nodes have applies. This is for a setting such as the timestamp type,
    /// where either value may make retention delete records sooner than the other. `tie` applies if
    /// there is no majority.
    Majority { tie: &'static str },
}

/// Creates a row with Kafka's part of the definition. The builder methods of `Setting` add the
/// other properties.
pub(crate) const fn define(
    name: Str,
    kind: ConfigKind,
    default: Option<Str>,
    valid: ValidValues,
    doc: Str,
) -> Setting {
    Setting {
        name,
        kind,
        default,
        valid,
        synonyms: &[],
        dynamic: UpdateMode::ClusterWide,
        doc,
        listed: Visibility::Always,
        owner: Owner::Node,
        since: None,
        safer: None,
        is_unused: false,
        instead: None,
        is_local: false,
        is_per_listener: false,
        unset: UnsetValue::Default,
        derivation: None,
        special: None,
        bounds: None,
        ceilings: (&[], ""),
        effective_min: None,
        aliases: &[],
        takes_any_case: false,
        is_reloadable: false,
        is_pinned: false,
        as_synonyms: [Synonym { name, scale: 1 }],
    }
}

/// A topic or group config that has the type and the valid values of a broker setting, and defaults to it.
pub(crate) const fn inherit(name: Str, broker: &'static Setting, doc: Str) -> Setting {
    let Setting { kind, default, valid, unset, special, .. } = *broker;
    let row = define(name, kind, default, valid, doc).synonyms(&broker.as_synonyms).unset(unset);
    Setting { special, ..row }
}

impl Setting {
    pub(crate) const fn dynamic(self, dynamic: UpdateMode) -> Self {
        Self { dynamic, ..self }
    }

    pub(crate) const fn valid(self, valid: ValidValues) -> Self {
        Self { valid, ..self }
    }

    pub(crate) const fn synonyms(self, synonyms: &'static [Synonym]) -> Self {
        Self { synonyms, ..self }
    }

    pub(crate) const fn unset(self, unset: UnsetValue) -> Self {
        Self { unset, ..self }
    }

    pub(crate) const fn derived(self, derivation: Str) -> Self {
        Self { derivation: Some(derivation), ..self }
    }

    pub(crate) const fn special(self, number: i64, meaning: Str) -> Self {
        Self { special: Some((number, meaning)), ..self }
    }

    pub(crate) const fn per_listener(self) -> Self {
        Self { is_per_listener: true, ..self }
    }

    pub(crate) const fn bounded(self, min: Key<i32, ReadOnly>, max: Key<i32, ReadOnly>) -> Self {
        Self { bounds: Some([min, max]), ..self }
    }

    pub(crate) const fn warn_above(self, others: &'static [&'static Self], effect: Str) -> Self {
        Self { ceilings: (others, effect), ..self }
    }

    pub(crate) const fn warn_below(self, least: i64, effect: Str) -> Self {
        Self { effective_min: Some((least, effect)), ..self }
    }

    pub(crate) const fn listed(self, listed: Visibility) -> Self {
        Self { listed, ..self }
    }

    pub(crate) const fn owner(self, owner: Owner) -> Self {
        Self { owner, ..self }
    }

    pub(crate) const fn since(self, feature: Feature) -> Self {
        Self { since: Some(feature), ..self }
    }

    /// Marks a broker setting that decides which data is deleted. The mark also applies to the
    /// topic config that takes its default from this setting.
    pub(crate) const fn deletes(self, safer: SafeValueRule) -> Self {
        Self { safer: Some(safer), ..self }
    }

    pub(crate) const fn unused(self) -> Self {
        Self { is_unused: true, ..self }
    }

    pub(crate) const fn instead(self, advice: Str) -> Self {
        Self { instead: Some(advice), ..self }
    }

    pub(crate) const fn aliases(self, aliases: &'static [(Str, Str)]) -> Self {
        Self { aliases, ..self }
    }

    pub(crate) const fn any_case(self) -> Self {
        Self { takes_any_case: true, ..self }
    }

    pub(crate) const fn local(self) -> Self {
        Self { is_local: true, ..self }
    }

    /// Marks a broker setting that a reload can change, because it is read at each use. The
    /// defaults of topic configs need no mark, because they are always reloadable.
    pub(crate) const fn reloadable(self) -> Self {
        Self { is_reloadable: true, ..self }
    }

    /// Marks a topic config that decides which batches are accepted, or how they are stored. A
    /// mirror always sets it on its copy of the topic, because the two clusters may have different
    /// defaults.
    pub(crate) const fn pinned(self) -> Self {
        Self { is_pinned: true, ..self }
    }

    pub fn name(&self) -> &'static str {
        self.name
    }

    /// A value of a node's settings in the spelling that [`Self::check`] and the setting's readers know.
    pub fn normalise_spelling(&self, value: &str) -> String {
        if self.takes_any_case {
            return value.to_ascii_lowercase();
        }
        if self.aliases.is_empty() {
            return value.to_owned();
        }
        let spelled = entries(value).map(|entry| {
            let known = self.aliases.iter().find(|(alias, _)| *alias == entry);
            known.map_or(entry, |(_, usual)| *usual)
        });
        spelled.collect::<Vec<_>>().join(",")
    }

    /// What `value` stands for, if it is a number that is no amount.
    pub fn meaning(&self, value: &str) -> Option<&'static str> {
        let (number, meaning) = self.special?;
        (value.trim().parse::<i64>() == Ok(number)).then_some(meaning)
    }

    /// Whether the default depends on the number of nodes.
    pub fn follows_cluster_size(&self) -> bool {
        !matches!(self.unset, UnsetValue::Default | UnsetValue::Lower(_))
    }

    /// Describes the source of the value that applies where none is set.
    pub fn default_source(&self) -> String {
        let by_size = self.follows_cluster_size().then_some("depends on the cluster's size");
        by_size.or(self.derivation).map_or("default".to_owned(), |how| format!("default ({how})"))
    }

    /// The default, without any adjustment for the cluster's size.
    pub fn fixed_default(&self) -> Option<Cow<'static, str>> {
        match self.unset {
            UnsetValue::Lower(value) => Some(value.to_string().into()),
            _ => self.default.map(Cow::from),
        }
    }
}
