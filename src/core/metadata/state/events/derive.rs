//! Derives the events of a proposal from the states before and after it.
//!
//! Only what differs gives an event, so a refused item and a dry run give none. The comparison
//! visits what the `Delta` names, and what the proposal names of the state that no delta tracks.

use super::draft::{Draft, Origin};
use super::drafts::Drafts;
use super::{access, configs, partitions};
use crate::state::configs::named::NamedResource;
use crate::state::mirror::{self, Settings, Step};
use crate::state::proposal::{Extension, Proposal};
use crate::state::rebalance::{self, Heal};
use crate::state::{Broker, Command, Delta, State};
use purlin_admin_api::events::{SubjectKind, kind};
use purlin_base::types::NodeId;
use purlin_security::access::Change;

/// What must be remembered of a proposal to describe its effect.
#[derive(Debug)]
pub(super) enum Scope {
    /// The delta names all that can change. The text is the rule by which the cluster makes such a
    /// proposal, if it has only one.
    Delta(Option<&'static str>),
    /// A leader changes its ISRs.
    Isrs,
    Registration {
        node: NodeId,
        was_clean: bool,
    },
    Downtimes,
    Access(Vec<Change>),
    NamedConfigs(Vec<NamedResource>),
    /// A step of the named mirror, with its description unless the mirror's own fields show it.
    Mirror(String, Option<&'static str>),
}

impl Scope {
    /// Returns `None` for a proposal that never gives an event.
    pub(super) fn of(proposal: &Proposal) -> Option<Self> {
        match proposal.inner() {
            Proposal::Command(command) => Self::of_command(command),
            Proposal::Extension(extension) => Self::of_extension(extension),
        }
    }

    const fn rule(text: &'static str) -> Self {
        Self::Delta(Some(text))
    }

    fn of_command(command: &Command) -> Option<Self> {
        Some(match command {
            Command::AllocateProducerIds(_) => return None,
            Command::RegisterBroker(broker) => {
                Self::Registration { node: broker.node_id, was_clean: broker.clean_shutdown }
            }
            Command::AlterPartitions(_) => Self::Isrs,
            Command::AdmitNode(_) => Self::rule("it asked to join"),
            Command::ElectLeaders(_) => Self::rule("the preferred replica can lead again"),
            Command::ReplicasFailed(_) => Self::rule("a replica's storage failed, or lost records"),
            Command::ChangeFencing(_)
            | Command::CreateTopics(_)
            | Command::DeleteTopics(_)
            | Command::CreatePartitions(_)
            | Command::AlterConfigs(_)
            | Command::UpdateFeatures(_)
            | Command::UnregisterBroker(_)
            | Command::AlterReassignments(_) => Self::Delta(None),
        })
    }

    fn of_extension(extension: &Extension) -> Option<Self> {
        Some(match extension {
            Extension::AddTopics(_)
            | Extension::AddTopicsWithPins(_)
            | Extension::AddTopicsThatGrow(..) => {
                Self::rule("the cluster needs it for its own use")
            }
            Extension::AddPartitions(_)
            | Extension::AddPartitionsWithPins(_)
            | Extension::AddPartitionsAt(..) => Self::Delta(None),
            Extension::SetConfigs(_) => Self::rule("it follows from the settings of the nodes"),
            Extension::ElectRecovered(_) => {
                Self::rule("no replica was in sync, so the most complete log was chosen")
            }
            Extension::MoveLeaders(_) => {
                Self::rule("the leader is drained or being replaced, and a follower has caught up")
            }
            Extension::SetNamedConfigs(updates) => {
                Self::NamedConfigs(updates.iter().map(|update| update.resource().clone()).collect())
            }
            Extension::AlterAccess(changes) if changes.is_empty() => return None,
            Extension::AlterAccess(changes) => Self::Access(changes.clone()),
            Extension::Rebalance(change) => match change {
                rebalance::Change::Heal(Heal::Disk(..)) => return None,
                rebalance::Change::Heal(Heal::Absences(_)) => Self::Downtimes,
                rebalance::Change::Heal(Heal::Moves(_)) => {
                    Self::rule("a replica's node is dead, or its disk has failed or is nearly full")
                }
                rebalance::Change::Heal(Heal::Spread(_)) => {
                    Self::rule("the replicas were on fewer racks than they can be")
                }
                _ => Self::rule("a rebalance evens out the nodes"),
            },
            Extension::Mirror(change) => return Self::of_mirror(change),
            Extension::AdvanceBounds(_)
            | Extension::Bucket(_)
            | Extension::Diverged(_)
            | Extension::Cleared(..)
            | Extension::Migrate
            | Extension::Caused(..)
            | Extension::RecordEvents(_) => return None,
        })
    }

    fn of_mirror(change: &mirror::Change) -> Option<Self> {
        let description = match &change.step {
            Step::Access(changes) => return Some(Self::Access(changes.clone())),
            Step::GroupConfigs(groups) => {
                let resources = groups.iter().map(|(_, update, _)| update.resource().clone());
                return Some(Self::NamedConfigs(resources.collect()));
            }
            Step::Create(..)
            | Step::FailBack(..)
            | Step::Configure(_)
            | Step::Pause
            | Step::Resume
            | Step::Delete => None,
            Step::Promote(_) => Some("a promotion began"),
            Step::Refuse(_) => Some("a promotion was abandoned"),
            Step::Promoted { .. } => Some("topics were promoted"),
            Step::Failover(_) => Some("topics failed over"),
            Step::Move(_, Some(_)) | Step::Fenced(..) => {
                Some("topics moved to another cluster, and refuse writes")
            }
            Step::Move(_, None) => Some("topics accept writes again"),
            // The other steps record the progress of the copying.
            _ => return None,
        };
        Some(Self::Mirror(change.mirror.clone(), description))
    }

    pub(super) fn derive(
        &self,
        origin: &Origin,
        before: &State,
        after: &State,
        delta: &Delta,
    ) -> Vec<Draft> {
        let mut drafts = Drafts::default();
        self.compare_untracked(&mut drafts, before, after);
        compare_features(&mut drafts, before, after, delta);
        compare_nodes(&mut drafts, origin, before, after, delta);
        configs::derive(&mut drafts, before, after, delta);
        partitions::derive(&mut drafts, before, after, delta);
        let mut drafts = drafts.finish();
        if origin.is_unexplained() {
            for draft in drafts.iter_mut().filter(|draft| draft.reason.is_none()) {
                draft.reason = self.reason(&draft.kind, before);
            }
        }
        drafts
    }

    /// Compares the parts of the state that no delta tracks.
    fn compare_untracked(&self, drafts: &mut Drafts, before: &State, after: &State) {
        match self {
            Self::Delta(_) | Self::Isrs | Self::Registration { .. } => {}
            Self::Downtimes => {
                let ids = after.brokers().map(|broker| broker.id);
                for id in ids.filter(|id| after.is_dead(*id) && !before.is_dead(*id)) {
                    let name = id.to_string();
                    drafts.add(kind::NODE_DEAD, (SubjectKind::Node, &name), |draft| draft);
                }
            }
            Self::Access(changes) => {
                for change in changes {
                    access::derive(drafts, before.access(), after.access(), change);
                }
            }
            Self::NamedConfigs(resources) => {
                for resource in resources {
                    configs::derive_named(drafts, before, after, resource);
                }
            }
            Self::Mirror(name, None) => compare_mirrors(drafts, name, before, after),
            Self::Mirror(name, Some(step)) => {
                if before.mirrors != after.mirrors {
                    let subject = (SubjectKind::Mirror, name.as_str());
                    drafts.add(kind::MIRROR_CHANGED, subject, |draft| draft.detail(step));
                }
            }
        }
    }

    /// Why the cluster caused an event of this kind by such a proposal.
    fn reason(&self, kind: &str, before: &State) -> Option<String> {
        let text = match (self, kind) {
            (Self::Delta(rule), _) => (*rule)?,
            (Self::Isrs, kind::ISR_SHRUNK) => "a follower did not keep up with the leader",
            (Self::Isrs, kind::ISR_EXPANDED) => "a follower caught up with the leader",
            (Self::Isrs, kind::REASSIGNMENT_FINISHED) => "the new replicas caught up",
            (Self::Isrs, _) => "the leader handed the partition to a follower that is in sync",
            (Self::Downtimes, _) => "it stayed down for longer than the timeout of self-healing",
            (Self::Registration { node, was_clean }, _) => {
                let how = match before.broker(*node) {
                    None => "for the first time",
                    Some(_) if *was_clean => "after a clean stop",
                    Some(_) => "without a clean stop before",
                };
                return Some(format!("node {node} started {how}"));
            }
            (Self::Access(_) | Self::NamedConfigs(_) | Self::Mirror(..), _) => return None,
        };
        Some(text.to_owned())
    }
}

fn compare_features(drafts: &mut Drafts, before: &State, after: &State, delta: &Delta) {
    if !delta.features {
        return;
    }
    for (name, _) in before.features().chain(after.features()) {
        let [from, to] = [before, after].map(|state| state.features.get(name));
        if from != to {
            drafts.add(kind::VERSION_CHANGED, (SubjectKind::Cluster, ""), |draft| {
                draft.detail(name).was(from).became(to)
            });
        }
    }
}

fn compare_nodes(
    drafts: &mut Drafts,
    origin: &Origin,
    before: &State,
    after: &State,
    delta: &Delta,
) {
    let mut add = |kind: &'static str, id: NodeId, address: Option<&str>| {
        drafts.add(kind, (SubjectKind::Node, &id.to_string()), |mut draft| {
            if let Some(address) = address {
                draft = draft.detail(format_args!("at {address}"));
            }
            match origin.reason_for(id) {
                Some(reason) => draft.because(reason),
                None => draft,
            }
        });
    };
    for new in delta.nodes.iter().filter_map(|id| after.node(*id)) {
        match before.node(new.id) {
            None => add(kind::NODE_JOINED, new.id, Some(&new.rpc)),
            Some(old) if new.removed && !old.removed => add(kind::NODE_REMOVED, new.id, None),
            Some(_) => {}
        }
    }
    for new in delta.brokers.iter().filter_map(|id| after.broker(*id)) {
        match before.broker(new.id).filter(|old| old.epoch == new.epoch) {
            None => add(kind::NODE_REGISTERED, new.id, Some(&new.rpc)),
            Some(old) => {
                if let Some(kind) = status_change(old, new) {
                    add(kind, new.id, None);
                }
            }
        }
    }
}

/// The kind of event for a change within one registration.
fn status_change(old: &Broker, new: &Broker) -> Option<&'static str> {
    if new.fenced {
        (!old.fenced).then_some(kind::NODE_FENCED)
    } else if new.in_controlled_shutdown {
        (!old.in_controlled_shutdown).then_some(kind::NODE_STOPPING)
    } else {
        (!old.is_active()).then_some(kind::NODE_UNFENCED)
    }
}

