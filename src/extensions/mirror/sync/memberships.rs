//! Copies users' memberships of ACL groups from a Purlin source. As with ACLs, the mirror removes
//! only the memberships that it has added itself. If the source revokes a membership that was added
//! here by someone else, the mirror keeps it and reports the difference.
//!
//! The mirror's readiness report lists what still differs from the source. An `Item` is one line of
//! it, and a *gap* is an item that the source has and this cluster lacks. `Notes` are maps that the
//! mirror stores in the cluster's metadata.

use crate::api::Command;
use crate::api::items::Item;
use crate::error::Result;
use crate::source::{Source, is_denied};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::text::shell_word;
use purlin_metadata::state::mirror::Notes;
use purlin_security::access::{Change, Membership, Memberships};
use std::collections::BTreeSet;

/// Returns the name of the membership's item in the readiness report.
pub(crate) fn name_of(Membership { user, group }: &Membership) -> String {
    format!("membership:{group}:{user}")
}

/// Returns the source's memberships, or `None` if it stores none or denies access to them. A denial
/// is not reported here, because such a source also hides its ACLs, which is reported as a gap.
pub(crate) async fn read(
    source: &Source,
) -> std::result::Result<Option<BTreeSet<Membership>>, purlin_client_core::Error> {
    if !source.admin.features().is_purlin().await? {
        return Ok(None);
    }
    match source.admin.users().memberships().await {
        Err(error) if is_denied(&error) => Ok(None),
        list => Ok(list?.map(|list| list.memberships.into_iter().collect_tree())),
    }
}

/// Serves a failback, which reverses the direction of mirroring. Before the failback, the present
/// source had a mirror of this name that copied from this cluster. Returns the memberships that
/// that mirror added there.
pub(crate) async fn added_by(source: &Source, mirror: &str) -> Result<Notes> {
    // The command is not sent to a source without memberships, which may be an older release that
    // does not know it.
    if read(source).await?.is_none() {
        return Ok(Notes::new());
    }
    Ok(source.send_command(mirror, Command::AddedMemberships).await?.unwrap_or_default())
}

/// This cluster's side of the comparison with the source's memberships. It does no I/O.
pub(crate) struct Target<'a> {
    /// The memberships that this cluster has now.
    pub(crate) local: &'a Memberships,
    /// The keys of the memberships that the mirror has added.
    pub(crate) added: &'a Notes,
    /// The names of the items that both clusters had at some time. If the source lacks one of them
    /// now, it has revoked it.
    pub(crate) shared: &'a Notes,
    /// The groups that administer this cluster, whose members the source must not choose.
    pub(crate) administrators: BTreeSet<&'a str>,
}

impl Target<'_> {
    /// Returns the changes that make the local memberships follow `at_source`, and each item's
    /// state after those changes.
    pub(crate) fn follow(&self, at_source: &BTreeSet<Membership>) -> (Vec<Change>, Vec<Item>) {
        let mut changes = Vec::new();
        let mut items = Vec::new();
        for membership in at_source {
            let is_missing = !self.local.contains(membership);
            match is_missing.then(|| self.refusal_cause(membership)).flatten() {
                Some(cause) => items.push(Item::left_out(name_of(membership), cause)),
                None => {
                    changes.extend(is_missing.then(|| Change::AddMembership(membership.clone())));
                    items.push(Item::equal(name_of(membership)));
                }
            }
        }
        let added = self.added.keys().filter_map(|key| Membership::from_key(key));
        changes
            .extend(added.filter(|added| !at_source.contains(added)).map(Change::RemoveMembership));
        for kept in self.local.iter().filter(|local| !at_source.contains(local)) {
            if !self.added.contains_key(&kept.key()) && self.shared.contains_key(&name_of(kept)) {
                let cause = format!(
                    "the source has removed it, but this mirror did not add it; run {}",
                    command("remove", kept)
                );
                items.push(Item::left_out(name_of(kept), cause));
            }
        }
        (changes, items)
    }

    /// Why a membership of the source is not added.
    fn refusal_cause(&self, membership: &Membership) -> Option<String> {
        if membership.check().is_err() {
            return Some("it is not valid here".to_owned());
        }
        self.administrators.contains(&*membership.group).then(|| {
            format!(
                "its group administers this cluster, so it is not copied; run {}",
                command("add", membership)
            )
        })
    }
}

/// Returns the command line with which an operator can add or remove the membership.
fn command(verb: &str, Membership { user, group }: &Membership) -> String {
    format!("purlin user group {verb} {} {}", shell_word(group), shell_word(user))
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_security::access::Rules;

    /// The changes and the number of gaps, for one membership that is in the places that are named.
    fn follow(sources: &str) -> (Vec<bool>, usize) {
        let one = Membership { user: "u:1".to_owned(), group: "g:2".to_owned() };
        let is_in = |source| sources.split(' ').any(|word| word == source);
        let notes = |source, key| Notes::from_iter(is_in(source).then(|| (key, String::new())));
        let mut rules = Rules::default();
        if is_in("own") {
            rules.apply(Change::AddMembership(one.clone()));
        }
        let target = Target {
            local: rules.memberships(),
            added: &notes("added", one.key()),
            shared: &notes("shared", name_of(&one)),
            administrators: is_in("administrators").then_some("g:2").into_iter().collect(),
        };
        let (changes, items) =
            target.follow(&is_in("theirs").then(|| one.clone()).into_iter().collect());
        let adds = |change: &Change| *change == Change::AddMembership(one.clone());
        assert!(
            changes.iter().all(|change| change.removal() == Change::RemoveMembership(one.clone()))
        );
        (changes.iter().map(adds).collect(), items.iter().filter(|item| item.is_gap()).count())
    }

    #[test]
    fn a_membership_follows_or_is_named() {
        assert_eq!(follow("theirs"), (vec![true], 0));
        assert_eq!(follow("theirs own"), (vec![], 0));
        assert_eq!(follow("own added shared"), (vec![false], 0));
        assert_eq!(follow("own"), (vec![], 0), "this cluster's own");
        assert_eq!(follow("own shared"), (vec![], 1), "an earlier mirror's");
        assert_eq!(follow("theirs administrators"), (vec![], 1));
        assert_eq!(follow("theirs own administrators"), (vec![], 0));
    }
}
