//! The replicated security state: ACLs, users, their memberships of user groups, and quotas.

use super::accounts::Accounts;
use super::{
    Acl, Acls, DecoyKey, Entity, EntityName, Limit, Membership, Memberships, Quota, QuotaKind,
    Rate, ScramCredential, ScramMechanism,
};
use aws_lc_rs::digest;
use rpds::RedBlackTreeMapSync as Map;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::fmt;
use std::net::IpAddr;

/// One validated change. Applying it cannot fail, and applying it twice is harmless. The order of
/// variants and fields is the stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    AddAcl(Acl),
    RemoveAcl(Acl),
    SetCredential {
        user: String,
        mechanism: ScramMechanism,
        credential: ScramCredential,
    },
    RemoveCredential {
        user: String,
        mechanism: ScramMechanism,
    },
    SetQuota(Quota),
    RemoveQuota {
        entity: Entity,
        kind: QuotaKind,
    },
    /// Sets or clears the key from which the fake SCRAM salts of unknown users are derived.
    SetDecoyKey(Option<DecoyKey>),
    AddMembership(Membership),
    RemoveMembership(Membership),
}

impl Change {
    /// The change that removes what this one sets.
    pub fn removal(&self) -> Self {
        match self.clone() {
            Self::AddAcl(acl) => Self::RemoveAcl(acl),
            Self::SetCredential { user, mechanism, .. } => {
                Self::RemoveCredential { user, mechanism }
            }
            Self::SetQuota(Quota { entity, kind, .. }) => Self::RemoveQuota { entity, kind },
            Self::SetDecoyKey(_) => Self::SetDecoyKey(None),
            Self::AddMembership(membership) => Self::RemoveMembership(membership),
            removal => removal,
        }
    }
}

/// Describes the change for the audit log. Names are escaped, and credentials are left out.
impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddAcl(acl) => write!(f, "add ACL: {acl}"),
            Self::RemoveAcl(acl) => write!(f, "remove ACL: {acl}"),
            Self::SetCredential { user, mechanism, .. } => {
                write!(f, "set the {} password of {user:?}", mechanism.name())
            }
            Self::RemoveCredential { user, mechanism } => {
                write!(f, "remove the {} password of {user:?}", mechanism.name())
            }
            Self::SetQuota(Quota { entity, kind, rate }) => {
                write!(f, "set {}={} for {entity}", kind.key(), rate.get())
            }
            Self::RemoveQuota { entity, kind } => write!(f, "remove {} of {entity}", kind.key()),
            Self::SetDecoyKey(_) => write!(f, "set the decoy key"),
            Self::AddMembership(membership) => write!(f, "add membership: {membership}"),
            Self::RemoveMembership(membership) => write!(f, "remove membership: {membership}"),
        }
    }
}

/// The ACLs, users, memberships and quotas of a cluster. All maps are persistent, so a clone costs
/// a few reference counts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Rules {
    acls: Acls,
    credentials: Map<(String, ScramMechanism), ScramCredential>,
    quotas: Map<(QuotaKind, Entity), Rate>,
    /// The key from which the fake SCRAM salts of unknown users are derived.
    decoy_key: Option<DecoyKey>,
    /// Which users belong to which user groups.
    memberships: Memberships,
    /// The creations and deletions of users that this process has seen. They distinguish a user
    /// with a new password from one who was deleted and created again. They are not replicated.
    accounts: Accounts,
}

impl Rules {
    pub fn apply(&mut self, change: Change) {
        match change {
            Change::AddAcl(acl) => self.acls.insert(&acl),
            Change::RemoveAcl(acl) => self.acls.remove(&acl),
            Change::SetCredential { user, mechanism, credential } => {
                self.accounts.create_if_missing(&user);
                self.credentials.insert_mut((user, mechanism), credential);
            }
            Change::RemoveCredential { user, mechanism } => {
                self.credentials.remove_mut(&(user.clone(), mechanism));
                if ScramMechanism::ALL.iter().all(|kind| self.credential(&user, *kind).is_none()) {
                    self.accounts.delete(&user);
                }
            }
            Change::SetQuota(Quota { entity, kind, rate }) => {
                self.quotas.insert_mut((kind, entity), rate);
            }
            Change::RemoveQuota { entity, kind } => {
                self.quotas.remove_mut(&(kind, entity));
            }
            Change::SetDecoyKey(key) => self.decoy_key = key,
            Change::AddMembership(membership) => self.memberships.insert(membership),
            Change::RemoveMembership(membership) => self.memberships.remove(&membership),
        }
    }

