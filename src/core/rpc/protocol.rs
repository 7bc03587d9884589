//! Which protocol versions a node offers, and what they tell others about it.
//!
//! A *migration* converts the metadata of an older release to this release's format. A cluster is
//! *finalised* once it uses a metadata version that older releases cannot run. A *probe* is a
//! connection that only asks which node is at an address.
//!
//! | Version | Offered by |
//! |---|---|
//! | 1 | releases up to 0.1.4, and this one while they may be its peers |
//! | 2 | this release |
//! | 3 | this release, once its cluster needs no migration |
//!
//! The calls are the same in all three.
//!
//! Invariant: a node that may migrate its cluster, or whose cluster is finalised, has no version in
//! common with an older release. Only a probe gets a response in any version.

use super::handshake::{Identity, Refusal, VERSIONS, Welcome};
use purlin_base::types::version::{MetadataVersion, VersionGate};

/// The only version that older releases speak.
const OLDER: u16 = VERSIONS.0;
/// The newest version that a node offers before it serves.
pub(super) const STARTING: u16 = 2;
/// The newest version that a node offers once it serves, and its cluster needs no migration.
const SERVING: u16 = VERSIONS.1;

/// The state of a node's metadata migration, which decides the protocol versions that it offers.
#[derive(Debug, Clone)]
pub enum Protocol {
    /// The node's cluster may need a migration.
    Migrating,
    /// The node's own metadata needs a migration, but its cluster's does not.
    CatchingUp,
    /// No migration is needed. The node accepts older releases until its data directory records a
    /// metadata version that they cannot run.
    Serving(VersionGate),
}

impl Default for Protocol {
    fn default() -> Self {
        Self::Serving(VersionGate::default())
    }
}

impl Protocol {
    /// The oldest and the newest version to offer.
    pub(super) fn versions(&self) -> (u16, u16) {
        match self {
            Self::Migrating => (STARTING, STARTING),
            Self::CatchingUp => (OLDER, STARTING),
            Self::Serving(gate) if gate.version() > MetadataVersion::PREVIOUS => {
                (STARTING, SERVING)
            }
            Self::Serving(_) => (OLDER, SERVING),
        }
    }
}

/// The release and migration stage that a node's response to a probe shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// It runs a release up to 0.1.4.
    Older,
    /// It runs this release, but does not yet say whether its cluster needs a migration.
    Starting,
    /// It runs this release, in a cluster that needs no migration.
    Serving,
}

/// A node that has responded to a probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbedNode {
    pub identity: Identity,
    pub stage: Stage,
}

impl ProbedNode {
    /// Reads the response to a probe that offered every version.
    pub(super) fn of(response: Result<Welcome, Refusal>) -> Self {
        let (identity, newest) = match response {
            Ok(welcome) => (welcome.identity, welcome.version),
            // The version is capped at `STARTING`, because a refusal may list every version of the
            // node's release, and so does not prove that the node serves.
            Err(refusal) => (refusal.identity, refusal.versions.1.min(STARTING)),
        };
        let stage = match newest {
            ..STARTING => Stage::Older,
            STARTING => Stage::Starting,
            SERVING.. => Stage::Serving,
        };
        Self { identity, stage }
    }
}
