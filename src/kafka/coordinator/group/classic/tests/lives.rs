//! Long random lives: members join, stall, crash, come back under their old names or as zombies, and
//! lose their coordinator. Whatever happens, what must hold holds.

use super::*;
use crate::group::timers::Timer;
use purlin_base::env::rng::Seeded;
use std::collections::{BTreeMap, BTreeSet};

const PARTITIONS: usize = 7;

/// What a client is about to do, or waits for.
#[derive(Debug, Clone)]
enum Doing {
    Nothing,
    Joining(Ticket),
    Joined(JoinGroupResponse),
    Syncing(JoinGroupResponse, Ticket),
    Member(i32),
}

#[derive(Debug, Clone)]
struct Client {
    instance: Option<Str>,
    version: i16,
    id: Str,
    doing: Doing,
}

struct Life {
    fixture: GroupFixture,
    rng: Seeded,
    clients: Vec<Client>,
    /// Clients that were given up, and may still speak.
    zombies: Vec<Client>,
    waiting: BTreeSet<Ticket>,
    /// The protocol of each generation, as its members were told.
    reported: BTreeMap<i32, Option<Str>>,
    /// Who owns a partition in a generation: an instance id, or an id.
    owners: BTreeMap<(i32, String), Str>,
    assigned: usize,
}

/// Repeat one with `PURLIN_TEST_SEED=N cargo test --lib classic::tests::lives`.
#[test]
fn whatever_members_do_a_generation_agrees_and_nobody_waits_for_ever() {
    let seeds = purlin_base::testing::seed::range(0..120);
    let mut assigned = 0;
    for seed in seeds.clone() {
        let lived = std::panic::catch_unwind(|| live(seed, 400));
        assert!(
            lived.is_ok(),
            "seed {seed}; again: PURLIN_TEST_SEED={seed} cargo test --lib classic::tests::lives"
        );
        assigned += lived.unwrap_or_default();
    }
    assert!(assigned as u64 > 10 * (seeds.end - seeds.start), "only {assigned} assignments");
}

fn live(seed: u64, steps: usize) -> usize {
    let mut rng = Seeded::new(seed);
    let client = |index: u64| Client {
        instance: index.is_multiple_of(2).then(|| format!("i{index}").into()),
        version: [1, 3, 4, 8, 9][(seed.wrapping_add(index) % 5) as usize],
        id: Str::EMPTY,
        doing: Doing::Nothing,
    };
    let initial_rebalance_delay_ms = if rng.chance(50) { 0 } else { 3_000 };
    let config = GroupConfig { initial_rebalance_delay_ms, ..GroupConfig::default() };
    let mut life = Life {
        fixture: GroupFixture::new(config),
        clients: (0..2 + rng.below(5)).map(client).collect(),
        rng,
        zombies: Vec::new(),
        waiting: BTreeSet::new(),
        reported: BTreeMap::new(),
        owners: BTreeMap::new(),
        assigned: 0,
    };
    for _ in 0..steps {
        life.step();
        life.check();
    }
    // All fall silent: whoever waits is answered, and the group ends.
    life.fixture.script.advance(3_600_000);
    life.check();
    let pending =
        life.waiting.iter().find(|ticket| life.fixture.script.response(**ticket).is_none());
    assert_eq!(pending, None);
    if let Some(Group::Classic(group)) = life.fixture.script.groups.table.groups.get("g") {
        assert_eq!((group.state.name(), group.size()), ("Empty", 0));
    }
    assert_eq!(life.fixture.script.groups.table.members_bytes, 0);
    life.assigned
}

impl Life {
    fn step(&mut self) {
        match self.rng.below(100) {
            0..=9 => {
                let longest = if self.rng.chance(20) { 70_000 } else { 4_000 };
                let by_ms = self.rng.below(longest);
                self.fixture.script.advance(by_ms as i64);
            }
            10..=11 => {
                self.fixture.script.fail_over();
                // What was not stored may be told anew, and those who waited wait for ever.
                self.zombies.retain(|zombie| matches!(zombie.doing, Doing::Member(_)));
                self.reported.clear();
                self.waiting.clear();
                for client in &mut self.clients {
                    if matches!(client.doing, Doing::Joining(_) | Doing::Syncing(..)) {
                        client.doing = Doing::Nothing;
                    }
                }
            }
            12..=14 => {
                let index = self.rng.below(self.clients.len() as u64) as usize;
                self.zombies.push(self.clients[index].clone());
                self.clients[index].id = Str::EMPTY;
                self.clients[index].doing = Doing::Nothing;
            }
            15..=24 if !self.zombies.is_empty() => {
                let index = self.rng.below(self.zombies.len() as u64) as usize;
                let mut zombie = self.zombies.swap_remove(index);
                self.act(&mut zombie);
                // It speaks with what it knows; it does not begin anew.
                if !zombie.id.is_empty() {
                    self.zombies.push(zombie);
                }
            }
            _ => {
                let index = self.rng.below(self.clients.len() as u64) as usize;
                let mut client = self.clients[index].clone();
                self.act(&mut client);
                self.clients[index] = client;
            }
        }
    }

