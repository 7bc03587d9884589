//! Applications that move from Apache Kafka, as `docs/using/MIGRATING.md` says.

use super::{SMALL, target};
use crate::common::broker::apache_kafka_with;
use crate::common::mirror::Pair;
use crate::common::pipeline::java_in;
use crate::common::shell::Guard;
use crate::common::wait::Wait;
use crate::common::{link::Links, send_signal};
use crate::groups::journal::Event;
use crate::groups::members::{Group, GroupSetup, KINDS};
use std::time::Duration;

const PAGE: &str = include_str!("../../../../docs/using/MIGRATING.md");
/// The clients of the planned move and of the failover. Both have both group protocols.
const MOVED: [&str; 4] =
    ["librdkafka-range", "librdkafka-consumer", "java-consumer", "franz-go-classic"];
const FAILED_OVER: [&str; 4] =
    ["kafkajs", "librdkafka-cooperative", "java-classic", "franz-go-consumer"];
/// On a busy machine, the JVMs take minutes to start.
const TIMEOUT: Wait = Wait::up_to(Duration::from_secs(240)).every_ms(200);

fn groups(pair: &Pair, bootstrap: &str, topic: &str, clients: &[&str]) -> Vec<Group> {
    let every = [MOVED, FAILED_OVER].concat();
    let clients = if crate::runs_every_combination() { &every[..] } else { clients };
    let setup = GroupSetup {
        bootstrap: bootstrap.to_owned(),
        topic: topic.to_owned(),
        folder: pair.shell.folder.path().to_owned(),
        short_session: true,
    };
    let mut all = Vec::from_iter(
        KINDS
            .into_iter()
            .filter(|kind| clients.contains(&kind.name))
            .map(|kind| Group::new(kind, format!("{topic}-{}", kind.name), &setup)),
    );
    all.iter_mut().for_each(Group::add);
    all
}

fn names(groups: &[Group]) -> String {
    Vec::from_iter(groups.iter().map(|group| group.name.as_str())).join(" ")
}

/// Waits until each group has committed up to `end`, and handled these numbers: each once, unless a failover has dropped some.
fn expect(groups: &[Group], numbers: &[u64], end: i64) {
    let deadline = TIMEOUT.start();
    for group in groups {
        let mut handled = loop {
            let (mut handled, mut has_committed) = (Vec::new(), false);
            for line in &group.journal.state().lines {
                match line.event {
                    Event::Handled { number, .. } => handled.push(number),
                    Event::Committed { offset, .. } => has_committed |= offset == end,
                    _ => {}
                }
            }
            // After a failover, kafkajs may commit `end` before its group is moved back to the fork.
            let missing = numbers.iter().find(|it| !handled.contains(it));
            if has_committed && missing.is_none() {
                break handled;
            }
            deadline.pause(|| format!("missing {missing:?} in {}", group.report()));
        };
        if usize::try_from(end).unwrap() < numbers.len() {
            handled.sort_unstable();
            handled.dedup();
        }
        assert_eq!(handled, numbers, "{}", group.report());
    }
}

/// Repeats a script until it succeeds, for as long as it fails with one of the `causes`.
#[track_caller]
fn repeat(pair: &Pair, script: &str, causes: &[&str]) {
    let deadline = TIMEOUT.every_ms(1_000).start();
    loop {
        let output = pair.shell.output(&format!("source prelude.sh; trap - EXIT\n{script}"));
        if output.success {
            return;
        }
        let said = output.all();
        assert!(causes.iter().any(|it| said.contains(it)), "{script}\n{said}");
        deadline.pause(|| &said);
    }
}

/// Waits until the Streams application has counted each of `total` records once.
#[track_caller]
fn expect_counts(pair: &Pair, side: &str, total: u64) {
    let counts = format!("counts() {{ T=counts values {side} -K ' ' | sed -n 's/^load //p'; }}");
    repeat(pair, &format!("{counts}; is \"$(seq {total} | xargs)\" counts"), &["failed: "]);
}

