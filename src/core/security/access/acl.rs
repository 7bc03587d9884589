//! ACLs, the resources that they protect, and filters that select them (KIP-11, KIP-140, KIP-290).
//!
//! The order of variants and fields is the stored format. Discriminants are Kafka's wire numbers.

use super::check_name;
use ipnet::IpNet;
use purlin_base::types::TopicName;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// The wildcard. As a literal pattern it matches every name, and as a host every address.
pub const WILDCARD: &str = "*";
/// The name of the only cluster resource.
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// Defines an enum whose discriminants are Kafka's wire numbers, with its parsing and printing.
macro_rules! wire_enum {
    ($(#[$meta:meta])* $name:ident, $what:literal { $($variant:ident = $code:literal,)* }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum $name {
            $($variant = $code,)*
        }

        impl $name {
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            pub fn from_wire(code: i8) -> Result<Self, String> {
                let variant = Self::ALL.iter().copied().find(|known| *known as i8 == code);
                variant.ok_or_else(|| format!("{code} is not a specific {}", $what))
            }

            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => stringify!($variant),)*
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.name())
            }
        }

        /// Ignores case, `-` and `_`.
        impl FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                let text = text.replace(['-', '_'], "");
                let mut all = Self::ALL.iter().copied();
                all.find(|known| known.name().eq_ignore_ascii_case(&text)).ok_or_else(|| {
                    format!("unknown {}; use one of {}", $what, [$(stringify!($variant)),*].join(", "))
                })
            }
        }
    };
}

wire_enum! {
    /// Purlin has no delegation tokens or user resources, but stores their ACLs for Kafka's tools.
    /// Subjects, of the schema registry, are its own addition.
    ResourceType, "resource type" {
        Topic = 2,
        Group = 3,
        Cluster = 4,
        TransactionalId = 5,
        DelegationToken = 6,
        User = 7,
        Subject = 100,
    }
}

wire_enum! {
    /// How an ACL's name selects resources.
    PatternType, "pattern type" {
        Literal = 3,
        Prefixed = 4,
    }
}

wire_enum! {
    /// What is done to a resource. `All` occurs only in ACLs.
    Operation, "operation" {
        All = 2,
        Read = 3,
        Write = 4,
        Create = 5,
        Delete = 6,
        Alter = 7,
        Describe = 8,
        ClusterAction = 9,
        DescribeConfigs = 10,
        AlterConfigs = 11,
        IdempotentWrite = 12,
        CreateTokens = 13,
        DescribeTokens = 14,
        TwoPhaseCommit = 15,
    }
}

wire_enum! {
    /// The effect of an ACL.
    Permission, "permission" {
        Deny = 2,
        Allow = 3,
    }
}

/// The object of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Resource<'a> {
    pub kind: ResourceType,
    pub name: &'a str,
}

impl<'a> Resource<'a> {
    pub const CLUSTER: Self = Self { kind: ResourceType::Cluster, name: CLUSTER_NAME };

    pub fn topic(name: &'a str) -> Self {
        Self { kind: ResourceType::Topic, name }
    }

    pub fn group(name: &'a str) -> Self {
        Self { kind: ResourceType::Group, name }
    }

    pub fn subject(name: &'a str) -> Self {
        Self { kind: ResourceType::Subject, name }
    }

    pub fn transactional_id(name: &'a str) -> Self {
        Self { kind: ResourceType::TransactionalId, name }
    }
}

/// Allows or denies one principal one operation, on the resources that a pattern selects.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Acl {
    pub resource_type: ResourceType,
    pub pattern_type: PatternType,
    pub name: String,
    /// `User:NAME`, `User:*` for everyone, or `Group:NAME`.
    pub principal: String,
    /// An address, a CIDR range, or `*`.
    pub host: String,
    pub operation: Operation,
    pub permission: Permission,
}

impl Acl {
    /// Builds an ACL from the fields and wire numbers of a Kafka request.
    pub fn from_wire(
        (resource_type, pattern_type, name): (i8, i8, &str),
        (principal, host, operation, permission): (&str, &str, i8, i8),
    ) -> Result<Self, String> {
        Ok(Self {
            resource_type: ResourceType::from_wire(resource_type)?,
            pattern_type: PatternType::from_wire(pattern_type)?,
            name: name.to_owned(),
            principal: principal.to_owned(),
            host: host.to_owned(),
            operation: Operation::from_wire(operation)?,
            permission: Permission::from_wire(permission)?,
        })
    }

    /// Rejects an ACL that could never match a request, because such a Deny would silently protect
    /// nothing.
    pub fn check(&self) -> Result<(), String> {
        check_name("resource name", &self.name)?;
        check_name("principal", &self.principal)?;
        if self.resource_type == ResourceType::Cluster && !self.selects(CLUSTER_NAME) {
            return Err(format!("the cluster resource is named {CLUSTER_NAME}"));
        }
        let parts = self.principal.split_once(':');
        if parts.is_none_or(|(kind, name)| kind.is_empty() || name.is_empty()) {
            return Err(format!("principal {:?} is not of the form User:NAME", self.principal));
        }
        check_name("host", &self.host)?;
        match Hosts::parse(&self.host) {
            Hosts::None => Err(format!(
                "host {:?} is not an IP address, a CIDR range or *; names are not resolved",
                self.host
            )),
            _ => Ok(()),
        }
    }

