//! Groups that consume a topic under load while members come, go and die, and while their
//! coordinator is killed again and again.

use super::brokers::{Brokers, TIMEOUT};
use super::journal::{Poll, check};
use super::members::{Group, GroupSetup, KINDS, Kind, Program};
use super::watch::{committed, watch};
use crate::common::load::{Load, Plan, Start, Watch};
use crate::common::wait::Wait;
use crate::common::{now_ms, scratch, setting};

pub const TOPIC: &str = "orders";
pub const PARTITIONS: i32 = 12;

/// Records a second; each group handles all of them.
const RATE: u64 = 120;

/// How often the coordinator is killed: after a join, and after a member's death.
const KILLS: u64 = 2;

/// Each client has a group of two members, which others join and leave during the kills.
pub fn every_client_consumes_through_coordinator_kills() {
    let wanted = std::env::var("PURLIN_GROUPS_CLIENTS").unwrap_or_default();
    let kinds: Vec<Kind> = KINDS.into_iter().filter(|kind| kind.name.contains(&wanted)).collect();
    let mut all = Consumption::start(&kinds, true);
    let mut kills_ms = Vec::new();
    let kills = setting("PURLIN_GROUPS_KILLS", KILLS);
    for kill in 1..=kills {
        // Right before a kill: the coordinator goes while the group changes.
        match kill {
            1 | 4 | 16 => all.groups.iter_mut().for_each(Group::add),
            2 | 13 => all.groups.iter_mut().for_each(Group::kill_oldest),
            _ => {}
        }
        let node = all.coordinator();
        kills_ms.push(now_ms());
        all.site.kill(node);
        all.wait_for_commits(now_ms(), kill % 4 == 0 || kill == kills);
        all.site.revive(node);
    }
    kills_ms.push(now_ms());
    println!("longest time without a commit after each kill, in ms: median, most");
    for group in &all.groups {
        let state = group.journal.state();
        let mut pauses: Vec<i64> =
            kills_ms.windows(2).map(|pair| state.longest_pause(pair[0], pair[1])).collect();
        pauses.sort_unstable();
        let (median, most) = (pauses.get(pauses.len() / 2), pauses.last());
        println!("{:24} {:6} {:6}", group.kind.name, median.unwrap_or(&0), most.unwrap_or(&0));
    }
    all.finish();
}

/// Groups that consume the same topic, the load that fills it, and who watches their offsets.
pub struct Consumption {
    /// The brokers.
    pub site: Brokers,
    /// The groups, in the order of the kinds.
    pub groups: Vec<Group>,
    load: Option<Load>,
    watches: Vec<Watch<Vec<Poll>>>,
    _folder: tempfile::TempDir,
}

impl Consumption {
    /// Starts all of it, with two members in each group, and waits until they own all partitions
    /// and have committed.
    pub fn start(kinds: &[Kind], short_session: bool) -> Self {
        for kind in kinds {
            // What can't be had is told before anything runs.
            kind.program.command().unwrap_or_else(|error| panic!("{}: {error}", kind.name));
        }
        let site = Brokers::start(short_session);
        site.create_topic(TOPIC, PARTITIONS);
        let folder = scratch("groups-");
        let bootstrap = site.bootstrap();
        let setup = GroupSetup {
            bootstrap: bootstrap.clone(),
            topic: TOPIC.to_owned(),
            folder: folder.path().to_owned(),
            short_session,
        };
        let prefixes: Vec<&str> = kinds.iter().map(|kind| kind.name).collect();
        let names = site.names_of_one_shard(&prefixes);
        let watches = names.iter().map(|name| watch(&bootstrap, name, TOPIC, PARTITIONS)).collect();
        // Each batch costs a write on three nodes and a fetch by every group.
        let plan =
            Plan { rate: RATE, value_bytes: 60, ..Plan::new(TOPIC, PARTITIONS).lingering(500) };
        let load = Load::start(&bootstrap, plan, Start::now());
        let group = |(kind, name): (&Kind, String)| Group::new(*kind, name, &setup);
        let groups = kinds.iter().zip(names).map(group).collect();
        let mut all = Self { site, groups, load: Some(load), watches, _folder: folder };
        for _ in 0..2 {
            all.groups.iter_mut().for_each(Group::add);
        }
        all.wait_whole();
        all.wait_for_commits(now_ms(), true);
        all
    }

    /// Waits until each partition has one owner in each group.
    pub fn wait_whole(&mut self) {
        self.wait("each partition has one owner", |group| {
            group.journal.state().is_whole(PARTITIONS)
        });
    }

    /// Waits until each group has committed something after a time; without `all`, not for kafkajs,
    /// which takes several times as long as the others to find a new coordinator.
    pub fn wait_for_commits(&mut self, after_ms: i64, all: bool) {
        self.wait("a commit", |group| {
            let is_awaited = all || group.kind.program != Program::Node;
            !is_awaited || group.journal.state().committed_ms > after_ms
        });
    }

    fn wait(&mut self, what: &str, done: impl Fn(&Group) -> bool) {
        let deadline = Wait::up_to(TIMEOUT).start();
        while !self.groups.iter().all(&done) {
            self.groups.iter_mut().for_each(Group::assert_alive);
            deadline.pause(|| {
                let open = self.groups.iter().filter(|group| !done(group));
                let open: String = open.map(Group::report).collect();
                format!("{what} in\n{open}\n{}", self.site.logs())
            });
        }
    }

    /// The node that coordinates all groups.
    pub fn coordinator(&self) -> i32 {
        let names: Vec<String> = self.groups.iter().map(|group| group.name.clone()).collect();
        self.site.coordinator(&names)
    }

    /// Stops the load, waits until each group has consumed all, lets the members leave, and checks
    /// what they and the watchers saw.
    pub fn finish(mut self) {
        let sent = self.load.take().expect("stopped once").stop();
        let partitions = usize::try_from(PARTITIONS).expect("few");
        for (number, record) in sent.iter().enumerate() {
            assert!(record.is_acknowledged(), "the load's record {number}: {record:?}");
        }
        let ends: Vec<i64> = (0..partitions)
            .map(|first| i64::try_from((sent.len() + partitions - 1 - first) / partitions))
            .collect::<Result<_, _>>()
            .expect("a count");
        let all: Vec<Option<i64>> = ends.iter().copied().map(Some).collect();
        for group in &self.groups {
            committed(&self.site.bootstrap(), &group.name, TOPIC, &all, || group.report());
        }
        self.wait_whole();
        let mut failed = String::new();
        println!("{} records; group: handled, repeated, commits, assignments, polls", sent.len());
        for (group, watch) in self.groups.iter_mut().zip(self.watches) {
            group.leave();
            let polls = watch.stop();
            let lines = group.journal.state().lines.clone();
            match check(&lines, &polls, &ends) {
                Ok(found) => println!(
                    "{:24} {:6} {:5} {:6} {:4} {:5}",
                    group.kind.name,
                    found.handled,
                    found.repeated,
                    found.commits,
                    found.assignments,
                    polls.len()
                ),
                Err(wrong) => {
                    failed += &format!("{}\n{}\n", wrong.join("\n"), group.report());
                }
            }
        }
        assert!(failed.is_empty(), "{failed}\n{}", self.site.logs());
    }
}
