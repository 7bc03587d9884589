//! A Kafka whose topics get their ids only during the copy, and which then sets a quota.

use super::target;
use super::zookeeper::OldKafka;
use crate::common::mirror::Pair;

#[test]
fn s23_s24_kafka_3_5_is_copied_through_a_raised_protocol_and_a_quota() {
    let mut kafka =
        OldKafka::start("interop/clients/mirror/kafka_3_5", "inter.broker.protocol.version=2.7");
    let target = target();
    let pair = Pair::new(&kafka.bootstrap(), target.bootstrap(), "t");
    pair.run(
        r#"
        for T in t t-moved again; do soon a topic create $T -p 1; put a $T; done
        T=t; commit a 1; soon is 't 1' values a; a group seek g -t t --to 1"#,
    );
    assert!(pair.topic(&mut pair.clients()[0]).id.is_zero());
    // A backup reuses the chunks of `t`, but not those of a recreated topic.
    pair.run(r#"
        a cluster backup saved; a topic delete again; soon a topic create again -p 1; T=again put a new1 new2
        says '"copied_records": *2,' a cluster backup saved -o json
        b cluster restore saved -t again; T=again is 'new1 new2' values b"#);
    pair.run(
        r#"
        mirror; soon is 't 1' values b; m failover -t t-moved; b topic delete t-moved; m update --waive topic:t-moved
        a topic create t-late -p 1; T=t-late put a late; T=t-late soon is late values b"#,
    );

    kafka.restart("");
    pair.run(r#"
        soon a topic describe t; put a 2; soon is 't 1 2' values b
        has_ids() { says source_topic_id m describe -o json && [[ $said != *AAAAAAAAAAAAAAAAAAAAAA* ]]; }
        soon has_ids; a topic alter t -c retention.ms=987654321; soon says 987654321 b topic describe t
        fails 'not exist' b topic describe t-moved; a topic delete t-moved
        a cluster backup saved; b cluster restore saved -t t --as restored; T=restored is 't 1 2' values b"#);

    // Each reader needs more than the quota allows in its window of 10 s.
    pair.run(r#"
        seq -f %01000g 1100 | a produce t-late -q --batch-bytes 16000; T=t-late soon says 1100 values b
        a quota set --default-client-id consumer_byte_rate=100000
        a cluster backup throttled -t t-late & m verify; wait $!
        m promote; is 1 position b g"#);
}
