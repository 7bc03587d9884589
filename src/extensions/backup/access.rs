//! Saves a cluster's users, memberships, ACLs and quotas in a backup, and restores them into a
//! target cluster. A membership puts a user into a group that ACLs can name. These groups are
//! unrelated to consumer groups.
//!
//! A restore only adds. It keeps the target's own users and quotas, so that it never changes the
//! password that it is logged in with.

use super::error::listed;
use super::{Error, Session};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_client_core::admin::QuotaChange;
use purlin_client_core::bulk::{Change, is_feature_missing, or_empty};
use purlin_security::access::{
    Acl, AclFilter, Entity, Membership, QuotaKind, Rules, ScramCredential, ScramMechanism,
    check_user_name,
};
use purlin_settings::broker::ACL_GROUPS_ENABLE;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A backup's manifest lists this name in `requires` if the backup holds any users, memberships,
/// ACLs or quotas. A release that cannot restore them then refuses the backup.
pub(super) const EXTENSION: &str = "access";
/// The entry in `requires` for memberships. If a restore skipped them, the Deny ACLs of their
/// groups would match nobody.
pub(super) const MEMBERSHIPS: &str = "memberships";

/// The users, memberships, ACLs and quotas of a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Access {
    pub(super) credentials: Vec<Credential>,
    pub(super) acls: Vec<Acl>,
    pub(super) quotas: Vec<Quotas>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) memberships: Vec<Membership>,
}

/// A user's SCRAM credential for one mechanism, as the backup stores it.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Credential {
    user: String,
    mechanism: String,
    iterations: u32,
    /// Stored key, server key and salt, in base64.
    keys: String,
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential").field("user", &self.user).finish_non_exhaustive()
    }
}

/// The quotas of one entity, such as a user or a client id.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Quotas {
    /// Names by entity type; null is the default entity.
    entity: BTreeMap<String, Option<String>>,
    /// The rate of each quota, by its Kafka key.
    values: BTreeMap<String, f64>,
}

/// What a restore adds to its target.
#[derive(Debug, Default)]
pub(super) struct Additions<'a> {
    credentials: Vec<(&'a str, ScramMechanism, ScramCredential)>,
    acls: &'a [Acl],
    memberships: &'a [Membership],
    quotas: Vec<QuotaChange>,
}

impl Access {
    pub(super) fn from_rules(rules: &Rules) -> Self {
        let credentials = rules
            .credentials()
            .map(|(user, mechanism, stored)| Credential::new(user, mechanism, stored));
        Self {
            credentials: credentials.collect(),
            acls: rules.acls().iter().map(|acl| Acl::clone(acl)).collect(),
            memberships: rules.memberships().iter().cloned().collect(),
            quotas: Quotas::group(
                rules.quotas().map(|(entity, kind, rate)| (entity, kind, rate.get())),
            ),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn user_count(&self) -> usize {
        self.credentials
            .iter()
            .map(|credential| &credential.user)
            .collect_tree::<BTreeSet<_>>()
            .len()
    }

    pub(super) fn quota_count(&self) -> usize {
        self.quotas.iter().map(|quotas| quotas.values.len()).sum()
    }

    /// Validates everything as a broker would, and converts it to what a restore would add.
    pub(super) fn parse(&self) -> Result<Additions<'_>, String> {
        self.acls.iter().try_for_each(Acl::check)?;
        self.memberships.iter().try_for_each(Membership::check)?;
        Ok(Additions {
            credentials: self
                .credentials
                .iter()
                .map(Credential::parse)
                .collect::<Result<_, _>>()?,
            acls: &self.acls,
            memberships: &self.memberships,
            quotas: self.quotas.iter().map(Quotas::parse).collect::<Result<_, _>>()?,
        })
    }
}

impl Credential {
    fn new(user: &str, mechanism: ScramMechanism, stored: &ScramCredential) -> Self {
        let mechanism = mechanism.name().to_owned();
        let keys = BASE64.encode(stored.export());
        Self { user: user.to_owned(), mechanism, iterations: stored.iterations, keys }
    }

