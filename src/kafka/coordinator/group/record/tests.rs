//! Bytes made by Apache Kafka 4.3.1's own classes (`MessageUtil.toVersionPrefixedBytes` and
//! `toCoordinatorTypePrefixedBytes` of what `org.apache.kafka.coordinator.group.generated` has), and
//! what nobody wrote on purpose.

use super::layout::VersionedValue;
use super::*;
use proptest::prelude::*;
use purlin_base::protocol::sample::Tape;
use purlin_base::types::{LeaderEpoch, Offset, TimestampMs, TopicId};

const TOPIC: TopicId = TopicId([1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16]);

fn bytes(hex: &str) -> Bytes {
    let digits = hex.as_bytes().chunks(2);
    let byte = |pair| u8::from_str_radix(std::str::from_utf8(pair).expect("ASCII"), 16);
    digits.map(|pair| byte(pair).expect("two digits")).collect::<Vec<u8>>().into()
}

/// A record is written as these bytes, and read back from them.
fn check(record: &Record, key: &str, value: &str) {
    let golden = EncodedRecord { key: bytes(key), value: Some(bytes(value)) };
    assert_eq!(record.encode(), golden, "{record:?}");
    assert_eq!(
        Record::decode(golden.key.clone(), golden.value).as_ref(),
        Ok(&Some(record.clone()))
    );
    // Whatever it was, a null value takes it back.
    let gone = Record::decode(golden.key.clone(), None).expect("a key").expect("a known one");
    assert_eq!(gone.encode(), EncodedRecord { key: golden.key, value: None });
}

fn offset(value: OffsetValue) -> Record {
    let key = OffsetKey { group: "g".into(), topic: "t".into(), partition: PartitionIndex(3) };
    Record::Offset { key, value: Some(value) }
}

fn a_value() -> OffsetValue {
    OffsetValue {
        offset: Offset(5),
        leader_epoch: LeaderEpoch(6),
        metadata: "m".into(),
        commit_time: TimestampMs(7),
        topic_id: TOPIC,
        ..Default::default()
    }
}

#[test]
fn offsets_are_what_kafka_writes() {
    let key = "000100016700017400000003";
    let v4 = "0004000000000000000500000006026d0000000000000007";
    check(&offset(a_value()), key, &format!("{v4}0100100102030405060708090a0b0c0d0e0f10"));
    let nameless = OffsetValue { topic_id: TopicId::ZERO, ..a_value() };
    check(&offset(nameless.clone()), key, &format!("{v4}00"));
    let expires = OffsetValue {
        leader_epoch: LeaderEpoch::NONE,
        expire_time: TimestampMs(8),
        ..nameless.clone()
    };
    check(&offset(expires), key, "0001000000000000000500016d00000000000000070000000000000008");

    // What older releases wrote.
    let read = |value| Record::decode(bytes(key), Some(bytes(value)));
    let v3 = read("000300000000000000050000000600016d0000000000000007");
    assert_eq!(v3, Ok(Some(offset(nameless.clone()))));
    let v0 = read("0000000000000000000500016d0000000000000007");
    let without_epoch = OffsetValue { leader_epoch: LeaderEpoch::NONE, ..nameless };
    assert_eq!(v0, Ok(Some(offset(without_epoch))));
    // What a newer one may write: more than we know, after what we know.
    let v5 = read("0005000000000000000500000006026d000000000000000700ffffff");
    assert_eq!(v5, read(&format!("{v4}00")));
}

#[test]
fn classic_groups_are_what_kafka_writes() {
    let member = ClassicMemberValue {
        member: "m".into(),
        instance: Some("i".into()),
        client_id: "c".into(),
        client_host: "/h".into(),
        rebalance_timeout_ms: 1,
        session_timeout_ms: 2,
        subscription: Bytes::from_static(&[3]),
        assignment: Bytes::from_static(&[4]),
        ..Default::default()
    };
    let value = ClassicGroupValue {
        protocol_type: "consumer".into(),
        generation: 9,
        protocol: Some("range".into()),
        leader: Some("m".into()),
        state_time: TimestampMs(7),
        members: vec![member],
        ..Default::default()
    };
    let group = |value| Record::ClassicGroup { group: "g".into(), value: Some(value) };
    let v3 = "00030008636f6e73756d657200000009000572616e676500016d0000000000000007000000010001\
              6d00016900016300022f68000000010000000200000001030000000104";
    check(&group(value.clone()), "0002000167", &v3.replace(' ', ""));
    let v4 = "000409636f6e73756d6572000000090672616e6765026d000000000000000702026d02690263032f\
              680000000100000002020302040000";
    assert_eq!(Record::decode(bytes("0002000167"), Some(bytes(v4))), Ok(Some(group(value))));
    let empty =
        ClassicGroupValue { generation: 1, state_time: TimestampMs(7), ..Default::default() };
    check(&group(empty), "0002000167", "0003000000000001ffffffff000000000000000700000000");
}

