//! Seeded runs of whole groups, and the assignor's promises.

use super::super::offsets::tests::{all, commit_as};
use super::super::testing::Script;
use super::super::{Caller, Request, Response};
use super::assignor::{AssignorMember, assign};
use super::tasks::{Role, Task, Tasks, from_wire, to_wire};
use super::*;
use purlin_base::env::rng::Seeded;
use purlin_base::protocol::messages::join_group::{JoinGroupProtocol, JoinGroupRequest};
use purlin_base::protocol::messages::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, Subtopology, Topology,
};
use purlin_base::types::PartitionIndex;
use purlin_metadata::state::configs::streams::StreamsSettings;
use std::collections::BTreeSet;

#[derive(Default)]
struct Thread {
    number: usize,
    starts: usize,
    epoch: i32,
    tasks: Tasks,
    /// What it was last sent.
    reported: Tasks,
}

fn script() -> Script {
    let mut script = Script::default();
    script.create_topic("in", 7);
    script.create_topic("log", 7);
    script
}

impl Thread {
    fn id(&self) -> Str {
        format!("{}-{}", self.number, self.starts).into()
    }

    fn send(
        &self,
        script: &mut Script,
        epoch: i32,
    ) -> Result<StreamsGroupHeartbeatResponse, ErrorCode> {
        let part = Subtopology {
            subtopology_id: "0".into(),
            source_topics: vec!["in".into()],
            state_changelog_topics: vec![InternalTopic {
                name: "log".into(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let request = StreamsGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: self.id(),
            member_epoch: epoch,
            rebalance_timeout_ms: 20_000,
            user_endpoint: Some(Default::default()),
            instance_id: (self.number == 0).then(|| "static".into()),
            process_id: Some((self.number / 2).to_string().into()),
            topology: (epoch == 0)
                .then(|| Topology { subtopologies: vec![part], ..Default::default() }),
            active_tasks: Some(to_wire(&self.tasks, Role::Active)),
            standby_tasks: Some(to_wire(&self.tasks, Role::Standby)),
            warmup_tasks: Some(Vec::new()),
            ..Default::default()
        };
        let settings = StreamsSettings {
            session_timeout_ms: 45_000,
            standbys: 1,
            members_max: 9,
            ..Default::default()
        };
        let request = StreamsRequest::Heartbeat(Box::new(
            Heartbeat::new(Caller::default(), request, settings).unwrap(),
        ));
        let (effects, response) =
            script.groups.handle_streams(script.now(), &script.topics, &"g".into(), request);
        script.log.extend(effects.records);
        let StreamsResponse::Heartbeat(response, _) = response.map_err(|error| error.code)? else {
            panic!()
        };
        if let Some(entries) = &response.partitions_by_user_endpoint {
            assert_eq!(
                entries
                    .iter()
                    .flat_map(|entry| &entry.active_partitions)
                    .map(|topic| topic.partitions.len())
                    .sum::<usize>(),
                7
            );
        }
        Ok(response)
    }

    fn beat(&mut self, script: &mut Script) {
        match self.send(script, self.epoch) {
            Ok(response) => {
                self.epoch = response.member_epoch;
                if let Some((active, standby)) = response.active_tasks.zip(response.standby_tasks) {
                    self.reported = from_wire(&active, &standby);
                }
                // It takes tasks at once, and stops running them later.
                for (task, role) in self.reported.keys() {
                    if !self.tasks.contains_key(&(task.clone(), Role::Active)) {
                        self.tasks.remove(&(task.clone(), Role::Standby));
                        self.tasks.insert((task.clone(), *role), 0);
                    }
                }
            }
            Err(_) => *self = Self { number: self.number, starts: self.starts, ..Self::default() },
        }
    }

    fn commit(&self, script: &mut Script, epoch: i32, partition: i32) -> ErrorCode {
        commit_as(script, 9, &self.id(), epoch, ("in", partition, 0))
    }
}

fn settle(script: &mut Script, threads: &mut [Thread]) {
    for _ in 0..6 {
        for thread in &mut *threads {
            thread.beat(script);
            thread.tasks = thread.reported.clone();
        }
    }
}

fn threads(count: usize) -> Vec<Thread> {
    (0..count).map(|number| Thread { number, ..Thread::default() }).collect()
}

#[test]
fn no_task_is_held_twice_through_restarts_lost_responses_and_failovers() {
    for seed in 0..40 {
        let mut random = Seeded::new(seed);
        let mut script = script();
        let mut threads = threads(6);
        for _ in 0..300 {
            let thread = &mut threads[random.below(6) as usize];
            match random.below(20) {
                0 => script.fail_over(),
                1 => {
                    let _ = thread.send(&mut script, if thread.number == 0 { -2 } else { -1 });
                    *thread = Thread {
                        number: thread.number,
                        starts: thread.starts + 1,
                        ..Thread::default()
                    };
                }
                2 | 3 => drop(thread.send(&mut script, thread.epoch)),
                4..10 => thread.tasks = thread.reported.clone(),
                _ => thread.beat(&mut script),
            }
            let mut active = BTreeSet::new();
            let mut in_process = BTreeSet::new();
            for thread in &threads {
                for (task, role) in thread.tasks.keys() {
                    assert!(*role == Role::Standby || active.insert(task), "seed {seed}");
                    assert!(in_process.insert((thread.number / 2, task)), "seed {seed}");
                }
            }
        }
        settle(&mut script, &mut threads);
        assert_eq!(
            threads.iter().map(|thread| thread.tasks.len()).sum::<usize>(),
            14,
            "seed {seed}"
        );
        script.advance(700_000);
        assert_eq!((script.groups.table.groups.len(), script.groups.table.members_bytes), (0, 0));
    }
}

#[test]
fn a_task_changes_its_role_without_being_closed() {
    let mut script = script();
    let [mut first, mut second] = [1, 2].map(|number| Thread { number, ..Thread::default() });
    let active =
        |thread: &Thread| thread.reported.keys().filter(|copy| copy.1 == Role::Active).count();
    for _ in 0..4 {
        first.beat(&mut script);
        assert_eq!(first.reported.len(), 7);
        first.tasks = first.reported.clone();
        second.beat(&mut script);
    }
    assert_eq!((active(&first), active(&second)), (4, 3));
    second.send(&mut script, -1).unwrap();
    // The response with the promotion is lost.
    first.send(&mut script, first.epoch).unwrap();
    first.beat(&mut script);
    assert_eq!((active(&first), first.reported.len()), (7, 7));
}

#[test]
fn an_old_epoch_commits_only_tasks_held_since_and_a_stuck_member_is_fenced() {
    let mut script = script();
    let mut threads = threads(3);
    threads[0].beat(&mut script);
    let first = threads[0].epoch;
    settle(&mut script, &mut threads[..2]);
    script.fail_over();
    assert_eq!(
        [0, 6].map(|partition| threads[0].commit(&mut script, first, partition)),
        [ErrorCode::None, ErrorCode::StaleMemberEpoch]
    );
    assert_eq!(threads[1].commit(&mut script, first, 6), ErrorCode::StaleMemberEpoch);
    threads[2].beat(&mut script);
    threads[0].beat(&mut script);
    script.advance(20_000);
    assert_eq!(threads[0].commit(&mut script, threads[0].epoch, 0), ErrorCode::UnknownMemberId);
}

#[test]
fn only_the_current_epoch_rewinds_and_no_older_one_undoes_that() {
    let mut script = script();
    let mut threads = threads(2);
    threads[0].beat(&mut script);
    let id = threads[0].id();
    let old = threads[0].epoch;
    settle(&mut script, &mut threads);
    let new = threads[0].epoch;
    for (epoch, offset, code) in [
        (old, 10, ErrorCode::None),
        (old, 9, ErrorCode::StaleMemberEpoch),
        (new, 5, ErrorCode::None),
        (old, 11, ErrorCode::StaleMemberEpoch),
    ] {
        assert_eq!(commit_as(&mut script, 9, &id, epoch, ("in", 0, offset)), code, "{offset}");
        script.fail_over();
    }
    assert_eq!(all(&mut script, "g"), [("in".into(), 0, 5)]);
}

#[test]
fn tasks_that_standbys_took_over_are_evened_out_later_and_then_stay() {
    let active =
        |thread: &Thread| thread.reported.keys().filter(|copy| copy.1 == Role::Active).count();
    let spread = |all: &[Thread]| {
        all.iter().map(active).max().unwrap() - all.iter().map(active).min().unwrap()
    };
    let mut uneven = 0;
    for (count, leaving) in
        (3..=5).flat_map(|count| (0..count).map(move |leaving| (count, leaving)))
    {
        let mut script = script();
        let mut threads: Vec<_> =
            (1..=count).map(|index| Thread { number: 2 * index, ..Thread::default() }).collect();
        settle(&mut script, &mut threads);
        threads.remove(leaving).send(&mut script, -1).unwrap();
        settle(&mut script, &mut threads);
        uneven += usize::from(spread(&threads) > 1);
        let mut wait = |threads: &mut [Thread]| {
            script.fail_over();
            for _ in 0..3 {
                script.advance(30_000);
                settle(&mut script, threads);
            }
        };
        wait(&mut threads);
        assert!(spread(&threads) <= 1, "{leaving} of {count}");
        let epoch = threads[0].epoch;
        wait(&mut threads);
        assert_eq!(threads[0].epoch, epoch);
    }
    assert!(uneven > 0, "no standby took more than its share");
}

#[test]
fn offsets_outlast_changes_of_type_and_compaction() {
    let mut script = script();
    let join = JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupProtocol { name: "stream".into(), ..Default::default() }],
        ..Default::default()
    };
    for round in 0..3 {
        let mut thread = Thread::default();
        thread.beat(&mut script);
        assert_eq!(thread.commit(&mut script, thread.epoch, round), ErrorCode::None);
        script.fail_over();
        assert!(
            matches!(script.call(3, Request::JoinGroup(join.clone())), Some(Response::JoinGroup(response)) if response.error_code == ErrorCode::InconsistentGroupProtocol)
        );
        thread.send(&mut script, -1).unwrap();
        script.send(3, Request::JoinGroup(join.clone()));
        assert_eq!(Thread::default().send(&mut script, 0), Err(ErrorCode::GroupIdNotFound));
        script.advance(60_000);
        script.fail_over();
        assert_eq!(script.groups.table.offsets.stored().len(), round as usize + 1);
    }
}

#[test]
fn a_wider_repartition_topic_is_kept_if_its_changelog_agrees() {
    let internal =
        |name: &'static str| vec![InternalTopic { name: name.into(), ..Default::default() }];
    let writer = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["in".into()],
        repartition_sink_topics: vec!["shuffle".into()],
        ..Default::default()
    };
    let reader = Subtopology {
        subtopology_id: "1".into(),
        repartition_source_topics: internal("shuffle"),
        state_changelog_topics: internal("log"),
        ..Default::default()
    };
    let both = Topology { subtopologies: vec![writer, reader], ..Default::default() };
    for (shuffle, log, tasks) in [(2, 2, 2), (4, 4, 4), (4, 2, 0), (1, 1, 0)] {
        let mut script = Script::default();
        for (name, partitions) in [("in", 2), ("shuffle", shuffle), ("log", log)] {
            script.create_topic(name, partitions);
        }
        assert_eq!(topology::Layout::of(&both, &script.topics).tasks("1"), tasks);
    }
}

