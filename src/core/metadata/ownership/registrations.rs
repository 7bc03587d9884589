//! When the controller lets a process register in place of another one with the same id.
//!
//! A registered process may keep serving clients until its session ends, even if it cannot reach
//! the controller. So another process replaces it only once that session is over, or a probe has
//! shown that it is gone.
//!
//! A *session* lasts while the controller receives a process's heartbeats. A *probe* connects to
//! the registered address to see which process responds. An *incarnation* identifies one start of a
//! process. The *holder* is the process that is registered under the node id now, and the
//! *applicant* is the process that asks for that id.

use super::Process;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{IncarnationId, NodeId};
use std::collections::BTreeMap;

/// The process that is registered under an id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Holder {
    pub incarnation: IncarnationId,
    /// Whether its session has not expired yet, so that it may still be serving.
    pub has_session: bool,
}

/// What is at the address of a registration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Presence {
    /// The port is closed, or belongs to another node.
    Absent,
    /// This process of the registered node responds.
    Responds(IncarnationId),
    /// The probe timed out, or was inconclusive.
    Unknown,
}

/// The result of a probe that began while `holder` was registered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Probe {
    pub holder: IncarnationId,
    pub found: Presence,
}

/// What the controller does with a request to register.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// Commit it, and then call [`Registrations::settle`].
    Admit,
    /// Probe the holder's address, and decide again.
    Probe,
    /// Decide again after a pause, without the result of any earlier probe.
    Wait,
    /// Another live process has the id.
    Refuse,
}

/// The registrations that one controller has admitted, and not committed yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Registrations {
    /// The admitted process for each node id.
    in_flight: BTreeMap<NodeId, IncarnationId>,
}

impl Registrations {
    /// Decides about `applicant`, given who holds its id now.
    pub fn decide(
        &mut self,
        applicant: Process,
        holder: Option<Holder>,
        probe: Option<Probe>,
    ) -> Decision {
        // Another registration for this id is being committed, so the applicant waits until it is
        // known who holds the id.
        if self.in_flight.contains_key(&applicant.node) && !Mutant::RegistrationsOverlap.is_active()
        {
            return Decision::Wait;
        }
        let decision = match holder.filter(|holder| holder.incarnation != applicant.incarnation) {
            Some(holder) => replace(holder, applicant.incarnation, probe),
            None => Decision::Admit,
        };
        if decision == Decision::Admit {
            self.in_flight.insert(applicant.node, applicant.incarnation);
        }
        decision
    }

    /// Notes that the admitted registration of `node` is applied, or has failed.
    pub fn settle(&mut self, node: NodeId) {
        self.in_flight.remove(&node);
    }

    /// Whether a heartbeat of `process` may renew its session. The session is not renewed once
    /// another process has been admitted for the same node id.
    pub fn may_renew(&self, process: Process) -> bool {
        self.in_flight.get(&process.node).is_none_or(|admitted| *admitted == process.incarnation)
            || Mutant::ReplacedSessionRenewed.is_active()
    }
}

/// Decides whether `applicant` may take the node id from `holder`, which is a different process.
fn replace(holder: Holder, applicant: IncarnationId, probe: Option<Probe>) -> Decision {
    let is_current =
        |probe: &Probe| probe.holder == holder.incarnation || Mutant::StaleProbeTrusted.is_active();
    match probe.filter(is_current).map(|probe| probe.found) {
        Some(Presence::Absent) => Decision::Admit,
        Some(Presence::Responds(found)) if found == applicant => Decision::Admit,
        Some(Presence::Responds(found))
            if found != holder.incarnation && Mutant::RestartedHolderReplaced.is_active() =>
        {
            Decision::Admit
        }
        // The process that responds is the holder, or a restart of the holder's data directory.
        Some(Presence::Responds(_)) => Decision::Refuse,
        _ if !holder.has_session => Decision::Admit,
        None if Mutant::HolderNotProbed.is_active() => Decision::Admit,
        None => Decision::Probe,
        Some(Presence::Unknown) if Mutant::SilentHolderReplaced.is_active() => Decision::Admit,
        Some(Presence::Unknown) => Decision::Wait,
    }
}
