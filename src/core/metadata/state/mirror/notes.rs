//! The notes of mirrors, which copy topics, access rights and schemas from a source cluster.
//!
//! A *note* is a text that a mirror stores in the metadata under the name of an *item*, such as a
//! user, an ACL or a schema subject.

use super::Mirrors;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most notes of one kind. Further ones are dropped.
pub const NOTES_MAX: usize = 50_000;

// A mirror keeps a note for each membership (of a user in an access group) that it copies.
const _: () = assert!(purlin_base::limits::access::MEMBERSHIPS_MAX <= NOTES_MAX);

/// A text for each item.
pub type Notes = BTreeMap<String, String>;

/// What a set of notes records. A *gap* is something of the source that this cluster lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum NoteKind {
    /// The names or patterns of the gaps that the operator accepts.
    Waivers,
    /// The last known gaps with their causes, for a controller that cannot reach the source.
    Gaps,
    /// The gaps at the time of a failover.
    FailoverGaps,
    /// The users and ACLs that both clusters have had. They let a mirror tell an entry that the
    /// source has revoked from one that only this cluster ever had. All mirrors of a source share
    /// these notes, and deleting a mirror keeps them.
    SharedRights,
    /// The schema subjects whose versions all came from the source. The mirror may replace only
    /// these subjects.
    CopiedSubjects,
    /// The keys of the memberships (of users in access groups) that the mirror has added, and may
    /// therefore remove.
    AddedMemberships,
}

impl Mirrors {
    /// The key of a set of notes: its kind, with the source's cluster id for `SharedRights` and the
    /// mirror's name otherwise.
    fn notes_key(&self, mirror: &str, note_kind: NoteKind) -> Option<(NoteKind, String)> {
        let source = &self.get(mirror)?.source;
        Some((
            note_kind,
            if note_kind == NoteKind::SharedRights { source } else { mirror }.to_owned(),
        ))
    }

    pub fn notes(&self, mirror: &str, note_kind: NoteKind) -> &Notes {
        self.notes_at(self.notes_key(mirror, note_kind))
    }

    /// [`NoteKind::SharedRights`] of a cluster that need not have a mirror here.
    pub fn rights_shared_with(&self, cluster: &str) -> &Notes {
        self.notes_at(Some((NoteKind::SharedRights, cluster.to_owned())))
    }

    fn notes_at(&self, key: Option<(NoteKind, String)>) -> &Notes {
        static NONE: Notes = Notes::new();
        key.and_then(|key| self.notes.get(&key)).unwrap_or(&NONE)
    }

    /// Sets the note of each item in `rows`, or removes it if the text is `None`.
    pub(super) fn note(
        &mut self,
        mirror: &str,
        note_kind: NoteKind,
        rows: Vec<(String, Option<String>)>,
    ) {
        let Some(key) = self.notes_key(mirror, note_kind) else { return };
        let mut notes = self.notes(mirror, note_kind).clone();
        for (item, text) in rows {
            notes.remove(&item);
            if let Some(text) = text.filter(|_| notes.len() < NOTES_MAX) {
                notes.insert(item, text);
            }
        }
        if notes.is_empty() {
            self.notes.remove_mut(&key);
        } else {
            self.notes.insert_mut(key, notes);
        }
    }

    /// Deletes a mirror's notes, except the `SharedRights`, which belong to its source.
    pub(super) fn forget_notes(&mut self, mirror: &str) {
        use NoteKind::{AddedMemberships, CopiedSubjects, FailoverGaps, Gaps, Waivers};
        for note_kind in [Waivers, Gaps, FailoverGaps, CopiedSubjects, AddedMemberships] {
            self.notes.remove_mut(&(note_kind, mirror.to_owned()));
        }
    }
}