#[test]
fn few_tasks_move_and_standbys_in_another_zone_take_over() {
    let tasks: Vec<Task> = (0..24).map(|index| ("0".into(), PartitionIndex(index))).collect();
    let next = |previous: &[Tasks]| {
        let members: Vec<_> = previous
            .iter()
            .zip(["a1", "b1", "a2", "b2", "a3", "b3"])
            .map(|(previous, process)| AssignorMember {
                process,
                tags: vec![Some(&process[..1])],
                previous,
                stored: Vec::new(),
            })
            .collect();
        assign(&members, &tasks, &[], 1)
    };
    let owner = |all: &[Tasks], task: &Task, role| {
        all.iter().position(|tasks| tasks.contains_key(&(task.clone(), role))).unwrap()
    };
    let mut old = next(&[Tasks::new()]);
    for count in 2..=6 {
        old.push(Tasks::new());
        let new = next(&old);
        assert_eq!(
            tasks
                .iter()
                .filter(|task| owner(&old, task, Role::Active) != owner(&new, task, Role::Active))
                .count(),
            24 / count
        );
        let failed = next(&new[..count - 1]);
        for task in &tasks {
            let [active, standby] =
                [Role::Active, Role::Standby].map(|role| owner(&new, task, role));
            assert_ne!(active % 2, standby % 2);
            assert_eq!(
                owner(&failed, task, Role::Active),
                if active == count - 1 { standby } else { active }
            );
        }
        old = new;
    }
}

