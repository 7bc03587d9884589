//! What a consumer makes of fetched bytes.

use super::cluster;
use super::fake::{Fake, FakeResponse, USUAL, Usual};
use crate::{Consumer, ConsumerOptions, Error, StartAt};
use bytes::Bytes;
use purlin_base::protocol::messages::fetch::{
    AbortedTransaction, FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};
use purlin_base::protocol::messages::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use purlin_base::protocol::records::{BatchBuilder, Compression, ControlKind, ControlRecord};
use purlin_base::protocol::{ApiKey, ErrorCode, Str};
use purlin_base::types::{
    LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, ProducerId, Sequence, TimestampMs,
};

const END: i64 = 1_000;

fn builder(base: i64) -> BatchBuilder {
    let mut builder = BatchBuilder::new(Compression::Zstd);
    builder.set_position(Offset(base), LeaderEpoch(3));
    builder
}

fn batch(base: i64, values: &[&str]) -> Vec<u8> {
    let mut builder = builder(base);
    for value in values {
        builder.append(TimestampMs(5), None, Some(value.as_bytes()), &[]);
    }
    builder.build().to_vec()
}

fn transactional(base: i64, id: i64, value: &str) -> Vec<u8> {
    let mut builder = builder(base);
    builder.set_producer(ProducerId(id), ProducerEpoch(0), Sequence(0));
    builder.set_transactional(true);
    builder.append(TimestampMs(5), None, Some(value.as_bytes()), &[]);
    builder.build().to_vec()
}

fn marker(base: i64, id: i64, kind: ControlKind) -> Vec<u8> {
    let mut builder = builder(base);
    builder.set_producer(ProducerId(id), ProducerEpoch(0), Sequence::NONE);
    builder.set_transactional(true);
    builder.set_control(true);
    let marker = ControlRecord { kind, coordinator_epoch: 0 };
    builder.append(TimestampMs(5), Some(&marker.key()), Some(&marker.value()), &[]);
    builder.build().to_vec()
}

/// A broker that answers the fetches one after the other with these errors and bytes, and then
/// with nothing.
fn serving(responses: Vec<(ErrorCode, Vec<u8>)>, aborted: Vec<AbortedTransaction>) -> Fake {
    let mut responses = responses.into_iter();
    serving_each(USUAL, move |_| responses.next().unwrap_or((ErrorCode::None, Vec::new())), aborted)
}

/// A broker that asks `next` what is at an offset. Its responses hold only the first partition of a
/// fetch.
fn serving_each(
    usual: Usual,
    mut next: impl FnMut(Offset) -> (ErrorCode, Vec<u8>) + Send + 'static,
    aborted: Vec<AbortedTransaction>,
) -> Fake {
    Fake::start(usual, move |received| match received.api {
        ApiKey::ListOffsets => {
            let request: ListOffsetsRequest = received.read();
            let earliest = request.topics[0].partitions[0].timestamp == -2;
            let partition = |index| ListOffsetsPartitionResponse {
                partition_index: PartitionIndex(index),
                offset: Offset(if earliest { 0 } else { END }),
                ..Default::default()
            };
            received.response::<ListOffsetsRequest>(&ListOffsetsResponse {
                topics: vec![ListOffsetsTopicResponse {
                    name: Str::from("t"),
                    partitions: (0..usual.partitions).map(partition).collect(),
                    ..Default::default()
                }],
                ..Default::default()
            })
        }
        ApiKey::Fetch => {
            let request: FetchRequest = received.read();
            let (error_code, bytes) = next(request.topics[0].partitions[0].fetch_offset);
            received.response::<FetchRequest>(&FetchResponse {
                responses: vec![FetchableTopicResponse {
                    topic: Str::from("t"),
                    topic_id: USUAL.topic_id,
                    partitions: vec![PartitionData {
                        partition_index: request.topics[0].partitions[0].partition,
                        error_code,
                        high_watermark: Offset(END),
                        last_stable_offset: Offset(END),
                        aborted_transactions: Some(aborted.clone()),
                        records: Some(Bytes::from(bytes)),
                        ..Default::default()
                    }],
                    ..Default::default()
                }],
                ..Default::default()
            })
        }
        _ => FakeResponse::Usual,
    })
}

