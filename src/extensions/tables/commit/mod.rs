//! Exactly-once commits, for the `iceberg` and `parquet` sinks. A pipeline's *position* consists of
//! its offsets and an epoch. The epoch identifies the only *instance* (one run of the pipeline)
//! that may write.
//!
//! 1. The destination holds the pipeline's position.
//! 2. An instance commits the next epoch before its first upload, and stops when it finds a later
//!    epoch.
//! 3. A commit changes the files and the position atomically, and only if the destination is still
//!    at the base that was read.
//! 4. After any failure, the stored position tells whether the commit took effect.
//! 5. After a failed commit, its files are deleted only if the destination has refused every
//!    attempt. Otherwise the commit may have taken effect.
//!
//! The *base* is the version of the destination that a commit builds on. `rules` decides each step,
//! and `drive` carries it out on a `CommitTarget`: an Iceberg table, or the `parquet` sink's
//! journal.

mod drive;
mod instance;
mod journal;
mod journal_location;
mod names;
mod rules;
mod stamps;
mod versions;

pub(crate) use drive::{Attempt, CommitTarget, Outcome, drive, stop_error};
pub(crate) use instance::{CLOCK_TOLERANCE_MS, WriterInstance, format_skew};
pub(crate) use journal::Journal;
pub(crate) use names::FileNames;
pub(crate) use rules::{Position, Proposal};
pub(crate) use stamps::CommitStamps;
pub(crate) use versions::{VERSIONS_KEPT, Versions};

/// Deliberate bugs that the simulation must detect. Only unit tests can enable one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bug {
    /// A commit is written again although the stored position shows that it succeeded.
    RetryWithoutLooking,
    /// A writer continues after another instance has taken over, if the offsets are unchanged.
    IgnoreEpoch,
    /// Creating a version's file counts as a commit, without a check for a higher version.
    TrustRecreatedVersion,
    /// A commit through a REST catalog does not require that the branch `main` is unchanged.
    NoAssertionOfMain,
    /// A rewrite of files is committed although rows were deleted from them meanwhile.
    RewriteDespiteDeletes,
    /// The removal of uncommitted files also takes those of the current epoch.
    SweepOwnEpoch,
    /// A snapshot expires although a tag refers to it.
    ExpireTagged,
}

#[cfg(test)]
thread_local! {
    pub(crate) static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

impl Bug {
    /// Whether a test has enabled this bug on the current thread.
    pub(crate) fn is_planted(self) -> bool {
        #[cfg(test)]
        let planted = PLANTED.get();
        #[cfg(not(test))]
        let planted = None;
        planted == Some(self)
    }
}
