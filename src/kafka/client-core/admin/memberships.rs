//! Reads and changes which users belong to the groups that ACLs name. The requests are tagged
//! fields in the SCRAM credential APIs.

use super::access::BATCH;
use super::{Admin, check};
use crate::Error;
use crate::error::is_missing;
use bytes::Bytes;
use purlin_admin_api::tags::MEMBERSHIP_TAG;
use purlin_base::protocol::messages::alter_user_scram_credentials::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use purlin_base::protocol::messages::describe_user_scram_credentials::DescribeUserScramCredentialsRequest;
use purlin_base::protocol::{ErrorCode, Str, TaggedFields};
use purlin_security::access::{Membership, MembershipList};

/// The tagged field that names `group`. An item with it has no valid mechanism, so a broker that
/// ignores the field refuses the item.
fn naming(group: &str) -> TaggedFields {
    let mut fields = TaggedFields::default();
    fields.push(MEMBERSHIP_TAG, Bytes::copy_from_slice(group.as_bytes()));
    fields
}

#[doc(hidden)]
impl Admin {
    /// Lists the memberships. Returns `None` if the cluster cannot store any: it is Kafka, or its
    /// metadata version is too old.
    pub async fn memberships(&self) -> Result<Option<MembershipList>, Error> {
        const WHAT: &str = "listing memberships";
        let request = DescribeUserScramCredentialsRequest {
            unknown_tagged_fields: naming(""),
            ..Default::default()
        };
        let checked = self.to_controller(&request, |_| false).await.and_then(|response| {
            check(WHAT.to_owned(), response.error_code, response.error_message.as_deref())?;
            Ok(response)
        });
        let response = match checked {
            Err(error) if is_missing(&error) => return Ok(None),
            response => response?,
        };
        let json = response.unknown_tagged_fields.get(MEMBERSHIP_TAG);
        json.map(|json| serde_json::from_slice(json)).transpose().map_err(|error| {
            Error::refused(WHAT, ErrorCode::UnknownServerError, Some(&error.to_string()))
        })
    }

    /// Adds memberships. One that already exists is not an error.
    pub async fn add_memberships(&self, memberships: &[Membership]) -> Result<(), Error> {
        let item = |membership: &Membership| ScramCredentialUpsertion {
            name: Str::from(&membership.user),
            unknown_tagged_fields: naming(&membership.group),
            ..Default::default()
        };
        for batch in memberships.chunks(BATCH) {
            self.alter_credentials(batch.iter().map(item).collect(), Vec::new()).await?;
        }
        Ok(())
    }

    /// Removes memberships. One that does not exist is not an error.
    pub async fn remove_memberships(&self, memberships: &[Membership]) -> Result<(), Error> {
        let item = |membership: &Membership| ScramCredentialDeletion {
            name: Str::from(&membership.user),
            unknown_tagged_fields: naming(&membership.group),
            ..Default::default()
        };
        for batch in memberships.chunks(BATCH) {
            self.alter_credentials(Vec::new(), batch.iter().map(item).collect()).await?;
        }
        Ok(())
    }
}
