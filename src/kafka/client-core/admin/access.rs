//! Lists and changes ACLs, users and quotas. Listings go to the controller, as changes do, because
//! it has the latest state.
//!
//! A *membership* puts a user into a group that ACLs can name. Memberships are a Purlin extension,
//! and travel in tagged fields of the SCRAM credential APIs.

use super::controller::{self, is_not_controller};
use super::errors::{check, omitted_error};
use crate::error::is_feature_missing;
use crate::{Cluster, Error};
use bytes::Bytes;
use purlin_admin_api::tags::{CREDENTIAL_TAG, MEMBERSHIP_TAG, SUBJECT_ACLS_TAG};
use purlin_base::limits::access::CHANGES_PER_REQUEST_MAX;
use purlin_base::ordered::SortDyn as _;
use purlin_base::protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, EntityData, EntryData, OpData,
};
use purlin_base::protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, ScramCredentialDeletion,
    ScramCredentialUpsertion,
};
use purlin_base::protocol::messages::create_acls::{
    AclCreation, CreateAclsRequest, CreateAclsResponse,
};
use purlin_base::protocol::messages::delete_acls::{
    DeleteAclsFilter, DeleteAclsRequest, DeleteAclsResponse,
};
use purlin_base::protocol::messages::describe_acls::DescribeAclsRequest;
use purlin_base::protocol::messages::describe_client_quotas::DescribeClientQuotasRequest;
use purlin_base::protocol::messages::describe_user_scram_credentials::DescribeUserScramCredentialsRequest;
use purlin_base::protocol::{ErrorCode, Str, TaggedFields};
use purlin_security::access::{
    Acl, AclFilter, Entity, EntityType, Membership, MembershipList, NameMatch, Principal, Quota,
    QuotaKind, ScramCredential, ScramMechanism, check_typed_user_name,
};
use std::sync::Arc;

/// The most changes in one request. They become one Raft entry, which should be quick to commit.
const ITEMS_PER_REQUEST: usize = CHANGES_PER_REQUEST_MAX / 5;

/// A user's credential for one SCRAM mechanism.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserCredential {
    pub user: String,
    pub mechanism: ScramMechanism,
    pub iterations: u32,
    /// The stored credential. Only [`Users::export`] sets it, and Kafka never returns it.
    pub stored: Option<ScramCredential>,
}

/// Quotas to set for one entity, or to remove where the value is `None`.
pub type QuotaChange = (Entity, Vec<(QuotaKind, Option<f64>)>);

/// Makes the error for a response with a value that this client cannot parse. `what` names the
/// operation.
fn unreadable_error(what: &str) -> impl Fn(String) -> Error {
    move |why| Error::refused(what, ErrorCode::UnknownServerError, Some(&why))
}

/// Fails unless the response has as many results (`rows`) as the request had items (`count`).
fn check_result_count(what: &str, rows: usize, count: usize) -> Result<(), Error> {
    if rows == count { Ok(()) } else { Err(omitted_error(what.to_owned())) }
}

fn wire_filter(filter: &AclFilter) -> DeleteAclsFilter {
    const ANY: i8 = 1;
    const MATCH: i8 = 2;
    DeleteAclsFilter {
        resource_type_filter: filter.resource_type.map_or(ANY, |resource_type| resource_type as i8),
        resource_name_filter: filter.name.as_ref().map(Str::from),
        pattern_type_filter: match filter.name_match {
            NameMatch::Any => ANY,
            NameMatch::Selecting => MATCH,
            NameMatch::Exact(kind) => kind as i8,
        },
        principal_filter: filter.principal.as_ref().map(Str::from),
        host_filter: filter.host.as_ref().map(Str::from),
        operation: filter.operation.map_or(ANY, |operation| operation as i8),
        permission_type: filter.permission.map_or(ANY, |permission| permission as i8),
        ..Default::default()
    }
}

/// Lists and changes ACLs.
#[derive(Debug, Clone, Copy)]
pub struct Acls<'a> {
    cluster: &'a Arc<Cluster>,
}

impl<'a> Acls<'a> {
    pub(super) fn new(cluster: &'a Arc<Cluster>) -> Self {
        Self { cluster }
    }