#[test]
fn instances_share_the_tasks_and_the_load_of_one_that_fails() {
    let tasks: Vec<Task> = (0..12).map(|index| ("0".into(), PartitionIndex(index))).collect();
    for threads in [1, 2, 4] {
        let next = |previous: &[Tasks]| {
            let members: Vec<_> = previous
                .iter()
                .enumerate()
                .map(|(at, previous)| AssignorMember {
                    process: ["a", "b", "c", "d", "e"][at / threads],
                    tags: Vec::new(),
                    previous,
                    stored: Vec::new(),
                })
                .collect();
            let all = assign(&members, &tasks, &[], 1);
            let loads = Vec::from_iter(all.chunks(threads).map(|process| {
                process.iter().flat_map(Tasks::keys).filter(|copy| copy.1 == Role::Active).count()
            }));
            (all, loads.iter().max().unwrap() - loads.iter().min().unwrap())
        };
        let mut all = Vec::new();
        let mut spread = 0;
        for instances in 1..=5 {
            for _ in 0..threads {
                all.push(Tasks::new());
                (all, spread) = next(&all);
            }
            assert!(spread <= 1, "{instances} instances of {threads} threads");
            if (3..=4).contains(&instances) {
                assert_eq!(next(&all[..all.len() - threads]).1, 0);
            }
        }
    }
}