#[test]
fn s06_s07_s21_the_migration_page_loses_and_repeats_nothing() {
    let (mut kafka, purlin) = (apache_kafka_with(SMALL), target());
    let (old, new) = (kafka.bootstrap().to_owned(), purlin.bootstrap());
    let [pair, lagging] = ["orders", "lagging"].map(|name| Pair::new(&old, new, name));
    let mut blocks = PAGE.split("```").filter_map(|it| it.strip_prefix("sh\n"));
    let mut block = || format!("KAFKA=$A\n{}", blocks.next().unwrap());
    let streams = |bootstrap: &str| {
        let (mut java, folder) =
            (java_in("interop/clients/transactions/streams", "192m"), pair.shell.folder.path());
        java.args([
            "WordCount",
            bootstrap,
            "orders",
            "counts",
            "statestore.cache.max.bytes=0",
            "commit.interval.ms=200",
            "transaction.timeout.ms=60000",
            &format!("state.dir={}/state", folder.display()),
        ]);
        Guard(java.env("ROCKSDB_SHAREDLIB_DIR", folder).spawn().unwrap())
    };
    pair.run("for topic in orders counts lagging; do a topic create $topic -p 1; done; put a 'load 0 1 '");
    let mut counter = streams(&old);
    let moved = groups(&pair, &old, "orders", &MOVED);
    let failed_over = groups(&pair, &old, "lagging", &FAILED_OVER);
    lagging.run("seq -f 'load 0 %g ' 10 | a produce $T -q; mirror");
    expect(&failed_over, &Vec::from_iter(1..=10), 10);
    lagging.run(&format!("m verify; for group in {}; do soon is 10 position b $group; done; m pause; seq -f 'load 0 %g ' 11 15 | a produce $T -q", names(&failed_over)));
    expect(&failed_over, &Vec::from_iter(1..=15), 15);

    // The steady load would starve the clients that are still starting.
    expect(&moved, &[1], 1);
    expect_counts(&pair, "a", 1);
    let mut producer = Guard(pair.shell.command("(n=1; until [[ -e stop || ! -e prelude.sh ]]; do echo \"load 0 $((++n)) \"; sleep 0.1; done; echo $n >count) | purlin produce orders -q -b $A").spawn().unwrap());
    assert!(pair.run(&block()).contains("transactional ids"));
    pair.run(&block());
    // Before the producer, so that it has input left.
    send_signal(counter.0.id(), rustix::process::Signal::TERM);
    counter.0.wait().unwrap();
    pair.shell.write("stop", "");
    assert!(producer.0.wait().unwrap().success());
    let count: u64 = pair.run("cat count").trim().parse().unwrap();
    expect(&moved, &Vec::from_iter(1..=count), count.cast_signed());
    // A starved Streams application looks like a rare producer, and Kafka writes its last markers after it has exited.
    repeat(&pair, &block(), &["looks alive", "still being written", "has an open transaction"]);
    lagging.run("m failover; seq -f 'load 0 %g ' 16 30 | b produce $T -q");
    // Already there when the members arrive, so that they fetch before they join.
    let total = count + 50;
    pair.run(&format!("seq -f 'load 0 %g ' {} {total} | b produce $T -q", count + 1));

    kafka.kill_nine();
    let mut links = Links::default();
    links.relay(&old, new);
    let _counter = streams(new);
    expect(&moved, &Vec::from_iter(1..=total), total.cast_signed());
    expect(&failed_over, &Vec::from_iter(1..=30), 25);
    expect_counts(&pair, "b", total);
    // A member that went on reading without joining would have its next commit refused, and repeat these.
    pair.run(&format!(
        "for group in {}; do soon says \"$group .*Stable\" b group list; done",
        names(&moved)
    ));
    pair.run(&format!("seq -f 'load 0 %g ' {} {} | b produce $T -q", total + 1, total + 100));
    expect(&moved, &Vec::from_iter(1..=total + 100), total.cast_signed() + 100);
    pair.run(&block());
}
