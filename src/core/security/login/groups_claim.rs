//! Reads a user's groups from the claims of an OAUTHBEARER token.
//!
//! A claim that cannot be read does not fail the login, because the cluster may not use groups. The
//! list of groups is then marked as incomplete, so that the user cannot escape an ACL that denies
//! one of the missing groups.

use crate::access::TokenGroups;
use serde_json::Value;

/// Reads the groups from the claim at `path`. That is a claim's name, in which dots lead into
/// nested objects. An empty path gives no groups.
pub(super) fn read(claims: &Value, path: &str) -> TokenGroups {
    // A leading `$.` is ignored, because other brokers take a JSONPath for this setting.
    let path = path.strip_prefix("$.").unwrap_or(path);
    if path.is_empty() {
        return TokenGroups::default();
    }
    // The token may say that its groups must be fetched from elsewhere. OpenID Connect says so in
    // `_claim_names`. Entra ID sets `hasgroups` in a token that has to fit into a URL.
    let is_elsewhere = !claims["_claim_names"][path].is_null()
        || (path == "groups" && (claims["hasgroups"] == true || claims["hasgroups"] == "true"));
    match find(claims, path) {
        Some(Value::Null) => TokenGroups::new([], is_elsewhere),
        Some(Value::String(text)) => TokenGroups::new(names_in(text), is_elsewhere),
        Some(Value::Array(list)) => {
            let is_unreadable = !list.iter().all(Value::is_string);
            TokenGroups::new(list.iter().filter_map(Value::as_str), is_elsewhere || is_unreadable)
        }
        _ => TokenGroups::new([], true),
    }
}

/// The value at `path`, which is null if it is absent. `None` if the path leads through something
/// that is no object. A name may contain dots itself, as a URL does, so the longest name is tried
/// first.
fn find<'a>(value: &'a Value, path: &str) -> Option<&'a Value> {
    if value.is_null() {
        return Some(value);
    }
    let object = value.as_object()?;
    if let Some(found) = object.get(path) {
        return Some(found);
    }
    let mut splits = path.rmatch_indices('.').map(|(at, _)| (&path[..at], &path[at + 1..]));
    match splits.find_map(|(name, rest)| Some((object.get(name)?, rest))) {
        Some((inner, rest)) => find(inner, rest),
        None => Some(&Value::Null),
    }
}

/// The group names in a string claim. Some providers join names with commas, and others send a
/// user's only group as a plain string. So both the whole text and each comma-separated part count
/// as names. A text with `=` is not split, because it is taken for an LDAP distinguished name,
/// which has commas of its own.
fn names_in(text: &str) -> impl Iterator<Item = &str> {
    let is_distinguished = text.contains('=');
    let parts = text.split(',').map(str::trim).filter(move |_| !is_distinguished);
    std::iter::once(text).chain(parts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn complete(names: &[&str]) -> TokenGroups {
        TokenGroups::new(names.iter().copied(), false)
    }

    #[test]
    fn a_claim_is_a_list_a_string_or_missing() {
        for (claims, names) in [
            (json!({"groups": ["/a/dev", "/b/dev"]}), &["/a/dev", "/b/dev"][..]),
            (json!({"groups": ["a,b"]}), &["a,b"]),
            (json!({"groups": "Domain Users"}), &["Domain Users"]),
            (json!({"groups": "a, b"}), &["a", "b", "a, b"]),
            (json!({"groups": "CN=a,OU=b"}), &["CN=a,OU=b"]),
            (json!({"groups": []}), &[]),
            (json!({"groups": ["", "*"]}), &[]),
            (json!({"groups": null, "_claim_names": {"address": "src1"}}), &[]),
            (json!({}), &[]),
        ] {
            assert_eq!(read(&claims, "groups"), complete(names), "{claims}");
        }
        assert!(!read(&json!({"groups": ["/a/dev"]}), "groups").contains("dev"));
    }

    #[test]
    fn dots_lead_into_objects_unless_a_name_has_them() {
        let claims = json!({
            "groups": ["a"],
            "https://shop.example/groups": ["b"],
            "resource_access": {"shop.example": {"roles": ["c"]}},
            "hasgroups": true,
        });
        assert_eq!(read(&claims, "https://shop.example/groups"), complete(&["b"]));
        assert_eq!(read(&claims, "$.resource_access.shop.example.roles"), complete(&["c"]));
        assert_eq!(read(&claims, "resource_access.other.roles"), complete(&[]));
        assert_eq!(read(&claims, ""), complete(&[]));
        assert!(read(&claims, "groups.names").is_incomplete());
    }

    #[test]
    fn groups_that_are_omitted_or_unreadable_are_incomplete() {
        let many =
            |count: usize| json!({"groups": Vec::from_iter((0..count).map(|n| n.to_string()))});
        for claims in [
            json!({"_claim_names": {"groups": "src1"}}),
            json!({"hasgroups": true}),
            json!({"groups": {"a": true}}),
            json!({"groups": false}),
            json!({"groups": ["a", 7]}),
            many(1025),
            json!({"groups": Vec::from_iter((0..50).map(|n| format!("{n:01000}")))}),
        ] {
            assert!(read(&claims, "groups").is_incomplete(), "{claims}");
        }
        assert!(!read(&many(1024), "groups").is_incomplete());
        assert!(read(&json!({"groups": ["a", 7]}), "groups").contains("a"));
    }
}
