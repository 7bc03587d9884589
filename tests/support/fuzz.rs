//! What is done to an input, once for each family of decoders. Shared by the fuzz targets and by
//! the bounded run.
//!
//! An input may be refused, but it must not panic; and what is accepted must come out the same
//! when it is written and read again.

use bytes::Bytes;
use purlin_base::protocol::header::decode_request;
use purlin_base::protocol::messages::{
    SERVED, add_offsets_to_txn, add_partitions_to_txn, alter_client_quotas, alter_configs,
    alter_partition_reassignments, alter_replica_log_dirs, alter_share_group_offsets,
    alter_user_scram_credentials, api_versions, consumer_group_describe, consumer_group_heartbeat,
    create_acls, create_partitions, create_topics, delegation_tokens, delete_acls, delete_groups,
    delete_records, delete_share_group_offsets, delete_topics, describe_acls,
    describe_client_quotas, describe_cluster, describe_configs, describe_groups, describe_log_dirs,
    describe_producers, describe_quorum, describe_share_group_offsets, describe_topic_partitions,
    describe_transactions, describe_user_scram_credentials, elect_leaders, end_txn, fetch,
    find_coordinator, heartbeat, incremental_alter_configs, init_producer_id, join_group,
    leave_group, list_config_resources, list_groups, list_offsets, list_partition_reassignments,
    list_transactions, metadata, offset_commit, offset_delete, offset_fetch,
    offset_for_leader_epoch, produce, sasl_authenticate, sasl_handshake, share_acknowledge,
    share_fetch, share_group_describe, share_group_heartbeat, streams_group_describe,
    streams_group_heartbeat, streams_group_topology_description_update, sync_group,
    txn_offset_commit, unregister_broker, update_features, write_txn_markers,
};
use purlin_base::protocol::records::{
    BatchError, BatchHeader, BatchIter, Compression, ControlRecord, Record, codec, decode_records,
    scan_records,
};
use purlin_base::protocol::sample::Tape;
use purlin_base::protocol::{
    ApiKey, DecodeError, Message, Reader, Request, RequestHeader, ResponseHeader, Writer,
};
use purlin_base::types::{LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId};
use purlin_coordinator::group::record::{
    ClassicGroupValue, ConsumerGroupValue, CurrentMemberValue, EncodedRecord, MemberValue,
    OffsetKey, OffsetValue, PatternValue, Record as GroupRecord, TargetMemberValue, TargetValue,
};
use purlin_coordinator::group::{
    Call, Caller, Groups, Now, Request as GroupRequest, Ticket, Topic, Topics,
};
use purlin_coordinator::txn::record::Record as TxnRecord;
pub use purlin_node::fuzz::{sasl, security_settings};
use purlin_rpc::frame::{FrameReader, RPC_FRAME_BYTES_AHEAD_MAX};
use purlin_rpc::limits::RPC_BULK_FRAME_BYTES_MAX;
use purlin_rpc::{Payload, handshake, replica};
use std::sync::Arc;

/// Bytes that a batch may unpack to here.
pub const UNPACKED_BYTES_MAX: usize = 1 << 20;

/// Something to do with the request type of one API.
pub trait Visitor {
    type Output;
    fn visit<R: Request>(self) -> Self::Output;
}

macro_rules! visit {
    ($key:expr, $visitor:expr, [$($module:ident::$request:ident,)*]) => {
        match $key {
            $($module::$request::KEY => Some($visitor.visit::<$module::$request>()),)*
            _ => None,
        }
    };
}

