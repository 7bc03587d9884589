//! KIP-848 consumers that commit after each record, while their group changes around them.

use super::journal::Event;
use super::librdkafka::EACH_RECORD;
use super::members::{Group, GroupSetup, Kind, Program};
use crate::common::brokers::TIMEOUT;
use crate::common::cluster::Cluster;
use crate::common::load::{Load, Plan, Start};
use crate::common::wait::Wait;
use crate::common::{now_ms, scratch, setting};

const TOPIC: &str = "orders";
const PARTITIONS: i32 = 4;

fn kind(name: &'static str, program: Program) -> Kind {
    Kind { name, program, settings: &["group.protocol=consumer", EACH_RECORD], is_new: true }
}

/// Waits until the member of each group owns so many partitions, and has then committed.
fn wait_for_share(groups: &mut [Group], partitions: i32) {
    let deadline = Wait::up_to(TIMEOUT).start();
    for group in groups {
        let owned = |group: &Group| group.journal.state().owned.values().flatten().count();
        while i32::try_from(owned(group)) != Ok(partitions) {
            group.assert_alive();
            deadline.pause(|| group.report());
        }
        let owned_ms = now_ms();
        while group.journal.state().committed_ms <= owned_ms {
            deadline.pause(|| group.report());
        }
    }
}

pub fn no_commit_fails_while_another_member_joins_and_leaves() {
    let cluster = Cluster::start_with(1, &["--set=group.consumer.heartbeat.interval.ms=200"]);
    cluster.create_topic(TOPIC, PARTITIONS, 1, &[]);
    let folder = scratch("deploys-");
    let setup = GroupSetup {
        bootstrap: cluster.bootstrap(),
        topic: TOPIC.to_owned(),
        folder: folder.path().to_owned(),
        short_session: false,
    };
    let kinds = [kind("librdkafka", Program::Librdkafka), kind("java", Program::Java)];
    let mut residents = kinds.map(|kind| Group::new(kind, kind.name.to_owned(), &setup));
    // librdkafka visits both groups, because it starts quickly.
    let mut visitors = kinds.map(|kind| Group::new(kinds[0], kind.name.to_owned(), &setup));
    let plan = Plan { rate: 500, value_bytes: 60, ..Plan::new(TOPIC, PARTITIONS) };
    let load = Load::start(&setup.bootstrap, plan, Start::now());
    residents.iter_mut().for_each(Group::add);
    wait_for_share(&mut residents, PARTITIONS);
    for _ in 0..setting("PURLIN_GROUPS_VISITS", 2) {
        visitors.iter_mut().for_each(Group::add);
        wait_for_share(&mut visitors, PARTITIONS / 2);
        visitors.iter_mut().for_each(Group::leave);
        wait_for_share(&mut residents, PARTITIONS);
    }
    drop(load.stop());
    residents.iter_mut().for_each(Group::leave);
    let mut failed = Vec::new();
    for group in residents.iter().chain(&visitors) {
        for line in &group.journal.state().lines {
            if let Event::Failed(why) = &line.event
                && why.to_lowercase().contains("commit")
            {
                failed.push(format!("{}: {why}", group.name));
            }
        }
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}
