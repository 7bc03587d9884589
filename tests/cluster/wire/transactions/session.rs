//! A transactional producer that retries nothing, and a read_committed reader.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::OnceLock;

use bytes::Bytes;
use purlin_base::protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic,
};
use purlin_base::protocol::messages::describe_transactions::{
    DescribeTransactionsRequest, TransactionState,
};
use purlin_base::protocol::messages::end_txn::EndTxnRequest;
use purlin_base::protocol::messages::fetch::{FetchRequest, PartitionData};
use purlin_base::protocol::messages::find_coordinator::{Coordinator, FindCoordinatorRequest};
use purlin_base::protocol::messages::init_producer_id::InitProducerIdRequest;
use purlin_base::protocol::messages::produce::ProduceRequest;
use purlin_base::protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use purlin_base::protocol::records::{BatchBuilder, BatchIter, Compression, decode_records};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{PartitionIndex, ProducerEpoch, ProducerId, Sequence, TimestampMs};

use crate::harness::{
    Client, TestNode, Topic, eventually, fetch_request, fresh_name, now, produce_request, row_of,
};

pub(super) const OK: ErrorCode = ErrorCode::None;
/// The newest Produce version of transaction version 1, and the first of version 2.
pub(super) const PRODUCE_V1: i16 = 11;
pub(super) const PRODUCE_V2: i16 = 12;
/// The same for EndTxn.
pub(super) const END_V1: i16 = 4;
pub(crate) const END_V2: i16 = 5;

/// The node that these tests share. Other tests expect theirs to have no `__transaction_state`.
pub(super) fn node() -> SocketAddr {
    static SHARED: OnceLock<SocketAddr> = OnceLock::new();
    *SHARED.get_or_init(|| {
        let node = TestNode::start(&[("log.cleaner.backoff.ms", "50")]);
        let address = node.address();
        std::mem::forget(node);
        address
    })
}

/// The coordinator of a group (0) or a transactional id (1), once there is one.
pub(super) fn coordinator(client: &mut Client, key_type: i8, key: &Str) -> Coordinator {
    let coordinator_keys = vec![key.clone()];
    let request = FindCoordinatorRequest { key_type, coordinator_keys, ..Default::default() };
    eventually(|| client.call(&request, 4).coordinators.pop().filter(|row| row.error_code == OK))
}

/// Repeats a request while its coordinator is loading or moving.
pub(super) fn settled(mut attempt: impl FnMut() -> ErrorCode) -> ErrorCode {
    use ErrorCode as E;
    let is_away = |code: &E| {
        matches!(
            code,
            E::NotCoordinator | E::CoordinatorNotAvailable | E::CoordinatorLoadInProgress
        )
    };
    eventually(|| Some(attempt()).filter(|code| !is_away(code)))
}

pub(crate) struct Session {
    pub(super) client: Client,
    pub(super) id: Str,
    pub(super) producer: (ProducerId, ProducerEpoch),
    pub(super) timeout_ms: i32,
}

impl Session {
    /// A new id and a new topic on the shared node.
    pub(super) fn start() -> (Self, Topic) {
        Self::on(node(), 600_000)
    }

    pub(crate) fn on(address: SocketAddr, timeout_ms: i32) -> (Self, Topic) {
        let mut session = Self::new(Client::connect(address), fresh_name("id").into(), timeout_ms);
        let topic = session.client.create("txn", 1, &[]);
        (session, topic)
    }

    pub(super) fn new(mut client: Client, id: Str, timeout_ms: i32) -> Self {
        coordinator(&mut client, 1, &id);
        let producer = (ProducerId::NONE, ProducerEpoch::NONE);
        let mut session = Self { client, id, producer, timeout_ms };
        assert_eq!(settled(|| session.init(false)), OK);
        session
    }

    /// Another process on the shared node, with the same id and epoch.
    pub(super) fn twin(&self) -> Self {
        self.through(Client::connect(node()))
    }

    pub(super) fn through(&self, client: Client) -> Self {
        Self { client, id: self.id.clone(), producer: self.producer, timeout_ms: self.timeout_ms }
    }

    pub(super) fn epoch(&self) -> i16 {
        self.producer.1.0
    }

    /// InitProducerId, with the session's own id and epoch if `resumes`.
    pub(super) fn init(&mut self, resumes: bool) -> ErrorCode {
        let mut request = InitProducerIdRequest {
            transactional_id: Some(self.id.clone()),
            transaction_timeout_ms: self.timeout_ms,
            ..Default::default()
        };
        if resumes {
            (request.producer_id, request.producer_epoch) = self.producer;
        }
        let response = self.client.call(&request, 5);
        if response.error_code == OK {
            self.producer = (response.producer_id, response.producer_epoch);
        }
        response.error_code
    }