/// `None` if the API is not listed here.
pub fn visit<V: Visitor>(key: ApiKey, visitor: V) -> Option<V::Output> {
    visit!(
        key,
        visitor,
        [
            add_offsets_to_txn::AddOffsetsToTxnRequest,
            add_partitions_to_txn::AddPartitionsToTxnRequest,
            describe_transactions::DescribeTransactionsRequest,
            end_txn::EndTxnRequest,
            list_transactions::ListTransactionsRequest,
            txn_offset_commit::TxnOffsetCommitRequest,
            write_txn_markers::WriteTxnMarkersRequest,
            alter_client_quotas::AlterClientQuotasRequest,
            alter_user_scram_credentials::AlterUserScramCredentialsRequest,
            create_acls::CreateAclsRequest,
            delete_acls::DeleteAclsRequest,
            describe_acls::DescribeAclsRequest,
            describe_client_quotas::DescribeClientQuotasRequest,
            describe_user_scram_credentials::DescribeUserScramCredentialsRequest,
            alter_configs::AlterConfigsRequest,
            api_versions::ApiVersionsRequest,
            consumer_group_describe::ConsumerGroupDescribeRequest,
            consumer_group_heartbeat::ConsumerGroupHeartbeatRequest,
            create_partitions::CreatePartitionsRequest,
            create_topics::CreateTopicsRequest,
            delete_groups::DeleteGroupsRequest,
            delete_records::DeleteRecordsRequest,
            delete_topics::DeleteTopicsRequest,
            describe_cluster::DescribeClusterRequest,
            describe_configs::DescribeConfigsRequest,
            describe_groups::DescribeGroupsRequest,
            describe_log_dirs::DescribeLogDirsRequest,
            describe_producers::DescribeProducersRequest,
            describe_topic_partitions::DescribeTopicPartitionsRequest,
            fetch::FetchRequest,
            find_coordinator::FindCoordinatorRequest,
            heartbeat::HeartbeatRequest,
            incremental_alter_configs::IncrementalAlterConfigsRequest,
            init_producer_id::InitProducerIdRequest,
            join_group::JoinGroupRequest,
            leave_group::LeaveGroupRequest,
            list_groups::ListGroupsRequest,
            list_offsets::ListOffsetsRequest,
            metadata::MetadataRequest,
            offset_commit::OffsetCommitRequest,
            offset_delete::OffsetDeleteRequest,
            offset_fetch::OffsetFetchRequest,
            offset_for_leader_epoch::OffsetForLeaderEpochRequest,
            produce::ProduceRequest,
            sasl_authenticate::SaslAuthenticateRequest,
            sasl_handshake::SaslHandshakeRequest,
            sync_group::SyncGroupRequest,
            share_group_heartbeat::ShareGroupHeartbeatRequest,
            share_group_describe::ShareGroupDescribeRequest,
            streams_group_heartbeat::StreamsGroupHeartbeatRequest,
            streams_group_describe::StreamsGroupDescribeRequest,
            streams_group_topology_description_update::StreamsGroupTopologyDescriptionUpdateRequest,
            share_fetch::ShareFetchRequest,
            share_acknowledge::ShareAcknowledgeRequest,
            describe_share_group_offsets::DescribeShareGroupOffsetsRequest,
            alter_share_group_offsets::AlterShareGroupOffsetsRequest,
            delete_share_group_offsets::DeleteShareGroupOffsetsRequest,
            alter_partition_reassignments::AlterPartitionReassignmentsRequest,
            alter_replica_log_dirs::AlterReplicaLogDirsRequest,
            describe_quorum::DescribeQuorumRequest,
            elect_leaders::ElectLeadersRequest,
            list_config_resources::ListConfigResourcesRequest,
            list_partition_reassignments::ListPartitionReassignmentsRequest,
            unregister_broker::UnregisterBrokerRequest,
            update_features::UpdateFeaturesRequest,
            delegation_tokens::CreateDelegationTokenRequest,
            delegation_tokens::RenewDelegationTokenRequest,
            delegation_tokens::ExpireDelegationTokenRequest,
            delegation_tokens::DescribeDelegationTokenRequest,
        ]
    )
}

/// The API and version that the first two bytes choose, and the rest.
fn choose(data: &[u8]) -> Option<(ApiKey, i16, &[u8])> {
    let [api, version, rest @ ..] = data else { return None };
    let api = SERVED.iter().cycle().nth(usize::from(*api))?;
    let count = api.versions.end() - api.versions.start() + 1;
    Some((api.key, api.versions.start() + i16::from(*version) % count, rest))
}

fn encode(message: &impl Message, version: i16) -> Bytes {
    let mut writer = Writer::new();
    message.encode(&mut writer, version);
    writer.into_bytes()
}

/// Reads a message; if there is one, what it is written as must be read and written the same.
fn read_and_write<M: Message>(bytes: &Bytes, version: i16) -> Result<(), DecodeError> {
    let message = M::decode(&mut Reader::new(bytes.clone()), version)?;
    let once = encode(&message, version);
    let mut reader = Reader::new(once.clone());
    let again = M::decode(&mut reader, version).expect("what was written can be read");
    assert_eq!(reader.left(), 0, "version {version}");
    assert_eq!(encode(&again, version), once, "version {version}");
    Ok(())
}