/// Assigns stages of these sizes to threads, each given by its process and its previous tasks.
fn assign_stages(threads: &[(String, Tasks)], stages: &[Vec<i32>; 2]) -> Vec<Tasks> {
    let [stateful, stateless] = [0, 1].map(|kind| {
        let tasks = stages[kind].iter().enumerate().flat_map(|(stage, size)| {
            (0..*size)
                .map(move |index| (Str::from(format!("{kind}{stage}")), PartitionIndex(index)))
        });
        tasks.collect::<Vec<Task>>()
    });
    let members: Vec<_> = threads
        .iter()
        .map(|(process, previous)| AssignorMember {
            process,
            tags: Vec::new(),
            previous,
            stored: Vec::new(),
        })
        .collect();
    assign(&members, &stateful, &stateless, 0)
}

/// Whether each thread and each process has its share of the tasks whose stage has this prefix.
fn is_spread(threads: &[(String, Tasks)], prefix: &str) -> bool {
    let count = |(_, tasks): &(String, Tasks)| {
        tasks.keys().filter(|((stage, _), _)| stage.starts_with(prefix)).count()
    };
    let total: usize = threads.iter().map(count).sum();
    threads.chunks(1).chain(threads.chunk_by(|a, b| a.0 == b.0)).all(|part| {
        let held: usize = part.iter().map(count).sum();
        (held * threads.len()).abs_diff(total * part.len()) < threads.len()
    })
}

#[test]
fn each_stage_is_spread_over_instances_and_threads_as_they_come_and_go() {
    for seed in purlin_base::testing::seed::range(0..200) {
        let mut random = Seeded::new(seed);
        let stages = [(); 2]
            .map(|()| (0..random.below(4)).map(|_| 1 + random.below(9) as i32).collect::<Vec<_>>());
        let width = (seed % 2 == 0).then(|| 1 + random.below(4));
        let mut threads: Vec<(String, Tasks)> = Vec::new();
        for step in 0..8 {
            let leaving =
                threads.first().filter(|_| random.chance(30)).map(|thread| thread.0.clone());
            threads.retain(|(process, _)| Some(process) != leaving.as_ref());
            if leaving.is_none() || threads.is_empty() {
                let width = width.unwrap_or_else(|| 1 + random.below(4));
                threads.extend((0..width).map(|_| (step.to_string(), Tasks::new())));
            }
            let assigned = assign_stages(&threads, &stages);
            let tasks: usize = assigned.iter().map(Tasks::len).sum();
            assert_eq!(tasks as i32, stages.iter().flatten().sum::<i32>(), "seed {seed}");
            threads.iter_mut().zip(&assigned).for_each(|(thread, new)| thread.1 = new.clone());
            for stage in ["00", "01", "02", "10", "11", "12"] {
                assert!(is_spread(&threads, stage), "seed {seed}: {stage} in {threads:?}");
            }
            if width.is_some() {
                assert!(is_spread(&threads, "0") && is_spread(&threads, ""), "seed {seed}");
                assert_eq!(assign_stages(&threads, &stages), assigned, "seed {seed}: tasks moved");
            }
        }
    }
}

#[test]
fn a_new_instance_takes_its_share_of_many_small_stages_and_nothing_else_moves() {
    let stages = [vec![1; 12], vec![2; 6]];
    let mut threads: Vec<(String, Tasks)> = Vec::new();
    for count in 1..=4 {
        threads.push((count.to_string(), Tasks::new()));
        let assigned = assign_stages(&threads, &stages);
        for ((_, old), new) in threads.iter_mut().zip(assigned) {
            assert_eq!(new.len(), 24 / count);
            assert!(old.is_empty() || new.keys().all(|task| old.contains_key(task)), "{count}");
            *old = new;
        }
    }
}
