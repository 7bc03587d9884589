//! `kafka-consumer-groups`, `kafka-console-consumer --group`, and the console consumer's formatters
//! for `__consumer_offsets`, on groups of both protocols.

use super::brokers::{Brokers, TIMEOUT};
use super::members::{Group, GroupSetup, KINDS, Kind};
use super::watch::committed;
use crate::common::load::Id;
use crate::common::load::librdkafka::producer_config;
use crate::common::load::value_of;
use crate::common::{now_ms, scratch};
use crate::conformance::java::{CONSUMER, tool, tool_well};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use serde_json::Value;
use std::time::Instant;

const GROUPS: &str = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand";
const OFFSETS_FORMATTER: &str = "org.apache.kafka.tools.consumer.OffsetsMessageFormatter";
const GROUPS_FORMATTER: &str = "org.apache.kafka.tools.consumer.GroupMetadataMessageFormatter";

const TOPIC: &str = "orders";

/// The groups and the tools that work on them: `shop` is a classic group, `store` a consumer group.
struct Tools {
    site: Brokers,
    bootstrap: String,
    shop: String,
    store: String,
}

pub fn the_tools_for_groups_work() {
    let started_ms = now_ms();
    let site = Brokers::start(false);
    site.create_topic(TOPIC, 3);
    let bootstrap = site.bootstrap();
    let [shop, store] = &site.names_of_one_shard(&["shop", "store"])[..] else {
        panic!("two names");
    };
    let tools = Tools { shop: shop.clone(), store: store.clone(), bootstrap, site };
    tools.fill(&[10, 20, 30], 0);
    tools.consume(shop, "classic", 60);
    tools.consume(store, "consumer", 60);
    tools.committed(shop, &[Some(10), Some(20), Some(30)]);
    tools.committed(store, &[Some(10), Some(20), Some(30)]);
    tools.fill(&[5, 0, 0], 100);
    tools.list_and_describe_without_members();
    tools.with_members();
    tools.reset();
    tools.formatters(started_ms);
    tools.delete();
}

/// A kind of member by its name.
fn kind(name: &str) -> Kind {
    *KINDS.iter().find(|kind| kind.name == name).expect("a kind")
}

/// The fields of all lines that begin with these words, without them.
fn rows<'a>(said: &'a str, begin: &[&str]) -> Vec<Vec<&'a str>> {
    let fields = said.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    fields.filter(|row| row.starts_with(begin)).map(|row| row[begin.len()..].to_vec()).collect()
}

/// The one line that begins with these words has to go on with those.
fn row(said: &str, begin: &[&str], rest: &[&str]) {
    assert_eq!(rows(said, begin), [rest], "after {begin:?} in\n{said}");
}

fn has(said: &str, wanted: &str) {
    assert!(said.contains(wanted), "expected `{wanted}` in:\n{said}");
}

impl Tools {
    /// `kafka-consumer-groups`, which has to do well.
    fn run(&self, rest: &[&str]) -> String {
        tool_well(GROUPS, &[&["--bootstrap-server", &self.bootstrap], rest].concat())
    }

    /// `kafka-consumer-groups`, which has to say why not.
    fn refused(&self, rest: &[&str], why: &str) {
        has(&tool(GROUPS, &[&["--bootstrap-server", &self.bootstrap], rest].concat()).all(), why);
    }

    /// Waits until the group's committed offsets are these.
    fn committed(&self, group: &str, offsets: &[Option<i64>]) {
        committed(&self.bootstrap, group, TOPIC, offsets, || self.site.logs());
    }

    /// Writes so many records to each partition.
    fn fill(&self, counts: &[u64], first: u64) {
        let producer: BaseProducer = producer_config(&self.bootstrap).create().expect("a producer");
        for (partition, count) in (0..).zip(counts) {
            for number in first..first + count {
                let value = value_of(Id { producer: 0, number }, 60);
                let record = BaseRecord::<str, str>::to(TOPIC).partition(partition).payload(&value);
                producer.send(record).expect("room for a few records");
            }
        }
        producer.flush(TIMEOUT).expect("the records are written");
    }

