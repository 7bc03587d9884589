//! Groups of users, which ACLs name as `Group:NAME`.
//!
//! A caller is in the groups that are stored for its user name, and in those that its OAuth login
//! token lists. Names are compared whole, and groups do not nest.

use super::index::{hash, update};
use super::{Principal, WILDCARD, check_name};
use crate::limits::access::NAME_BYTES_MAX;
use rpds::RedBlackTreeMapSync as Map;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

/// The most groups that are taken from one token. If it has more, its groups count as incomplete,
/// and the Deny ACLs of every group apply to the caller.
const TOKEN_GROUPS_MAX: usize = 1024;
/// The most bytes in the names of one token's groups. When a node forwards an HTTP caller's request
/// to another node, the names must fit into one frame.
const TOKEN_GROUP_BYTES_MAX: usize = 40 * 1024;

/// The start of a group's principal.
pub const GROUP_PREFIX: &str = "Group:";

/// Checks the name of a group, without its prefix.
pub fn check_group_name(name: &str) -> Result<(), String> {
    check_name("group's principal", &format!("{GROUP_PREFIX}{name}"))?;
    check_user_or_group_name("group name", name)
}

/// Checks the name of a member. It need not have a password: tokens and certificates name users
/// too.
pub fn check_member_name(name: &str) -> Result<(), String> {
    if name.starts_with(GROUP_PREFIX) {
        return Err("a member is a user, because groups do not nest".to_owned());
    }
    check_user_or_group_name("user name", name)
}

/// `what` says which kind of name this is, for the error message.
fn check_user_or_group_name(what: &str, name: &str) -> Result<(), String> {
    check_name(what, name)?;
    if name == WILDCARD {
        return Err(format!("* is no {what}; an ACL for everyone names User:*"));
    }
    if name.contains(char::is_control) {
        return Err(format!("the {what} must not contain control characters"));
    }
    Ok(())
}

/// A user's membership of a group. The order of the fields is the stored format.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Membership {
    pub user: String,
    pub group: String,
}

impl Membership {
    pub fn check(&self) -> Result<(), String> {
        check_member_name(&self.user).and_then(|()| check_group_name(&self.group))
    }

    /// The user and the group, joined by a line feed. No name contains one, so [`Self::from_key`]
    /// can split it again.
    pub fn key(&self) -> String {
        format!("{}\n{}", self.user, self.group)
    }

    pub fn from_key(key: &str) -> Option<Self> {
        let (user, group) = key.split_once('\n')?;
        Some(Self { user: user.to_owned(), group: group.to_owned() })
    }
}

/// The names are quoted and escaped, so the text is safe for logs and terminals.
impl fmt::Display for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "user {:?} in group {:?}", self.user, self.group)
    }
}

/// The stored memberships, as a node reports them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipList {
    /// Whether that node applies the ACLs of groups.
    pub is_enforced: bool,
    /// The memberships, sorted by user and then by group.
    pub memberships: Vec<Membership>,
}

impl MembershipList {
    pub fn groups_of<'a>(&'a self, user: &'a str) -> impl Iterator<Item = &'a str> {
        let first = self.memberships.partition_point(|membership| *membership.user < *user);
        let of_user = self.memberships[first..].iter().take_while(move |entry| entry.user == user);
        of_user.map(|membership| &*membership.group)
    }

    /// The other principals whose ACLs apply to a user: `User:*`, and the user's stored groups if
    /// their ACLs are enforced.
    pub fn inherited_principals(&self, user: &str) -> Vec<String> {
        let everyone = (user != WILDCARD).then(|| Principal::user(WILDCARD).to_string());
        let groups = self.groups_of(user).filter(|_| self.is_enforced);
        everyone.into_iter().chain(groups.map(|group| format!("{GROUP_PREFIX}{group}"))).collect()
    }
}

/// A set of memberships whose clones share their structure, indexed by user and group. No inner map
/// is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Memberships {
    by_user: Map<Arc<str>, Map<Arc<str>, Arc<Membership>>>,
    count: usize,
    /// The sum of the memberships' hashes. It is part of `EnforcedRules::revision`, which must
    /// change whenever an access decision may change.
    revision: u64,
}

impl Memberships {
    #[expect(clippy::len_without_is_empty, reason = "callers only count")]
    pub fn len(&self) -> usize {
        self.count
    }

    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    /// Iterates over the memberships in the order of [`Membership`].
    pub fn iter(&self) -> impl Iterator<Item = &Membership> {
        self.by_user.values().flat_map(Map::values).map(|membership| &**membership)
    }

    pub fn contains(&self, membership: &Membership) -> bool {
        self.has(&membership.user, &membership.group)
    }

    pub(super) fn has(&self, user: &str, group: &str) -> bool {
        self.by_user.get(user).is_some_and(|groups| groups.contains_key(group))
    }

    pub(super) fn insert(&mut self, membership: Membership) {
        if !self.contains(&membership) {
            self.count += 1;
            self.revision = self.revision.wrapping_add(hash(&membership));
            update(&mut self.by_user, membership.user.as_str().into(), |groups| {
                groups.insert_mut(membership.group.as_str().into(), Arc::new(membership));
            });
        }
    }

    pub(super) fn remove(&mut self, membership: &Membership) {
        let user = membership.user.as_str().into();
        if update(&mut self.by_user, user, |groups| groups.remove_mut(&*membership.group)) {
            self.count -= 1;
            self.revision = self.revision.wrapping_sub(hash(membership));
        }
    }
}

/// The groups that a login's token lists. The default has none, and a clone is cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TokenGroups {
    /// `None` in place of an empty set, so that most logins allocate nothing.
    names: Option<Arc<BTreeSet<String>>>,
    is_incomplete: bool,
}

impl TokenGroups {
    /// Collects the groups that a token lists. `is_incomplete` says that the user may be in further
    /// groups. It is also set if the list exceeds a limit.
    pub fn new<'a>(listed: impl IntoIterator<Item = &'a str>, mut is_incomplete: bool) -> Self {
        // Names that no ACL could match are dropped.
        let can_match = |name: &&str| {
            (1..=NAME_BYTES_MAX - GROUP_PREFIX.len()).contains(&name.len()) && *name != WILDCARD
        };
        let mut names = BTreeSet::new();
        let mut bytes = 0;
        for name in listed.into_iter().filter(can_match) {
            if names.contains(name) {
                continue;
            }
            bytes += name.len();
            if names.len() == TOKEN_GROUPS_MAX || bytes > TOKEN_GROUP_BYTES_MAX {
                is_incomplete = true;
                break;
            }
            names.insert(name.to_owned());
        }
        Self { names: (!names.is_empty()).then(|| Arc::new(names)), is_incomplete }
    }

    /// Whether the login says nothing about groups, as one with a password does.
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the user may be in groups that are not listed. The Deny ACLs of every group then
    /// apply to the user.
    pub fn is_incomplete(&self) -> bool {
        self.is_incomplete
    }

    pub fn contains(&self, group: &str) -> bool {
        self.names.as_ref().is_some_and(|names| names.contains(group))
    }

    /// A hash of the groups. Comparing it shows whether two tokens list different groups.
    pub fn revision(&self) -> u64 {
        hash(self)
    }
}
