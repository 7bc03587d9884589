//! Topics that validate their records.

use super::rest::{framed, simple};
use super::{shared, typed};
use crate::harness::{Client, Topic, eventually, now};
use bytes::Bytes;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::records::{BatchBuilder, Compression, Header};

const VALUES: (&str, &str) = ("confluent.value.schema.validation", "true");
const STRATEGY: &str = "confluent.value.subject.name.strategy";

fn values(codec: Compression, values: &[Option<Vec<u8>>]) -> Bytes {
    let mut builder = BatchBuilder::new(codec);
    for value in values {
        builder.append(now(), Some(b"plain key"), value.as_deref(), &[]);
    }
    builder.build()
}

/// Why the record was rejected, if it was.
fn refusal(client: &mut Client, topic: &Topic, batch: Bytes) -> Option<String> {
    let row = client.produce(topic, batch);
    if row.error_code == ErrorCode::None {
        return None;
    }
    assert_eq!(row.error_code, ErrorCode::InvalidRecord, "{row:?}");
    Some(row.error_message.expect("a reason").to_string())
}

fn send(client: &mut Client, topic: &Topic, value: Vec<u8>) -> Option<String> {
    refusal(client, topic, values(Compression::None, &[Some(value)]))
}

#[test]
fn scenario_15_bad_ids_are_rejected_by_index_and_tombstones_pass() {
    let (rest, mut client) = shared();
    let topic = client.create_named("s15", 1, &[VALUES]);
    let good = || Some(framed(rest.register("s15-value", &simple("S15")).id(), &[2]));
    let foreign = rest.register("s15-other", &simple("Other15")).id();
    for codec in [Compression::None, Compression::Gzip, Compression::Zstd] {
        for (bad, reason) in [
            (framed(999_999, &[2]), "id 999999: it is not registered"),
            (framed(foreign, &[2]), "not registered under subject 's15-value'"),
            (vec![0; 4], "the value is invalid"),
            (b"{\"n\":1}".to_vec(), "the value is invalid"),
        ] {
            let row = client.produce(&topic, values(codec, &[good(), None, Some(bad), good()]));
            assert_eq!(row.error_code, ErrorCode::InvalidRecord, "{row:?}");
            let [record] = &row.record_errors[..] else { panic!("{row:?}") };
            assert_eq!(record.batch_index, 2);
            assert!(record.batch_index_error_message.as_ref().unwrap().contains(reason), "{row:?}");
            assert!(row.error_message.unwrap().contains("record 2"));
        }
    }
    let row = client.produce(&topic, values(Compression::Lz4, &[good(), None]));
    assert_eq!((row.error_code, row.base_offset.0), (ErrorCode::None, 0), "nothing came before");

    let mut corrupt = values(Compression::None, &[Some(vec![7; 9])]).to_vec();
    corrupt[17] ^= 1;
    assert_eq!(client.produce(&topic, corrupt.into()).error_code, ErrorCode::CorruptMessage);
}

#[test]
fn an_id_stays_valid_when_soft_deleted_and_not_when_hard_deleted() {
    let (rest, mut client) = shared();
    let topic = client.create_named("deleted", 1, &[VALUES]);
    let id = rest.register("deleted-value", &simple("Deleted")).id();
    rest.delete("/subjects/deleted-value").ok();
    assert_eq!(send(&mut client, &topic, framed(id, &[2])), None);
    rest.delete("/subjects/deleted-value?permanent=true").ok();
    eventually(|| {
        std::thread::sleep(std::time::Duration::from_millis(200));
        send(&mut client, &topic, framed(id, &[2]))
    });
}

#[test]
fn keys_are_checked_and_the_last_header_wins_over_the_prefix() {
    let (rest, mut client) = shared();
    let topic = client.create_named("keys", 1, &[("confluent.key.schema.validation", "true")]);
    let stored = rest.register("keys-key", &simple("Keys")).ok();
    let id = i32::try_from(stored["id"].as_i64().unwrap()).unwrap();
    let guid = u128::from_str_radix(&stored["guid"].as_str().unwrap().replace('-', ""), 16);
    let (known, unknown) = ([&[1][..], &guid.unwrap().to_be_bytes()].concat(), vec![1; 17]);
    let mut send = |key: &[u8], headers: &[&Vec<u8>]| {
        let header = |value: &&Vec<u8>| Header {
            key: "__key_schema_id".into(),
            value: Some(Bytes::copy_from_slice(value)),
        };
        let mut builder = BatchBuilder::new(Compression::None);
        builder.append(now(), Some(&framed(id, &[2])), Some(b"plain"), &[]);
        builder.append(now(), Some(key), None, &headers.iter().map(header).collect::<Vec<_>>());
        refusal(&mut client, &topic, builder.build())
    };
    assert_eq!(send(&[2], &[&unknown, &known]), None);
    assert!(send(&framed(id, &[2]), &[&known, &unknown]).unwrap().contains("record 1: the key"));
    assert!(send(&[2], &[]).is_some());
}

#[test]
fn the_record_name_strategies_follow_the_message_that_a_record_names() {
    let (rest, mut client) = shared();
    let class = "io.confluent.kafka.serializers.subject.RecordNameStrategy";
    let by_record = client.create_named("by-record", 1, &[VALUES, (STRATEGY, class)]);
    let by_both =
        client.create_named("by-both", 1, &[VALUES, (STRATEGY, "TopicRecordNameStrategy")]);
    let schema = typed("PROTOBUF", "syntax = \"proto3\"; package shop; message A {} message B {}");
    let id = rest.register("shop.A", &schema).id();
    let (first, second) = (framed(id, &[0]), framed(id, &[2, 2]));
    assert_eq!(send(&mut client, &by_record, first.clone()), None);
    assert!(send(&mut client, &by_record, second.clone()).unwrap().contains("'shop.B'"));
    assert!(send(&mut client, &by_both, first.clone()).unwrap().contains("'by-both-shop.A'"));
    rest.register("shop.B", &schema).ok();
    rest.register("by-both-shop.A", &schema).ok();
    assert_eq!(send(&mut client, &by_record, second), None);
    assert_eq!(send(&mut client, &by_both, first), None);
}

#[test]
fn full_mode_also_decodes_the_payload() {
    let (rest, mut client) = shared();
    let proto = typed("PROTOBUF", "syntax = \"proto3\"; message Full { string s = 1; }");
    let json = typed("JSON", r#"{"type":"object","required":["full"]}"#);
    let cases: [(_, &[u8], &[u8]); 3] = [
        (simple("Full"), &[2], &[0x80]),
        (proto, &[0, 10, 1, b'a'], &[0, 10, 9, b'a']),
        (json, br#"{"full":1}"#, b"{}"),
    ];
    for (schema, good, bad) in cases {
        for mode in ["id", "full"] {
            let topic =
                client.create("mode", 1, &[VALUES, ("purlin.schema.validation.mode", mode)]);
            let id = rest.register(&format!("{}-value", topic.name), &schema).id();
            assert_eq!(send(&mut client, &topic, framed(id, good)), None);
            let refused = send(&mut client, &topic, framed(id, bad));
            assert_eq!(refused.is_some(), mode == "full", "{schema} {refused:?}");
        }
    }
}
