//! Records that come back after eight days: from a backup, from a tier, or in a failover.

use crate::audit::expiry::{self, ShiftedClock};
use crate::common::cluster::Cluster;
use crate::common::mirror::Pair;
use crate::common::scratch;
use std::path::Path;

const DAY_MS: i64 = 24 * 3_600_000;

/// `swept CLUSTER [FLAG…]` returns once retention has deleted an expired record of a new topic.
const SWEPT: &str = r#"
    swept() {
        "$1" topic create canary -p 1 "${@:2}"; echo old | "$1" produce canary -q --timestamp -30d --allow-expired
        T=canary soon is '' values "$1"; "$1" topic delete canary
    }"#;

/// Two single nodes and the commands, all on one clock.
struct Sites {
    clock: ShiftedClock,
    pair: Pair,
    source: Cluster,
    target: Cluster,
}

impl Sites {
    fn start(dir: &Path, settings: &[&str]) -> Self {
        let clock = ShiftedClock::new(dir);
        let start = |name| expiry::start(&dir.join(name), &[settings], Some((&clock, &[1][..])));
        let source = start("source");
        let target = start("target");
        let pair = Pair::new(&source.bootstrap(), &target.bootstrap(), "t");
        Self { clock, pair, source, target }
    }

    #[track_caller]
    fn on_day(&self, day: i64, script: &str) {
        self.clock.shift(day * DAY_MS);
        self.pair.run(&format!("{}\n{SWEPT}\n{script}", self.clock.export()));
    }
}

#[test]
#[ignore = "tests/tier long"]
fn restored_records_expire_later_by_the_age_of_their_backup() {
    let dir = scratch("age-");
    let mut sites = Sites::start(dir.path(), &[]);
    sites.on_day(
        0,
        r#"
        a topic create t -p 2; seq 3 | a produce t -q -p 0; a consume t -g g --from-beginning -n 1
        records a >saved.out; a cluster backup first
        b cluster restore first -t t --as fresh"#,
    );
    sites.source.node(1).kill_nine();
    sites.on_day(
        8,
        r#"
        b cluster restore first; swept b; T=fresh is '' values b
        records b | cmp - saved.out; is '1 0' position b g
        [[ $(b topic describe t) != *retention* ]]
        echo old | b produce t -q -p 1 --timestamp -8d --allow-expired; soon is '' values b -p 1
        echo 4 | b produce t -q -p 0"#,
    );
    sites.target.node(1).kill_nine();
    sites.target.restart(1);
    // The second backup waits for ten days, with records that have five days left.
    sites.on_day(
        10,
        "swept b; is '1 2 3 4' values b; b cluster backup second -t t; b topic delete t",
    );
    sites.on_day(
        20,
        "b cluster restore second; swept b; is '1 2 3 4' values b; echo 5 | b produce t -q -p 1",
    );
    sites.on_day(24, "swept b; is '1 2 3 4' values b -p 0");
    sites.on_day(26, "soon is 5 values b");
    sites.on_day(28, "soon is '' values b");
}

#[test]
#[ignore = "tests/tier long"]
fn a_restored_topic_keeps_its_records_where_the_targets_defaults_would_not() {
    let dir = scratch("age-");
    Sites::start(dir.path(), &[]).on_day(
        0,
        r#"
        a cluster config set log.retention.ms=-1
        a topic create t -p 1; echo kept | a produce t -q --timestamp -30d; a cluster backup saved
        b cluster restore saved -t t; swept b; is kept values b
        a cluster restore saved -t t --as same; [[ $(a topic describe same) != *retention* ]]"#,
    );
}

