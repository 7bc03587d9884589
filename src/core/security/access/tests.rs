//! Decisions, the index, quota precedence and metering.

use super::Operation::{All, AlterConfigs, Describe, DescribeConfigs, Read, Write};
use super::Permission::{Allow, Deny};
use super::*;
use crate::access::meters::METERS_MAX;
use proptest::prelude::*;
use std::time::{Duration, Instant};

/// An ACL on topics. A name that ends in `+` is a prefix.
fn acl(permission: Permission, user: &str, operation: Operation, name: &str) -> Acl {
    let prefix = name.strip_suffix('+');
    Acl {
        resource_type: ResourceType::Topic,
        pattern_type: if prefix.is_some() { PatternType::Prefixed } else { PatternType::Literal },
        name: prefix.unwrap_or(name).to_owned(),
        principal: format!("User:{user}"),
        host: WILDCARD.to_owned(),
        operation,
        permission,
    }
}

fn rules(acls: impl IntoIterator<Item = Acl>) -> Rules {
    let mut rules = Rules::default();
    acls.into_iter().for_each(|acl| rules.apply(Change::AddAcl(acl)));
    rules
}

fn policy(allows_without_acls: &'static str) -> Policy {
    Policy::from_settings(|name| match name {
        "authorizer.class.name" => Some("standard"),
        "super.users" => Some("User:root; User:CN=a,O=b"),
        _ => Some(allows_without_acls),
    })
}

fn session(user: &str, address: &str) -> Session {
    let address = address.parse().expect("an address");
    Session::new(Principal::user(user), address, "TEST".into())
}

fn enforced(rules: &Rules) -> EnforcedRules<'_> {
    EnforcedRules { rules, applies_groups: true }
}

fn allows(rules: &Rules, user: &str, operation: Operation, topic: &str) -> bool {
    policy("false").allows(
        enforced(rules),
        &session(user, "10.0.0.1"),
        operation,
        Resource::topic(topic),
    )
}

#[test]
fn a_super_user_beats_a_deny_and_a_deny_beats_an_allow() {
    let rules = rules([acl(Allow, "a", All, "logs"), acl(Deny, "*", Write, "lo+")]);
    assert!(allows(&rules, "a", Read, "logs"));
    assert!(!allows(&rules, "a", Write, "logs"));
    assert!(allows(&rules, "root", Write, "logs") && allows(&rules, "CN=a,O=b", Write, "logs"));
    assert!(!allows(&rules, "b", Read, "logs") && !allows(&rules, "a", Read, "logs2"));
}

fn group_acl(permission: Permission, group: &str, operation: Operation, name: &str) -> Acl {
    Acl { principal: format!("Group:{group}"), ..acl(permission, "", operation, name) }
}

fn membership(user: &str, group: &str) -> Membership {
    Membership { user: user.to_owned(), group: group.to_owned() }
}

#[test]
fn a_deny_for_any_of_a_callers_principals_wins() {
    let mut rules = rules([
        group_acl(Allow, "devs", All, "lo+"),
        group_acl(Deny, "interns", Write, "logs"),
        acl(Deny, "b", Read, "logs"),
        acl(Allow, "c", Write, "logs"),
    ]);
    rules.apply(Change::AddMembership(membership("a", "devs")));
    rules.apply(Change::AddMembership(membership("c", "interns")));
    let may = |user, groups: &[&str], operation| {
        let groups = TokenGroups::new(groups.iter().copied(), false);
        let session = Session { groups, ..session(user, "::1") };
        policy("false").allows(enforced(&rules), &session, operation, Resource::topic("logs"))
    };
    assert!(may("a", &[], Write) && !may("a", &["interns"], Write));
    assert!(may("b", &["devs"], Write) && !may("b", &["devs"], Read));
    assert!(!may("c", &[], Write) && !may("c", &["devs"], Write) && may("c", &["devs"], Read));
    assert!(!may("devs", &[], Read) && !may("Group:devs", &[], Read) && !may("d", &["dev"], Read));
    assert!(may("root", &["interns"], Write));
    let member = session("a", "::1");
    assert!(policy("false").allows_any(enforced(&rules), &member, Write, ResourceType::Topic));
}

