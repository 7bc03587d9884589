//! Kafka's messages and record batches.

use crate::batch;
use bytes::Bytes;
use criterion::{Criterion, Throughput};
use purlin_base::protocol::messages::fetch::{
    FetchResponse, FetchableTopicResponse, PartitionData,
};
use purlin_base::protocol::messages::produce::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use purlin_base::protocol::records::{BatchHeader, Compression, scan_records};
use purlin_base::protocol::{Message, Reader, Writer};
use purlin_base::types::{PartitionIndex, TopicId};
use std::hint::black_box;

/// Partitions in each message.
const PARTITIONS: i32 = 100;

fn encode(message: &impl Message, version: i16) -> Vec<Bytes> {
    let mut writer = Writer::framed();
    message.encode(&mut writer, version);
    writer.into_chunks()
}

/// A produce request taken apart, and a fetch response put together, both of 100 partitions.
pub(crate) fn messages(criterion: &mut Criterion) {
    let records = Some(batch(Compression::None, 1));
    let partition = |index| PartitionProduceData {
        index: PartitionIndex(index),
        records: records.clone(),
        ..Default::default()
    };
    let topic = TopicProduceData {
        topic_id: TopicId([1; 16]),
        partition_data: (0..PARTITIONS).map(partition).collect(),
        ..Default::default()
    };
    let request = ProduceRequest { acks: -1, topic_data: vec![topic], ..Default::default() };
    let frame = Bytes::from(encode(&request, 13).concat()).slice(4..);

    let partition = |index| PartitionData {
        partition_index: PartitionIndex(index),
        records: records.clone(),
        ..Default::default()
    };
    let topic = FetchableTopicResponse {
        topic_id: TopicId([1; 16]),
        partitions: (0..PARTITIONS).map(partition).collect(),
        ..Default::default()
    };
    let response = FetchResponse { responses: vec![topic], ..Default::default() };

    let mut group = criterion.benchmark_group("codec, 100 partitions");
    group.throughput(Throughput::Elements(PARTITIONS.unsigned_abs().into()));
    group.bench_function("produce request", |bencher| {
        bencher.iter(|| ProduceRequest::decode(&mut Reader::new(frame.clone()), 13).expect("ours"));
    });
    group.bench_function("fetch response", |bencher| bencher.iter(|| encode(&response, 17)));
}

/// What a broker has to look at before it takes a batch of 64 KiB; and the same bytes copied, to compare.
pub(crate) fn batches(criterion: &mut Criterion) {
    const RECORDS: usize = 62;
    let plain = batch(Compression::None, RECORDS);
    let mut group = criterion.benchmark_group("64 KiB batch");
    group.throughput(Throughput::Bytes(plain.len() as u64));
    group.bench_function("copy", |bencher| bencher.iter(|| black_box(&plain).to_vec()));
    group.bench_function("CRC-32C", |bencher| {
        bencher.iter(|| BatchHeader::parse_checked(black_box(&plain)).expect("ours"));
    });
    let codecs = [
        Compression::None,
        Compression::Lz4,
        Compression::Zstd,
        Compression::Snappy,
        Compression::Gzip,
    ];
    for codec in codecs {
        let packed = batch(codec, RECORDS);
        group.bench_function(format!("scan, {codec:?}"), |bencher| {
            bencher.iter(|| {
                let mut bytes = 0;
                let each = |record: purlin_base::protocol::records::RecordMeta| {
                    bytes += record.value_bytes.unwrap_or_default();
                };
                scan_records(&packed, usize::MAX, each).expect("ours");
                bytes
            });
        });
    }
}