    pub(super) fn add_request(&self, topics: &[&Topic]) -> AddPartitionsToTxnRequest {
        let topic = |topic: &&Topic| AddPartitionsToTxnTopic {
            name: topic.name.clone(),
            partitions: vec![PartitionIndex(0)],
            ..Default::default()
        };
        AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.clone(),
            v3_and_below_producer_id: self.producer.0,
            v3_and_below_producer_epoch: self.producer.1,
            v3_and_below_topics: topics.iter().map(topic).collect(),
            ..Default::default()
        }
    }

    pub(super) fn add_all(&mut self, topics: &[&Topic]) -> Vec<ErrorCode> {
        let rows = self.client.call(&self.add_request(topics), 3).results_by_topic_v3_and_below;
        rows.iter().map(|row| row.results_by_partition[0].partition_error_code).collect()
    }

    pub(super) fn add(&mut self, topic: &Topic) -> ErrorCode {
        self.add_all(&[topic])[0]
    }

    /// Produces one record with key `k`.
    pub(super) fn write(
        &mut self,
        topic: &Topic,
        version: i16,
        sequence: i32,
        value: &str,
    ) -> ErrorCode {
        self.write_at(topic, version, sequence, (now(), value))
    }

    pub(super) fn write_at(
        &mut self,
        topic: &Topic,
        version: i16,
        sequence: i32,
        (time, value): (TimestampMs, &str),
    ) -> ErrorCode {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.set_producer(self.producer.0, self.producer.1, Sequence(sequence));
        builder.set_transactional(true);
        builder.append(time, Some(b"k"), Some(value.as_bytes()), &[]);
        let request = ProduceRequest {
            transactional_id: Some(self.id.clone()),
            ..produce_request(topic, Some(builder.build()), -1)
        };
        self.client.call(&request, version).responses[0].partition_responses[0].error_code
    }

    /// Opens a version 2 transaction. The previous one's markers may take any time.
    pub(crate) fn begin(&mut self, topic: &Topic, value: &str) {
        let is_busy = |code: &ErrorCode| code.is_retriable();
        let mut write = || Some(self.write(topic, PRODUCE_V2, 0, value)).filter(|it| !is_busy(it));
        assert_eq!(eventually(&mut write), OK);
    }

    pub(super) fn end_request(&self, committed: bool) -> EndTxnRequest {
        EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            committed,
            ..Default::default()
        }
    }

    pub(super) fn end(&mut self, version: i16, committed: bool) -> ErrorCode {
        let response = self.client.call(&self.end_request(committed), version);
        if response.error_code == OK && version >= END_V2 {
            self.producer = (response.producer_id, response.producer_epoch);
        }
        response.error_code
    }

    /// Ends the transaction and waits for its markers.
    pub(crate) fn finish(&mut self, version: i16, commit: bool) {
        assert_eq!(settled(|| self.end(version, commit)), OK);
        self.wait_for(if commit { "CompleteCommit" } else { "CompleteAbort" });
    }

    pub(super) fn describe(&mut self) -> TransactionState {
        let transactional_ids = vec![self.id.clone()];
        let request = DescribeTransactionsRequest { transactional_ids, ..Default::default() };
        self.client.call(&request, 0).transaction_states.remove(0)
    }

    pub(super) fn wait_for(&mut self, state: &str) {
        eventually(|| (self.describe().transaction_state == state).then_some(()));
    }

    /// Writes an abort marker at the session's epoch, as an operator's tool does.
    pub(super) fn mark(
        &mut self,
        topic: &Topic,
        coordinator_epoch: i32,
        transaction_version: i8,
    ) -> ErrorCode {
        let marker = WritableTxnMarker {
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            topics: vec![WritableTxnMarkerTopic {
                name: topic.name.clone(),
                partition_indexes: vec![PartitionIndex(0)],
                ..Default::default()
            }],
            coordinator_epoch,
            transaction_version,
            ..Default::default()
        };
        let request = WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() };
        self.client.call(&request, 2).markers[0].topics[0].partitions[0].error_code
    }

    pub(super) fn fetch(&mut self, topic: &Topic) -> PartitionData {
        row_of(&self.client.call(&committed_fetch(topic, 0), 11))
    }

    /// The values that a read_committed consumer sees.
    pub(super) fn read(&mut self, topic: &Topic) -> Vec<String> {
        visible(&mut self.client, topic, true)
    }
}

pub(super) fn committed_fetch(topic: &Topic, offset: i64) -> FetchRequest {
    FetchRequest { isolation_level: 1, ..fetch_request(topic, offset) }
}

/// Reads the whole partition. Like a client, it drops the transactions that a response lists as
/// aborted.
pub(super) fn visible(client: &mut Client, topic: &Topic, read_committed: bool) -> Vec<String> {
    let (mut values, mut next) = (Vec::new(), 0);
    loop {
        let request =
            FetchRequest { isolation_level: read_committed.into(), ..fetch_request(topic, next) };
        let row = eventually(|| {
            Some(row_of(&client.call(&request, 11))).filter(|row| row.error_code == OK)
        });
        let records: Bytes = row.records.unwrap_or_default();
        let end = if read_committed { row.last_stable_offset } else { row.high_watermark };
        if next >= end.0 {
            assert!(records.is_empty(), "records at or above {end}");
            return values;
        }
        let mut listed = row.aborted_transactions.unwrap_or_default();
        let mut aborted = BTreeSet::new();
        for batch in BatchIter::new(&records) {
            let (header, bytes) = batch.expect("a whole batch");
            assert!(header.last_offset() < end, "{header:?} reaches {end}");
            next = header.next_offset().0;
            let begun = listed.extract_if(.., |one| one.first_offset <= header.last_offset());
            aborted.extend(begun.map(|one| one.producer_id));
            if header.is_control() {
                aborted.remove(&header.producer_id);
            } else if !(header.is_transactional() && aborted.contains(&header.producer_id)) {
                for record in decode_records(&records.slice_ref(bytes), 1 << 20).expect("records") {
                    let value = record.expect("a record").value.expect("a value");
                    values.push(String::from_utf8_lossy(&value).into_owned());
                }
            }
        }
    }
}