    /// `kafka-console-consumer --group`: so many records, whose offsets it commits in the end.
    fn consume(&self, group: &str, protocol: &str, count: usize) {
        let protocol = format!("group.protocol={protocol}");
        let count = count.to_string();
        let mut arguments = vec!["--bootstrap-server", &self.bootstrap, "--topic", TOPIC];
        arguments.extend(["--group", group, "--command-property", &protocol]);
        arguments.extend(["--command-property", "auto.offset.reset=earliest"]);
        arguments.extend(["--max-messages", &count, "--timeout-ms", "50000"]);
        let said = tool_well(CONSUMER, &arguments);
        has(&said, &format!("Processed a total of {count} messages"));
        let found = said.lines().filter(|line| line.starts_with("load 0 ")).count();
        assert_eq!(found.to_string(), count, "records in\n{said}");
    }

    fn list_and_describe_without_members(&self) {
        let (shop, store) = (self.shop.as_str(), self.store.as_str());
        let said = self.run(&["--list"]);
        assert_eq!((rows(&said, &[shop]).len(), rows(&said, &[store]).len()), (1, 1), "{said}");
        let said = self.run(&["--list", "--state", "--type"]);
        row(&said, &[shop], &["Classic", "Empty"]);
        row(&said, &[store], &["Consumer", "Empty"]);
        let said = self.run(&["--list", "--state", "stable"]);
        assert!(rows(&said, &[shop]).is_empty(), "{said}");

        let said = self.run(&["--describe", "--group", shop, "--group", store]);
        for group in [shop, store] {
            has(&said, &format!("Consumer group '{group}' has no active members."));
            row(&said, &[group, TOPIC, "0"], &["10", "15", "5", "-", "-", "-"]);
            row(&said, &[group, TOPIC, "1"], &["20", "20", "0", "-", "-", "-"]);
            row(&said, &[group, TOPIC, "2"], &["30", "30", "0", "-", "-", "-"]);
        }
        self.refused(&["--describe", "--group", "nosuch"], "GroupIdNotFoundException");
    }

    /// A member joins each group; what the tools say of it, and what they refuse while it is there.
    fn with_members(&self) {
        let folder = scratch("tools-");
        let setup = GroupSetup {
            bootstrap: self.bootstrap.clone(),
            topic: TOPIC.to_owned(),
            folder: folder.path().to_owned(),
            short_session: false,
        };
        let group = |name: &str, kind| Group::new(kind, name.to_owned(), &setup);
        let mut groups =
            [group(&self.shop, kind("java-classic")), group(&self.store, kind("java-consumer"))];
        groups.iter_mut().for_each(Group::add);
        for group in &groups {
            self.committed(&group.name, &[Some(15), Some(20), Some(30)]);
        }
        let (shop, store) = (self.shop.as_str(), self.store.as_str());
        let both = ["--describe", "--group", shop, "--group", store];

        let said = self.run(&both);
        let members = self.run(&[&both[..], &["--members", "--verbose"]].concat());
        for group in [shop, store] {
            let owners = rows(&said, &[group, TOPIC, "0", "15", "15", "0"]);
            let [owner] = &owners[..] else { panic!("one owner of {group} in\n{said}") };
            let client = format!("consumer-{group}-1");
            assert_eq!(owner[1..], ["/127.0.0.1", &client], "{said}");
            row(&said, &[group, TOPIC, "1", "20", "20", "0"], owner);
            row(&said, &[group, TOPIC, "2", "30", "30", "0"], owner);
            let found = rows(&members, &[&[group], &owner[..]].concat());
            let [found] = &found[..] else { panic!("one member of {group} in\n{members}") };
            let all = format!("{TOPIC}:0,1,2");
            match found[..] {
                ["3", "-", assignment, "-", "-"] if group == shop => assert_eq!(assignment, all),
                ["3", epoch, assignment, target, wanted] if group == store => {
                    assert_eq!((assignment, wanted), (all.as_str(), all.as_str()));
                    assert_eq!(epoch, target, "{members}");
                    assert!(epoch.parse::<i32>().is_ok_and(|epoch| epoch > 0), "{members}");
                }
                _ => panic!("unexpected fields of {group} in\n{members}"),
            }
        }
        let said = self.run(&[&both[..], &["--state"]].concat());
        let node = format!("({})", self.site.coordinator(&[shop.to_owned(), store.to_owned()]));
        for (group, assignor) in [(shop, "range"), (store, "uniform")] {
            let found = rows(&said, &[group]);
            let [found] = &found[..] else { panic!("one line for {group} in\n{said}") };
            assert!(self.bootstrap.contains(found[0]), "the coordinator's address in\n{said}");
            assert_eq!(found[1..], [&node, assignor, "Stable", "1"], "{said}");
        }

        self.refused(
            &["--reset-offsets", "--group", shop, "--topic", TOPIC, "--to-earliest", "--execute"],
            "current state is Stable",
        );
        self.refused(&["--delete", "--group", shop, "--group", store], "The group is not empty");
        for group in [shop, store] {
            self.refused(
                &["--delete-offsets", "--group", group, "--topic", TOPIC],
                "GroupSubscribedToTopicException",
            );
        }
        groups.iter_mut().for_each(Group::leave);
        for group in [shop, store] {
            self.committed(group, &[Some(15), Some(20), Some(30)]);
        }
    }

