//! The user who set up a group's dead letters. They are written with that user's rights.
//!
//! Those follow the ACLs and the stored memberships. A token's groups stay as they were at that login.

use crate::metadata::Image;
use crate::metadata::state::configs::share::DeadLetters;
use crate::metadata::state::configs::validation::Validation;
use crate::security::access::{
    Enforced, Operation, Policy, Principal, Resource, Session, TokenGroups,
};
use crate::types::version::{Feature, MetadataVersion};
use std::net::{IpAddr, Ipv4Addr};

/// `None` for a super user whose name was not stored.
pub(crate) struct Author(Option<Session>);

impl Author {
    pub(crate) fn of(session: &Session) -> Self {
        Self(Some(session.clone()))
    }

    /// Letters without an author were set up while anybody could do that, so they get anybody's rights.
    pub(super) fn anybody() -> Self {
        Self(Some(Session::new(Principal::anonymous(), Ipv4Addr::UNSPECIFIED.into(), "".into())))
    }

    /// The stored form: the address, a space and the user's name; or nothing. With a token's groups,
    /// it is a JSON array of the three.
    pub(crate) fn encode(&self, version: MetadataVersion) -> String {
        let Some(Session { address, principal, groups, .. }) = &self.0 else {
            return String::new();
        };
        if groups.is_none() || !version.supports(Feature::GroupPrincipals) {
            return format!("{address} {}", principal.name());
        }
        serde_json::json!([address, principal.name(), groups]).to_string()
    }

    pub(super) fn decode(text: &str) -> Self {
        let plain = || {
            let (address, user) = text.split_once(' ')?;
            Some((address.parse().ok()?, user.to_owned(), TokenGroups::default()))
        };
        let parts: Option<(IpAddr, String, TokenGroups)> =
            plain().or_else(|| serde_json::from_str(text).ok());
        Self(parts.map(|(address, user, groups)| Session {
            principal: Principal::user(&user),
            address,
            listener: "".into(),
            groups,
        }))
    }

    /// Names the first right that letters from `sources` need, and the user lacks.
    pub(crate) fn check(
        &self,
        policy: &Policy,
        image: &Image,
        enforced: Enforced<'_>,
        letters: &DeadLetters,
        sources: &[&str],
    ) -> Result<(), String> {
        let Some(session) = &self.0 else { return Ok(()) };
        let allows = |operation, resource| policy.allows(enforced, session, operation, resource);
        let user = session.principal.as_str();
        let further = match image.topic_by_name(&letters.topic) {
            None => (letters.auto_create && !allows(Operation::Create, Resource::CLUSTER))
                .then_some(Operation::Create),
            // Letters are not validated, which is as good as turning validation off.
            Some(topic) => Validation::of(image.state(), &topic.name)
                .filter(|_| letters.copies_record)
                .map(|_| Operation::AlterConfigs),
        };
        let mut needed = [Operation::Write].into_iter().chain(further);
        if let Some(operation) = needed.find(|it| !allows(*it, Resource::topic(&letters.topic))) {
            return Err(format!(
                "{user:?} needs {operation} on the dead-letter topic {:?}",
                letters.topic
            ));
        }
        if letters.copies_record
            && !sources.iter().all(|it| allows(Operation::Read, Resource::topic(it)))
        {
            return Err(format!(
                "{user:?} needs Read on every topic whose records the dead letters copy"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tokens_groups_are_stored_once_every_node_can_read_them() {
        let plain = Session::new(Principal::user("a b"), [10, 0, 0, 1].into(), "".into());
        let session = Session { groups: TokenGroups::new(["c d"], false), ..plain.clone() };
        let author = Author(Some(session.clone()));
        assert_eq!(author.encode(MetadataVersion(10)), "10.0.0.1 a b");
        assert_eq!(Author::decode("10.0.0.1 a b").0, Some(plain));
        assert_eq!(Author::decode(&author.encode(MetadataVersion(11))).0, Some(session));
        assert_eq!(Author::decode("").0, None);
    }
}
