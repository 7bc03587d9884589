//! Maps client addresses that the ACLs treat alike to one address, so that a user's HTTP reads from
//! all of them can share one Kafka client.

use purlin_security::access::{EnforcedRules, Operation, Policy, Resource, Rules, Session};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::LazyLock;

/// A policy that always enforces ACLs. It is used instead of this node's policy, because the
/// partition's leader may enforce ACLs when this node does not, or have other super users.
static STRICT_POLICY: LazyLock<Policy> = LazyLock::new(|| {
    Policy::from_settings(|name| (name == "authorizer.class.name").then_some("standard"))
});

/// `address` without its last `bits`.
fn network(address: IpAddr, bits: u32) -> IpAddr {
    match address {
        IpAddr::V4(v4) => Ipv4Addr::from_bits(v4.to_bits() & u32::MAX.unbounded_shl(bits)).into(),
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() & u128::MAX.unbounded_shl(bits)).into(),
    }
}

/// Returns `caller` with the low bits of its address cleared. It tries the widest network first,
/// and takes the first address that gets the same ACL decisions as `caller` on reading and
/// describing `topic`.
pub(crate) fn representative(rules: &Rules, caller: &Session, topic: &str) -> Session {
    let decisions = |session: &Session| {
        // The decisions are made both with and without the ACLs for groups of users, because nodes
        // may differ in whether they apply those.
        [false, rules.acls().has_groups()].map(|applies_groups| {
            let enforced = EnforcedRules { rules, applies_groups };
            [Operation::Read, Operation::Describe].map(|operation| {
                STRICT_POLICY.decide(enforced, session, operation, Resource::topic(topic))
            })
        })
    };
    let caller_decisions = decisions(caller);
    let width = if caller.address.is_ipv4() { 32 } else { 128 };
    let networks = (1..=width).rev().step_by(4).map(|bits| network(caller.address, bits));
    let mut candidates = networks.map(|address| Session { address, ..caller.clone() });
    candidates
        .find(|candidate| decisions(candidate) == caller_decisions)
        .unwrap_or_else(|| caller.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_security::access::{
        Acl, Change, PatternType, Permission, Principal, ResourceType, TokenGroups,
    };

    #[test]
    fn addresses_share_a_client_unless_an_acl_tells_them_apart() {
        let mut rules = Rules::default();
        for (principal, host, permission) in [
            ("User:*", "10.1.0.0/16", Permission::Allow),
            ("User:*", "10.1.2.3", Permission::Deny),
            ("Group:g", "10.3.0.0/16", Permission::Allow),
        ] {
            rules.apply(Change::AddAcl(Acl {
                resource_type: ResourceType::Topic,
                pattern_type: PatternType::Literal,
                name: "t".to_owned(),
                principal: principal.to_owned(),
                host: host.to_owned(),
                operation: Operation::Read,
                permission,
            }));
        }
        let addresses = ["10.1.2.4", "10.1.9.9", "10.1.2.3", "10.2.0.1", "fd00::1", "10.3.0.1"];
        let shared = addresses.map(|address| {
            let caller = Session {
                principal: Principal::anonymous(),
                address: address.parse().expect("an address"),
                listener: "http".into(),
                groups: TokenGroups::new(["g"], false),
            };
            representative(&rules, &caller, "t").address.to_string()
        });
        assert_eq!(shared, ["10.1.0.0", "10.1.0.0", "10.1.2.3", "0.0.0.0", "::", "10.3.0.0"]);
    }
}
