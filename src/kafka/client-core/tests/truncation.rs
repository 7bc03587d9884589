//! Where a consumer continues after a change of leader (KIP-320).

use super::cluster;
use super::fake::{Fake, FakeResponse, USUAL, metadata};
use crate::{Consumer, ConsumerOptions, StartAt};
use bytes::Bytes;
use purlin_base::protocol::messages::fetch::{
    EpochEndOffset, FetchPartition, FetchRequest, FetchResponse, FetchableTopicResponse,
    PartitionData,
};
use purlin_base::protocol::messages::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use purlin_base::protocol::messages::metadata::MetadataRequest;
use purlin_base::protocol::records::{BatchBuilder, Compression};
use purlin_base::protocol::{ApiKey, ErrorCode, Str};
use purlin_base::types::{LeaderEpoch, Offset, PartitionIndex, TimestampMs};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The leader's log, as the leader epoch of each record.
struct Leader {
    port: u16,
    epoch: LeaderEpoch,
    records: Vec<LeaderEpoch>,
}

impl Leader {
    /// `epochs` has each leader epoch with its end offset. The last one is the leader's own.
    fn elect(&mut self, epochs: &[(i32, usize)]) {
        self.records.clear();
        for &(epoch, end) in epochs {
            self.epoch = LeaderEpoch(epoch);
            self.records.resize(end, self.epoch);
        }
    }

    fn end(&self) -> Offset {
        Offset(self.records.len() as i64)
    }

    /// Responds with at most one record, after the checks that a broker makes.
    fn fetch(&self, wanted: &FetchPartition) -> PartitionData {
        let mut data = PartitionData {
            partition_index: PartitionIndex(0),
            high_watermark: self.end(),
            last_stable_offset: self.end(),
            ..Default::default()
        };
        let last = wanted.last_fetched_epoch;
        let shared = self.records.partition_point(|epoch| *epoch <= last);
        let epoch = self.records[..shared].last().copied().unwrap_or(last);
        let end_offset = Offset(shared as i64);
        if wanted.current_leader_epoch < self.epoch {
            data.error_code = ErrorCode::FencedLeaderEpoch;
        } else if last.is_known() && (epoch < last || end_offset < wanted.fetch_offset) {
            data.diverging_epoch = EpochEndOffset { epoch, end_offset, ..Default::default() };
        } else if wanted.fetch_offset > self.end() {
            data.error_code = ErrorCode::OffsetOutOfRange;
        } else if let Some(epoch) = self.records.get(wanted.fetch_offset.0 as usize) {
            let mut builder = BatchBuilder::new(Compression::Zstd);
            builder.set_position(wanted.fetch_offset, *epoch);
            builder.append(TimestampMs(5), None, Some("value".as_bytes()), &[]);
            data.records = Some(Bytes::from(builder.build().to_vec()));
        }
        data
    }
}

fn serve(leader: Arc<Mutex<Leader>>) -> Fake {
    Fake::start(USUAL, move |received| {
        let leader = leader.lock().expect("no test panics here");
        match received.api {
            ApiKey::Metadata => {
                let mut response = metadata(leader.port, USUAL);
                response.topics[0].partitions[0].leader_epoch = leader.epoch;
                received.response::<MetadataRequest>(&response)
            }
            ApiKey::ListOffsets => {
                let request: ListOffsetsRequest = received.read();
                let is_earliest = request.topics[0].partitions[0].timestamp == -2;
                let partitions = vec![ListOffsetsPartitionResponse {
                    partition_index: PartitionIndex(0),
                    offset: if is_earliest { Offset::ZERO } else { leader.end() },
                    ..Default::default()
                }];
                let name = Str::from("t");
                received.response::<ListOffsetsRequest>(&ListOffsetsResponse {
                    topics: vec![ListOffsetsTopicResponse {
                        name,
                        partitions,
                        ..Default::default()
                    }],
                    ..Default::default()
                })
            }
            ApiKey::Fetch => {
                let request: FetchRequest = received.read();
                received.response::<FetchRequest>(&FetchResponse {
                    responses: vec![FetchableTopicResponse {
                        topic: Str::from("t"),
                        topic_id: USUAL.topic_id,
                        partitions: vec![leader.fetch(&request.topics[0].partitions[0])],
                        ..Default::default()
                    }],
                    ..Default::default()
                })
            }
            _ => FakeResponse::Usual,
        }
    })
}

