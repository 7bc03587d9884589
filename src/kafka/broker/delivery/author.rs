//! The *author* of a share group's dead letters: the user who configured its dead-letter topic. The
//! letters (the records that the group gives up) are written with that user's rights.
//!
//! The rights follow the current ACLs, and the author's stored memberships in user groups. User
//! groups that came from a login token stay as they were at that login.

use purlin_base::types::version::{Feature, MetadataVersion};
use purlin_metadata::Image;
use purlin_metadata::state::State;
use purlin_metadata::state::configs::share::{DEAD_LETTER_AUTHOR, DeadLetters};
use purlin_metadata::state::configs::validation::Validation;
use purlin_security::access::{
    EnforcedRules, Operation, Policy, Principal, Resource, Session, TokenGroups,
};
use purlin_settings::group::DEAD_LETTER_TOPIC;
use std::net::{IpAddr, Ipv4Addr};

/// Before `Feature::NamedAuthors`, this empty text was stored as the author instead of a super
/// user's name. With that feature it counts as no author, because the unknown user may no longer be
/// a super user.
const UNNAMED: &str = "";

/// Whether the stored author `text` names nobody, so that letters have only anonymous rights.
pub fn lacks_author(text: Option<&str>, version: MetadataVersion) -> bool {
    match text {
        None => true,
        Some(UNNAMED) => version.supports(Feature::NamedAuthors),
        Some(_) => false,
    }
}

/// The session whose rights the dead letters have, or `None` if no ACL applies to them.
pub(crate) struct Author(Option<Session>);

impl Author {
    pub(crate) fn of(session: &Session) -> Self {
        Self(Some(session.clone()))
    }

    /// Reads the author of a group's dead letters from its stored text.
    pub(super) fn stored(text: Option<&str>, version: MetadataVersion) -> Self {
        match text.filter(|_| !lacks_author(text, version)) {
            None => Self::anonymous(),
            Some(UNNAMED) => Self(None),
            Some(text) => {
                Self::decode(text).map_or_else(Self::anonymous, |session| Self(Some(session)))
            }
        }
    }

    /// The anonymous user. Letters without an author get its rights, since anybody may have set
    /// them up.
    fn anonymous() -> Self {
        Self(Some(Session::new(Principal::anonymous(), Ipv4Addr::UNSPECIFIED.into(), "".into())))
    }

    /// The stored form: the address, a space and the user's name, or an empty string without a
    /// session. If the user has groups from a login token, it is a JSON array of the address, the
    /// name and the groups.
    pub(crate) fn encode(&self) -> String {
        let Some(Session { address, principal, groups, .. }) = &self.0 else {
            return String::new();
        };
        if groups.is_none() {
            return format!("{address} {}", principal.name());
        }
        serde_json::json!([address, principal.name(), groups]).to_string()
    }

    /// Parses the stored form that `encode` writes.
    fn decode(text: &str) -> Option<Session> {
        let parse_plain = || {
            let (address, user) = text.split_once(' ')?;
            Some((address.parse().ok()?, user.to_owned(), TokenGroups::default()))
        };
        let parts: Option<(IpAddr, String, TokenGroups)> =
            parse_plain().or_else(|| serde_json::from_str(text).ok());
        parts.map(|(address, user, groups)| Session {
            principal: Principal::user(&user),
            address,
            listener: "".into(),
            groups,
        })
    }

    /// Fails with the first right that the user lacks for writing letters from the `sources`
    /// topics.
    pub(crate) fn check(
        &self,
        policy: &Policy,
        image: &Image,
        enforced: EnforcedRules<'_>,
        letters: &DeadLetters,
        sources: &[&str],
    ) -> Result<(), String> {
        let Some(session) = &self.0 else { return Ok(()) };
        let allows = |operation, resource| policy.allows(enforced, session, operation, resource);
        let user = session.principal.as_str();
        let extra_operation = match image.topic_by_name(&letters.topic) {
            None => (letters.auto_create && !allows(Operation::Create, Resource::CLUSTER))
                .then_some(Operation::Create),
            // Copied records skip schema validation, so this needs the right to turn it off.
            Some(topic) => Validation::of(image.state(), &topic.name)
                .filter(|_| letters.copies_record)
                .map(|_| Operation::AlterConfigs),
        };
        let mut needed = [Operation::Write].into_iter().chain(extra_operation);
        if let Some(operation) =
            needed.find(|operation| !allows(*operation, Resource::topic(&letters.topic)))
        {
            return Err(format!(
                "{user:?} needs {operation} on the dead-letter topic {:?}",
                letters.topic
            ));
        }
        if letters.copies_record
            && !sources.iter().all(|source| allows(Operation::Read, Resource::topic(source)))
        {
            return Err(format!(
                "{user:?} needs Read on every topic whose records the dead letters copy"
            ));
        }
        Ok(())
    }
}

/// Refuses an upgrade to the metadata version `wanted` if some group's author is `UNNAMED`, and
/// that group's letters would be left with the restricted rights of the anonymous user.
pub(crate) fn check_upgrade(
    state: &State,
    policy: &Policy,
    wanted: MetadataVersion,
) -> Result<(), String> {
    let enables = |feature| wanted.supports(feature) && !state.metadata_version().supports(feature);
    if !enables(Feature::NamedAuthors) || !policy.restricts(&Principal::anonymous()) {
        return Ok(());
    }
    let mut unnamed = state.named_resources().filter_map(|group| {
        let configs = state.named_configs(group)?;
        let topic = configs.get(DEAD_LETTER_TOPIC.name).filter(|name| !name.trim().is_empty())?;
        (configs.get(DEAD_LETTER_AUTHOR)? == UNNAMED).then_some((group.name(), topic))
    });
    let Some((group, topic)) = unnamed.next() else { return Ok(()) };
    Err(format!(
        "the cluster has no record of which super user set up the dead letters of group \
         {group:?} (and of {} more groups); have a user who may write them run `purlin group alter \
         {group} -c {DEAD_LETTER_TOPIC}={topic}`",
        unnamed.count()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_named_user_has_more_than_anybodys_rights_in_the_end() {
        let name = |text, level| {
            let session = Author::stored(text, MetadataVersion(level)).0;
            session.map(|session| session.principal.name().to_owned())
        };
        assert_eq!(name(Some(UNNAMED), 11), None);
        for anonymous in
            [name(None, 11), name(None, 12), name(Some(UNNAMED), 12), name(Some("unreadable"), 12)]
        {
            assert_eq!(anonymous.as_deref(), Some("ANONYMOUS"));
        }
        assert_eq!(name(Some("10.0.0.1 admin"), 12).as_deref(), Some("admin"));
    }

    #[test]
    fn an_author_is_stored_with_the_groups_of_a_token() {
        let plain = Session::new(Principal::user("a b"), [10, 0, 0, 1].into(), "".into());
        let session = Session { groups: TokenGroups::new(["c d"], false), ..plain.clone() };
        let author = Author(Some(session.clone()));
        assert_eq!(Author::of(&plain).encode(), "10.0.0.1 a b");
        assert_eq!(Author::decode("10.0.0.1 a b"), Some(plain));
        assert_eq!(Author::decode(&author.encode()), Some(session));
        assert_eq!(Author::decode(""), None);
    }
}
