//! The payload of a Raft entry: a [`Command`] of metadata version 1, or an [`Extension`], which is
//! a command that a later version added.
//!
//! Neither encoding may change, because entries are stored. A `Proposal` encodes a `Command` byte
//! for byte as that type does, and puts extensions under one variant index that `Command` does not
//! use.

use super::bounds::{self, AdvanceBounds};
use super::configs::ConfigUpdate;
use super::configs::named::{self, NamedUpdate};
use super::events::{self, Occurrence, Origin};
use super::handover::ApprovedTransfers;
use super::links::{self, LeaderMove};
use super::recovery::{self, ElectRecovered};
use super::validated::{AddedPartitions, AddedTopic, WithPins, unpinned};
use super::{Command, Delta, Response, State, bucket, rebalance, validated};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::version::Feature;
use purlin_base::types::{NodeId, TimestampMs};
use purlin_security::access::Change;
use purlin_settings::broker::ACL_GROUPS_ENABLE;
use serde::de::value::{EnumAccessDeserializer, U32Deserializer};
use serde::de::{DeserializeSeed, EnumAccess, VariantAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::sync::Arc;

/// The variant index under which all extensions are encoded.
const EXTENSION_INDEX: u32 = 128;

/// One change to the metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Proposal {
    Command(Command),
    Extension(Extension),
}

/// Commands added after metadata version 1. The order of variants and fields is the stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Extension {
    AddTopics(Vec<AddedTopic>),
    AddPartitions(Vec<AddedPartitions>),
    SetConfigs(Vec<ConfigUpdate>),
    /// Elects leaders for partitions with an empty ISR, after their replicas' logs were compared.
    ElectRecovered(ElectRecovered),
    /// Sets the configs of resources other than topics and brokers, such as groups.
    SetNamedConfigs(Vec<NamedUpdate>),
    /// New topics, each with whether its partitions are pinned, so that no rebalance moves them.
    AddTopicsWithPins(WithPins<AddedTopic>),
    /// New partitions, with whether they are pinned.
    AddPartitionsWithPins(WithPins<AddedPartitions>),
    /// Changes the state of rebalancing, which moves replicas between nodes.
    Rebalance(rebalance::Change),
    /// Changes the rules of access control, such as ACLs.
    AlterAccess(Vec<Change>),
    /// Advances partitions' log bounds, such as the log start and the compaction horizon.
    AdvanceBounds(AdvanceBounds),
    MoveLeaders(Vec<LeaderMove>),
    /// Changes what the metadata records about the object store.
    Bucket(bucket::Change),
    /// Changes a mirror, which copies topics from another cluster.
    Mirror(super::mirror::Change),
    /// Records that this node has diverged: it holds committed Raft entries that the rest of the
    /// cluster has lost.
    Diverged(NodeId),
    /// New partitions, with the time at which they were added.
    AddPartitionsAt(TimestampMs, WithPins<AddedPartitions>),
    /// Wraps a proposal, and lists the only leadership transfers that it may make.
    Cleared(ApprovedTransfers, Box<Proposal>),
    /// New topics, with an optional target replication factor for each. A topic gains replicas up
    /// to its target as nodes join.
    AddTopicsThatGrow(WithPins<AddedTopic>, Vec<Option<i16>>),
    /// Raises a metadata version that is too old to run. See [`super::migration`].
    Migrate,
    /// Wraps a proposal with its time and cause, so that the history records what it changes.
    Caused(Origin, Box<Proposal>),
    /// Adds events that happened outside the metadata to the history.
    RecordEvents(Vec<Occurrence>),
}

/// openraft logs this text, so it must not show the secrets in a command.
impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a change of the metadata")
    }
}

impl Proposal {
    /// The feature that must be enabled before this is proposed.
    pub(crate) fn feature(&self) -> Option<Feature> {
        let Self::Extension(extension) = self.inner() else { return None };
        match extension {
            Extension::Rebalance(rebalance::Change::Heal(rebalance::Heal::Spread(_))) => {
                Some(Feature::RackSpread)
            }
            Extension::AddTopicsThatGrow(..)
            | Extension::Rebalance(rebalance::Change::KeepFactor { .. }) => {
                Some(Feature::GrowingReplication)
            }
            Extension::RecordEvents(_) => Some(Feature::EventHistory),
            _ => None,
        }
    }

    /// Removes a mirror's login for its source cluster, because the login holds secrets. Returns
    /// whether this kind of proposal has one.
    pub(crate) fn clear_login(&mut self) -> bool {
        use super::mirror::Step;
        let change = match self {
            Self::Extension(Extension::Mirror(change)) => change,
            Self::Extension(Extension::Caused(_, proposal)) => return proposal.clear_login(),
            _ => return false,
        };
        match &mut change.step {
            Step::Create(mirror, _) | Step::FailBack(mirror, ..) => mirror.settings.login.0.clear(),
            Step::Configure(settings) => settings.login.0.clear(),
            _ => return false,
        }
        true
    }

    /// Whether the proposal can take an access right away from someone.
    pub(crate) fn changes_access(&self) -> bool {
        let Self::Extension(extension) = self.inner() else { return false };
        match extension {
            Extension::AlterAccess(_) => true,
            Extension::Mirror(change) => matches!(change.step, super::mirror::Step::Access(_)),
            Extension::SetConfigs(updates) => updates.iter().any(|update| {
                let name = ACL_GROUPS_ENABLE.name;
                update.before.get(name) != update.after.get(name)
            }),
            _ => false,
        }
    }