/// A consumer of one partition, and that partition's leader.
struct Reading {
    leader: Arc<Mutex<Leader>>,
    consumer: Consumer,
}

impl Reading {
    async fn start(epochs: &[(i32, usize)], start: StartAt) -> Self {
        let mut leader = Leader { port: 0, epoch: LeaderEpoch::NONE, records: Vec::new() };
        leader.elect(epochs);
        let leader = Arc::new(Mutex::new(leader));
        let fake = serve(leader.clone());
        leader.lock().expect("no test panics here").port = fake.address.port;
        let mut consumer = Consumer::new(cluster(&fake).await, ConsumerOptions::default());
        consumer.assign("t", &[], start).await.expect("assigned");
        Self { leader, consumer }
    }

    fn elect(&self, epochs: &[(i32, usize)]) {
        self.leader.lock().expect("no test panics here").elect(epochs);
    }

    fn seek(&mut self, offset: i64) {
        self.consumer.seek(&Arc::from("t"), 0, Offset(offset));
    }

    /// Asserts that the next records have exactly these offsets.
    async fn assert_reads(&mut self, offsets: Range<i64>) {
        for expected in offsets {
            let next = tokio::time::timeout(Duration::from_secs(30), self.consumer.next()).await;
            let mut batch = next.expect("in time").expect("no error").expect("a batch");
            assert_eq!(batch.next().expect("a record").expect("valid").offset, Offset(expected));
        }
    }
}

#[tokio::test]
async fn a_truncation_between_an_assignment_and_the_first_batch_skips_nothing() {
    for start in [StartAt::Latest, StartAt::Offset(Offset(15))] {
        let mut reading = Reading::start(&[(0, 10), (1, 20)], start).await;
        reading.elect(&[(0, 10), (2, 30)]);
        reading.assert_reads(10..30).await;
    }
}

#[tokio::test]
async fn a_truncation_between_a_seek_and_the_first_batch_skips_nothing() {
    // The first seek goes forward, and the second one back.
    for read in [1, 20] {
        let mut reading = Reading::start(&[(0, 10), (1, 20)], StartAt::Earliest).await;
        reading.assert_reads(0..read).await;
        reading.seek(15);
        reading.elect(&[(0, 10), (2, 30)]);
        reading.assert_reads(10..30).await;
    }
}

#[tokio::test]
async fn a_leader_that_never_had_the_last_epoch_is_read_from_where_that_epoch_began() {
    for end_of_first_epoch in [15, 25] {
        let mut reading = Reading::start(&[(0, 10), (1, 20)], StartAt::Earliest).await;
        reading.assert_reads(0..20).await;
        reading.elect(&[(0, end_of_first_epoch), (2, 30)]);
        reading.assert_reads(10..30).await;
    }
}

#[tokio::test]
async fn logs_with_alternating_epochs_are_compared_until_they_share_one() {
    let mut reading = Reading::start(&[(0, 5), (1, 10), (3, 20)], StartAt::Earliest).await;
    reading.assert_reads(0..20).await;
    reading.elect(&[(0, 7), (2, 15), (4, 30)]);
    reading.assert_reads(5..30).await;
}

#[tokio::test]
async fn a_clean_election_after_an_assignment_repeats_and_skips_nothing() {
    // Epoch 1 has no records, so the next leader does not know it.
    for (start, first) in [(StartAt::Latest, 10), (StartAt::Offset(Offset(4)), 4)] {
        let mut reading = Reading::start(&[(0, 10), (1, 10)], start).await;
        reading.elect(&[(0, 10), (2, 20)]);
        reading.assert_reads(first..20).await;
    }
}

#[tokio::test]
async fn a_clean_election_after_a_seek_repeats_and_skips_nothing() {
    // Offset 5 is in an older epoch. Offset 25 is in an epoch that the consumer has not heard of.
    for offset in [5, 10, 15, 20, 25] {
        let mut reading = Reading::start(&[(0, 10), (1, 20)], StartAt::Earliest).await;
        reading.assert_reads(0..12).await;
        reading.elect(&[(0, 10), (1, 20), (2, 30)]);
        reading.seek(offset);
        reading.assert_reads(offset..30).await;
    }
}
