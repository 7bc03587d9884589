//! What mirrors remember about single items, by the items' names.

use super::Mirrors;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most notes on one sheet. Further ones are dropped.
pub const NOTES_MAX: usize = 50_000;

/// A text for each item.
pub type Notes = BTreeMap<String, String>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Sheet {
    /// The names or patterns of the gaps that the operator accepts.
    Waivers,
    /// The last known gaps with their causes, for a controller that cannot reach the source.
    Gaps,
    /// The gaps at the time of a failover.
    FailoverGaps,
    /// The users and ACLs that both clusters have had. All mirrors of a source share this sheet,
    /// and it outlives them.
    SharedRights,
    /// The subjects whose versions all came from the source. Only those may be replaced.
    CopiedSubjects,
    /// The keys of the memberships that the mirror has added, and may therefore remove.
    AddedMemberships,
}

impl Mirrors {
    fn sheet_key(&self, mirror: &str, sheet: Sheet) -> Option<(Sheet, String)> {
        let source = &self.get(mirror)?.source;
        Some((sheet, if sheet == Sheet::SharedRights { source } else { mirror }.to_owned()))
    }

    pub fn notes(&self, mirror: &str, sheet: Sheet) -> &Notes {
        self.notes_at(self.sheet_key(mirror, sheet))
    }

    /// [`Sheet::SharedRights`] of a cluster that need not have a mirror here.
    pub fn rights_shared_with(&self, cluster: &str) -> &Notes {
        self.notes_at(Some((Sheet::SharedRights, cluster.to_owned())))
    }

    fn notes_at(&self, key: Option<(Sheet, String)>) -> &Notes {
        static NONE: Notes = Notes::new();
        key.and_then(|key| self.notes.get(&key)).unwrap_or(&NONE)
    }

    pub(super) fn note(&mut self, mirror: &str, sheet: Sheet, rows: Vec<(String, Option<String>)>) {
        let Some(key) = self.sheet_key(mirror, sheet) else { return };
        let mut notes = self.notes(mirror, sheet).clone();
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

    pub(super) fn forget_notes(&mut self, mirror: &str) {
        use Sheet::{AddedMemberships, CopiedSubjects, FailoverGaps, Gaps, Waivers};
        for sheet in [Waivers, Gaps, FailoverGaps, CopiedSubjects, AddedMemberships] {
            self.notes.remove_mut(&(sheet, mirror.to_owned()));
        }
    }
}
