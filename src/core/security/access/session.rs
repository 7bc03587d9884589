//! The identity behind a connection's requests, by which ACLs and quotas are applied.

use super::{GROUP_PREFIX, TokenGroups, WILDCARD};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

const USER_PREFIX: &str = "User:";

/// An authenticated identity, as ACLs name it: `User:alice`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Principal(Arc<str>);

impl Principal {
    pub fn user(name: &str) -> Self {
        Self(format!("{USER_PREFIX}{name}").into())
    }

    /// Reads `alice` or `User:alice`.
    pub fn parse(text: &str) -> Result<Self, String> {
        match text.strip_prefix(USER_PREFIX).unwrap_or(text) {
            "" => Err("the name must not be empty".to_owned()),
            name => Ok(Self::user(name)),
        }
    }

    /// Reads the user of a new ACL as a person typed it. A name that looks like a list, a pattern
    /// or a misspelled principal is refused, because its ACL would match nobody. Tokens and
    /// certificates can have such names, so the full form `User:NAME` is always accepted.
    pub fn parse_for_new_acl(text: &str) -> Result<Self, String> {
        let principal = Self::parse(text)?;
        let kind = text.split_once(':').map(|(kind, _)| kind.trim().to_ascii_lowercase());
        let mistake = match kind.as_deref() {
            _ if text.starts_with(USER_PREFIX) || text.starts_with(GROUP_PREFIX) => None,
            Some("user") => Some("a user is written NAME or User:NAME, with a capital U"),
            Some("group") => Some("a group is written Group:NAME, and its flag is --user-group"),
            _ if text != WILDCARD && text.contains(WILDCARD) => {
                Some("* stands alone, for everyone; users have no prefixes")
            }
            // The subject of a certificate has commas too, as in `CN=alice,O=example`.
            _ if text.contains(',') && !text.contains('=') => {
                Some("an ACL is for one user; add one for each")
            }
            _ => None,
        };
        mistake.map_or(Ok(principal), |mistake| {
            let full = format!("{USER_PREFIX}{text}");
            Err(format!("{mistake}. If a user has the name {text:?}, write {full:?}"))
        })
    }

    /// The principal of a listener without authentication.
    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }

    pub fn is_anonymous(&self) -> bool {
        self.name() == "ANONYMOUS"
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The name without `User:`.
    pub fn name(&self) -> &str {
        self.0.strip_prefix(USER_PREFIX).unwrap_or(&self.0)
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// The sender of a connection's requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    pub principal: Principal,
    pub address: IpAddr,
    /// The name of the listener that accepted the connection.
    pub listener: Arc<str>,
    /// The user groups that the login's OAuth token lists. The groups that the cluster's metadata
    /// assigns to the user are not included, because each authorization reads those anew.
    pub groups: TokenGroups,
}

impl Session {
    /// Creates the session of a login without a token.
    pub fn new(principal: Principal, address: IpAddr, listener: Arc<str>) -> Self {
        Self { principal, address, listener, groups: TokenGroups::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_user_of_a_new_acl_is_refused_unless_it_is_written_in_full() {
        for text in ["user:alice", "USER:alice", "group:devs", "a, b", "app-*"] {
            assert!(Principal::parse_for_new_acl(text).is_err(), "{text}");
            let full = format!("User:{text}");
            assert_eq!(Principal::parse_for_new_acl(&full), Ok(Principal::user(text)));
        }
        for text in ["alice", "*", "CN=alice,O=example", "system:serviceaccount:a:b"] {
            assert_eq!(Principal::parse_for_new_acl(text), Ok(Principal::user(text)));
        }
    }
}