/// A frame from a connection: header, then the body that it announces.
pub fn request_frame(data: &[u8]) {
    struct Body(Reader, i16);
    impl Visitor for Body {
        type Output = ();
        fn visit<R: Request>(mut self) {
            let _ = decode_request::<R>(&mut self.0, self.1);
        }
    }
    let mut reader = Reader::new(Bytes::copy_from_slice(data));
    if let Ok(header) = RequestHeader::decode(&mut reader) {
        let mut writer = Writer::new();
        header.encode(&mut writer);
        let back = RequestHeader::decode(&mut Reader::new(writer.into_bytes()));
        let back = back.expect("what was written can be read");
        assert_eq!((back.api_key, back.client_id), (header.api_key, header.client_id));
        visit(header.api_key, Body(reader, header.api_version));
    }
}

/// A request's body; the first two bytes choose API and version.
pub fn request_body(data: &[u8]) {
    struct Body(Bytes, i16);
    impl Visitor for Body {
        type Output = ();
        fn visit<R: Request>(self) {
            let _ = read_and_write::<R>(&self.0, self.1);
        }
    }
    if let Some((key, version, rest)) = choose(data) {
        visit(key, Body(Bytes::copy_from_slice(rest), version));
    }
}

/// A response with its header; the first two bytes choose API and version.
pub fn response_body(data: &[u8]) {
    struct Body(Bytes, i16);
    impl Visitor for Body {
        type Output = ();
        fn visit<R: Request>(self) {
            let mut reader = Reader::new(self.0);
            if ResponseHeader::decode(&mut reader, R::KEY, self.1).is_ok() {
                let _ = read_and_write::<R::Response>(&reader.take_rest(), self.1);
            }
        }
    }
    if let Some((key, version, rest)) = choose(data) {
        visit(key, Body(Bytes::copy_from_slice(rest), version));
    }
}

/// A proper message, made up from the second half of the input and damaged as the first half says:
/// gets deep into the decoders.
pub fn damaged_message(data: &[u8]) {
    struct Made<'a>(&'a [u8], i16);
    impl Visitor for Made<'_> {
        type Output = (Bytes, Bytes);
        fn visit<R: Request>(self) -> (Bytes, Bytes) {
            let request = R::sample(&mut Tape::new(self.0), self.1);
            let response = R::Response::sample(&mut Tape::new(self.0), self.1);
            let made = (encode(&request, self.1), encode(&response, self.1));
            read_and_write::<R>(&made.0, self.1).expect("a proper request is read");
            read_and_write::<R::Response>(&made.1, self.1).expect("a proper response is read");
            made
        }
    }
    struct Damaged(Bytes, Bytes, i16);
    impl Visitor for Damaged {
        type Output = ();
        fn visit<R: Request>(self) {
            let _ = read_and_write::<R>(&self.0, self.2);
            let _ = read_and_write::<R::Response>(&self.1, self.2);
        }
    }
    let Some((key, version, rest)) = choose(data) else { return };
    let (damage, tape) = rest.split_at(rest.len().min(12));
    if let Some((request, response)) = visit(key, Made(tape, version)) {
        visit(key, Damaged(mutate(&request, damage), mutate(&response, damage), version));
    }
}

/// Overwrites, inserts, removes or cuts, as three bytes each say.
pub fn mutate(bytes: &[u8], damage: &[u8]) -> Bytes {
    const EDGES: [u8; 8] = [0x00, 0x01, 0x7f, 0x80, 0xfe, 0xff, 0x02, 0x0f];
    let mut bytes = bytes.to_vec();
    for step in damage.as_chunks::<3>().0 {
        let at = usize::from(step[1]) * 7 % (bytes.len() + 1);
        let byte = EDGES[usize::from(step[2]) % EDGES.len()];
        match step[0] % 5 {
            0 | 1 if at < bytes.len() => bytes[at] = byte,
            2 if at < bytes.len() => bytes[at] ^= step[2],
            3 => bytes.insert(at, byte),
            4 => bytes.truncate(at),
            _ => {}
        }
    }
    Bytes::from(bytes)
}