#[test]
#[ignore = "tests/tier long"]
fn a_tier_returns_after_eight_days_and_fails_for_the_topics_that_it_lacks() {
    let dir = scratch("age-");
    let url = format!("purlin.remote.url=file://{}/bucket", dir.path().display());
    let settings =
        [&url, "purlin.remote.upload.interval.ms=100", "purlin.remote.delete.grace.ms=0"];
    let mut sites = Sites::start(dir.path(), &settings);
    let restore =
        format!("restore() {{ b cluster restore {}/bucket \"$@\"; }}", dir.path().display());
    sites.on_day(0, &format!(r#"{restore}
        a topic create table -p 1 -c cleanup.policy=compact; T=table put a key:value
        a topic create both -p 1 -c cleanup.policy=compact,delete -c purlin.remote.snapshot.enable=true
        a topic create t -p 1 -c remote.storage.enable=true; T=both put a key:value; put a 1 2 3
        soon says '^t +0-2' restore --dry-run; soon says '^both +0-0' restore --dry-run
        restore --dry-run -t t -t both"#));
    sites.source.node(1).kill_nine();
    sites.on_day(8, &format!(r#"{restore}
        fails "records are missing: 'table'" restore --dry-run
        fails "records are missing: 'table' .*no snapshots" restore; [[ $said == *--allow-missing* ]]
        swept b; swept b -c remote.storage.enable=true; is '1 2 3' values b; T=both is value values b
        put b 4; T=table fails read-only put b key:early
        fails "records are missing: 'table'" restore
        restore --allow-missing; T=table put b key:new; says compact b topic describe table; is '1 2 3 4' values b"#));
    sites.on_day(16, "soon is '' values b; T=both soon is '' values b");
}

#[test]
#[ignore = "tests/tier long"]
fn a_failover_keeps_the_records_of_a_source_that_was_lost_eight_days_ago() {
    let dir = scratch("age-");
    let mut sites = Sites::start(dir.path(), &[]);
    sites.on_day(
        0,
        r"
        a topic create t -p 1; put a 1 2; a group seek g --topic t --to 1
        mirror --without-schemas; m verify; soon is 1 position b g; m pause
        b topic create own -p 1; b group seek idle --topic own --to 0",
    );
    sites.source.node(1).kill_nine();
    sites.on_day(
        8,
        r#"
        has_one_group() { [[ $(b group list) != *idle* ]]; }; soon has_one_group; is 1 position b g
        b cluster backup standby -t t; b cluster restore standby -t t --as again --without-groups
        m failover --keep-source; swept b; T=again is '1 2' values b; is '1 2' values b; is 1 position b g"#,
    );
    sites.on_day(16, "soon is '' values b");
}

#[test]
#[ignore = "tests/tier long"]
fn the_tier_of_a_standby_keeps_the_records_of_a_source_that_was_lost_eight_days_ago() {
    let dir = scratch("age-");
    let url = format!("purlin.remote.url=file://{}/bucket", dir.path().display());
    let sites = Sites::start(dir.path(), &[&url, "purlin.remote.upload.interval.ms=100"]);
    let restore = format!(
        r#"tier={}/bucket/$(b cluster describe -o json | grep -oP '"cluster": *"\K[^"]+')
        restore() {{ a cluster restore "$tier" -t t --as again --without-groups "$@"; }}
        is_marked() {{ grep -rq synced_ms "$tier"; }}"#,
        dir.path().display()
    );
    sites.on_day(
        0,
        &format!(
            r"{restore}
        a topic create t -p 1; put a 1 2; mirror --without-schemas; m verify
        b topic alter t -c remote.storage.enable=true; soon says '^again +0-1' restore --dry-run; m pause
        if is_marked; then false; fi"
        ),
    );
    // The paused mirror stands for a lost source, so that the source can take the restore.
    sites.on_day(
        8,
        &format!("{restore}\nsoon is_marked; restore; swept a; T=again is '1 2' values a"),
    );
    sites.on_day(16, "T=again soon is '' values a");
}

#[test]
#[ignore = "tests/tier long"]
fn a_protected_copy_follows_its_sources_retention_and_no_other_deletion() {
    let dir = scratch("age-");
    let sites = Sites::start(dir.path(), &[]);
    sites.on_day(0, r#"
        for topic in t t-open t-short; do a topic create $topic -p 1; T=$topic put a 1 2 3; done
        mirror --without-schemas; m verify
        for topic in t t-short; do b topic alter $topic -c purlin.deletion.protection=true; done
        for topic in t t-open; do a topic delete-records $topic --before 2; done
        T=t-open soon is 3 values b; swept b; is '1 2 3' values b; m verify
        a topic alter t-short -c retention.ms=1; T=t-short soon is '' values a
        soon fails 'topic-config:t-short: .*protect' m verify; swept b; T=t-short is '1 2 3' values b
        b topic alter t-short -d purlin.deletion.protection; T=t-short soon is '' values b; soon m verify"#);
    sites.on_day(8, "soon is '' values b");
}
