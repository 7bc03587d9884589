//! Applications that move from Apache Kafka, as `docs/using/MIGRATING.md` says.

use super::{SMALL, target};
use crate::common::broker::apache_kafka_with;
use crate::common::mirror::Pair;
use crate::common::pipeline::java_in;
use crate::common::shell::Guard;
use crate::common::wait::Wait;
use crate::common::{link::Links, send_signal};
use crate::groups::journal::Event;
use crate::groups::members::{Group, KINDS, Place};
use std::time::Duration;

const PAGE: &str = include_str!("../../../docs/using/MIGRATING.md");
const CLIENTS: [&str; 8] = [
    "kafkajs",
    "librdkafka-cooperative",
    "librdkafka-range",
    "librdkafka-consumer",
    "java-classic",
    "java-consumer",
    "franz-go-classic",
    "franz-go-consumer",
];

fn groups(pair: &Pair, bootstrap: &str, topic: &str) -> Vec<Group> {
    let place = Place {
        bootstrap: bootstrap.to_owned(),
        topic: topic.to_owned(),
        folder: pair.shell.folder.path().to_owned(),
        short_session: true,
    };
    let mut all = Vec::from_iter(
        KINDS
            .into_iter()
            .filter(|it| CLIENTS.contains(&it.name))
            .map(|kind| Group::new(kind, format!("{topic}-{}", kind.name), &place)),
    );
    all.iter_mut().for_each(Group::add);
    all
}

/// Waits until each group has committed up to `end`, and handled these numbers: each once, unless a failover has dropped some.
fn expect(groups: &[Group], numbers: &[u64], end: i64) {
    let deadline = Wait::up_to(Duration::from_secs(120)).start();
    for group in groups {
        while !group
            .journal
            .state()
            .lines
            .iter()
            .any(|it| matches!(it.event, Event::Committed { offset, .. } if offset == end))
        {
            deadline.pause(|| group.report());
        }
        let mut handled = Vec::from_iter(group.journal.state().lines.iter().filter_map(|it| {
            if let Event::Handled { number, .. } = it.event { Some(number) } else { None }
        }));
        if usize::try_from(end).unwrap() < numbers.len() {
            handled.sort_unstable();
            handled.dedup();
        }
        assert_eq!(handled, numbers, "{}", group.report());
    }
}

#[test]
fn s06_s07_s21_the_migration_page_loses_and_repeats_nothing() {
    let (mut kafka, purlin) = (apache_kafka_with(SMALL), target());
    let (old, new) = (kafka.bootstrap().to_owned(), purlin.bootstrap());
    let [pair, lagging] = ["orders", "lagging"].map(|name| Pair::new(&old, new, name));
    let mut blocks = PAGE.split("```").filter_map(|it| it.strip_prefix("sh\n"));
    let mut step = || pair.run(&format!("KAFKA=$A\n{}", blocks.next().unwrap()));
    let streams = |bootstrap: &str| {
        let (mut java, folder) =
            (java_in("clients/transactions/streams", "192m"), pair.shell.folder.path());
        java.args([
            "WordCount",
            bootstrap,
            "orders",
            "counts",
            "statestore.cache.max.bytes=0",
            "commit.interval.ms=200",
            &format!("state.dir={}/state", folder.display()),
        ]);
        Guard(java.env("ROCKSDB_SHAREDLIB_DIR", folder).spawn().unwrap())
    };
    pair.run("for topic in orders counts lagging; do a topic create $topic -p 1; done");
    let (mut counter, moved, failed_over) =
        (streams(&old), groups(&pair, &old, "orders"), groups(&pair, &old, "lagging"));
    lagging.run("seq -f 'load 0 %g ' 10 | a produce $T -q; mirror");
    expect(&failed_over, &Vec::from_iter(1..=10), 10);
    lagging.run(&format!("for group in {}; do soon is 10 position b $T-$group; done; m pause; seq -f 'load 0 %g ' 11 15 | a produce $T -q", CLIENTS.join(" ")));
    expect(&failed_over, &Vec::from_iter(1..=15), 15);

    let mut producer = Guard(pair.shell.command("(n=0; until [[ -e stop || ! -e prelude.sh ]]; do echo \"load 0 $((++n)) \"; sleep 0.02; done; echo $n >count) | purlin produce orders -q -b $A").spawn().unwrap());
    pair.run("T=counts soon says . values a");
    assert!(step().contains("transactional ids"));
    step();
    // Before the producer, so that it has input left.
    send_signal(counter.0.id(), rustix::process::Signal::TERM);
    counter.0.wait().unwrap();
    pair.shell.write("stop", "");
    assert!(producer.0.wait().unwrap().success());
    let count: u64 = pair.run("cat count").trim().parse().unwrap();
    expect(&moved, &Vec::from_iter(1..=count), count.cast_signed());
    step();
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
    pair.run(&format!("counts() {{ T=counts values b -K ' ' | sed -n 's/^load //p'; }}; soon is \"$(seq {total} | xargs)\" counts"));
    // A member that went on reading without joining would have its next commit refused, and repeat these.
    pair.run(&format!(
        "for group in {}; do soon says \"$T-$group .*Stable\" b group list; done",
        CLIENTS.join(" ")
    ));
    pair.run(&format!("seq -f 'load 0 %g ' {} {} | b produce $T -q", total + 1, total + 100));
    expect(&moved, &Vec::from_iter(1..=total + 100), total.cast_signed() + 100);
    step();
}