#[test]
fn without_the_setting_an_acl_for_a_group_matches_nobody() {
    let mut rules = rules([
        group_acl(Allow, "devs", Read, "t"),
        group_acl(Deny, "devs", Write, "t"),
        acl(Allow, "a", Write, "t"),
    ]);
    let mut revisions = vec![enforced(&rules).revision()];
    rules.apply(Change::AddMembership(membership("a", "devs")));
    let session = Session { groups: TokenGroups::new(["devs"], true), ..session("a", "::1") };
    for applies_groups in [false, true] {
        let enforced = EnforcedRules { rules: &rules, applies_groups };
        let may = |what| policy("true").allows(enforced, &session, what, Resource::topic("t"));
        assert_eq!([may(Read), may(Write)], [applies_groups, !applies_groups]);
        assert!(!revisions.contains(&enforced.revision()));
        revisions.push(enforced.revision());
    }
}

#[test]
fn a_token_that_omits_groups_gets_each_deny_and_no_further_allow() {
    let rules = rules([
        acl(Allow, "a", All, "a+"),
        group_acl(Deny, "interns", Read, "a-payroll"),
        group_acl(Allow, "devs", Read, "logs"),
        group_acl(Allow, "ops", Read, "alerts"),
    ]);
    for is_incomplete in [false, true] {
        let groups = TokenGroups::new(["ops"], is_incomplete);
        let session = Session { groups, ..session("a", "::1") };
        let reads =
            |name| policy("false").allows(enforced(&rules), &session, Read, Resource::topic(name));
        assert!(reads("a-open") && reads("alerts") && !reads("logs"));
        assert_eq!(reads("a-payroll"), !is_incomplete);
    }
}

#[test]
fn an_allow_implies_describe_and_a_deny_does_not() {
    let rules = rules([
        acl(Allow, "a", Read, "*"),
        acl(Deny, "a", Write, "*"),
        acl(Allow, "b", AlterConfigs, "*"),
    ]);
    assert!(allows(&rules, "a", Describe, "t") && !allows(&rules, "a", DescribeConfigs, "t"));
    assert!(allows(&rules, "b", DescribeConfigs, "t") && !allows(&rules, "b", Describe, "t"));
}

#[test]
fn everyone_is_allowed_only_where_nobody_has_an_acl() {
    let rules = rules([acl(Allow, "a", Read, "private-+")]);
    let allows = |topic| {
        policy("true").allows(enforced(&rules), &session("b", "::1"), Write, Resource::topic(topic))
    };
    assert!(allows("public") && !allows("private-1"));
}

#[test]
fn hosts_are_addresses_or_ranges() {
    let cases = [
        ("10.1.0.0/16", "10.1.2.3", true),
        ("10.1.0.0/16", "::ffff:10.1.2.3", true),
        ("10.1.0.0/16", "10.2.0.1", false),
        ("0:0:0:0:0:0:0:1", "::1", true),
        ("fd00::/8", "fe80::1", false),
    ];
    for (host, address, expected) in cases {
        let rules = rules([Acl { host: host.to_owned(), ..acl(Allow, "a", Read, "t") }]);
        let allowed = policy("false").allows(
            enforced(&rules),
            &session("a", address),
            Read,
            Resource::topic("t"),
        );
        assert_eq!(allowed, expected, "{host} and {address}");
    }
    for host in ["example.com", "10.0.0.0/33", ""] {
        assert!(Acl { host: host.to_owned(), ..acl(Deny, "a", Read, "t") }.check().is_err());
    }
}

#[test]
fn write_on_some_topic_needs_an_allow_that_no_deny_covers() {
    let any = |acls: &[Acl]| {
        let rules = rules(acls.to_vec());
        let session = session("a", "::1");
        policy("false").allows_any(enforced(&rules), &session, Write, ResourceType::Topic)
    };
    assert!(!any(&[]) && !any(&[acl(Allow, "a", Read, "*"), acl(Allow, "b", Write, "*")]));
    assert!(any(&[acl(Allow, "a", Write, "ab+"), acl(Deny, "a", Write, "ab")]));
    assert!(!any(&[acl(Allow, "a", Write, "ab+"), acl(Deny, "a", Write, "a+")]));
    assert!(!any(&[acl(Allow, "a", Write, "t"), acl(Deny, "*", All, "*")]));
}