    fn reset(&self) {
        let (shop, store) = (self.shop.as_str(), self.store.as_str());
        let reset = |group: &str, rest: &[&str]| {
            self.run(&[&["--reset-offsets", "--group", group], rest].concat())
        };
        let said = reset(shop, &["--topic", TOPIC, "--to-earliest", "--dry-run"]);
        for partition in ["0", "1", "2"] {
            row(&said, &[shop, TOPIC, partition], &["0"]);
        }
        self.committed(shop, &[Some(15), Some(20), Some(30)]);
        let said = reset(shop, &["--topic", "orders:1", "--to-offset", "7", "--execute"]);
        row(&said, &[shop, TOPIC, "1"], &["7"]);
        self.committed(shop, &[Some(15), Some(7), Some(30)]);
        let said = reset(shop, &["--all-topics", "--shift-by", "-3", "--execute"]);
        row(&said, &[shop, TOPIC, "0"], &["12"]);
        self.committed(shop, &[Some(12), Some(4), Some(27)]);
        // Reading goes on from there.
        self.consume(shop, "classic", 3 + 16 + 3);
        self.committed(shop, &[Some(15), Some(20), Some(30)]);

        let time = "2000-01-01T00:00:00.000";
        reset(store, &["--topic", "orders:0,1", "--to-datetime", time, "--execute"]);
        self.committed(store, &[Some(0), Some(0), Some(30)]);
        let folder = scratch("reset-");
        let file = folder.path().join("offsets.csv");
        std::fs::write(&file, "orders,1,5\norders,2,6\n").expect("written");
        reset(store, &["--from-file", &file.display().to_string(), "--execute"]);
        self.committed(store, &[Some(0), Some(5), Some(6)]);
        let said = reset(store, &["--all-topics", "--to-current", "--export", "--dry-run"]);
        for line in ["orders,0,0", "orders,1,5", "orders,2,6"] {
            has(&said, line);
        }
        reset(store, &["--all-topics", "--to-latest", "--execute"]);
        self.committed(store, &[Some(15), Some(20), Some(30)]);
    }

    /// What a formatter makes of the partition of `__consumer_offsets` that has both groups, until
    /// `done` finds in it what it looks for.
    fn formatted(&self, formatter: &str, done: impl Fn(&[Value]) -> bool) -> Vec<Value> {
        let started = Instant::now();
        loop {
            let mut arguments = vec!["--bootstrap-server", &self.bootstrap];
            arguments.extend(["--topic", "__consumer_offsets", "--partition", "0"]);
            arguments.extend(["--offset", "earliest", "--formatter", formatter]);
            // It ends when nothing came for so long.
            arguments.extend(["--timeout-ms", "1500"]);
            let said = tool_well(CONSUMER, &arguments);
            let (begin, end) =
                (said.find('{').unwrap_or(0), said.rfind('}').map_or(0, |at| at + 1));
            let values = serde_json::Deserializer::from_str(&said[begin..end.max(begin)]);
            let values: Result<Vec<Value>, _> = values.into_iter().collect();
            let values = values.unwrap_or_else(|error| panic!("{error} in\n{said}"));
            if done(&values) {
                return values;
            }
            assert!(started.elapsed() < TIMEOUT, "not everything is in\n{said}");
        }
    }