async fn read(fake: &Fake, from: i64, until: i64) -> Result<Vec<(i64, String)>, Error> {
    let options = ConsumerOptions { patience_ms: 2_000, ..ConsumerOptions::default() };
    let mut consumer = Consumer::new(cluster(fake).await, options);
    consumer.assign("t", &[], StartAt::Offset(Offset(from))).await?;
    consumer.stop_at("t", 0, Offset(until));
    let mut all = Vec::new();
    while let Some(batch) = consumer.next().await? {
        for record in batch {
            let record = record?;
            let value = record.value.unwrap_or_default();
            all.push((record.offset.0, String::from_utf8_lossy(&value).into_owned()));
        }
    }
    Ok(all)
}

fn ok(bytes: Vec<Vec<u8>>) -> (ErrorCode, Vec<u8>) {
    (ErrorCode::None, bytes.concat())
}

#[tokio::test]
async fn trap_5_position_an_offset_inside_of_a_batch_is_read_from_there() {
    let fake = serving(vec![ok(vec![batch(10, &["a", "b", "c"]), batch(13, &["d", "e"])])], vec![]);
    let read = read(&fake, 11, 14).await.expect("read");
    let expected = [(11, "b"), (12, "c"), (13, "d")].map(|(at, value)| (at, value.to_owned()));
    assert_eq!(read, expected, "neither what lies before, nor what lies behind the stop");
}

#[tokio::test]
async fn a_batch_that_is_cut_short_is_fetched_again() {
    let whole = batch(12, &["c"]);
    let truncated = whole[..whole.len() - 3].to_vec();
    let fake = serving(vec![ok(vec![batch(10, &["a", "b"]), truncated]), ok(vec![whole])], vec![]);
    let read = read(&fake, 10, 13).await.expect("read");
    assert_eq!(read.len(), 3, "{read:?}");
}

#[tokio::test]
async fn leaders_that_move_are_followed_and_damage_is_told() {
    use ErrorCode::{FencedLeaderEpoch, NotLeaderOrFollower, UnknownTopicId};
    let errors = [NotLeaderOrFollower, FencedLeaderEpoch, UnknownTopicId];
    let mut responses: Vec<_> = errors.into_iter().map(|code| (code, Vec::new())).collect();
    responses.push(ok(vec![batch(0, &["a"])]));
    let mut corrupted = batch(1, &["b"]);
    *corrupted.last_mut().expect("not empty") ^= 1;
    responses.push(ok(vec![corrupted]));
    let fake = serving(responses, vec![]);
    let error = read(&fake, 0, 2).await.expect_err("a flipped bit");
    assert!(matches!(error, Error::Corrupt { offset: Offset(1), .. }), "{error}");
}

/// Whoever reads much must not wait for the broker after each response, nor the broker for them.
#[tokio::test]
async fn the_next_fetch_goes_out_before_what_came_is_read() {
    let (sender, fetches) = std::sync::mpsc::sync_channel(2);
    let fake = serving_each(
        USUAL,
        move |offset| {
            // Only the first two are looked at.
            let _ = sender.try_send(offset);
            (ErrorCode::None, batch(offset.0, &["a"]))
        },
        vec![],
    );
    let mut consumer = Consumer::new(cluster(&fake).await, ConsumerOptions::default());
    consumer.assign("t", &[], StartAt::Offset(Offset(0))).await.expect("assigned");
    let first = consumer.next().await.expect("no error").expect("a batch");
    // The only thread is held up from here on: what has not been sent will not be.
    let received = || fetches.recv_timeout(std::time::Duration::from_secs(30)).expect("a fetch");
    assert_eq!([received(), received()], [Offset(0), Offset(1)]);
    drop(first);
}