fn any_acl() -> impl Strategy<Value = Acl> {
    let operation = prop::sample::select(vec![All, Read, Write, Describe]);
    (any::<bool>(), "[ab*]", operation, r"\*|[aäö]{1,4}\+?").prop_map(|(allows, user, op, name)| {
        acl(if allows { Allow } else { Deny }, &user, op, &name)
    })
}

proptest! {
    #![proptest_config(purlin_base::testing::seed::proptest!(256))]

    #[test]
    fn the_index_decides_as_a_scan_does(
        added in prop::collection::vec(any_acl(), 0..30),
        removed in 0..10_usize,
        topic in "[aäö]{0,5}",
    ) {
        let (removed, rest) = added.split_at(removed.min(added.len()));
        let mut indexed = rules(added.clone());
        removed.iter().for_each(|acl| indexed.apply(Change::RemoveAcl(acl.clone())));
        let kept: Vec<Acl> = rest.iter().filter(|acl| !removed.contains(acl)).cloned().collect();
        prop_assert_eq!(&indexed, &rules(kept.iter().rev().cloned()));
        prop_assert!(indexed.acls().iter().is_sorted());
        for operation in [Read, Describe] {
            let has = |permission| kept.iter().any(|acl| {
                acl.permission == permission
                    && acl.principal != "User:b"
                    && acl.selects(&topic)
                    && acl.covers(operation)
            });
            prop_assert_eq!(allows(&indexed, "a", operation, &topic), has(Allow) && !has(Deny));
        }
    }

    #[test]
    fn a_diff_turns_one_state_into_the_other(
        before in prop::collection::vec(any_acl(), 0..20),
        after in prop::collection::vec(any_acl(), 0..20),
    ) {
        let before = rules(before);
let after = rules(after);
        let mut patched = before.clone();
        before.diff(&after, |old, new| {
            old.iter().map(Change::removal).chain(new).for_each(|change| patched.apply(change));
        });
        prop_assert_eq!(patched, after);
    }
}

fn set_quota(rules: &mut Rules, parts: &[(&str, Option<&str>)], rate: f64) {
    let entity = Entity::from_parts(parts.to_vec()).expect("valid");
    let kind = QuotaKind::Produce;
    rules.apply(Change::SetQuota(Quota { entity, kind, rate: kind.rate(rate).expect("valid") }));
}

#[test]
fn the_most_specific_quota_applies() {
    let user = ("user", Some("u"));
    let any_user = ("user", None);
    let client = ("client-id", Some("c"));
    let any_client = ("client-id", None);
    let rising: [&[_]; 8] = [
        &[any_client],
        &[client],
        &[any_user],
        &[any_user, any_client],
        &[any_user, client],
        &[user],
        &[user, any_client],
        &[user, client],
    ];
    let mut rules = Rules::default();
    for (rate, parts) in (1..).map(f64::from).zip(rising) {
        set_quota(&mut rules, parts, rate);
        let limit = rules.client_limit(QuotaKind::Produce, "u", "c").expect("a quota");
        assert_eq!(limit.rate, rate, "{parts:?}");
        assert_eq!(limit.owner.parts().count(), parts.len());
    }
    assert_eq!(rules.client_limit(QuotaKind::Fetch, "u", "c"), None);
}

/// A default user quota of 1,000 bytes per second.
fn limit(user: &str, client_id: &str) -> Limit {
    let mut rules = Rules::default();
    set_quota(&mut rules, &[("user", None)], 1000.0);
    rules.client_limit(QuotaKind::Produce, user, client_id).expect("a quota")
}

#[test]
fn a_client_that_waits_out_its_delays_gets_its_rate() {
    let meters = Meters::default();
    let start = Instant::now();
    let mut now = start;
    for client in 0..200 {
        now += meters.charge(&limit("u", &client.to_string()), 500.0, now);
    }
    assert_eq!((now - start).as_secs_f64().round(), 99.0, "100 s less the burst");
    assert_eq!(meters.charge(&limit("other", "0"), 1000.0, now), Duration::ZERO);
}

#[test]
fn a_client_within_its_rate_saves_up_for_bursts_of_ten_seconds() {
    let meters = Meters::default();
    let start = Instant::now();
    let limit = limit("u", "c");
    let charge = |at_s, bytes| meters.charge(&limit, bytes, start + Duration::from_secs(at_s));
    assert!(charge(0, 100.0).is_zero());
    assert!((1..=5).all(|period| charge(10 * period, 9000.0).is_zero()));
    assert_eq!(charge(3600, 12_000.0), Duration::from_secs(2));
}