    fn formatters(&self, started_ms: i64) {
        let of = |values: &[Value], group: &str| -> Vec<Value> {
            let mine = values.iter().filter(|value| value["key"]["data"]["group"] == group);
            mine.cloned().collect()
        };
        let last = |values: &[Value], group: &str, partition: i32| {
            let mut mine = of(values, group);
            mine.retain(|value| value["key"]["data"]["partition"] == partition);
            mine.pop().map(|value| value["value"]["data"].clone()).unwrap_or_default()
        };
        let ends = [15, 20, 30];
        let positions = || {
            [&self.shop, &self.store].into_iter().flat_map(|g| (0..).zip(ends).map(move |e| (g, e)))
        };
        let values = self.formatted(OFFSETS_FORMATTER, |values| {
            positions()
                .all(|(group, (partition, end))| last(values, group, partition)["offset"] == end)
        });
        for value in of(&values, &self.shop) {
            assert_eq!(value["key"]["type"], 1, "{value}");
            assert_eq!(value["key"]["data"]["topic"], TOPIC, "{value}");
            let data = &value["value"]["data"];
            let time = data["commitTimestamp"].as_i64().unwrap_or(0);
            assert!((started_ms..=now_ms()).contains(&time), "{value}");
            assert!(data["metadata"].is_string() && data["leaderEpoch"].is_i64(), "{value}");
        }

        let values = self.formatted(GROUPS_FORMATTER, |values| {
            let last = of(values, &self.shop).pop().unwrap_or_default();
            last["value"]["data"]["members"].as_array().is_some_and(Vec::is_empty)
        });
        let client = format!("consumer-{}-1", self.shop);
        let mine = of(&values, &self.shop);
        let with_member = mine
            .iter()
            .find(|value| value["value"]["data"]["members"][0]["clientId"] == client.as_str());
        let value = with_member.unwrap_or_else(|| panic!("a member in {mine:?}"));
        let (data, member) = (&value["value"]["data"], &value["value"]["data"]["members"][0]);
        assert_eq!(value["key"]["type"], 2, "{value}");
        assert_eq!(
            (&data["protocolType"], &data["protocol"]),
            (&"consumer".into(), &"range".into())
        );
        assert_eq!(data["leader"], member["memberId"], "{value}");
        assert!(data["generation"].as_i64() > Some(0), "{value}");
        assert_eq!(member["clientHost"], "/127.0.0.1", "{value}");
        assert_eq!(member["sessionTimeout"], 45_000, "{value}");
        assert_eq!(member["rebalanceTimeout"], 300_000, "{value}");
        for bytes in ["subscription", "assignment"] {
            assert!(member[bytes].as_str().is_some_and(|text| text.len() > 10), "{value}");
        }
    }

    fn delete(&self) {
        let (shop, store) = (self.shop.as_str(), self.store.as_str());
        for group in [shop, store] {
            let said = self.run(&["--delete-offsets", "--group", group, "--topic", "orders:0"]);
            row(&said, &[TOPIC, "0"], &["Successful"]);
            self.committed(group, &[None, Some(20), Some(30)]);
        }
        let said = self.run(&["--describe", "--group", shop]);
        assert_eq!(rows(&said, &[shop, TOPIC]).len(), 2, "{said}");
        let said = self.run(&["--delete", "--group", shop, "--group", store]);
        has(&said, "was successful");
        let said = self.run(&["--list"]);
        assert!(rows(&said, &[shop]).is_empty() && rows(&said, &[store]).is_empty(), "{said}");
        self.committed(shop, &[None, None, None]);
        self.refused(&["--delete", "--group", shop], "GroupIdNotFoundException");
    }
}