#[test]
fn consumer_groups_are_what_kafka_writes() {
    let group = Str::from("g");
    let value = ConsumerGroupValue { epoch: 9, metadata_hash: -2, ..Default::default() };
    let record = Record::ConsumerGroup { group: group.clone(), value: Some(value) };
    check(&record, "0003000167", "000000000009010008fffffffffffffffe");
    let value = TargetValue { epoch: 9, time: TimestampMs(7), ..Default::default() };
    let record = Record::Target { group: group.clone(), value: Some(value) };
    check(&record, "0006000167", "0000000000090100080000000000000007");
    let value = PatternValue {
        topics: vec!["t".into()],
        version: 9,
        time: TimestampMs(7),
        ..Default::default()
    };
    let record = Record::Pattern { group, pattern: "r".into(), value: Some(value) };
    check(&record, "0010000167000172", "00000202740000000000000009000000000000000700");
}

#[test]
fn consumer_members_are_what_kafka_writes() {
    let group = Str::from("g");
    let member = Str::from("m");
    let value = MemberValue {
        client_id: "c".into(),
        client_host: "/h".into(),
        topics: vec!["t".into()],
        pattern: Some("r".into()),
        rebalance_timeout_ms: 5,
        assignor: Some("range".into()),
        ..Default::default()
    };
    let record =
        |value| Record::Member { group: group.clone(), member: member.clone(), value: Some(value) };
    let prefix = "000000000263032f680202740272000000050672616e6765";
    let key = "000500016700016d";
    check(&record(value.clone()), key, &format!("{prefix}01000100"));
    let protocol = ClassicProtocol {
        name: "range".into(),
        metadata: Bytes::from_static(&[1, 2]),
        ..Default::default()
    };
    let classic = ClassicMemberMetadata {
        session_timeout_ms: 6,
        protocols: vec![protocol],
        ..Default::default()
    };
    let value = MemberValue { classic: Some(classic), ..value };
    check(&record(value), key, &format!("{prefix}0100110100000006020672616e67650301020000"));
}

#[test]
fn assignments_are_what_kafka_writes() {
    let group = Str::from("g");
    let member = Str::from("m");
    let partitions = TopicPartitions {
        topic: TOPIC,
        partitions: vec![PartitionIndex(0), PartitionIndex(1)],
        ..Default::default()
    };
    let topic = "020102030405060708090a0b0c0d0e0f10030000000000000001";
    let value = TargetMemberValue { partitions: vec![partitions.clone()], ..Default::default() };
    let target =
        Record::TargetMember { group: group.clone(), member: member.clone(), value: Some(value) };
    check(&target, "000700016700016d", &format!("0000{topic}0000"));
    let since = TopicPartitions { assignment_epochs: Some(vec![4, 5]), ..partitions.clone() };
    let value = CurrentMemberValue {
        epoch: 9,
        previous_epoch: 8,
        state: 1,
        assigned: vec![since],
        pending_revocation: vec![partitions],
        ..Default::default()
    };
    let current = Record::CurrentMember { group, member, value: Some(value) };
    let value = format!("0000000000090000000801{topic}010009030000000400000005{topic}0000");
    check(&current, "000800016700016d", &value);
}

#[test]
fn other_kinds_are_left_alone() {
    // 4: metadata of partitions, which Kafka no longer writes; 11: a share group; 300: who knows.
    for kind in [4i16, 11, 300, -1] {
        let key = [&kind.to_be_bytes()[..], b"\0\x01g"].concat();
        assert_eq!(Record::decode(key.into(), Some(Bytes::from_static(b"\0\0"))), Ok(None));
    }
}

/// A record of any kind, made up in the version that is written.
fn any_record(kind: u8, tape: &[u8]) -> Record {
    fn value<M: Message + VersionedValue + Default>(tape: &mut Tape<'_>) -> Option<M> {
        let version = M::default().version();
        (!tape.is_null()).then(|| M::sample(tape, version))
    }
    let tape = &mut Tape::new(tape);
    let group = tape.text();
    let name = tape.text();
    match kind % 8 {
        0 => {
            let partition = PartitionIndex(tape.number() as i32);
            Record::Offset { key: OffsetKey { group, topic: name, partition }, value: value(tape) }
        }
        1 => Record::ClassicGroup { group, value: value(tape) },
        2 => Record::ConsumerGroup { group, value: value(tape) },
        3 => Record::Member { group, member: name, value: value(tape) },
        4 => Record::Target { group, value: value(tape) },
        5 => Record::TargetMember { group, member: name, value: value(tape) },
        6 => Record::CurrentMember { group, member: name, value: value(tape) },
        _ => Record::Pattern { group, pattern: name, value: value(tape) },
    }
}

proptest! {
    #![proptest_config(purlin_base::testing::seed::proptest!(256))]

    #[test]
    fn records_come_back_as_they_were(
        kind in any::<u8>(),
        tape in proptest::collection::vec(any::<u8>(), 0..400),
    ) {
        let record = any_record(kind, &tape);
        let EncodedRecord { key, value } = record.encode();
        prop_assert_eq!(Record::decode(key, value), Ok(Some(record)));
    }
}