#[test]
fn owners_beyond_the_bound_share_a_budget() {
    let meters = Meters::default();
    let now = Instant::now();
    let first = limit("u", "c");
    let of = |user: usize| {
        let user = Some(EntityName::Named(user.to_string().into()));
        Limit { owner: Entity { user, ..Entity::default() }, ..first.clone() }
    };
    assert!((0..=METERS_MAX).all(|user| meters.charge(&of(user), 1000.0, now).is_zero()));
    assert_eq!(meters.charge(&first, 1000.0, now), Duration::from_secs(1));
    assert!(meters.charge(&first, 1000.0, now + Duration::from_secs(5)).is_zero());
}

#[test]
fn a_credential_matches_rfc_7677() {
    use base64::Engine as _;
    let base64 = base64::engine::general_purpose::STANDARD;
    let mechanism = ScramMechanism::Sha256;
    let salt = base64.decode("W22ZaJ0SNY7soEsUEjb6gQ==");
    let salt = salt.expect("base64");
    let salted = mechanism.salted_password(b"pencil", &salt, 4096);
    let stored = ScramCredential::from_salted_password(mechanism, &salted, salt, 4096);
    assert_eq!(base64.encode(&stored.stored_key), "WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=");
    assert_eq!(base64.encode(&stored.server_key), "wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU=");
    assert_eq!(ScramCredential::import(mechanism, 4096, &stored.export()).as_ref(), Some(&stored));
    assert_eq!(format!("{stored:?}"), "ScramCredential { iterations: 4096, .. }");
}

#[test]
fn a_user_is_kept_until_its_last_credential_is_removed() {
    let set = |mechanism, password| Change::SetCredential {
        user: "bob".to_owned(),
        mechanism,
        credential: ScramCredential::generate(mechanism, password),
    };
    let [first, second] = ScramMechanism::ALL.map(|mechanism| set(mechanism, "old"));
    let mut rules = Rules::default();
    rules.apply(first.clone());
    let at_login = rules.clone();
    let is_kept = |rules: &Rules| rules.user_exists_since("bob", &at_login);

    for change in [set(ScramMechanism::Sha256, "new"), second.clone(), first.removal()] {
        rules.apply(change);
        assert!(is_kept(&rules) && rules.has_no_deleted_users_since(&at_login));
    }
    rules.apply(second.removal());
    assert!(!is_kept(&rules) && !rules.has_no_deleted_users_since(&at_login));
    rules.apply(first.clone());
    assert!(!is_kept(&rules), "it is another user of that name");
    assert_eq!(rules, at_login);
}

#[test]
fn a_snapshot_keeps_only_the_users_who_still_have_one_of_their_credentials() {
    let set = |user: &str| Change::SetCredential {
        user: user.to_owned(),
        mechanism: ScramMechanism::Sha256,
        credential: ScramCredential::generate(ScramMechanism::Sha256, "same"),
    };
    let mut rules = Rules::default();
    ["ann", "bob", "cy"].into_iter().for_each(|user| rules.apply(set(user)));
    let at_login = rules.clone();
    let [new_password, unchanged] = ["ann", "bob"].map(set);
    [new_password.clone(), unchanged.clone()].into_iter().for_each(|change| rules.apply(change));
    let load = |earlier: &Rules, items: &[Change]| {
        let mut loaded = Rules::default();
        items.iter().for_each(|item| loaded.apply(item.clone()));
        loaded.carry_over_accounts(earlier);
        loaded
    };

    let loaded = load(&rules, &[new_password.clone(), set("bob"), set("di")]);
    let kept = ["ann", "bob", "cy", "di"].map(|user| loaded.user_exists_since(user, &at_login));
    assert_eq!(kept, [true, false, false, false]);
    assert!(!loaded.has_no_deleted_users_since(&rules) && loaded.user_exists_since("bob", &loaded));

    let before = load(&Rules::default(), std::slice::from_ref(&unchanged));
    assert!(load(&before, &[unchanged, new_password]).has_no_deleted_users_since(&before));
}