    /// The ACLs that match, sorted.
    pub async fn list(self, filter: &AclFilter) -> Result<Vec<Acl>, Error> {
        const WHAT: &str = "listing ACLs";
        let filter = wire_filter(filter);
        let mut request = DescribeAclsRequest {
            resource_type_filter: filter.resource_type_filter,
            resource_name_filter: filter.resource_name_filter,
            pattern_type_filter: filter.pattern_type_filter,
            principal_filter: filter.principal_filter,
            host_filter: filter.host_filter,
            operation: filter.operation,
            permission_type: filter.permission_type,
            ..Default::default()
        };
        // This tag makes a filter for any resource type match the ACLs of schema subjects too.
        request.unknown_tagged_fields.push(SUBJECT_ACLS_TAG, bytes::Bytes::new());
        let response = controller::call(self.cluster, &request, |_| false).await?;
        check(WHAT.to_owned(), response.error_code, response.error_message.as_deref())?;
        let mut acls = Vec::new();
        for resource in &response.resources {
            let pattern = (resource.resource_type, resource.pattern_type, &*resource.resource_name);
            for row in &resource.acls {
                let entry = (&*row.principal, &*row.host, row.operation, row.permission_type);
                acls.push(Acl::from_wire(pattern, entry).map_err(unreadable_error(WHAT))?);
            }
        }
        acls.sort_dyn();
        Ok(acls)
    }

    pub async fn create(self, acls: &[Acl]) -> Result<(), Error> {
        let creation = |acl: &Acl| AclCreation {
            resource_type: acl.resource_type as i8,
            resource_name: Str::from(&acl.name),
            resource_pattern_type: acl.pattern_type as i8,
            principal: Str::from(&acl.principal),
            host: Str::from(&acl.host),
            operation: acl.operation as i8,
            permission_type: acl.permission as i8,
            ..Default::default()
        };
        for acls in acls.chunks(ITEMS_PER_REQUEST) {
            let creations = acls.iter().map(creation).collect();
            let request = CreateAclsRequest { creations, ..Default::default() };
            let retry = |response: &CreateAclsResponse| {
                response.results.iter().any(|row| is_not_controller(row.error_code))
            };
            let rows = controller::call(self.cluster, &request, retry).await?.results;
            check_result_count("adding ACLs", rows.len(), acls.len())?;
            for (acl, row) in acls.iter().zip(rows) {
                check(format!("adding {acl}"), row.error_code, row.error_message.as_deref())?;
            }
        }
        Ok(())
    }

    /// Removes exactly these ACLs. One that does not exist is no error.
    pub async fn delete(self, acls: &[Acl]) -> Result<(), Error> {
        for acls in acls.chunks(ITEMS_PER_REQUEST) {
            let filters = acls.iter().map(|acl| wire_filter(&acl.clone().into())).collect();
            let request = DeleteAclsRequest { filters, ..Default::default() };
            let retry = |response: &DeleteAclsResponse| {
                response.filter_results.iter().any(|row| is_not_controller(row.error_code))
            };
            let rows = controller::call(self.cluster, &request, retry).await?.filter_results;
            check_result_count("removing ACLs", rows.len(), acls.len())?;
            for (acl, row) in acls.iter().zip(rows) {
                let what = || format!("removing {acl}");
                check(what(), row.error_code, row.error_message.as_deref())?;
                for row in row.matching_acls {
                    check(what(), row.error_code, row.error_message.as_deref())?;
                }
            }
        }
        Ok(())
    }
}

/// Lists and changes SCRAM users, and their memberships of the groups that ACLs name.
#[derive(Debug, Clone, Copy)]
pub struct Users<'a> {
    cluster: &'a Arc<Cluster>,
}

impl<'a> Users<'a> {
    pub(super) fn new(cluster: &'a Arc<Cluster>) -> Self {
        Self { cluster }
    }

    /// Every user's mechanisms, sorted.
    pub async fn list(self) -> Result<Vec<UserCredential>, Error> {
        self.describe_users(&DescribeUserScramCredentialsRequest::default()).await
    }

    /// As [`Self::list`], with the stored credentials.
    pub async fn export(self) -> Result<Vec<UserCredential>, Error> {
        let mut request = DescribeUserScramCredentialsRequest::default();
        request.unknown_tagged_fields.push(CREDENTIAL_TAG, Bytes::new());
        self.describe_users(&request).await
    }

    async fn describe_users(
        self,
        request: &DescribeUserScramCredentialsRequest,
    ) -> Result<Vec<UserCredential>, Error> {
        let response = controller::call(self.cluster, request, |_| false).await?;
        check("listing users".to_owned(), response.error_code, response.error_message.as_deref())?;
        let mut all = Vec::new();
        for row in &response.results {
            check(format!("user '{}'", row.user), row.error_code, row.error_message.as_deref())?;
            all.extend(row.credential_infos.iter().filter_map(|info| {
                let mechanism = ScramMechanism::from_wire(info.mechanism)?;
                let iterations = info.iterations.unsigned_abs();
                let exported = info.unknown_tagged_fields.get(CREDENTIAL_TAG);
                let stored = exported
                    .and_then(|bytes| ScramCredential::import(mechanism, iterations, bytes));
                Some(UserCredential { user: row.user.to_string(), mechanism, iterations, stored })
            }));
        }
        all.sort_dyn_by(|a, b| (&a.user, a.mechanism).cmp(&(&b.user, b.mechanism)));
        Ok(all)
    }