/// Record batches, one after another, as in a produce request or a fetch response.
pub fn record_batch(data: &[u8]) {
    let shared = Bytes::copy_from_slice(data);
    let _ = BatchHeader::parse_checked(&shared);
    let mut passed = 0;
    for batch in BatchIter::new(&shared).flatten() {
        let (header, bytes) = batch;
        assert_eq!(bytes.len(), header.total_bytes());
        assert_eq!(header.encode()[..], bytes[..BatchHeader::SIZE]);
        passed += bytes.len();
        let _ = (header.last_offset(), header.next_offset(), header.last_sequence());
        let _ = records_both_ways(&shared.slice_ref(bytes));
    }
    assert!(passed <= data.len());
}

/// Scans and decodes a batch: both must come to the same end.
fn records_both_ways(batch: &Bytes) -> Result<Vec<Record>, BatchError> {
    let header = BatchHeader::parse(batch)?;
    let mut metas = Vec::new();
    let scanned = scan_records(batch, UNPACKED_BYTES_MAX, |meta| {
        if metas.len() < 10_000 {
            metas.push(meta);
        }
    });
    let decoded = decode_records(batch, UNPACKED_BYTES_MAX)
        .and_then(|records| records.take(10_000).collect::<Result<Vec<_>, _>>());
    if scanned.is_ok() {
        let records = decoded.as_ref().expect("what can be scanned can be decoded");
        assert_eq!(records.len(), metas.len());
        for (meta, record) in metas.iter().zip(records) {
            assert_eq!(meta.offset_delta, record.offset_delta);
            assert_eq!(meta.timestamp_delta, record.timestamp_delta);
            assert_eq!(meta.key_bytes, record.key.as_ref().map(Bytes::len));
            assert_eq!(meta.value_bytes, record.value.as_ref().map(Bytes::len));
            assert_eq!(meta.header_count, record.headers.len());
            let _ = header.record_timestamp(record.timestamp_delta);
            let _ = ControlRecord::parse(record.key.as_deref(), record.value.as_deref());
        }
    } else if header.record_count < 10_000 {
        assert!(decoded.is_err(), "what cannot be scanned cannot be decoded");
    }
    decoded
}