/// A node that leads no more may lack what others have.
#[tokio::test]
async fn an_offset_that_is_there_after_all_is_asked_for_again() {
    let responses =
        vec![(ErrorCode::OffsetOutOfRange, Vec::new()), ok(vec![batch(7, &["a", "b"])])];
    let read = read(&serving(responses, vec![]), 7, 9).await.expect("read");
    assert_eq!(read, [(7, "a".to_owned()), (8, "b".to_owned())]);
}

#[tokio::test]
async fn an_offset_that_is_gone_names_what_is_there() {
    let fake = serving(vec![(ErrorCode::OffsetOutOfRange, Vec::new())], vec![]);
    let error = read(&fake, END + 1, END + 2).await.expect_err("beyond the end");
    let expected = Error::OffsetOutOfRange {
        topic: "t".to_owned(),
        partition: 0,
        asked: Offset(END + 1),
        earliest: Offset(0),
        latest: Offset(END),
    };
    assert_eq!(error, expected);
}

#[tokio::test]
async fn markers_and_aborted_transactions_are_left_out() {
    let bytes = vec![
        transactional(0, 1, "aborted"),
        transactional(1, 2, "committed"),
        marker(2, 1, ControlKind::Abort),
        transactional(3, 1, "the same producer, later"),
        marker(4, 2, ControlKind::Commit),
        marker(5, 1, ControlKind::Commit),
        batch(6, &["plain"]),
    ];
    let aborted = AbortedTransaction {
        producer_id: ProducerId(1),
        first_offset: Offset(0),
        ..Default::default()
    };
    let fake = serving(vec![ok(bytes)], vec![aborted]);
    let read = read(&fake, 0, 7).await.expect("read");
    let values: Vec<&str> = read.iter().map(|(_, value)| value.as_str()).collect();
    assert_eq!(values, ["committed", "the same producer, later", "plain"]);
}

#[tokio::test]
async fn a_fetch_that_begins_at_an_abort_marker_keeps_the_next_transaction() {
    let bytes = vec![
        marker(2, 1, ControlKind::Abort),
        transactional(3, 1, "committed"),
        marker(4, 1, ControlKind::Commit),
    ];
    let aborted = AbortedTransaction {
        producer_id: ProducerId(1),
        first_offset: Offset(0),
        ..Default::default()
    };
    let fake = serving(vec![ok(bytes)], vec![aborted]);
    assert_eq!(read(&fake, 2, 5).await.expect("read"), [(3, "committed".to_owned())]);
}

#[tokio::test]
async fn taking_in_counts_what_came_and_not_the_wait_for_it() {
    let fake = serving(vec![ok(vec![batch(0, &["a"])])], vec![]);
    let mut consumer = Consumer::new(cluster(&fake).await, ConsumerOptions::default());
    consumer.assign("t", &[], StartAt::Offset(Offset(0))).await.expect("assigned");
    let after_metadata_ns = consumer.taking_in_ns();
    assert!(after_metadata_ns > 0);
    tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    assert_eq!(consumer.taking_in_ns(), after_metadata_ns);
}

#[tokio::test]
async fn kip_74_partitions_take_turns_in_answers_that_are_full() {
    let next = |offset: Offset| ok(vec![batch(offset.0, &["a"])]);
    let fake = serving_each(Usual { partitions: 3, ..USUAL }, next, vec![]);
    let mut consumer = Consumer::new(cluster(&fake).await, ConsumerOptions::default());
    consumer.assign("t", &[], StartAt::Earliest).await.expect("assigned");
    for partition in [0, 1, 2, 0, 1, 2] {
        let batch = consumer.next().await.expect("read").expect("a batch");
        assert_eq!(batch.partition, partition);
    }
}
