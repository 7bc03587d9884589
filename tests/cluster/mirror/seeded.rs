//! Changes, denies, deletes and pre-creates every kind of item on either side, in a seeded order. An
//! administrator's listings of both clusters, which share no code with the mirror's list, judge its verdicts.

use super::gaps::{AUTHORIZER, REGISTRY};
use super::{SMALL, node};
use crate::common::mirror::Pair;
use crate::common::{Node, scratch};
use serde_json::Value;
use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

const PRELUDE: &str = r#"
    a() { purlin "$@" -b $A --command-config $D/admin.properties; }
    deny() { a acl add -u copier --deny --operation "$@"; }
    allow() { a acl remove -u copier --deny --operation "$@"; }
    seek() { $1 group seek $2 -t t --to "${@:3}"; }
    # In a context, so that the target's own ids collide with no others.
    plain() { echo "{\"type\":\"array\",\"items\":\"$3\"}" | $1 schema register :.c:$2 - --type avro; }
    grant() { $1 acl $2 -u $3 -t t --operation read; }
"#;

/// These denials would hide the other changes. They come first, while the clusters are cheap to compare.
const DENIALS: &str = r#"
    echo long-password | a user create copier --password-file - --client-file login
    a acl add -u copier --operation all --cluster -t '*' -g '*' --subject '*'
    T=denied; a topic create $T -p 1; put a unread; deny read -t $T; deny all --cluster
    mirror --from-config login --without-schemas; fails 'nothing was promoted' m promote; refusal=$said
    for kind in users acls quotas settings; do says "\b$kind: " echo "$refusal"; done
    allow all --cluster
    fails 'denied-0|topic:denied' m verify &
    fails 'denied-0|topic:denied' m promote; wait $!
    m delete; b topic delete $T; a topic delete $T"#;

const SET_UP: &str = r#"
    a topic create t t{1..4} -p 1; put a {0..9}
    for n in 1 2 3 4 5; do seek a g$n 3; register a s$n f$n; done; register b s1 f1
    for n in 1 2 3; do seek a q$n 3 --share; done; for n in 1 2; do add_user a u$n; grant a add u$n; done
    plain b first int; plain b taken long
    for side in a b; do for n in 4 5 6; do $side quota set -u u$n producer_byte_rate=5000; done; done
    seek a idle 3; a group alter q1 -c share.delivery.count.limit=3
    m create --from $A --from-config login; m verify; seek b idle 8"#;