/// The records of a batch before compression: in every codec they must mean the same.
pub fn packed_records(data: &[u8]) {
    let [count, body @ ..] = data else { return };
    let batch = |codec: Compression| {
        let packed = codec::compress(codec, body);
        let mut header = BatchHeader::parse(&[2; BatchHeader::SIZE]).expect("any header");
        header.batch_length =
            (BatchHeader::SIZE - BatchHeader::LENGTH_PREFIX + packed.len()) as i32;
        header.attributes = codec.bits();
        header.record_count = i32::from(*count);
        let mut batch = [&header.encode()[..], &packed].concat();
        let crc = crc32c::crc32c(&batch[BatchHeader::CRC_COVERS_FROM..]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        BatchHeader::parse_checked(&batch).expect("a proper batch");
        Bytes::from(batch)
    };
    let plain = records_both_ways(&batch(Compression::None));
    let codecs = [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];
    for codec in codecs {
        let records = records_both_ways(&batch(codec));
        assert_eq!(records.is_ok(), plain.is_ok(), "{codec:?}");
        if let (Ok(records), Ok(plain)) = (&records, &plain) {
            assert_eq!(records, plain, "{codec:?}");
        }
    }
}

/// Packed bytes; the first byte chooses the codec.
pub fn codec(data: &[u8]) {
    let [which, packed @ ..] = data else { return };
    let codec = Compression::from_bits(which % 5).expect("below 5");
    for bytes_max in [0, 100, UNPACKED_BYTES_MAX] {
        if let Ok(plain) = codec::decompress(codec, packed, bytes_max) {
            assert!(plain.len() <= bytes_max);
        }
    }
    let again = codec::compress(codec, packed);
    assert_eq!(codec::decompress(codec, &again, packed.len()).as_deref(), Ok(packed));
}

/// Any key and value among the records of groups; the first byte says where the value begins.
pub fn group_record(data: &[u8]) {
    let [cut, rest @ ..] = data else { return };
    let (key, value) = rest.split_at(usize::from(*cut).min(rest.len()));
    for value in [None, Some(Bytes::copy_from_slice(value))] {
        if let Ok(Some(record)) = GroupRecord::decode(Bytes::copy_from_slice(key), value) {
            let EncodedRecord { key, value } = record.encode();
            assert_eq!(GroupRecord::decode(key, value), Ok(Some(record)));
        }
    }
}

/// A record of `__transaction_state`; the first byte says where its key ends.
pub fn txn_record(data: &[u8]) {
    let [cut, rest @ ..] = data else { return };
    let (key, value) = rest.split_at(usize::from(*cut).min(rest.len()));
    for value in [None, Some(Bytes::copy_from_slice(value))] {
        if let Ok(Some(record)) = TxnRecord::decode(Bytes::copy_from_slice(key), value) {
            let EncodedRecord { key, value } = record.encode();
            assert_eq!(
                TxnRecord::decode(key, value).expect("what was written can be read"),
                Some(record)
            );
        }
    }
}

/// A partition of `__consumer_offsets` with records of every kind that do not fit together, some of
/// them damaged: whatever it says, a shard that has read it can serve.
pub fn group_log(data: &[u8]) {
    struct OneTopic;
    impl Topics for OneTopic {
        fn by_name(&self, name: &str) -> Option<Topic> {
            let topic = Topic { name: name.into(), id: TopicId([1; 16]), partition_count: 3 };
            (name == "a").then_some(topic)
        }
        fn by_id(&self, id: TopicId) -> Option<Topic> {
            self.by_name("a").filter(|topic| topic.id == id)
        }
        fn each_name(&self, each: &mut dyn FnMut(&str)) {
            each("a");
        }
    }
    let mut groups = Groups::new(Arc::default());
    for piece in data.chunks(48) {
        let Some(EncodedRecord { key, value }) = made_up(piece) else { continue };
        if let Ok(Some(record)) = GroupRecord::decode(key, value) {
            groups.replay(record);
        }
    }
    let mut now = Now { monotonic_ms: 1_000, time: TimestampMs(2_000_000_000_000) };
    let _ = groups.loaded(now, &OneTopic);
    let mut requested = 0;
    for group in ["g", "h"] {
        for request in [
            GroupRequest::DescribeGroup(group.into()),
            GroupRequest::DescribeConsumerGroup(group.into()),
            GroupRequest::ListGroups(Default::default()),
            GroupRequest::DeleteGroup(group.into()),
        ] {
            requested += 1;
            let caller = Caller { version: 1, ..Caller::default() };
            let call = Call { ticket: Ticket(requested), caller, request };
            assert_eq!(groups.handle(now, &OneTopic, call).responses.len(), 1);
            now.monotonic_ms += 600_000;
            for _ in 0..3 {
                let _ = groups.tick(now, &OneTopic);
            }
        }
    }
}

/// A record of one of two groups, made up and damaged as the input says.
fn made_up(data: &[u8]) -> Option<EncodedRecord> {
    fn value<M: Message>(version: i16, tape: &[u8]) -> Bytes {
        let body = encode(&M::sample(&mut Tape::new(tape), version), version);
        [&version.to_be_bytes()[..], &body].concat().into()
    }
    let [kind, who, version, d0, d1, d2, tape @ ..] = data else { return None };
    let group = if who & 1 == 0 { "g" } else { "h" };
    let (group, member) = (group.into(), if who & 2 == 0 { "a" } else { "b" }.into());
    let old = i16::from(version % 5);
    let (record, value) = match kind % 8 {
        0 => {
            let partition = PartitionIndex(i32::from(who % 4));
            let key = OffsetKey { group, topic: member, partition };
            (GroupRecord::Offset { key, value: None }, value::<OffsetValue>(old, tape))
        }
        1 => {
            let value = value::<ClassicGroupValue>(old, tape);
            (GroupRecord::ClassicGroup { group, value: None }, value)
        }
        2 => {
            let value = value::<ConsumerGroupValue>(0, tape);
            (GroupRecord::ConsumerGroup { group, value: None }, value)
        }
        3 => {
            let value = value::<MemberValue>(0, tape);
            (GroupRecord::Member { group, member, value: None }, value)
        }
        4 => (GroupRecord::Target { group, value: None }, value::<TargetValue>(0, tape)),
        5 => {
            let value = value::<TargetMemberValue>(0, tape);
            (GroupRecord::TargetMember { group, member, value: None }, value)
        }
        6 => {
            let value = value::<CurrentMemberValue>(0, tape);
            (GroupRecord::CurrentMember { group, member, value: None }, value)
        }
        _ => {
            let value = value::<PatternValue>(0, tape);
            (GroupRecord::Pattern { group, pattern: member, value: None }, value)
        }
    };
    let is_taken_back = who & 0xf0 == 0xf0;
    let damage = if who & 0x0c == 0 { [*d0, *d1, *d2] } else { [2, 0, 0] };
    Some(EncodedRecord {
        key: record.encode().key,
        value: (!is_taken_back).then(|| mutate(&value, &damage)),
    })
}

/// Frames between nodes, in pieces of a size that the first byte says.
pub fn rpc_frame(data: &[u8]) {
    let [step, wire @ ..] = data else { return };
    let mut reader = FrameReader::new(RPC_BULK_FRAME_BYTES_MAX);
    let (mut fed, mut held) = (0, 0);
    for piece in wire.chunks(usize::from(*step) + 1) {
        let mut rest = piece;
        while !rest.is_empty() {
            let taken = reader.feed(rest);
            assert!(taken > 0, "a reader without a whole frame takes more");
            (fed, rest) = (fed + taken, &rest[taken..]);
            loop {
                match reader.next_frame() {
                    Ok(Some(frame)) => held += 4 + frame.length(),
                    Ok(None) => break,
                    Err(_) => return,
                }
            }
            assert!(held <= fed, "no more comes out than went in");
            assert!(reader.held() <= 3 * fed + 2 * RPC_FRAME_BYTES_AHEAD_MAX);
        }
    }
}

/// The first bytes of a connection between nodes, from either side.
pub fn rpc_hello(data: &[u8]) {
    let read = futures::executor::block_on(async {
        let _ = handshake::read_response(&mut &data[..]).await;
        handshake::read_hello(&mut &data[..]).await
    });
    if let Ok((class, hello)) = read {
        let bytes = handshake::hello_bytes(class, &hello);
        assert_eq!(&bytes, &data[..bytes.len()]);
    }
}

/// The values of the replica service.
pub fn rpc_payload(data: &[u8]) {
    let [cut, rest @ ..] = data else { return };
    let (head, raw) = rest.split_at(usize::from(*cut).min(rest.len()));
    let (head, raw) = (Bytes::copy_from_slice(head), Bytes::copy_from_slice(raw));
    let payload = Payload::from_parts(head.clone(), vec![raw]);
    if let Ok(request) = payload.decode::<replica::FetchRequest>() {
        assert_eq!(request.encode().into_parts().0, head);
    }
    if let Ok(report) = payload.decode::<replica::Report>() {
        assert_eq!(Payload::encode(&report).into_parts().0, head);
    }
    if let Ok(response) = replica::FetchResponse::decode(payload) {
        assert_eq!(response.clone().encode().into_parts().0, head);
        response.into_partitions().expect("as many bytes as were named");
    }
}

/// A proper fetch, damaged.
pub fn damaged_fetch(data: &[u8]) {
    let (damage, tape) = data.split_at(data.len().min(9));
    let number = |at: usize| i64::from(tape.get(at).copied().unwrap_or(0));
    let partition = |at: usize| replica::FetchedPartition {
        topic_id: TopicId([number(at) as u8; 16]),
        partition: PartitionIndex(number(at + 1) as i32),
        outcome: match number(at + 2) {
            0 => Err(replica::ReplicaError::Busy),
            bytes => Ok(replica::Fetched {
                high_watermark: Offset(number(at + 3)),
                log_start: Offset(number(at + 4)),
                record_bytes: bytes as u32,
                diverging: (bytes > 200).then(|| (LeaderEpoch(1), Offset(number(at + 5)))),
                unneeded_above: (bytes > 100).then(|| Offset(number(at + 5))),
            }),
        },
    };
    let partitions: Vec<_> = (0..tape.len() / 6).map(|at| partition(at * 6)).collect();
    let named = |p: &replica::FetchedPartition| p.outcome.as_ref().map_or(0, |f| f.record_bytes);
    let bytes: usize = partitions.iter().map(|p| named(p) as usize).sum();
    let response = replica::FetchResponse {
        error: None,
        session_id: 1,
        session_epoch: 2,
        partitions,
        records: vec![Bytes::from(vec![3; bytes])],
    };
    let (head, raw) = response.encode().into_parts();
    let payload = Payload::from_parts(mutate(&head, damage), raw);
    if let Ok(response) = replica::FetchResponse::decode(payload) {
        response.into_partitions().expect("as many bytes as were named");
    }
}
