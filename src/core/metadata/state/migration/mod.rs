//! Migrates a cluster from the old metadata versions, under which this release no longer runs. This
//! module holds all code that depends on those versions (decision 013).
//!
//! ```text
//! versions 1 to 10 ──── Extension::Migrate ────┐
//! version 11 ────────── UpdateFeatures ────────┼──> version 12, with one default for each setting
//! no node yet ───────── UpdateFeatures ────────┘
//! ```
//!
//! `old_rules` and `old_keys` say how the Raft entries of those versions apply, because any log can
//! still hold some. Before version 12, some settings' defaults depend on the version at which the
//! cluster was created, and `defaults` implements that. The upgrade to version 12 stores some of
//! those old defaults as explicit configs, which `preserved_defaults` chooses.
//!
//! Invariant: nothing outside this module compares a version below 11 to decide how an entry
//! applies.

mod defaults;
mod old_keys;
mod old_rules;
mod preserved_defaults;

pub(super) use defaults::note_finalized;
pub(super) use old_rules::OldRule;
pub use preserved_defaults::{PreservedDefault, defaults_to_preserve};
pub(super) use preserved_defaults::{note_chosen, outlasts_replacement, yields};

use super::proposal::{Extension, Proposal};
use super::{Delta, State};
use purlin_base::types::version::{FEATURE_NAME, MetadataVersion};

// An `Extension::Migrate` entry must have the same effect whenever it is replayed, so these
// versions are fixed, unlike `MetadataVersion::PREVIOUS` and `LATEST`. A release that migrates
// further needs an entry of its own.
const MIGRATES_BELOW: MetadataVersion = MetadataVersion(11);
/// The version to which `Extension::Migrate` raises a cluster below `MIGRATES_BELOW`.
const MIGRATES_TO: MetadataVersion = MetadataVersion(12);

/// The Raft entry to propose if this state's metadata version needs a migration.
pub(crate) fn entry(state: &State) -> Option<Proposal> {
    state.metadata_version().needs_migration().then(|| Extension::Migrate.into())
}

/// Applies `Extension::Migrate`. Unlike UpdateFeatures, it ignores the versions that brokers
/// support. Every broker's stored registration was written by an old release, and so lists only old
/// versions. A dead broker never renews its registration, so such a check could block the migration
/// for ever.
pub(super) fn apply(state: &mut State, delta: &mut Delta) {
    // The version is checked again, because the proposer may not have applied an earlier entry that
    // finalised version 11. A cluster at 11 is left alone: it can still roll back to the previous
    // release, and only its operator may give that up.
    if state.metadata_version() < MIGRATES_BELOW {
        state.features.insert_mut(FEATURE_NAME.to_owned(), MIGRATES_TO.level());
        delta.features = true;
        note_finalized(state, delta);
    }
}

#[cfg(test)]
mod tests;
