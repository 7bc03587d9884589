//! All ACLs, indexed by pattern and principal, so that a decision takes a few map lookups.
//!
//! A *pattern* selects resources of one type by a literal name, a prefix or the wildcard. A *group*
//! is a group of users, which an ACL names as the principal `Group:NAME`.

use super::acl::Hosts;
use super::{
    Acl, EnforcedRules, GROUP_PREFIX, Operation, PatternType, Permission, Resource, ResourceType,
    Session, WILDCARD,
};
use rpds::RedBlackTreeMapSync as Map;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

/// The principal by which an ACL applies to every user.
const EVERYONE: &str = "User:*";

/// The ACLs of one pattern, by principal. Each ACL maps to the parsed form of its host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Pattern(Map<Arc<str>, Map<Arc<Acl>, Hosts>>);

impl Pattern {
    /// The ACLs that match this operation and this session's principal, groups and address.
    pub(super) fn matching_acls<'a>(
        &'a self,
        enforced: EnforcedRules<'_>,
        session: &Session,
        operation: Operation,
    ) -> impl Iterator<Item = &'a Acl> {
        let principal_acls = [session.principal.as_str(), EVERYONE].map(|name| self.0.get(name));
        let groups = enforced.applies_groups.then(|| self.group_acls());
        let group_acls = groups.into_iter().flatten().flat_map(move |(group, acls)| {
            let is_member = enforced.is_member(session, group);
            // If the caller's login token lists only some of its groups, the caller may be in this
            // group too, so the group's Deny ACLs apply.
            let may_be_member = is_member || session.groups.is_incomplete();
            let acls = may_be_member.then_some(acls).into_iter().flatten();
            acls.filter(move |(acl, _)| is_member || acl.permission == Permission::Deny)
        });
        let address = session.address;
        principal_acls.into_iter().flatten().flatten().chain(group_acls).filter_map(
            move |(acl, hosts)| {
                (acl.covers(operation) && hosts.contains(address)).then_some(&**acl)
            },
        )
    }

    /// The ACLs of groups, by group name. A decision iterates over these rather than over the
    /// caller's groups, because a pattern has few groups while a login token may list hundreds.
    fn group_acls(&self) -> impl Iterator<Item = (&str, &Map<Arc<Acl>, Hosts>)> {
        let from_prefix = self.0.range::<str, _>((Included(GROUP_PREFIX), Unbounded));
        from_prefix.map_while(|(name, acls)| Some((name.strip_prefix(GROUP_PREFIX)?, acls)))
    }
}

/// A set of ACLs whose clones share their structure. No inner map is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Acls {
    /// The ACLs by resource type and pattern type, and then by the pattern's name.
    patterns: Map<(ResourceType, PatternType), Map<Arc<str>, Pattern>>,
    count: usize,
    /// How many of the ACLs are for groups.
    group_count: usize,
    /// The sum of the ACLs' hashes.
    revision: u64,
}

pub(super) fn hash(item: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    item.hash(&mut hasher);
    hasher.finish()
}

/// Changes the value under `key`, which starts as the default. Drops it if it ends as the default.
pub(super) fn update<K: Ord + Clone, V: Clone + Default + PartialEq, T>(
    map: &mut Map<K, V>,
    key: K,
    change: impl FnOnce(&mut V) -> T,
) -> T {
    let mut value = map.get(&key).cloned().unwrap_or_default();
    let result = change(&mut value);
    if value == V::default() {
        map.remove_mut(&key);
    } else {
        map.insert_mut(key, value);
    }
    result
}

impl Acls {
    #[expect(clippy::len_without_is_empty, reason = "callers only count")]
    pub fn len(&self) -> usize {
        self.count
    }

    /// Whether any ACL is for a group.
    pub fn has_groups(&self) -> bool {
        self.group_count > 0
    }

    /// A hash that changes with the set of ACLs. It is not stable across releases.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Iterates over the ACLs in the order of [`Acl`].
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Acl>> {
        let patterns = self.patterns.values().flat_map(Map::values);
        patterns.flat_map(|pattern| pattern.0.values()).flat_map(Map::keys)
    }

    pub fn contains(&self, acl: &Acl) -> bool {
        let names = self.patterns.get(&(acl.resource_type, acl.pattern_type));
        let principal_acls = names.and_then(|names| names.get(&*acl.name)?.0.get(&*acl.principal));
        principal_acls.is_some_and(|principal_acls| principal_acls.contains_key(acl))
    }

    pub(super) fn insert(&mut self, acl: &Acl) {
        if !self.contains(acl) {
            self.change(acl, |principal_acls| {
                principal_acls.insert_mut(Arc::new(acl.clone()), Hosts::parse(&acl.host))
            });
            self.count += 1;
            self.group_count += usize::from(acl.group().is_some());
            self.revision = self.revision.wrapping_add(hash(acl));
        }
    }

    pub(super) fn remove(&mut self, acl: &Acl) {
        if self.change(acl, |principal_acls| principal_acls.remove_mut(acl)) {
            self.count -= 1;
            self.group_count -= usize::from(acl.group().is_some());
            self.revision = self.revision.wrapping_sub(hash(acl));
        }
    }

    /// Applies `change` to the ACLs with the same pattern and principal as `acl`, and drops the
    /// maps that become empty.
    fn change<T>(&mut self, acl: &Acl, change: impl FnOnce(&mut Map<Arc<Acl>, Hosts>) -> T) -> T {
        update(&mut self.patterns, (acl.resource_type, acl.pattern_type), |names| {
            update(names, acl.name.as_str().into(), |pattern| {
                update(&mut pattern.0, acl.principal.as_str().into(), change)
            })
        })
    }

    /// Every pattern of a resource type.
    pub(super) fn patterns_of_type(&self, kind: ResourceType) -> impl Iterator<Item = &Pattern> {
        let maps = PatternType::ALL
            .iter()
            .filter_map(move |pattern_type| self.patterns.get(&(kind, *pattern_type)));
        maps.flat_map(Map::values)
    }

    /// The patterns that select a resource.
    pub(super) fn patterns_selecting(
        &self,
        resource: Resource<'_>,
    ) -> impl Iterator<Item = &Pattern> {
        let literal = self.patterns.get(&(resource.kind, PatternType::Literal));
        let exact = [resource.name, WILDCARD].map(|name| literal?.get(name));
        let prefixed = self.patterns.get(&(resource.kind, PatternType::Prefixed));
        let mut rest = resource.name;
        let prefixes = std::iter::from_fn(move || next_prefix_match(prefixed?, &mut rest));
        exact.into_iter().flatten().chain(prefixes)
    }
}

/// The pattern whose name is the longest prefix of `rest`. Shortens `rest`, so that the next call
/// finds the next shorter prefix.
fn next_prefix_match<'a>(
    names: &'a Map<Arc<str>, Pattern>,
    rest: &mut &str,
) -> Option<&'a Pattern> {
    while !rest.is_empty() {
        // This finds the last stored name that does not sort after `rest`. Every stored prefix of
        // `rest` is also a prefix of that name, so on a mismatch `rest` shrinks to the part that
        // the two share.
        let (name, pattern) = names.range::<str, _>((Unbounded, Included(*rest))).next_back()?;
        if rest.starts_with(&**name) {
            *rest = &rest[..name.char_indices().next_back().map_or(0, |(last, _)| last)];
            return Some(pattern);
        }
        let shared = rest.chars().zip(name.chars()).take_while(|(ours, theirs)| ours == theirs);
        *rest = &rest[..shared.map(|(shared, _)| shared.len_utf8()).sum()];
    }
    None
}
