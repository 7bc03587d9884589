//! Principals, ACL decisions, quotas and the audit log.
//!
//! [`Rules`] is the replicated part: ACLs, users and quotas. [`Policy`] is one node's settings,
//! and decides requests by those rules. Both are pure; [`audit`] and [`Meters`] read the clock.

mod acl;
pub(crate) mod audit;
mod index;
mod meters;
mod policy;
mod quota;
mod rules;
mod scram;
mod session;
#[cfg(test)]
mod tests;

pub(crate) use acl::{
    Acl, AclFilter, CLUSTER_NAME, NameMatch, Operation, PatternType, Permission, Resource,
    ResourceType, WILDCARD,
};
pub(crate) use index::Acls;
pub(crate) use meters::Meters;
pub(crate) use policy::{AUTHORIZERS, Decision, Policy};
pub(crate) use quota::{Entity, EntityName, EntityType, Limit, Quota, QuotaKind, Rate};
pub(crate) use rules::{Change, Rules};
pub(crate) use scram::{
    CREDENTIAL_TAG, DecoyKey, ScramCredential, ScramMechanism, check_user_name,
};
pub(crate) use session::{Principal, Session};

use crate::limits::access::NAME_BYTES_MAX;

/// Checks a name that is to be stored.
fn check_name(what: &str, name: &str) -> Result<(), String> {
    if name.is_empty() {
        return Err(format!("the {what} must not be empty"));
    }
    if name.len() > NAME_BYTES_MAX {
        return Err(format!("the {what} has {} bytes; the limit is {NAME_BYTES_MAX}", name.len()));
    }
    Ok(())
}