    /// Sets the password for every mechanism, so that no earlier password keeps working.
    pub async fn set_password(
        self,
        user: &str,
        password: &str,
        iterations: u32,
    ) -> Result<(), Error> {
        let upsertions = ScramMechanism::ALL.iter().map(|mechanism| {
            let salt = ScramCredential::random_salt();
            let salted = mechanism.salted_password(password.as_bytes(), &salt, iterations);
            ScramCredentialUpsertion {
                name: user.into(),
                mechanism: *mechanism as i8,
                iterations: iterations.cast_signed(),
                salt: salt.into(),
                salted_password: Bytes::from_owner(salted),
                ..Default::default()
            }
        });
        self.alter_credentials_with_fallback(upsertions.collect(), Vec::new()).await
    }

    /// Stores credentials from [`Self::export`].
    pub async fn import(
        self,
        credentials: &[(&str, ScramMechanism, ScramCredential)],
    ) -> Result<(), Error> {
        let upsertion = |(user, mechanism, stored): &(&str, ScramMechanism, ScramCredential)| {
            let mut item = ScramCredentialUpsertion {
                name: (*user).into(),
                mechanism: *mechanism as i8,
                iterations: stored.iterations.cast_signed(),
                ..Default::default()
            };
            item.unknown_tagged_fields.push(CREDENTIAL_TAG, stored.export().into());
            item
        };
        for credentials in credentials.chunks(ITEMS_PER_REQUEST) {
            self.alter_credentials_with_fallback(
                credentials.iter().map(upsertion).collect(),
                Vec::new(),
            )
            .await?;
        }
        Ok(())
    }

    pub async fn delete(self, user: &str, mechanisms: &[ScramMechanism]) -> Result<(), Error> {
        let deletions = mechanisms.iter().map(|mechanism| ScramCredentialDeletion {
            name: user.into(),
            mechanism: *mechanism as i8,
            ..Default::default()
        });
        self.alter_credentials_with_fallback(Vec::new(), deletions.collect()).await
    }

    /// Sends all changes in one request if the broker accepts that. Kafka with KRaft refuses a
    /// request that names a user twice, so it then gets a separate request for each mechanism.
    async fn alter_credentials_with_fallback(
        self,
        upsertions: Vec<ScramCredentialUpsertion>,
        deletions: Vec<ScramCredentialDeletion>,
    ) -> Result<(), Error> {
        match self.alter_credentials(upsertions.clone(), deletions.clone()).await {
            Err(error) if error.code() == Some(ErrorCode::DuplicateResource) => {}
            outcome => return outcome,
        }
        for upsertion in upsertions {
            self.alter_credentials(vec![upsertion], Vec::new()).await?;
        }
        for deletion in deletions {
            self.alter_credentials(Vec::new(), vec![deletion]).await?;
        }
        Ok(())
    }

    async fn alter_credentials(
        self,
        upsertions: Vec<ScramCredentialUpsertion>,
        deletions: Vec<ScramCredentialDeletion>,
    ) -> Result<(), Error> {
        let request =
            AlterUserScramCredentialsRequest { deletions, upsertions, ..Default::default() };
        let retry = |response: &AlterUserScramCredentialsResponse| {
            response.results.iter().any(|row| is_not_controller(row.error_code))
        };
        let rows = controller::call(self.cluster, &request, retry).await?.results;
        if rows.is_empty() {
            return Err(omitted_error("changing users".to_owned()));
        }
        rows.iter().try_for_each(|row| {
            check(format!("user '{}'", row.user), row.error_code, row.error_message.as_deref())
        })
    }

    /// Lists the memberships. Returns `None` if the cluster cannot store any: it is Kafka, or its
    /// metadata version is too old.
    pub async fn memberships(self) -> Result<Option<MembershipList>, Error> {
        const WHAT: &str = "listing memberships";
        let request = DescribeUserScramCredentialsRequest {
            unknown_tagged_fields: membership_tag(""),
            ..Default::default()
        };
        let checked =
            controller::call(self.cluster, &request, |_| false).await.and_then(|response| {
                check(WHAT.to_owned(), response.error_code, response.error_message.as_deref())?;
                Ok(response)
            });
        let response = match checked {
            // `is_feature_missing` means that the cluster lacks the feature.
            Err(error) if is_feature_missing(&error) => return Ok(None),
            response => response?,
        };
        let json = response.unknown_tagged_fields.get(MEMBERSHIP_TAG);
        json.map(|json| serde_json::from_slice(json)).transpose().map_err(|error| {
            Error::refused(WHAT, ErrorCode::UnknownServerError, Some(&error.to_string()))
        })
    }

