//! Decides what a starting node does if its metadata version may be too old for this release. A
//! migration is a Raft entry that raises the version, after which older releases cannot run in the
//! cluster.

use purlin_base::types::version::MetadataVersion;

/// What a node knows at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct VersionFacts {
    /// The metadata version of the state that the node has applied.
    pub(super) applied: MetadataVersion,
    /// Whether the node is the Raft leader, and has applied the whole log. `applied` is then the
    /// cluster's version.
    pub(super) has_whole_log: bool,
    /// The version in `meta.properties`.
    pub(super) recorded: MetadataVersion,
    /// The version after the last entry of its log, which may never be committed.
    pub(super) logged: MetadataVersion,
    /// A version that other nodes have proven the cluster to have reached.
    pub(super) reported: Option<MetadataVersion>,
    pub(super) older: OlderNodes,
}

/// Whether nodes of an older release run in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OlderNodes {
    Absent,
    /// Older nodes are being asked, and one of them may still report the cluster's version.
    BeingQueried,
    Running,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    /// The state needs no migration, so the broker starts.
    Serve,
    /// Only this node is behind. It follows a leader of any release, and proposes nothing.
    CatchUp,
    /// The node talks only to nodes of its own release. It proposes the migration once it is the
    /// Raft leader and has applied the whole log.
    Migrate,
    /// The node neither talks to an older release nor migrates, until it knows more.
    QueryAgain,
    /// The node refuses to start, because older nodes still run. A migration would end the rolling
    /// upgrade and rule out a rollback.
    Refuse,
}

impl VersionFacts {
    /// What is known of a node that has not started Raft or asked anybody.
    pub(super) fn of_directory(recorded: MetadataVersion, logged: MetadataVersion) -> Self {
        Self {
            applied: MetadataVersion::INITIAL,
            has_whole_log: false,
            recorded,
            logged,
            reported: None,
            older: OlderNodes::Absent,
        }
    }

    pub(super) fn decide(&self) -> Decision {
        if !self.applied.needs_migration() {
            return Decision::Serve;
        }
        // A leader that has applied the whole log ignores any evidence of a newer version. A forced
        // recovery or a repair may have removed the entry that raised the version.
        if self.is_cluster_current() && !self.has_whole_log {
            return Decision::CatchUp;
        }
        match self.older {
            OlderNodes::Absent => Decision::Migrate,
            OlderNodes::BeingQueried => Decision::QueryAgain,
            OlderNodes::Running => Decision::Refuse,
        }
    }

    /// Whether there is evidence that the cluster needs no migration.
    fn is_cluster_current(&self) -> bool {
        // This node's Raft log counts as evidence only if `logged` is exactly the previous
        // release's version. A higher version from a migration entry does not count, because the
        // entry may be uncommitted, and older nodes would then discard it.
        let has_finalized_in_log =
            self.logged == MetadataVersion::PREVIOUS && self.older != OlderNodes::Absent;
        !self.recorded.needs_migration()
            || self.reported.map_or(has_finalized_in_log, |version| !version.needs_migration())
    }
}

#[cfg(test)]
mod tests {
    use super::Decision::{CatchUp, Migrate, QueryAgain, Refuse, Serve};
    use super::OlderNodes::{Absent, BeingQueried, Running};
    use super::*;

    const OLD: MetadataVersion = MetadataVersion(10);
    const PREVIOUS: MetadataVersion = MetadataVersion::PREVIOUS;
    const LATEST: MetadataVersion = MetadataVersion::LATEST;

    fn old(older: OlderNodes) -> VersionFacts {
        VersionFacts { applied: OLD, older, ..VersionFacts::of_directory(OLD, OLD) }
    }

    #[test]
    fn an_old_cluster_migrates_only_if_no_older_release_runs() {
        for reported in [None, Some(OLD)] {
            for has_whole_log in [false, true] {
                let decide =
                    |older| VersionFacts { reported, has_whole_log, ..old(older) }.decide();
                assert_eq!(
                    [Absent, BeingQueried, Running].map(decide),
                    [Migrate, QueryAgain, Refuse]
                );
            }
        }
    }

    #[test]
    fn a_state_that_needs_no_migration_serves_whoever_runs() {
        for applied in [PREVIOUS, LATEST] {
            for older in [Absent, BeingQueried, Running] {
                assert_eq!(VersionFacts { applied, ..old(older) }.decide(), Serve);
            }
        }
    }

    #[test]
    fn a_node_that_is_only_behind_catches_up_beside_any_release() {
        for version in [PREVIOUS, LATEST] {
            for older in [Absent, BeingQueried, Running] {
                assert_eq!(
                    VersionFacts { reported: Some(version), ..old(older) }.decide(),
                    CatchUp
                );
                assert_eq!(VersionFacts { recorded: version, ..old(older) }.decide(), CatchUp);
            }
        }
    }

    #[test]
    fn an_entry_that_is_not_applied_counts_only_for_a_finalisation_that_nobody_contradicts() {
        let logged = |logged, older| VersionFacts { logged, ..old(older) };
        assert_eq!(logged(PREVIOUS, Running).decide(), CatchUp);
        assert_eq!(
            VersionFacts { reported: Some(OLD), ..logged(PREVIOUS, Running) }.decide(),
            Refuse
        );
        assert_eq!(logged(PREVIOUS, Absent).decide(), Migrate);
        assert_eq!(logged(LATEST, Running).decide(), Refuse);
    }

    #[test]
    fn the_whole_log_outweighs_other_evidence() {
        let leader = |older| VersionFacts { has_whole_log: true, recorded: PREVIOUS, ..old(older) };
        assert_eq!(leader(Absent).decide(), Migrate);
        assert_eq!(leader(Running).decide(), Refuse);
    }
}