    fn act(&mut self, client: &mut Client) {
        client.doing = match client.doing.clone() {
            Doing::Nothing => Doing::Joining(self.join(client)),
            Doing::Joining(ticket) => match self.fixture.joined(ticket) {
                None => return,
                Some(joined) => self.hear_of_generation(client, joined),
            },
            Doing::Joined(joined) => {
                let assignments = self.split(&joined);
                let pairs: Vec<(&Str, &str)> =
                    assignments.iter().map(|(id, text)| (id, text.as_str())).collect();
                let ticket = self.fixture.sync(&joined, &pairs);
                self.waiting.insert(ticket);
                Doing::Syncing(joined, ticket)
            }
            Doing::Syncing(joined, ticket) => match self.fixture.synced(ticket) {
                None => return,
                Some(synced) if synced.error_code == ErrorCode::None => {
                    self.own(client, joined.generation_id, &synced.assignment);
                    Doing::Member(joined.generation_id)
                }
                Some(synced) => refused(client, synced.error_code),
            },
            Doing::Member(generation) => self.live_on(client, generation),
        };
    }

    fn join(&mut self, client: &Client) -> Ticket {
        let topics: &[&str] = if self.rng.chance(10) { &["t", "u"] } else { &["t"] };
        let mut protocols = vec![("range", subscription(topics)), ("sticky", subscription(topics))];
        if self.rng.chance(30) {
            protocols.swap(0, 1);
        }
        let request = JoinGroupRequest {
            group_instance_id: client.instance.clone(),
            ..with_protocols(&client.id, "consumer", &protocols)
        };
        let ticket = self.fixture.join(client.version, request);
        self.waiting.insert(ticket);
        ticket
    }

    fn hear_of_generation(&mut self, client: &mut Client, joined: JoinGroupResponse) -> Doing {
        if joined.error_code == ErrorCode::MemberIdRequired {
            client.id = joined.member_id;
            return Doing::Nothing;
        }
        if joined.error_code != ErrorCode::None {
            return refused(client, joined.error_code);
        }
        client.id = joined.member_id.clone();
        let protocol = joined.protocol_name.clone();
        let reported =
            self.reported.entry(joined.generation_id).or_insert_with(|| protocol.clone());
        assert_eq!(*reported, protocol);
        Doing::Joined(joined)
    }

    /// What the leader makes of the members that it was told of.
    fn split(&mut self, joined: &JoinGroupResponse) -> Vec<(Str, String)> {
        let ids: Vec<&Str> = joined.members.iter().map(|member| &member.member_id).collect();
        let mut shares = vec![String::new(); ids.len()];
        for partition in 0..if ids.is_empty() { 0 } else { PARTITIONS } {
            shares[partition % ids.len()].push_str(&format!("{partition} "));
        }
        ids.into_iter().cloned().zip(shares).collect()
    }

    fn own(&mut self, client: &Client, generation: i32, assignment: &Bytes) {
        let owner = client.instance.as_ref().unwrap_or(&client.id);
        let assignment = String::from_utf8_lossy(assignment).into_owned();
        self.assigned += 1;
        for partition in assignment.split_whitespace() {
            let key = (generation, partition.to_owned());
            let known = self.owners.entry(key).or_insert_with(|| owner.clone());
            assert_eq!(known, owner, "both own {partition} in generation {generation}");
        }
    }

    fn live_on(&mut self, client: &mut Client, generation: i32) -> Doing {
        if self.rng.chance(5) {
            let id = client.id.clone();
            self.fixture.leave(5, &[(&id, client.instance.as_deref())]);
            client.id = Str::EMPTY;
            return Doing::Nothing;
        }
        if self.rng.chance(5) {
            return Doing::Nothing;
        }
        let id = client.id.clone();
        match self.fixture.beat_as(&id, client.instance.as_deref(), generation) {
            ErrorCode::None => Doing::Member(generation),
            error => refused(client, error),
        }
    }

    fn check(&mut self) {
        let groups = &self.fixture.script.groups;
        let Some(Group::Classic(group)) = groups.table.groups.get("g") else { return };
        group.assert_invariants();
        let is_set = |timer: Timer| groups.timers.due_ms(&timer).is_some();
        let session = |id: &Str| is_set(Timer::Session { group: "g".into(), member: id.clone() });
        for (id, member) in group.members() {
            assert!(member.is_waiting() && !member.is_new || session(id), "{id} lives for ever");
        }
        assert_eq!(
            group.state == super::super::State::PreparingRebalance
                || !group.rejoined_static_members.is_empty(),
            is_set(Timer::Join { group: "g".into() })
        );
        assert_eq!(!group.pending_sync.is_empty(), is_set(Timer::Sync { group: "g".into() }));
        assert_eq!(groups.table.members_bytes, group.members_bytes + group.assignments_bytes);
    }
}

/// What a client does that was refused: it joins again, without its id if that is no longer good.
fn refused(client: &mut Client, error_code: ErrorCode) -> Doing {
    let forgets = [ErrorCode::UnknownMemberId, ErrorCode::FencedInstanceId];
    if forgets.contains(&error_code) {
        client.id = Str::EMPTY;
    } else {
        let known = [ErrorCode::RebalanceInProgress, ErrorCode::IllegalGeneration];
        assert!(known.contains(&error_code), "{error_code:?}");
    }
    Doing::Nothing
}
