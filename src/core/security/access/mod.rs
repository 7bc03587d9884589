//! Principals, ACL decisions, quotas and the audit log.
//!
//! [`Rules`] is the replicated part: ACLs, users, their memberships in access groups, and quotas.
//! [`Policy`] is one node's settings, and decides requests by those rules. [`Meters`] measures
//! clients against their quotas, and [`audit`] logs denials, failed logins and changes.

mod accounts;
mod acl;
pub mod audit;
mod groups;
mod index;
mod meters;
mod policy;
mod quota;
mod rules;
mod scram;
mod session;
#[cfg(test)]
mod tests;

pub use acl::Acl;
pub use acl::AclFilter;
pub use acl::CLUSTER_NAME;
pub use acl::NameMatch;
pub use acl::Operation;
pub use acl::PatternType;
pub use acl::Permission;
pub use acl::Resource;
pub use acl::ResourceType;
pub use acl::WILDCARD;
pub use acl::check_topic_pattern;
pub use groups::GROUP_PREFIX;
pub use groups::Membership;
pub use groups::MembershipList;
pub use groups::Memberships;
pub use groups::TokenGroups;
pub use groups::check_group_name;
pub use groups::check_member_name;
pub use index::Acls;
pub use meters::Meters;
pub use policy::AUTHORIZERS;
pub use policy::Decision;
pub use policy::EnforcedRules;
pub use policy::Policy;
pub use quota::Entity;
pub use quota::EntityName;
pub use quota::EntityType;
pub use quota::Limit;
pub use quota::Quota;
pub use quota::QuotaKind;
pub use quota::Rate;
pub use rules::Change;
pub use rules::Rules;
pub use scram::DecoyKey;
pub use scram::ScramCredential;
pub use scram::ScramMechanism;
pub use scram::check_typed_user_name;
pub use scram::check_user_name;
pub use session::Principal;
pub use session::Session;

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
