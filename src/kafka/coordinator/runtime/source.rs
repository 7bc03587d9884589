//! Where the coordinators read metadata: the quorum, or the deterministic simulation.

use super::simulation::SimulatedEnvironment;
use purlin_metadata::{Cause, Command, Draft, Image, Response, Subscription};
use std::sync::Arc;

/// The part of `purlin_metadata::Handle` that coordinators use.
#[derive(Debug, Clone)]
pub(crate) enum Source {
    /// The metadata of a real node, which Raft replicates.
    Quorum(purlin_metadata::Handle),
    Simulated(Arc<SimulatedEnvironment>),
}

impl Source {
    pub(crate) fn image(&self) -> Arc<Image> {
        match self {
            Self::Quorum(handle) => handle.image(),
            Self::Simulated(environment) => environment.image(),
        }
    }

    /// Whether the controller may have fenced this node without its knowledge, so that its metadata
    /// may be stale.
    pub(crate) fn may_be_fenced(&self) -> bool {
        match self {
            Self::Quorum(handle) => handle.may_be_fenced(),
            Self::Simulated(environment) => !environment.has_lease(),
        }
    }

    /// Subscribes to metadata changes. Returns `None` in the simulation, which passes each change
    /// to the coordinators directly.
    pub(crate) fn subscribe(&self) -> Option<Subscription> {
        match self {
            Self::Quorum(handle) => Some(handle.subscribe()),
            Self::Simulated(_) => None,
        }
    }

    /// Adds an event to the cluster's history, which the simulation does not keep.
    pub(crate) fn record(&self, cause: Cause, draft: Draft) {
        if let Self::Quorum(handle) = self {
            handle.record(cause, draft);
        }
    }

    pub(crate) async fn propose(
        &self,
        command: Command,
    ) -> Result<Response, purlin_metadata::Error> {
        match self {
            Self::Quorum(handle) => handle.propose(command).await,
            Self::Simulated(_) => Err(purlin_metadata::Error::Stopped),
        }
    }
}