    fn parse(&self) -> Result<(&str, ScramMechanism, ScramCredential), String> {
        check_user_name(&self.user)?;
        let invalid = || format!("the credential of user {:?} is invalid", self.user);
        let mechanism = ScramMechanism::from_name(&self.mechanism).ok_or_else(invalid)?;
        let keys = BASE64.decode(&self.keys).map_err(|_| invalid())?;
        let stored =
            ScramCredential::import(mechanism, self.iterations, &keys).ok_or_else(invalid)?;
        stored.check(mechanism)?;
        Ok((&self.user, mechanism, stored))
    }
}

impl Quotas {
    /// Groups the rates by their entity.
    fn group<'a>(rates: impl Iterator<Item = (&'a Entity, QuotaKind, f64)>) -> Vec<Self> {
        let mut by_entity = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (entity, kind, rate) in rates {
            by_entity.entry(entity).or_default().insert(kind.key().to_owned(), rate);
        }
        let by_entity = by_entity.into_iter().map(|(entity, values)| {
            let parts = entity.parts().map(|(key, name)| (key.to_owned(), name.map(str::to_owned)));
            Self { entity: parts.collect_tree(), values }
        });
        by_entity.collect()
    }

    fn parse(&self) -> Result<QuotaChange, String> {
        let entity =
            Entity::from_parts(self.entity.iter().map(|(k, name)| (&**k, name.as_deref())))?;
        let values = self.values.iter().map(|(key, value)| {
            let kind = QuotaKind::from_key(key)?;
            entity.check(kind)?;
            Ok((kind, Some(kind.rate(*value)?.get())))
        });
        let values = values.collect::<Result<_, String>>()?;
        Ok((entity, values))
    }
}

/// Adds the operator's next step to an error about rights or a missing authorizer.
fn explain(error: purlin_client_core::Error) -> Error {
    let next = match error.code() {
        Some(ErrorCode::ClusterAuthorizationFailed) => {
            "a principal with Alter, DescribeConfigs and AlterConfigs on the cluster, or --without-access"
        }
        _ if is_feature_missing(&error) => "a cluster with an authorizer, or --without-access",
        _ => return error.into(),
    };
    Error::refused(error.to_string(), next)
}