/// A script, the gap that it opens, and what closes that. Without a gap, the mirror has to follow by itself.
const CHANGES: &[(&str, &str, &str)] = &[
    ("a topic create new; T=new put a x", "", ""),
    ("a topic alter t1 -p 2 -c retention.ms=999000000", "", ""),
    ("b topic delete t2", "", ""),
    ("m failover -t t3; a topic delete t3", "", ""),
    ("b topic create taken; a topic create taken", "topic:taken", "b topic delete taken"),
    ("deny all -t secret; a topic create secret", "topic:secret", "allow all -t secret"),
    (
        "deny describeconfigs -t t4; a topic alter t4 -c retention.ms=999000000",
        "topic-config:t4",
        "allow describeconfigs -t t4",
    ),
    ("seek a g1 1; seek a new 9", "", ""),
    ("b group delete g2; a group delete g3", "", ""),
    ("deny describe -g g4; seek a g4 7", "group:g4", "allow describe -g g4"),
    ("seek b g5 4; seek a g5 8", "group:g5", "b group delete g5 --topic t"),
    ("seek b taken 1 --share; seek a taken 2", "group:taken", "b group delete taken"),
    ("seek b queue 1; seek a queue 2 --share", "group:queue", "b group delete queue"),
    ("seek a q1 6 --share; a group alter q1 -c share.delivery.count.limit=4", "", ""),
    (
        "b consume t --share q2 -n 1 -q; seek a q2 9 --share",
        "group:q2",
        "b group delete q2 --topic t",
    ),
    (
        "deny describeconfigs -g q3; a group alter q3 -c share.delivery.count.limit=4",
        "group-config:q3",
        "allow describeconfigs -g q3",
    ),
    (
        "deny describe -g closed; seek a closed 1 --share",
        "group:closed",
        "allow describe -g closed",
    ),
    ("a schema compatibility s1 --set none; register a s1 next", "", ""),
    ("a schema delete s2 --permanent; register a s2 again", "", ""),
    ("b schema delete s3; a schema delete s4", "", ""),
    ("b schema delete s5 --permanent", "", ""),
    (
        "deny all --subject secret; register a secret hidden",
        "subject:secret",
        "allow all --subject secret",
    ),
    (
        "b schema mode fixed --set readonly; register a fixed late",
        "subject:fixed",
        "b schema mode fixed --reset",
    ),
    ("plain a taken int", "subject::.c:taken", "b schema delete --permanent :.c:taken"),
    ("a user delete u1; b user delete u2; add_user a new", "", ""),
    ("add_user b taken --iterations 4097; add_user a taken", "user:taken", "b user delete taken"),
    ("grant a remove u1; grant b remove u2; grant a add new", "", ""),
    ("grant b add both; grant a add both", "", ""),
    (
        "a quota set -u u3 producer_byte_rate=5000",
        "quota:user=u3:producer_byte_rate",
        "b quota set --user=u3 producer_byte_rate=5000",
    ),
    ("a quota remove -u u4", "", ""),
    (
        "b quota remove -u u5",
        "quota:user=u5:producer_byte_rate",
        "b quota set --user=u5 producer_byte_rate=5000",
    ),
    (
        "a quota set -u u6 producer_byte_rate=6000",
        "quota:user=u6:producer_byte_rate",
        "b quota set --user=u6 producer_byte_rate=6000",
    ),
    (
        "a cluster config set message.max.bytes=2000000",
        "setting:message.max.bytes",
        "b cluster config set message.max.bytes=2000000",
    ),
    (
        "b cluster config set log.retention.bytes=9000000000",
        "setting:log.retention.bytes",
        "b cluster config unset log.retention.bytes",
    ),
];