    /// Rejects an ACL that would have no effect, although Kafka's API accepts it. For example, no
    /// request needs `Write` on a group.
    pub fn check_effect(&self) -> Result<(), String> {
        use Operation as O;
        if self.pattern_type == PatternType::Prefixed && self.name.ends_with(WILDCARD) {
            return Err("a prefix needs no *; for all names, use '*' without --prefix".to_owned());
        }
        if self.resource_type == ResourceType::Topic {
            check_topic_pattern(&self.name)?;
        }
        self.group().map_or(Ok(()), super::check_group_name)?;
        let relevant_operations: &[Operation] = match self.resource_type {
            ResourceType::Topic => &[O::Read, O::Write, O::Create, O::Delete, O::Alter],
            ResourceType::Group => &[O::Read, O::Delete],
            ResourceType::Subject => &[O::Read, O::Write, O::Delete],
            ResourceType::Cluster => {
                &[O::Create, O::Delete, O::Alter, O::ClusterAction, O::IdempotentWrite]
            }
            _ => &[O::Write],
        };
        let has_configs = self.resource_type != ResourceType::TransactionalId;
        let is_relevant = relevant_operations.contains(&self.operation)
            || matches!(self.operation, O::All | O::Describe)
            || (has_configs && matches!(self.operation, O::DescribeConfigs | O::AlterConfigs));
        match is_relevant {
            true => Ok(()),
            false => {
                Err(format!("no request needs {} on a {}", self.operation, self.resource_type))
            }
        }
    }

    /// The name of the user group, if the principal is `Group:NAME`.
    pub fn group(&self) -> Option<&str> {
        self.principal.strip_prefix(super::GROUP_PREFIX)
    }

    /// Whether the pattern selects a resource of this name.
    pub(super) fn selects(&self, name: &str) -> bool {
        match self.pattern_type {
            PatternType::Literal => self.name == name || self.name == WILDCARD,
            PatternType::Prefixed => name.starts_with(&self.name),
        }
    }

    /// Whether the ACL applies to this operation. An Allow implies the matching Describe; a Deny
    /// does not.
    pub(super) fn covers(&self, operation: Operation) -> bool {
        use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        let implies = matches!(
            (self.operation, operation),
            (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
        );
        [All, operation].contains(&self.operation)
            || (implies && self.permission == Permission::Allow)
    }
}

/// Checks that the name in a topic's ACL can select a topic. It must be a topic name, a prefix of
/// one, or `*`.
pub fn check_topic_pattern(name: &str) -> Result<(), String> {
    match name {
        // `.` and `..` are valid prefixes, although they are not valid topic names.
        WILDCARD | "." | ".." => Ok(()),
        _ if name.contains(WILDCARD) => {
            Err("* stands alone, for all topics; for a prefix, use --prefix".to_owned())
        }
        _ => TopicName::new(name).map(drop).map_err(|error| error.to_string()),
    }
}

/// Safe for logs and terminals: names are quoted and escaped.
impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { resource_type, name, principal, host, operation, permission, .. } = self;
        let prefix = if self.pattern_type == PatternType::Prefixed { "prefix " } else { "" };
        let host = host.escape_debug();
        write!(f, "{permission} {principal:?} {operation} on {resource_type} {prefix}{name:?}")?;
        write!(f, " from host {host}")
    }
}

/// The addresses that an ACL's host stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Hosts {
    All,
    Range(IpNet),
    /// The host could not be parsed, so it matches no address.
    None,
}

impl Hosts {
    pub(super) fn parse(host: &str) -> Self {
        let single_address =
            || host.parse::<IpAddr>().map(|address| address.to_canonical().into()).ok();
        match host {
            WILDCARD => Self::All,
            _ => host.parse().ok().or_else(single_address).map_or(Self::None, Self::Range),
        }
    }

    pub(super) fn contains(self, address: IpAddr) -> bool {
        match self {
            Self::All => true,
            Self::Range(range) => range.contains(&address.to_canonical()),
            Self::None => false,
        }
    }
}

/// How a filter compares names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum NameMatch {
    /// The same name, with either pattern type.
    #[default]
    Any,
    /// Every pattern that selects a resource of this name.
    Selecting,
    /// The same name, with this pattern type.
    Exact(PatternType),
}

/// Selects ACLs to list or delete. `None` matches everything.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AclFilter {
    pub resource_type: Option<ResourceType>,
    pub name: Option<String>,
    pub name_match: NameMatch,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<Operation>,
    pub permission: Option<Permission>,
}

impl AclFilter {
    pub fn matches(&self, acl: &Acl) -> bool {
        fn equals_if_set<T: PartialEq>(wanted: Option<&T>, value: &T) -> bool {
            wanted.is_none_or(|wanted| wanted == value)
        }
        let name = self.name.as_ref();
        let name_matches = match self.name_match {
            NameMatch::Any => equals_if_set(name, &acl.name),
            NameMatch::Selecting => name.is_none_or(|name| acl.selects(name)),
            NameMatch::Exact(kind) => kind == acl.pattern_type && equals_if_set(name, &acl.name),
        };
        name_matches
            && equals_if_set(self.resource_type.as_ref(), &acl.resource_type)
            && equals_if_set(self.principal.as_ref(), &acl.principal)
            && equals_if_set(self.host.as_ref(), &acl.host)
            && equals_if_set(self.operation.as_ref(), &acl.operation)
            && equals_if_set(self.permission.as_ref(), &acl.permission)
    }
}

impl From<Acl> for AclFilter {
    fn from(acl: Acl) -> Self {
        Self {
            resource_type: Some(acl.resource_type),
            name: Some(acl.name),
            name_match: NameMatch::Exact(acl.pattern_type),
            principal: Some(acl.principal),
            host: Some(acl.host),
            operation: Some(acl.operation),
            permission: Some(acl.permission),
        }
    }
}