    /// Calls `on_difference` for every item that differs. It gets the item's old form (in `self`)
    /// and its new form (in `after`), each as the `Change` that would set it. `None` means that the
    /// item is absent there.
    pub fn diff(
        &self,
        after: &Self,
        mut on_difference: impl FnMut(Option<Change>, Option<Change>),
    ) {
        let [old, new] = [self, after].map(|rules| rules.acls.iter().map(|acl| (acl, &())));
        diff(old, new, &mut on_difference, |acl, ()| Change::AddAcl(Acl::clone(acl)));
        let old = self.credentials.iter();
        let new = after.credentials.iter();
        diff(old, new, &mut on_difference, |(user, mechanism), credential| Change::SetCredential {
            user: user.clone(),
            mechanism: *mechanism,
            credential: credential.clone(),
        });
        diff(
            self.quotas.iter(),
            after.quotas.iter(),
            &mut on_difference,
            |(kind, entity), rate| {
                Change::SetQuota(Quota { entity: entity.clone(), kind: *kind, rate: *rate })
            },
        );
        if self.decoy_key != after.decoy_key {
            let set = |rules: &Self| rules.decoy_key.map(|key| Change::SetDecoyKey(Some(key)));
            on_difference(set(self), set(after));
        }
        let [old, new] =
            [self, after].map(|rules| rules.memberships.iter().map(|membership| (membership, &())));
        diff(old, new, &mut on_difference, |membership, ()| {
            Change::AddMembership(membership.clone())
        });
    }

    pub fn acls(&self) -> &Acls {
        &self.acls
    }

    pub fn memberships(&self) -> &Memberships {
        &self.memberships
    }

    pub fn credential(&self, user: &str, mechanism: ScramMechanism) -> Option<&ScramCredential> {
        self.credentials.get(&(user.to_owned(), mechanism))
    }

    /// All credentials, sorted by user.
    pub fn credentials(
        &self,
    ) -> impl ExactSizeIterator<Item = (&str, ScramMechanism, &ScramCredential)> {
        self.credentials.iter().map(|((user, mechanism), stored)| (&**user, *mechanism, stored))
    }

    /// Whether the user has had a credential ever since `earlier`. A session that logged in with a
    /// password stays valid only while this holds.
    pub fn user_exists_since(&self, user: &str, earlier: &Self) -> bool {
        self.accounts.is_same_account(user, &earlier.accounts)
    }

    /// Carries the users' accounts over from `earlier`, after these rules were loaded from a
    /// metadata snapshot to replace it. An *account* lasts from a user's creation to its deletion,
    /// and sessions that logged in with a password end with it. A snapshot does not tell a new
    /// password from a new user of the same name. So a user keeps its account only if one of its
    /// credentials is unchanged.
    pub fn carry_over_accounts(&mut self, earlier: &Self) {
        let mut accounts = earlier.accounts.clone();
        for (user, _, _) in earlier.credentials() {
            let is_unchanged = |mechanism: &ScramMechanism| {
                let stored = earlier.credential(user, *mechanism);
                stored.is_some() && stored == self.credential(user, *mechanism)
            };
            if !ScramMechanism::ALL.iter().any(is_unchanged) {
                accounts.delete(user);
            }
        }
        self.credentials().for_each(|(user, _, _)| accounts.create_if_missing(user));
        self.accounts = accounts;
    }

    /// Whether it is certain that no user was deleted since `earlier`.
    pub fn has_no_deleted_users_since(&self, earlier: &Self) -> bool {
        self.accounts.has_no_deletions_since(&earlier.accounts)
    }

