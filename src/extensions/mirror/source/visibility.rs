//! Finds out which topics and groups a source cluster's ACLs hide from the mirror's login, because
//! the source's listings silently omit them. Each finding is reported as a gap: something that the
//! mirror does not copy.

use super::{Source, is_denied};
use crate::api::items::{Item, ItemState};
use crate::error::Result;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::TopicName;
use purlin_client_core::bulk::or_empty;
use purlin_client_core::requests;
use purlin_metadata::state::INTERNAL_TOPICS;
use purlin_metadata::state::mirror::Settings;
use purlin_security::access::{
    Acl, AclFilter, Operation, PatternType, Permission, ResourceType, WILDCARD,
};
use std::collections::BTreeMap;

/// The text that replaces `*` when a topic name is made up to test a pattern.
const ANY: &str = "purlin-mirror-probe";

/// The ACLs that deny something on topics, or `None` if the login may not describe the cluster.
async fn denials(source: &Source) -> Result<Option<Vec<Acl>>> {
    let filter = AclFilter {
        resource_type: Some(ResourceType::Topic),
        permission: Some(Permission::Deny),
        ..AclFilter::default()
    };
    match or_empty(source.admin.acls().list(&filter).await) {
        Err(error) if is_denied(&error) => Ok(None),
        acls => Ok(Some(acls?)),
    }
}

/// Returns a gap if the source's list of groups may be incomplete. ListGroups shows all groups only
/// to a login that has Describe on the cluster.
pub(crate) async fn groups(source: &Source) -> Result<Option<Item>> {
    let cause = "the source lists only the groups that the mirror's user may describe; allow it Describe on the source cluster";
    Ok(denials(source).await?.is_none().then(|| Item::left_out("groups", cause)))
}

/// A name that the pattern matches.
fn example(pattern: &str) -> String {
    let mut name = String::new();
    let mut rest = pattern.chars();
    while let Some(next) = rest.next() {
        match next {
            '*' => name.push_str(ANY),
            '?' => name.push('_'),
            '[' => {
                let class =
                    String::from_iter(rest.by_ref().take_while(|character| *character != ']'));
                name.push(
                    class.chars().next().filter(|character| *character != '!').unwrap_or('_'),
                );
            }
            plain => name.push(plain),
        }
    }
    name
}

/// The topic names to request from the source to see whether it denies them. Each maps to the
/// pattern that it was made from: one of the mirror's, a deny ACL's, or the wildcard.
fn probes(settings: &Settings, denials: &[Acl]) -> BTreeMap<String, String> {
    let hiding =
        denials.iter().filter(|acl| matches!(acl.operation, Operation::All | Operation::Describe));
    let denied = hiding.map(|acl| match acl.pattern_type {
        PatternType::Literal => acl.name.clone(),
        PatternType::Prefixed => format!("{}*", acl.name),
    });
    let patterns = settings.patterns.iter().cloned().chain([WILDCARD.to_owned()]).chain(denied);
    let is_wanted = |name: &str| {
        settings.selects(name) && TopicName::new(name).is_ok() && !INTERNAL_TOPICS.contains(&name)
    };
    patterns
        .map(|pattern| (example(&pattern), pattern))
        .filter(|(name, _)| is_wanted(name))
        .collect_tree()
}

/// Returns gaps for the topics that the mirror selects but its login may not describe, whether or
/// not they exist.
pub(crate) async fn topics(source: &Source) -> Result<Vec<Item>> {
    let probes = probes(&source.settings, &denials(source).await?.unwrap_or_default());
    let names = Vec::from_iter(probes.keys().map(String::as_str));
    let response = source.cluster.ask_any(&requests::metadata(Some(&names), false)).await?;
    let denied = response
        .topics
        .iter()
        .filter(|topic| topic.error_code == ErrorCode::TopicAuthorizationFailed);
    let hidden = denied.filter_map(|topic| probes.get_key_value(topic.name.as_deref()?));
    let item = |(name, pattern): (&String, &String)| match name == pattern {
        true => Item::of_topic(
            ItemState::LeftOut,
            "topic",
            name,
            "it is hidden from the mirror's user; allow it Read on the topic",
        ),
        false => Item::left_out(
            "topics",
            format!(
                "topics that match '{pattern}' can be hidden from the mirror's user; allow it Describe on all of them, or list the topics with --topic"
            ),
        ),
    };
    Ok(hidden.map(item).collect())
}

/// Whether the mirror logs in as this user.
pub(crate) fn is_login(settings: &Settings, user: &str) -> bool {
    let names = |(key, value): &(String, String)| match key.as_str() {
        "sasl.username" => value == user,
        "sasl.jaas.config" => value.split_whitespace().any(|word| {
            word.strip_prefix("username=")
                .is_some_and(|name| name.trim_matches(['"', '\'', ';']) == user)
        }),
        _ => false,
    };
    let has_login = settings.login.0.iter().any(|(key, _)| key.starts_with("sasl."));
    if has_login { settings.login.0.iter().any(names) } else { user == "ANONYMOUS" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_pattern_and_each_denial_within_it_is_probed() {
        let deny = |name: &str, operation| Acl {
            resource_type: ResourceType::Topic,
            name: name.to_owned(),
            pattern_type: PatternType::Literal,
            principal: "User:*".to_owned(),
            host: WILDCARD.to_owned(),
            operation,
            permission: Permission::Deny,
        };
        let patterns = ["a*", "b[0-9]?", "c"].map(str::to_owned).into();
        let denials =
            [deny("a1", Operation::All), deny("a2", Operation::Write), deny("z", Operation::All)];
        let found = probes(&Settings { patterns, ..Settings::default() }, &denials);
        assert_eq!(Vec::from_iter(found.into_keys()), ["a1", &format!("a{ANY}"), "b0_", "c"]);
    }
}