fn compare_mirrors(drafts: &mut Drafts, name: &str, before: &State, after: &State) {
    let mut add = |detail: &str, from: Option<String>, to: Option<String>| {
        drafts.add(kind::MIRROR_CHANGED, (SubjectKind::Mirror, name), |draft| {
            draft.detail(detail).was(from).became(to)
        });
    };
    match (before.mirrors.get(name), after.mirrors.get(name)) {
        (None, None) => {}
        (None, Some(new)) => add("created", None, Some(describe_mirror(&new.settings))),
        (Some(old), None) => add("deleted", Some(describe_mirror(&old.settings)), None),
        (Some(old), Some(new)) => {
            let [from, to] = [old, new].map(|mirror| describe_mirror(&mirror.settings));
            if from != to {
                add("settings", Some(from), Some(to));
            }
            if old.settings.login != new.settings.login {
                add("login replaced", None, None);
            }
            if old.is_paused != new.is_paused {
                add(if new.is_paused { "paused" } else { "resumed" }, None, None);
            }
        }
    }
}

/// Describes a mirror's settings without its login.
fn describe_mirror(settings: &Settings) -> String {
    let Settings { from, login: _, patterns, max_rate, without_access, without_schemas } = settings;
    let topics = if patterns.is_empty() { "all topics".to_owned() } else { patterns.join(" ") };
    let mut parts = vec![format!("{topics} of {from}")];
    parts.extend(max_rate.map(|rate| format!("at most {rate} bytes/s")));
    parts.extend(without_access.then(|| "without access rules".to_owned()));
    parts.extend(without_schemas.then(|| "without schemas".to_owned()));
    parts.join(", ")
}