    /// A digest that changes with the user's credentials, and does not reveal them.
    pub fn password_digest(&self, user: &str) -> Vec<u8> {
        let mut context = digest::Context::new(&digest::SHA256);
        for credential in
            ScramMechanism::ALL.iter().filter_map(|mechanism| self.credential(user, *mechanism))
        {
            context.update(&credential.stored_key);
        }
        context.finish().as_ref().to_vec()
    }

    /// The key from which the fake SCRAM salts of unknown users are derived, so that a login does
    /// not reveal whether a user exists. It is set together with the first password.
    pub fn decoy_key(&self) -> Option<DecoyKey> {
        self.decoy_key
    }

    pub fn has_users(&self) -> bool {
        !self.credentials.is_empty()
    }

    pub fn quotas(&self) -> impl ExactSizeIterator<Item = (&Entity, QuotaKind, Rate)> {
        self.quotas.iter().map(|((kind, entity), rate)| (entity, *kind, *rate))
    }

    pub fn has_quotas(&self) -> bool {
        !self.quotas.is_empty()
    }

    pub fn quota(&self, entity: &Entity, kind: QuotaKind) -> Option<Rate> {
        self.quotas.get(&(kind, entity.clone())).copied()
    }

    /// The most specific quota of a client, in Kafka's order of precedence.
    pub fn client_limit(&self, kind: QuotaKind, user: &str, client_id: &str) -> Option<Limit> {
        // This returns early if no quota of this kind exists, because every produce and fetch calls
        // it and most clusters have no quota.
        self.quotas
            .range((kind, Entity::default())..)
            .next()
            .filter(|((quota_kind, _), _)| *quota_kind == kind)?;
        let [users, clients] = [user, client_id]
            .map(|name| [Some(EntityName::Named(name.into())), Some(EntityName::Default), None]);
        let mut pairs = users.iter().flat_map(|user| clients.iter().map(move |id| (user, id)));
        pairs.find_map(|(user, client_id)| {
            let entity = Entity { user: user.clone(), client_id: client_id.clone(), ip: None };
            let rate = self.quotas.get(&(kind, entity))?.get();
            let owner = Entity {
                user: user.as_ref().and(users[0].clone()),
                client_id: client_id.as_ref().and(clients[0].clone()),
                ip: None,
            };
            Some(Limit { kind, rate, owner })
        })
    }

    /// The connection creation quota of an address.
    pub fn connection_limit(&self, address: IpAddr) -> Option<Limit> {
        let kind = QuotaKind::Connection;
        let entity = |name| Entity { ip: Some(name), ..Entity::default() };
        let owner = entity(EntityName::of_address(address));
        let default = || self.quota(&entity(EntityName::Default), kind);
        let rate = self.quota(&owner, kind).or_else(default)?.get();
        Some(Limit { kind, rate, owner })
    }
}

/// Compares two sorted maps.
fn diff<'a, K: Ord + 'a, V: PartialEq + 'a>(
    old: impl Iterator<Item = (&'a K, &'a V)>,
    new: impl Iterator<Item = (&'a K, &'a V)>,
    on_difference: &mut impl FnMut(Option<Change>, Option<Change>),
    change: impl Fn(&K, &V) -> Change,
) {
    let mut old = old.peekable();
    let mut new = new.peekable();
    loop {
        let order = match (old.peek(), new.peek()) {
            (None, None) => return,
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            // Unchanged entries are shared between the maps.
            (Some(old), Some(new)) if std::ptr::eq(old.0, new.0) => Ordering::Equal,
            (Some(old), Some(new)) => old.0.cmp(new.0),
        };
        let items = [old.next_if(|_| order.is_le()), new.next_if(|_| order.is_ge())];
        if items[0].map(|item| item.1) != items[1].map(|item| item.1) {
            let [old, new] = items.map(|item| item.map(|(key, value)| change(key, value)));
            on_difference(old, new);
        }
    }
}
