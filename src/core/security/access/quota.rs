//! Quotas and the entities that have them (KIP-13, KIP-55, KIP-124, KIP-546, KIP-599, KIP-612).
//!
//! The order of variants and fields is part of the stored format, and must not change.

use super::check_name;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// What a quota limits, per node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum QuotaKind {
    /// Bytes of Produce requests per second.
    Produce,
    /// Bytes of fetched records per second.
    Fetch,
    /// Time in request handlers, in percent of one thread.
    Request,
    /// Partitions created or deleted per second.
    Mutation,
    /// New connections per second.
    Connection,
}

impl QuotaKind {
    const ALL: [Self; 5] =
        [Self::Produce, Self::Fetch, Self::Request, Self::Mutation, Self::Connection];

    /// Kafka's name.
    pub const fn key(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::Mutation => "controller_mutation_rate",
            Self::Connection => "connection_creation_rate",
        }
    }

    pub fn from_key(key: &str) -> Result<Self, String> {
        Self::ALL.into_iter().find(|kind| kind.key() == key).ok_or_else(|| {
            format!("unknown quota {key:?}; use one of {}", Self::ALL.map(Self::key).join(", "))
        })
    }

    /// Checks that `value` is valid for this kind of quota, and converts it to a `Rate`.
    pub fn rate(self, value: f64) -> Result<Rate, String> {
        let key = self.key();
        if !value.is_finite() || value <= 0.0 {
            return Err(format!("{key} must be greater than 0; remove the quota to lift it"));
        }
        if value.fract() != 0.0 && !matches!(self, Self::Request | Self::Mutation) {
            return Err(format!("{key} must be a whole number"));
        }
        Ok(Rate(value.to_bits()))
    }
}

/// The value of a quota: a positive `f64`, kept as bits so that states can be compared and hashed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rate(u64);

impl Rate {
    pub fn get(self) -> f64 {
        f64::from_bits(self.0)
    }
}

impl fmt::Debug for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}

/// The type of one part of an `Entity`, the holder of a quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EntityType {
    User,
    ClientId,
    Ip,
}

impl EntityType {
    pub const ALL: [Self; 3] = [Self::User, Self::ClientId, Self::Ip];

    pub const fn key(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::ClientId => "client-id",
            Self::Ip => "ip",
        }
    }

    pub fn from_key(key: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|kind| kind.key() == key);
        found.ok_or_else(|| format!("unknown entity type {key:?}; use user, client-id or ip"))
    }

    /// Checks a name, and converts an IP address to its canonical form. `None` is the default
    /// entity.
    pub fn name(self, name: Option<&str>) -> Result<EntityName, String> {
        let Some(name) = name else { return Ok(EntityName::Default) };
        check_name("entity name", name)?;
        if self != Self::Ip {
            return Ok(EntityName::Named(name.into()));
        }
        name.parse()
            .map(EntityName::of_address)
            .map_err(|_| format!("{name:?} is not an IP address"))
    }
}

/// The user name, client id or address in one part of an entity, or the default for that part.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum EntityName {
    /// Everyone without a quota of their own. Each gets a separate budget.
    Default,
    Named(Arc<str>),
}

impl EntityName {
    pub(super) fn of_address(address: IpAddr) -> Self {
        Self::Named(address.to_canonical().to_string().into())
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        match self {
            Self::Default => None,
            Self::Named(name) => Some(name),
        }
    }
}

/// The holder of a quota: a user, a client id, both, or an address.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Entity {
    pub(super) user: Option<EntityName>,
    pub(super) client_id: Option<EntityName>,
    pub(super) ip: Option<EntityName>,
}

impl Entity {
    /// Reads entity types and names as the quota APIs carry them.
    pub fn from_parts<'k, 'n>(
        parts: impl IntoIterator<Item = (&'k str, Option<&'n str>)>,
    ) -> Result<Self, String> {
        let mut names = BTreeMap::new();
        for (key, name) in parts {
            let kind = EntityType::from_key(key)?;
            if names.insert(kind, kind.name(name)?).is_some() {
                return Err(format!("entity type {key} is given twice"));
            }
        }
        if names.is_empty() || (names.len() > 1 && names.contains_key(&EntityType::Ip)) {
            return Err("a quota is for a user, a client id, both, or an IP address".to_owned());
        }
        let [user, client_id, ip] = EntityType::ALL.map(|kind| names.remove(&kind));
        Ok(Self { user, client_id, ip })
    }

    pub fn part(&self, kind: EntityType) -> Option<&EntityName> {
        match kind {
            EntityType::User => self.user.as_ref(),
            EntityType::ClientId => self.client_id.as_ref(),
            EntityType::Ip => self.ip.as_ref(),
        }
    }

    /// The inverse of [`Self::from_parts`].
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, Option<&str>)> {
        EntityType::ALL.into_iter().filter_map(|kind| Some((kind.key(), self.part(kind)?.as_str())))
    }

    /// Checks that this entity can have such a quota.
    pub fn check(&self, kind: QuotaKind) -> Result<(), String> {
        match (self.ip.is_some(), kind == QuotaKind::Connection) {
            (true, false) => Err(format!("{} is for users and client ids", kind.key())),
            (false, true) => Err(format!("{} is for IP addresses", kind.key())),
            _ => Ok(()),
        }
    }
}

/// Safe for logs and terminals: names are quoted and escaped.
impl fmt::Display for Entity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = |(key, name): (&str, Option<&str>)| match name {
            Some(name) => format!("{key} {name:?}"),
            None => format!("default {key}"),
        };
        f.pad(&self.parts().map(part).collect::<Vec<_>>().join(", "))
    }
}

/// One stored quota.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    pub entity: Entity,
    pub kind: QuotaKind,
    pub rate: Rate,
}

/// The quota that applies to one client.
#[derive(Debug, Clone, PartialEq)]
pub struct Limit {
    pub kind: QuotaKind,
    pub rate: f64,
    /// The entity that is metered, with the client's own names in place of defaults. Clients with
    /// the same owner share a budget.
    pub(super) owner: Entity,
}