    /// Applies the Raft entry at `index` to `state`, as [`super::apply`] does. An extension
    /// responds with one outcome per item, in the shape of [`Response::AlterConfigs`], or of
    /// [`Response::ElectLeaders`] for elections, or of [`Response::AlterReassignments`] for
    /// rebalancing.
    pub(crate) fn apply(self, state: &mut State, index: u64, delta: &mut Delta) -> Response {
        let extension = match self {
            Self::Command(command) => return super::apply(state, index, command, delta),
            Self::Extension(extension) => extension,
        };
        Response::AlterConfigs(match extension {
            Extension::AddTopics(topics) => {
                validated::add_topics(state, unpinned(topics), &[], delta)
            }
            Extension::AddTopicsWithPins(topics) => {
                validated::add_topics(state, topics, &[], delta)
            }
            Extension::AddTopicsThatGrow(topics, targets) => {
                validated::add_topics(state, topics, &targets, delta)
            }
            Extension::AddPartitions(topics) => {
                validated::add_partitions(state, &unpinned(topics), delta)
            }
            Extension::AddPartitionsWithPins(topics) => {
                validated::add_partitions(state, &topics, delta)
            }
            Extension::AddPartitionsAt(at, topics) => {
                super::growth::add_partitions(state, at, &topics, delta)
            }
            Extension::Rebalance(change) => return rebalance::apply(state, change, delta),
            Extension::SetConfigs(updates) => super::configs::set(state, &updates, delta),
            Extension::AlterAccess(changes) => super::access::apply(state, changes),
            Extension::SetNamedConfigs(updates) => named::set(state, updates),
            Extension::AdvanceBounds(command) => {
                bounds::advance(state, command, delta);
                Vec::new()
            }
            Extension::Bucket(change) => {
                bucket::apply(state, change, delta);
                Vec::new()
            }
            Extension::Mirror(change) => {
                super::mirror::apply(state, change, delta);
                Vec::new()
            }
            Extension::Diverged(node) => {
                super::diverged::note(state, node);
                Vec::new()
            }
            Extension::Migrate => {
                super::migration::apply(state, delta);
                Vec::new()
            }
            Extension::MoveLeaders(moves) => {
                links::move_leaders(state, &moves, delta);
                Vec::new()
            }
            Extension::Cleared(approved_transfers, proposal) => {
                return approved_transfers.apply(*proposal, state, index, delta);
            }
            Extension::Caused(origin, proposal) => {
                return events::apply(&origin, *proposal, state, index, delta);
            }
            Extension::RecordEvents(occurrences) => {
                events::record(state, index, occurrences);
                Vec::new()
            }
            Extension::ElectRecovered(command) => {
                return Response::ElectLeaders(recovery::elect(state, command, delta));
            }
        })
    }
}

impl From<Command> for Proposal {
    fn from(command: Command) -> Self {
        Self::Command(command)
    }
}

impl From<Extension> for Proposal {
    fn from(extension: Extension) -> Self {
        Self::Extension(extension)
    }
}

impl Serialize for Proposal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Command(command) => command.serialize(serializer),
            Self::Extension(inner) => serializer.serialize_newtype_variant(
                "Proposal",
                EXTENSION_INDEX,
                "Extension",
                inner,
            ),
        }
    }
}

impl<'de> Deserialize<'de> for Proposal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_enum("Proposal", &[], ProposalVisitor)
    }
}

struct ProposalVisitor;

impl<'de> Visitor<'de> for ProposalVisitor {
    type Value = Proposal;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a metadata command")
    }

    fn visit_enum<A: EnumAccess<'de>>(self, data: A) -> Result<Proposal, A::Error> {
        let (index, body) = data.variant::<u32>()?;
        if index == EXTENSION_INDEX {
            let extension = body.newtype_variant()?;
            // A test mutant (a deliberate bug) makes extensions fail to decode. It spares the
            // extensions below, because a node must apply them to become ready.
            let precedes_readiness = matches!(
                extension,
                Extension::SetConfigs(_)
                    | Extension::Rebalance(rebalance::Change::Heal(_))
                    | Extension::Cleared(..)
                    | Extension::Caused(..)
                    | Extension::RecordEvents(_)
            );
            if Mutant::ExtensionsUndecodable.is_active() && !precedes_readiness {
                return Err(serde::de::Error::custom("unknown command"));
            }
            return Ok(Proposal::Extension(extension));
        }
        Command::deserialize(EnumAccessDeserializer::new(EnumAfterIndex(index, body)))
            .map(Into::into)
    }
}

/// An enum whose variant index has been read already.
struct EnumAfterIndex<V>(u32, V);

impl<'de, V: VariantAccess<'de>> EnumAccess<'de> for EnumAfterIndex<V> {
    type Error = V::Error;
    type Variant = V;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, V), V::Error> {
        Ok((seed.deserialize(U32Deserializer::<V::Error>::new(self.0))?, self.1))
    }
}

impl ApprovedTransfers {
    /// Applies a proposal that may make only these transfers.
    fn apply(
        self,
        proposal: Proposal,
        state: &mut State,
        index: u64,
        delta: &mut Delta,
    ) -> Response {
        state.approved_transfers = (!Mutant::ClearanceIgnored.is_active()).then(|| Arc::new(self));
        let response = proposal.apply(state, index, delta);
        state.approved_transfers = None;
        response
    }
}