fn run(pair: &Pair, script: &str) -> String {
    pair.run(&format!("{PRELUDE}{script}"))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Each item's name with a fact about it.
fn facts(pair: &Pair, side: &str) -> BTreeSet<(String, String)> {
    let rows = |command: &str| -> Vec<Value> {
        serde_json::from_str(&run(pair, &format!("{side} {command} -o json"))).unwrap()
    };
    let described = |kind: &str| {
        let names = String::from_iter(
            rows(&format!("{kind} list")).iter().map(|it| format!(" {}", text(&it[kind]))),
        );
        rows(&format!("{kind} describe{names}"))
    };
    let mut all = BTreeSet::new();
    for (kind, fields) in [
        ("topic", ["partition", "log_start_offset", "log_end_offset"]),
        ("group", ["topic", "committed", "start_offset"]),
    ] {
        for row in described(kind) {
            let (name, list) =
                (text(&row[kind]), |key: &str| row[key].as_array().cloned().unwrap_or_default());
            let partitions = list("partitions")
                .into_iter()
                .map(|it| fields.map(|key| it[key].to_string()).join(" "));
            all.extend(
                partitions.map(|it| (format!("{kind}:{name}"), format!("{} {it}", row["id"]))),
            );
            if kind == "topic" && list("partitions").iter().any(|it| it["log_end_offset"] != 0) {
                all.insert((
                    format!("topic:{name}"),
                    run(pair, &format!("T={name} records {side}")),
                ));
            }
            let own =
                list("configs").into_iter().filter(|it| kind == "group" || it["source"] == "topic");
            all.extend(own.map(|it| {
                (format!("{kind}-config:{name}"), format!("{} {}", it["key"], it["value"]))
            }));
        }
    }
    for (kind, command, key) in [
        ("subject", "schema list", "subject"),
        ("user", "user list", "user"),
        ("acl", "acl list", "principal"),
    ] {
        // Each cluster has its own administrators.
        let rows = rows(command).into_iter().filter(|it| it["resource_type"] != "Cluster");
        all.extend(rows.map(|it| (format!("{kind}:{}", text(&it[key])), it.to_string())));
    }
    let quota =
        |it: &Value| format!("quota:user={}:{}", text(&it["entity"]["user"]), text(&it["quota"]));
    all.extend(rows("quota list").iter().map(|it| (quota(it), it["value"].to_string())));
    let settings = rows("cluster config get message.max.bytes log.retention.bytes");
    all.extend(
        settings
            .iter()
            .map(|it| (format!("setting:{}", text(&it["key"])), it["value"].to_string())),
    );
    all
}

/// What the target lacks, and the access that only it grants.
fn differences(pair: &Pair) -> BTreeSet<String> {
    let [theirs, own] = ["a", "b"].map(|side| facts(pair, side));
    let granted = own
        .difference(&theirs)
        .filter(|(name, _)| name.starts_with("user:") || name.starts_with("acl:"));
    theirs.difference(&own).chain(granted).map(|(name, _)| name.clone()).collect()
}

/// A refusal spells out only some gaps, so those are waived until it has named all.
fn assert_promote_names(pair: &Pair, mut gaps: Vec<&str>) {
    let flags =
        |flag, names: &[&str]| String::from_iter(names.iter().map(|it| format!(" --{flag} {it}")));
    let (mut named, mut waived) = (Vec::new(), 0);
    while !gaps.is_empty() {
        waived = named.len();
        let waivers = flags("waive", &named);
        let said =
            run(pair, &format!("fails 'nothing was promoted' m promote{waivers}; echo \"$said\""));
        let (_, refusal) = said.split_once("nothing was promoted").unwrap();
        named.extend(gaps.extract_if(.., |it| refusal.contains(&format!("{it}: "))));
        assert!(named.len() > waived, "{gaps:?}: {said}");
    }
    if waived > 0 {
        run(pair, &format!("m update{}", flags("unwaive", &named[..waived])));
    }
}

#[test]
#[ignore = "tests/tier long"]
fn s34_success_means_that_every_difference_was_waived() {
    let (seed, folder) = (crate::seed::get(1), scratch("mirror-"));
    println!(
        "repeat with: PURLIN_TEST_SEED={seed} cargo test --test cluster s34_success -- --ignored"
    );
    let draw = |about: &str| BuildHasherDefault::<DefaultHasher>::default().hash_one((seed, about));
    let data = folder.path().join("a");
    let source = Node::in_dir(&data)
        .flags(SMALL.map(str::to_owned).into())
        .start(&["init", "--secure", REGISTRY]);
    let target = node(&[&AUTHORIZER[..], &[REGISTRY]].concat());
    let mut pair = Pair::new(source.bootstrap(), target.bootstrap(), "t");
    pair.shell = pair.shell.with("D", data.display().to_string());
    run(&pair, DENIALS);
    run(&pair, SET_UP);

    // Consumers that moved first look the same as `idle`, so a warning takes the place of its waiver.
    let (mut changes, mut waived) = (CHANGES.to_vec(), BTreeSet::from(["group:idle".to_owned()]));
    changes.sort_by_key(|(script, ..)| draw(script));
    for batch in changes.chunks(crate::common::setting("PURLIN_TEST_MIRROR_BATCH", 40) as usize) {
        run(&pair, &String::from_iter(batch.iter().map(|(script, ..)| format!("{script}\n"))));
        let gaps = Vec::from_iter(batch.iter().filter(|(_, gap, _)| !gap.is_empty()));
        if !gaps.is_empty() {
            assert_promote_names(&pair, gaps.iter().map(|(_, gap, _)| *gap).collect());
            let said = run(&pair, "fails . m verify; echo \"$said\"");
            assert!(
                gaps.iter().all(|(_, gap, _)| said.contains(&format!("{gap}: "))),
                "{gaps:?}: {said}"
            );
            let open =
                gaps.iter().map(|(_, gap, _)| gap.to_string()).chain(waived.clone()).collect();
            assert_eq!(differences(&pair), open, "a failing item stops no other");
        }
        for (_, gap, repair) in gaps {
            if draw(gap) % 3 == 0 {
                run(&pair, &format!("m update --waive {gap}"));
                waived.insert(gap.to_string());
            } else {
                run(&pair, repair);
            }
        }
        run(&pair, "m verify >&2");
        assert_eq!(differences(&pair), waived);
    }
    let said = run(
        &pair,
        "put a last; seek a last 11; register a last last; add_user a last; a topic create last; m promote 2>&1",
    );
    assert!(said.contains("warning: group:idle: "), "{said}");
    assert_eq!(differences(&pair), waived);
}