impl Session<'_> {
    pub(super) async fn read_access(&self) -> Result<Access, Error> {
        let read = async || {
            let users = or_empty(self.admin.users().export().await)?;
            let acls = or_empty(self.admin.acls().list(&AclFilter::default()).await)?;
            let memberships =
                self.admin.users().memberships().await?.unwrap_or_default().memberships;
            Ok((users, acls, memberships, or_empty(self.admin.quotas().list().await)?))
        };
        let (users, acls, memberships, quotas) =
            self.retrying(Some(&[]), read).await.map_err(explain)?;
        if users.iter().any(|user| user.stored.is_none()) {
            self.meter
                .warn("this cluster does not export passwords; users were not saved".to_owned());
        }
        let credentials = users.iter().filter_map(|user| {
            Some(Credential::new(&user.user, user.mechanism, user.stored.as_ref()?))
        });
        let quotas =
            Quotas::group(quotas.iter().map(|quota| (&quota.entity, quota.kind, quota.rate.get())));
        Ok(Access { credentials: credentials.collect(), acls, quotas, memberships })
    }

    /// Checks that the target can take `saved`, and returns what the restore has to add. Quotas
    /// that the target has already, and users that have another password there, are left out.
    pub(super) async fn plan_access<'a>(
        &self,
        saved: &'a Access,
        warnings: &mut Vec<String>,
    ) -> Result<Additions<'a>, Error> {
        let mut additions = saved.parse().map_err(Error::Interrupted)?;
        if saved.is_empty() {
            return Ok(additions);
        }
        let read = async || {
            if !saved.acls.is_empty() {
                self.admin.acls().list(&AclFilter::default()).await?;
            }
            Ok((self.admin.users().export().await?, self.admin.quotas().list().await?))
        };
        let (users, quotas) = self.retrying(Some(&[]), read).await.map_err(explain)?;

        let stored: BTreeMap<_, _> = users
            .iter()
            .map(|user| ((&*user.user, user.mechanism), user.stored.as_ref()))
            .collect_tree();
        // The restore leaves a user alone if the target has a credential for it that the backup
        // does not have. If the target merely lacks one of the user's SCRAM mechanisms, an
        // interrupted restore may have created the user, so the missing credential is added.
        let saved: BTreeMap<_, _> = additions
            .credentials
            .iter()
            .map(|(user, mechanism, credential)| ((*user, *mechanism), Some(credential)))
            .collect_tree();
        let differing = stored.iter().filter(|(key, existing)| saved.get(*key) != Some(*existing));
        let differing: BTreeSet<&str> = differing.map(|((user, _), _)| *user).collect_tree();
        let users = saved.keys().map(|(user, _)| *user);
        let kept: BTreeSet<&str> = users.filter(|user| differing.contains(user)).collect_tree();
        additions.credentials.retain(|(user, ..)| !kept.contains(user));
        if !kept.is_empty() {
            let names: Vec<&str> = kept.into_iter().collect();
            warnings.push(format!("users keep the target's password: {}", listed(&names)));
        }

        let rates: BTreeMap<_, _> =
            quotas.iter().map(|quota| ((&quota.entity, quota.kind), quota.rate)).collect_tree();
        let mut kept = 0;
        for (entity, values) in &mut additions.quotas {
            values.retain(|(kind, saved)| {
                let existing = rates.get(&(&*entity, *kind));
                kept +=
                    usize::from(existing.is_some_and(|existing| Some(existing.get()) != *saved));
                existing.is_none()
            });
        }
        additions.quotas.retain(|(_, values)| !values.is_empty());
        if kept > 0 {
            warnings.push(format!("quotas that keep the target's value: {kept}"));
        }
        Ok(additions)
    }

    /// Checks how ACLs that name groups will behave once the restore has set `configs`. It warns if
    /// the saved ones will match nobody, or if the target's own will apply to more users.
    pub(super) async fn warn_of_group_acl_effects(
        &self,
        saved: &Access,
        configs: &[Change],
        warnings: &mut Vec<String>,
    ) -> Result<(), Error> {
        let has_acls = saved.acls.iter().any(|acl| acl.group().is_some());
        let mut values = configs.iter().flat_map(|change| &change.values);
        let setting = values.find(|(key, _)| key == ACL_GROUPS_ENABLE.name);
        let setting = setting
            .and_then(|(_, value)| Some(value.as_ref()?.trim().eq_ignore_ascii_case("true")));
        if !has_acls && saved.memberships.is_empty() && setting != Some(true) {
            return Ok(());
        }
        let read = async || self.admin.users().memberships().await;
        let target = self.retrying(Some(&[]), read).await.map_err(explain)?;
        let was_enforced = target.is_some_and(|target| target.is_enforced);
        let is_enforced = setting.unwrap_or(was_enforced);
        if is_enforced {
            // The error is ignored, because a target without an authorizer refuses the request and
            // has no ACLs.
            let target_acls = self.admin.acls().list(&Default::default()).await.unwrap_or_default();
            let gains_members = |group: &str| {
                !was_enforced
                    || saved.memberships.iter().any(|membership| membership.group == group)
            };
            let affected = target_acls
                .iter()
                .filter(|acl| acl.group().is_some_and(gains_members) && !saved.acls.contains(acl));
            if let count @ 1.. = affected.count() {
                warnings.push(format!(
                    "ACLs that only the target has, and that then apply to more members of groups: {count}; see purlin acl list"
                ));
            }
        }
        if has_acls && !is_enforced {
            warnings.push(format!(
                "ACLs for groups match nobody on the target; if the source applied them, run \
                 purlin cluster config set {ACL_GROUPS_ENABLE}=true"
            ));
        }
        Ok(())
    }

    pub(super) async fn restore_memberships(&self, additions: &Additions<'_>) -> Result<(), Error> {
        let add = async || self.admin.users().add_memberships(additions.memberships).await;
        self.retrying(Some(&[]), add).await.map_err(explain)
    }

    /// Adds the users and the ACLs.
    pub(super) async fn restore_users_and_acls(
        &self,
        additions: &Additions<'_>,
    ) -> Result<(), Error> {
        let add = async || {
            self.admin.users().import(&additions.credentials).await?;
            self.admin.acls().create(additions.acls).await
        };
        self.retrying(Some(&[]), add).await.map_err(explain)
    }

    pub(super) async fn restore_quotas(&self, additions: &Additions<'_>) -> Result<(), Error> {
        let add = async || self.admin.quotas().alter(&additions.quotas).await;
        self.retrying(Some(&[]), add).await.map_err(explain)
    }
}