    /// Adds memberships. One that already exists is not an error.
    pub async fn add_memberships(self, memberships: &[Membership]) -> Result<(), Error> {
        let item = |membership: &Membership| ScramCredentialUpsertion {
            name: Str::from(&membership.user),
            unknown_tagged_fields: membership_tag(&membership.group),
            ..Default::default()
        };
        for batch in memberships.chunks(ITEMS_PER_REQUEST) {
            self.alter_credentials(batch.iter().map(item).collect(), Vec::new()).await?;
        }
        Ok(())
    }

    /// Removes memberships. One that does not exist is not an error.
    pub async fn remove_memberships(self, memberships: &[Membership]) -> Result<(), Error> {
        let item = |membership: &Membership| ScramCredentialDeletion {
            name: Str::from(&membership.user),
            unknown_tagged_fields: membership_tag(&membership.group),
            ..Default::default()
        };
        for batch in memberships.chunks(ITEMS_PER_REQUEST) {
            self.alter_credentials(Vec::new(), batch.iter().map(item).collect()).await?;
        }
        Ok(())
    }
}

/// Lists and changes client quotas.
#[derive(Debug, Clone, Copy)]
pub struct Quotas<'a> {
    cluster: &'a Arc<Cluster>,
}

impl<'a> Quotas<'a> {
    pub(super) fn new(cluster: &'a Arc<Cluster>) -> Self {
        Self { cluster }
    }

    /// Checks the user of a quota's entity as a person typed it. Clients without a login can have a
    /// quota, although no user can be created for them.
    #[doc(hidden)]
    pub fn check_user(entity: &Entity) -> Result<(), String> {
        let user_key = EntityType::User.key();
        let user = entity.parts().find_map(|(key, name)| name.filter(|_| key == user_key));
        let user = user.filter(|name| !Principal::user(name).is_anonymous());
        user.map_or(Ok(()), check_typed_user_name)
    }

    /// Every quota, sorted by entity.
    pub async fn list(self) -> Result<Vec<Quota>, Error> {
        const WHAT: &str = "listing quotas";
        let response =
            controller::call(self.cluster, &DescribeClientQuotasRequest::default(), |_| false)
                .await?;
        check(WHAT.to_owned(), response.error_code, response.error_message.as_deref())?;
        let mut quotas = Vec::new();
        for entry in response.entries.iter().flatten() {
            let parts = entry
                .entity
                .iter()
                .map(|entity| (&*entity.entity_type, entity.entity_name.as_deref()));
            let entity = Entity::from_parts(parts).map_err(unreadable_error(WHAT))?;
            for value in &entry.values {
                let kind = QuotaKind::from_key(&value.key).map_err(unreadable_error(WHAT))?;
                let rate = kind.rate(value.value).map_err(unreadable_error(WHAT))?;
                quotas.push(Quota { entity: entity.clone(), kind, rate });
            }
        }
        quotas.sort_dyn_by(|a, b| (&a.entity, a.kind).cmp(&(&b.entity, b.kind)));
        Ok(quotas)
    }

    /// Sets or removes quotas. Each entity may appear only once in `changes`.
    pub async fn alter(self, changes: &[QuotaChange]) -> Result<(), Error> {
        let part = |(kind, name): (&str, Option<&str>)| EntityData {
            entity_type: kind.into(),
            entity_name: name.map(Str::from),
            ..Default::default()
        };
        let op = |(kind, value): &(QuotaKind, Option<f64>)| OpData {
            key: Str::from_static(kind.key()),
            value: value.unwrap_or_default(),
            remove: value.is_none(),
            ..Default::default()
        };
        for changes in changes.chunks(ITEMS_PER_REQUEST) {
            let entries = changes.iter().map(|(entity, values)| EntryData {
                entity: entity.parts().map(part).collect(),
                ops: values.iter().map(op).collect(),
                ..Default::default()
            });
            let request =
                AlterClientQuotasRequest { entries: entries.collect(), ..Default::default() };
            let retry = |response: &AlterClientQuotasResponse| {
                response.entries.iter().any(|row| is_not_controller(row.error_code))
            };
            let rows = controller::call(self.cluster, &request, retry).await?.entries;
            check_result_count("changing quotas", rows.len(), changes.len())?;
            for row in rows {
                check("changing quotas".to_owned(), row.error_code, row.error_message.as_deref())?;
            }
        }
        Ok(())
    }
}

/// The tagged field that names a membership's `group`. A membership change names no valid SCRAM
/// mechanism, so a broker that does not know this field refuses it.
fn membership_tag(group: &str) -> TaggedFields {
    let mut fields = TaggedFields::default();
    fields.push(MEMBERSHIP_TAG, Bytes::copy_from_slice(group.as_bytes()));
    fields
}
