//! Scenarios of mirrors that hold for any source, numbered as in the README beside this file.

use crate::script::Shell;
use crate::wire::{self, Client, Topic};
use crate::{broker::Broker, msg};
use purlin_base::protocol::ErrorCode;
use purlin_base::types::ProducerId;

/// For a source that compacts within a test.
pub const QUICK_CLEANER: &str = "log.cleaner.backoff.ms=200";

/// A source, a target, and the name of a mirror and its topic.
pub struct Pair {
    pub shell: Shell,
    name: String,
    addresses: [String; 2],
}

impl Pair {
    pub fn new(source: &str, target: &str, name: &str) -> Self {
        let shell = Shell::new(target).with("A", source).with("B", target).with("T", name);
        shell.write("prelude.sh", include_str!("prelude.sh"));
        Self { shell, name: name.to_owned(), addresses: [source, target].map(str::to_owned) }
    }

    #[track_caller]
    pub fn run(&self, script: &str) -> String {
        self.shell.run(&format!("source prelude.sh\n{script}"))
    }

    /// Connections to the first nodes of the source and the target.
    pub fn clients(&self) -> [Client; 2] {
        self.addresses
            .each_ref()
            .map(|it| Client::connect(it.split(',').next().unwrap().parse().unwrap()))
    }

    pub fn topic(&self, client: &mut Client) -> Topic {
        let topics = Some(vec![msg!(metadata::MetadataRequestTopic {
            name: Some(self.name.as_str().into())
        })]);
        Topic {
            name: self.name.as_str().into(),
            id: client.call(&msg!(metadata::MetadataRequest { topics }), 11).topics[0].topic_id,
        }
    }
}

pub fn s01_records_keep_their_form(pair: &Pair) {
    pair.run(r#"
        a topic create $T -p 3 -c max.message.bytes=3000000 -c retention.ms=-1
        for codec in none gzip snappy lz4 zstd; do seq 50 | a produce $T -q -z $codec -p 0 -H h=1 -H h=2; done
        put a k: :v
        mirror
        echo old | a produce $T -q --timestamp 1000000000000
        head -c 2000000 /dev/zero | tr '\0' x | a produce $T -q -p 2
        a topic alter $T -c message.timestamp.type=LogAppendTime -c max.message.bytes=1000
        put a late
        same; is 255 wc -l <b.out"#);
    let [theirs, own] = pair.clients().map(|mut client| {
        let topic = pair.topic(&mut client);
        let batches = client.fetch(&topic, 0).records.unwrap();
        (
            topic.id,
            Vec::from_iter(
                purlin_base::protocol::records::BatchIter::new(&batches)
                    .map(|it| it.unwrap().0.attributes),
            ),
        )
    });
    assert_eq!(own, theirs, "the topic id, and each batch's codec");
}

pub fn s02_the_log_start_follows(pair: &Pair) {
    pair.run(r#"
        a topic create $T -p 1; seq 0 9 | a produce $T -q -z lz4; a topic delete-records $T --before 4
        mirror; same; is '4 5 6 7 8 9' values b
        a topic delete-records $T --before 8; soon is '8 9' values b
        a topic delete-records $T --before 10; soon is '' values b
        m pause; m resume; put a 10; same
        m promote; put b 11; is '10=10 11=11' values b -f '%o=%s\n'"#);
}

pub fn s04_topics_follow_beside_local_ones(pair: &Pair) {
    pair.run(r#"
        a topic create $T -p 1 -c retention.ms=123456789 -c segment.ms=5550555 -c min.insync.replicas=1
        a topic create $T-own; b topic create $T-own; T=$T-own put a theirs; T=$T-own put b mine
        says "$T-own.*exists here" mirror --dry-run; says min.insync.replicas mirror --dry-run; fails 'no mirror' m describe
        mirror; fails 'already exists' mirror; says 123456789 b topic describe $T; says 5550555 b topic describe $T
        a topic alter $T -p 3 -c retention.ms=987654321 -d segment.ms
        put_third() { echo x | a produce $T -q -p 2; }; soon put_third
        a topic create $T-new; T=$T-new put a new
        fails "topic:$T-own" m verify; m update --waive topic:$T-own
        soon says 987654321 b topic describe $T; same; [[ $(b topic describe $T) != *5550555* ]]
        T=$T-new is new values b; T=$T-own is mine values b; says "$T-own.*exists here" m describe
        m promote --topic $T-new; T=$T-new put b moved; put a still; soon says still values b; fails "mirror '$T'" put b early
        m delete; put b open; fails 'no mirror' m describe"#);
}

pub fn s08_producers_with_equal_sequences_lose_nothing(pair: &Pair) {
    pair.run("a topic create $T -p 1; put a first; mirror");
    let [mut source, mut target] = pair.clients();
    let (topic, earlier, running) =
        (pair.topic(&mut source), target.producer_id(), ProducerId(900_000));
    let write = |client: &mut Client, id, sequence| {
        let row = wire::eventually(|| {
            Some(client.produce(&topic, wire::idempotent(id, 0, sequence, 1)))
                .filter(|it| !it.error_code.is_retriable())
        });
        assert_eq!(row.error_code, ErrorCode::None);
        row.base_offset.0
    };
    assert_eq!([write(&mut source, earlier, 0), write(&mut source, running, 0)], [1, 2]);
    pair.run("m promote");
    let new = target.producer_id();
    assert_eq!(
        [(earlier, 0), (running, 1), (new, 0), (new, 0)].map(|(id, sequence)| write(
            &mut target,
            id,
            sequence
        )),
        [3, 4, 5, 5]
    );
}

pub fn s09_a_failover_aborts_open_transactions(pair: &Pair) {
    pair.run(r#"
        a topic create $T -p 1; mirror
        open_transaction a x aborted; commit a one; abort a x; commit a two; open_transaction a y open; commit a three
        soon is 'one two' values a; same
        fails 'open transaction' m promote
        says "aborted the open transaction of $T-0" m failover
        commit b four; soon is 'one two three four' values b"#);
}

pub fn s10_a_promotion_beside_a_writer_changes_nothing(pair: &Pair) {
    pair.run(r#"
        a topic create $T -p 1; mirror
        (until [[ -e stop ]]; do echo x; sleep 0.05; done) | a produce $T -q &
        soon says x values b; fails 'still being written' m promote
        touch stop; wait $!
        fails "mirror '$T'" put b no; put a more; same
        m promote; m verify; put b yes; m verify
        if put a late; then soon says 'written after the promotion' m describe; fails 'ends at' m verify; else fails 'has moved it' put a late; fi"#);
}

pub fn s12_no_deleted_key_returns(pair: &Pair) {
    pair.run(r#"
        a topic create $T -p 1 -c cleanup.policy=compact -c delete.retention.ms=100 -c segment.ms=100 -c min.cleanable.dirty.ratio=0
        put a kept:1 gone:1 changed:1; mirror; m verify; m pause
        put a gone: changed:2
        expired() { put a filler:1; [[ $(records a) != *gone* ]]; }
        soon expired; m resume
        soon is 'changed=2 filler=1 kept=1' state b
        soon m promote; m verify; is 'changed=2 filler=1 kept=1' state b"#);
}

pub fn s14_retention_passes_an_open_transaction(pair: &Pair) {
    pair.run(r#"
        a topic create $T -p 1; mirror; open_transaction a x open; m verify; m pause
        abort a x; put a 2 3 4 5; soon is '2 3 4 5' values a; a topic delete-records $T --before 5; m resume
        soon is 5 values b; says 'deleted offsets 1 to 4' m describe; soon says mirror_incomplete b cluster health -o json; same"#);
}

pub fn s16_a_recreated_topic_is_not_mixed_in(pair: &Pair) {
    pair.run(r#"
        a topic create $T -p 1; put a old; mirror; same
        a topic delete $T; soon says 'deleted, or hidden' m describe; fails deleted m verify
        soon a topic create $T -p 1; put a new1 new2; soon says 'state +stopped' m describe
        fails recreated m verify; fails recreated m promote; is old values b; says 'copying is stopped' b cluster health
        soon says mirror_stopped b cluster health -o json
        b topic delete $T; same; is 'new1 new2' values b
        m failover; put b rehearsal; m delete; b topic delete $T; mirror; same; is 'new1 new2' values b"#);
    let [theirs, own] = pair.clients().map(|mut client| pair.topic(&mut client).id);
    assert_eq!(own, theirs);
}

pub fn a_queue_fences_a_late_redrive_and_moves_with_its_configs(pair: &Pair) {
    pair.run(r#"
        a topic create $T -p 1 -c cleanup.policy=compact -c min.compaction.lag.ms=999000; a topic create dlq.$T -p 1; put a k:old k:new
        a group seek $T --share -t $T --to 2; a group alter $T -c share.isolation.level=read_committed
        echo k:old | a produce dlq.$T -q -K: -H__dlq.errors.{group=$T,topic=$T,partition=0,offset=0}"#);
    let batch_of = crate::redrive::announce(&pair.addresses[0], &pair.name, &pair.name, 2, "0");
    pair.run("a group redrive $T --from dlq.$T; a topic alter $T -c cleanup.policy=delete");
    let [mut client, _] = pair.clients();
    let topic = pair.topic(&mut client);
    // The batch has no key, and Kafka applies a config a moment later.
    let late = || {
        Some(client.produce(&topic, batch_of(1)).error_code)
            .filter(|it| *it != ErrorCode::InvalidRecord)
    };
    assert_eq!(wire::eventually(late), ErrorCode::InvalidProducerEpoch);
    pair.run(r#"
        a group redrive $T --from dlq.$T; mirror --topic dlq.$T; m promote; b group redrive $T --from dlq.$T
        is 'old new old' values b; says read_committed b group describe $T"#);
}

pub fn a_stray_redrive_at_the_old_source_takes_no_letter_away(pair: &Pair) {
    pair.run(r#"
        a topic create $T -p 1; a topic create dlq.$T -p 1; put a one two
        a group seek $T --share -t $T --to 2; a group seek ${T}clock -t $T --to 0
        letter() { echo $2 | a produce dlq.$T -q -H__dlq.errors.{group=$T,topic=$T,partition=0,offset=$1}; }
        letter 0 one; a group redrive $T --from dlq.$T; letter 1 two
        mirror --topic dlq.$T; m promote
        # A Purlin source refuses it.
        if a group redrive $T --from dlq.$T; then soon says 'written after' m describe; fi
        for at in 1 2; do a group seek ${T}clock -t $T --to $at; soon is $at position b ${T}clock; done
        b group redrive $T --from dlq.$T; is 'one two one two' values b"#);
}

pub fn s17_groups_follow_until_they_move(pair: &Pair) {
    pair.run(r#"
        a topic create $T -p 1; seq 0 9 | a produce $T -q
        for group in rewound moved late epochless gone; do a group seek $T$group -t $T --to 5; done
        for group in share sharegone; do a group seek $T$group --share -t $T --to 5; done
        mirror; for group in rewound moved share; do soon is 5 position b $T$group; done
        is '5 6' b consume $T -g ${T}moved -n 2 -q
        for group in moved rewound share; do a group seek $T$group -t $T --to 2; done
        soon is 2 position b ${T}rewound; soon is 2 position b ${T}share; is 7 position b ${T}moved"#);
    let partitions = vec![msg!(offset_commit::OffsetCommitPartition {
        committed_offset: purlin_base::types::Offset(99)
    })];
    let topics = vec![msg!(offset_commit::OffsetCommitTopic {
        name: pair.name.as_str().into(),
        partitions
    })];
    let request = msg!(offset_commit::OffsetCommitRequest {
        group_id: format!("{}ahead", pair.name).into(),
        topics
    });
    assert_eq!(
        pair.clients()[0].call(&request, 8).topics[0].partitions[0].error_code,
        ErrorCode::None
    );
    pair.run(r#"
        soon is 10 position b ${T}ahead; put a 10; a group seek ${T}rewound -t $T --to 9; m promote; put b 11
        is 11 b consume $T -g ${T}ahead -eq; is '9 10 11' b consume $T -g ${T}rewound -eq; is 7 position b ${T}moved
        is '2 3' b consume $T --share ${T}share -n 2 -q
        for group in gone sharegone; do b group delete $T$group; done
        a group seek ${T}new -t $T --to 3; soon is 3 position b ${T}new; [[ $(b group list) != *${T}*gone* ]]"#);
    // Members arrive that have read late writes at the source. A Purlin source refuses those.
    let is_overrun = pair
        .run("if put a 11; then soon says 'written after' m describe; echo overrun; fi")
        .contains("overrun");
    for (group, epoch) in [("late", 0)].into_iter().chain(is_overrun.then_some(("epochless", -1))) {
        let mut late = request.clone();
        (late.group_id, late.generation_id_or_member_epoch) =
            (format!("{}{group}", pair.name).into(), 3);
        late.topics[0].partitions[0].committed_leader_epoch =
            purlin_base::types::LeaderEpoch(epoch);
        let commit = |address: &str| {
            Client::connect(address.parse().unwrap()).call(&late, 8).topics[0].partitions[0]
                .error_code
        };
        let codes = Vec::from_iter(pair.addresses[1].split(',').map(commit));
        assert!(codes.contains(&ErrorCode::UnknownMemberId), "99 is beyond the fork: {codes:?}");
        pair.run(&format!("is 11 position b ${{T}}{group}"));
    }
}

pub fn a_backup_keeps_offsets_and_groups(pair: &Pair) {
    pair.run(r#"
        a topic create $T -p 1; put a 0 1 2; commit a 3; soon is '0 1 2 3' values a; a topic delete-records $T --before 1; a group seek $T -t $T --to 2
        a cluster backup saved -t $T; b cluster restore saved -t $T
        is '1=1 2=2 3=3' values b -f '%o=%s\n'; is '2 3' b consume $T -g $T -eq"#);
}

/// The source returns from a copy of its disk. `meanwhile` disturbs the target.
pub fn s13_a_source_that_lost_its_tail_stops_the_copy(
    pair: &Pair,
    source: &mut Broker,
    meanwhile: impl FnOnce(),
) {
    let data = source.data().display().to_string();
    pair.run("a topic create $T -p 1; put a 0 1; mirror; same");
    source.stop();
    pair.run(&format!("cp -a {data} copy; fails source m promote; fails . m verify"));
    source.restart();
    pair.run("soon a topic describe $T; put a 2; put a 3; same; m pause");
    source.kill_nine();
    pair.run(&format!("rm -r {data}; mv copy {data}"));
    source.restart();
    meanwhile();
    pair.run(r#"
        soon a topic describe $T; put a x; put a y; put a z; m resume
        soon says 'state +stopped' m describe; soon fails truncated m verify; fails truncated m promote
        m resume; soon says 'state +stopped' m describe; is '0 1 2 3' values b
        m failover; put b 4; is '0 1 2 3 4' values b"#);
}

pub type Scenario = (&'static str, fn(&Pair));

/// Those that can share their clusters.
pub const SHARED: [Scenario; 13] = [
    ("s12", s12_no_deleted_key_returns),
    ("s16", s16_a_recreated_topic_is_not_mixed_in),
    ("s17", s17_groups_follow_until_they_move),
    ("s01", s01_records_keep_their_form),
    ("s02", s02_the_log_start_follows),
    ("s04", s04_topics_follow_beside_local_ones),
    ("s08", s08_producers_with_equal_sequences_lose_nothing),
    ("s09", s09_a_failover_aborts_open_transactions),
    ("s10", s10_a_promotion_beside_a_writer_changes_nothing),
    ("s14", s14_retention_passes_an_open_transaction),
    ("queue", a_queue_fences_a_late_redrive_and_moves_with_its_configs),
    ("stray", a_stray_redrive_at_the_old_source_takes_no_letter_away),
    ("backup", a_backup_keeps_offsets_and_groups),
];

/// Runs them at once, each with a mirror of its own.
pub fn run_all(source: &str, target: &str, scenarios: &[Scenario]) {
    std::thread::scope(|scope| {
        for (name, scenario) in scenarios {
            std::thread::Builder::new()
                .name(name.to_string())
                .spawn_scoped(scope, || scenario(&Pair::new(source, target, name)))
                .unwrap();
        }
    });
}
