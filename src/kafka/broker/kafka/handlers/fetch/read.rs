//! Reads the partitions of a Fetch request, within its byte limits and the node's memory budget for
//! responses. A *row* is the result for one partition, and a *lease* is a reservation of that
//! memory.
//!
//! Memory is reserved before records are read, except for a small response. A partition that this
//! replica cannot serve gets an error, or a redirect to one that can.
//!
//! In *read-only mode* the node has no metadata quorum, and serves only the records that it knows
//! to be committed.

use purlin_base::ordered::CollectTree as _;
use purlin_storage::compact::empty_batches::ReaderKind;
use purlin_storage::{BatchLimit, OutgoingRecords};
use std::collections::BTreeMap;

use bytes::Bytes;
use tokio::time::{Instant, timeout_at};

use super::{Row, preferred_replica};
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::fetch_session::{PartitionKey, PartitionRequest, TopicRef};
use crate::kafka::fetch_watch::{FetchInputs, Watch};
use crate::kafka::read_only::{self, ReadOnlyMode};
use crate::kafka::view::{LeaderHint, View};
use crate::kafka::{errors, topics};
use purlin_base::env::budget::Lease;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::fetch::{
    AbortedTransaction, EpochEndOffset, LeaderIdAndEpoch, PartitionData,
};
use purlin_base::protocol::records::{BatchHeader, Compression};
use purlin_base::types::version::Feature;
use purlin_base::types::{NodeId, Offset, PartitionId, TopicPartition};
use purlin_metadata::{Image, state};
use purlin_replication::partition::{
    Error, Isolation, Offsets, Partition, ReadRequest, ReadResult, Reads, Records,
};
use purlin_security::access::{Operation, Resource};

/// Records that a fetch may return without waiting for memory. They fit a socket's buffer.
const SMALL_RESPONSE_BYTES: usize = 16 * 1024;
/// A fetch may download this many bytes from tiered storage at a time, even if its own byte limit
/// is lower.
const DOWNLOAD_ALLOWANCE_BYTES_MIN: usize = 8 << 20;

/// First version that may be sent zstd (KIP-110).
const ZSTD_SINCE: i16 = 10;
/// First version whose clients read from followers, and may be sent to one (KIP-392).
const FOLLOWER_FETCH_SINCE: i16 = 11;
/// First version whose response names the current leader (KIP-951).
const LEADER_HINTS_SINCE: i16 = 16;

/// A response is nearly full once `left < used_bytes / NEARLY_FULL_RATIO` in its `FetchBudget`.
const NEARLY_FULL_RATIO: usize = 16;

/// What a response may hold.
pub(super) struct Limits {
    /// Bytes of records.
    pub(super) bytes_max: usize,
    /// Whether the client has used up its fetch quota, so that not even one batch may be returned.
    pub(super) is_over_quota: bool,
    /// The time at which to stop waiting for memory, and respond without records.
    pub(super) memory_deadline: Instant,
}

/// What the remaining partitions may add to a response.
struct FetchBudget {
    /// The bytes of records that still fit.
    left: usize,
    /// The bytes being downloaded from tiered storage. Downloads are limited to about one
    /// response's worth.
    loading: usize,
    /// Whether the next batch is returned even if it exceeds the limits. Only the first may be.
    at_least_one: bool,
    /// The bytes of records that the response has so far.
    used_bytes: usize,
    /// Whether a nearly full response may skip reads from disk, and so omit records that would fit.
    may_end_early: bool,
}

impl FetchBudget {
    fn new(left: usize, at_least_one: bool) -> Self {
        Self { left, loading: 0, at_least_one, used_bytes: 0, may_end_early: true }
    }

    /// Counts `bytes` of records as added to the response.
    fn take(&mut self, bytes: usize) {
        self.at_least_one &= bytes == 0;
        self.left = self.left.saturating_sub(bytes);
        self.used_bytes += bytes;
    }

    /// Whether a partition with this byte limit is worth a read from its files. It is not once the
    /// response is nearly full: whole batches seldom fill a response exactly, so the files of every
    /// further partition would be searched for a batch that fits.
    fn allows_disk(&self, limit: usize) -> bool {
        !self.may_end_early || self.left >= limit.min(self.used_bytes / NEARLY_FULL_RATIO)
    }
}

/// One partition's row, and the offset after its records if it has any.
type RowAndNextOffset = (Row, Option<Offset>);

/// Reads the partitions of one Fetch request, with that request's settings.
pub(super) struct Reader<'a> {
    pub(super) broker: &'a Broker,
    pub(super) call: &'a Call,
    pub(super) version: i16,
    pub(super) isolation: Isolation,
    /// The kind of client, which decides which batches without records it gets.
    pub(super) audience: ReaderKind,
    /// The client's rack; empty if it names none, as before [`FOLLOWER_FETCH_SINCE`].
    pub(super) rack: &'a str,
    /// Whether the client wants this particular replica, even if it is behind.
    pub(super) wants_this_replica: bool,
    /// The partitions that the fetch waits on. It remembers their topics' names.
    pub(super) watch: &'a Watch,
    /// Keeps a read from loading a batch that is larger than the reserved memory, and remembers the
    /// size of a batch that it refused.
    pub(super) batch_limit: std::sync::Arc<BatchLimit>,
}

impl Reader<'_> {
    /// Returns what an empty row depends on, besides its partition. A row without records or errors
    /// need not be read again while these inputs and the partition stay the same. This is `None` in
    /// read-only mode, where responses also depend on time and on other nodes.
    pub(super) fn inputs(&self) -> Option<FetchInputs> {
        ReadOnlyMode::of(self.broker, self.call).is_none().then(|| FetchInputs {
            applied_count: self.broker.context.metadata.image().applied_count(),
            version: self.version,
            isolation: self.isolation,
            rack: self.rack.into(),
        })
    }

    /// In read-only mode, fails or redirects a partition once the client has waited at its end for
    /// a while. The client then looks for a replica with more records. It is called once per
    /// request.
    pub(super) fn redirect_idle_partitions(
        &self,
        wanted: &[(PartitionKey, PartitionRequest)],
        rows: &mut [Option<Row>],
    ) {
        let Some(mode) = ReadOnlyMode::of(self.broker, self.call) else { return };
        let image = self.broker.context.metadata.image();
        for ((key, wanted), row) in wanted.iter().zip(rows) {
            if let Some(row) = row
                && row.data.error_code.is_ok()
                && wanted.fetch_offset >= self.readable_end(&row.data)
                && let Ok((name, _)) = resolve(&image, key)
                && mode.has_waited_at_end(&name, wanted.fetch_offset)
            {
                mode.refer(&name);
                let is_reachable = |leader: &NodeId| {
                    let local_node = self.broker.context.node_id;
                    let state = image.partition(&name);
                    state.is_some_and(|state| !mode.offline(state, local_node).contains(leader))
                };
                *row = match self.redirect_target(&image, &name, wanted).filter(is_reachable) {
                    Some(leader) => Row::redirect_to_leader(key, leader),
                    None => Row::failed(key, ErrorCode::NotLeaderOrFollower),
                };
            }
        }
    }

    fn readable_end(&self, data: &PartitionData) -> Offset {
        match self.isolation {
            Isolation::ReadUncommitted => data.high_watermark,
            Isolation::ReadCommitted => data.last_stable_offset,
        }
    }

    /// Fills the missing rows, and returns the lease that reserves the memory of their records.
    pub(super) async fn read(
        &self,
        limits: &Limits,
        wanted: &[(PartitionKey, PartitionRequest)],
        rows: &mut [Option<Row>],
    ) -> Option<Lease> {
        let requested = wanted
            .iter()
            .zip(&*rows)
            .filter(|(_, row)| row.is_none())
            .map(|((_, wanted), _)| usize::try_from(wanted.bytes_max).unwrap_or(0))
            .reduce(usize::saturating_add)?;
        // Memory for at least one batch of the default maximum size is reserved, because a batch
        // that is larger than all limits is still returned, alone.
        let mut batch_bytes_min = purlin_base::limits::BATCH_BYTES_MAX_DEFAULT as usize;
        let budget = &self.broker.hooks.pools.responses;
        let mut lease = budget
            .try_take_some(requested.min(limits.bytes_max).max(batch_bytes_min), batch_bytes_min);
        if lease.is_none() {
            // No memory is free, so a small read without a lease is tried first. A reader that is
            // nearly caught up then does not queue behind the readers with a backlog.
            let left = limits.bytes_max.min(SMALL_RESPONSE_BYTES);
            let fetch_budget =
                FetchBudget { may_end_early: false, ..FetchBudget::new(left, false) };
            Box::pin(self.fill(wanted, rows, fetch_budget)).await;
            rows.iter().flatten().find(|row| row.backlog.is_some())?;
            rows.iter_mut().for_each(|slot| drop(slot.take_if(|row| !row.is_idle())));
            lease = self.wait_for_memory(limits, batch_bytes_min).await;
        }

        let mut allows_oversized_batch = !limits.is_over_quota;
        let total = loop {
            // The lease limits the read, so without a lease nothing is read.
            let leased_bytes = lease.as_ref().map_or(0, Lease::bytes);
            let at_least_one = lease.is_some() && allows_oversized_batch;
            let fetch_budget = FetchBudget::new(limits.bytes_max.min(leased_bytes), at_least_one);
            self.batch_limit.allow(leased_bytes.max(batch_bytes_min));
            let total = self.fill(wanted, rows, fetch_budget).await;
            let Some(larger) = self.batch_limit.refused() else { break total };
            rows.iter_mut().for_each(|slot| drop(slot.take_if(|row| !row.is_idle())));
            drop(lease);
            lease = self.wait_for_memory(limits, larger).await;
            if lease.is_some() {
                batch_bytes_min = larger;
            } else {
                // No memory came in time for the oversized batch, so the other partitions are read
                // without it.
                (allows_oversized_batch, lease) =
                    (false, budget.try_take_some(requested.min(limits.bytes_max), 0));
            }
        };
        if let Some(lease) = &mut lease {
            lease.shrink_to(total);
        }
        lease
    }

    /// Reserves the memory of one batch, unless the fetch's wait for memory ends first.
    async fn wait_for_memory(&self, limits: &Limits, batch_bytes: usize) -> Option<Lease> {
        let reserving = self.broker.hooks.pools.responses.take(0, batch_bytes);
        Box::pin(self.call.trace.memory(timeout_at(limits.memory_deadline, reserving))).await.ok()
    }

    /// Reads the missing rows within `fetch_budget`, and returns the bytes of their records.
    async fn fill(
        &self,
        wanted: &[(PartitionKey, PartitionRequest)],
        rows: &mut [Option<Row>],
        mut fetch_budget: FetchBudget,
    ) -> usize {
        let image = self.broker.context.metadata.image();
        let mode = ReadOnlyMode::of(self.broker, self.call);
        for ((key, wanted), slot) in wanted.iter().zip(rows).filter(|(_, row)| row.is_none()) {
            let row =
                self.read_partition(&image, mode.as_ref(), key, wanted, &mut fetch_budget).await;
            fetch_budget.take(row.record_bytes());
            *slot = Some(row);
        }
        fetch_budget.used_bytes
    }

    async fn read_partition(
        &self,
        image: &Image,
        mode: Option<&ReadOnlyMode<'_>>,
        key: &PartitionKey,
        wanted: &PartitionRequest,
        fetch_budget: &mut FetchBudget,
    ) -> Row {
        let (name, topic) = match resolve(image, key) {
            Ok(resolved) if self.call.access.may_read(&resolved.0.topic) => resolved,
            Ok(_) => return Row::failed(key, ErrorCode::TopicAuthorizationFailed),
            Err(code) => {
                return Row::failed(key, self.unresolved_topic_error(image, key).unwrap_or(code));
            }
        };
        let limit = usize::try_from(wanted.bytes_max).unwrap_or(0);
        let mut request = ReadRequest {
            offset: wanted.fetch_offset,
            bytes_max: limit.min(fetch_budget.left),
            at_least_one: fetch_budget.at_least_one,
            isolation: self.isolation,
            current_leader_epoch: wanted.current_leader_epoch,
        };
        let state = topic.and_then(|topic| topic.partition(key.1));
        let topic = topic.ok_or(ErrorCode::UnknownTopicOrPartition);
        let partition = match topic
            .and_then(|topic| topics::local_replica_in(&self.broker.context, topic, key.1))
        {
            Ok(partition) => partition,
            Err(code) => return self.failed(image, key, &name, wanted, code),
        };
        // This comes before any use of the partition's lock, which a hung disk may hold.
        if mode.is_none()
            && state.is_some_and(|state| self.refuses_as_follower(image, state, &partition))
        {
            return self.failed(image, key, &name, wanted, ErrorCode::NotLeaderOrFollower);
        }
        let seen_changes = partition.changes.count();
        if fetch_budget.loading >= fetch_budget.left.max(DOWNLOAD_ALLOWANCE_BYTES_MIN)
            && partition.tiered().missing_bytes(request.offset).is_some()
        {
            (request.bytes_max, request.at_least_one) = (0, false);
        }
        let read = match mode {
            Some(mode) if mode.covers(&partition) => {
                Box::pin(self.read_in_read_only_mode(image, mode, &partition, wanted, request))
                    .await
            }
            _ => {
                let preferred_follower = state
                    .and_then(|state| self.choose_follower(image, state, key, &partition, wanted));
                let allows_disk = fetch_budget.allows_disk(limit);
                self.read_in_normal_mode(
                    &partition,
                    key,
                    wanted,
                    request,
                    preferred_follower,
                    allows_disk,
                )
                .await
            }
        };
        match read {
            Ok((row, next)) => {
                let has_more = next.unwrap_or(wanted.fetch_offset) < self.readable_end(&row.data);
                let backlog = has_more.then_some(limit);
                let is_loading =
                    has_more && next.is_none() && partition.tiered().is_remote(request.offset);
                if is_loading {
                    fetch_budget.loading +=
                        limit
                            .min(partition.tiered().missing_bytes(request.offset).unwrap_or(0)
                                as usize);
                }
                let offset_count =
                    next.map_or(0, |next| next.0 - wanted.fetch_offset.0).max(0) as u64;
                let source = Some((partition, seen_changes));
                Row { offset_count, backlog, is_loading, source, ..row }
            }
            Err(code) => self.failed(image, key, &name, wanted, code),
        }
    }

    /// A more specific error for a topic that `resolve` rejected. This covers an invalid topic name
    /// that the client may not read, and a topic that was deleted after the fetch session added it.
    fn unresolved_topic_error(&self, image: &Image, key: &PartitionKey) -> Option<ErrorCode> {
        if let TopicRef::Name(name) = &key.0 {
            let is_denied = !self.call.access.may(Operation::Read, Resource::topic(name));
            return is_denied.then_some(ErrorCode::TopicAuthorizationFailed);
        }
        let name = TopicPartition::new(self.watch.name_of(key)?, key.1);
        Some(match image.partition(&name) {
            _ if !self.call.access.may_read(&name.topic) => ErrorCode::TopicAuthorizationFailed,
            Some(_) => ErrorCode::InconsistentTopicId,
            None => ErrorCode::UnknownTopicOrPartition,
        })
    }

    /// Reads the records that this replica knows to be committed, in read-only mode.
    async fn read_in_read_only_mode(
        &self,
        image: &Image,
        mode: &ReadOnlyMode<'_>,
        partition: &Partition,
        wanted: &PartitionRequest,
        request: ReadRequest,
    ) -> Result<RowAndNextOffset, ErrorCode> {
        mode.check_epoch(image, partition, wanted.current_leader_epoch)?;
        let read =
            partition.lookups().known_epoch_end(wanted.last_fetched_epoch).and_then(|ended| {
                // Only a leader may tell a client that it has diverged.
                let diverges = ended.is_some_and(|(_, end)| end < wanted.fetch_offset);
                if diverges {
                    Err(Error::NotLeader)
                } else {
                    self.reads(partition).read_committed_prefix(request)
                }
            });
        let response = read.map_err(|error| {
            mode.refer(partition.topic_partition());
            errors::fetch_code(&error, self.version)
        })?;
        self.load(partition, response).await
    }

    /// Reads from this node's replica by the normal rules, not those of read-only mode. It returns
    /// no records if the client has diverged or is sent to `preferred_follower`, or if they are
    /// only on disk and `allows_disk` is false.
    async fn read_in_normal_mode(
        &self,
        partition: &Partition,
        key: &PartitionKey,
        wanted: &PartitionRequest,
        mut request: ReadRequest,
        preferred_follower: Option<NodeId>,
        allows_disk: bool,
    ) -> Result<RowAndNextOffset, ErrorCode> {
        let code = |error: Error| errors::fetch_code(&error, self.version);
        let diverging = self.diverging_epoch(partition, wanted).map_err(code)?;
        let diverges = diverging.is_some();
        // A node that may have been fenced may be behind the current leader. It must not report
        // divergence or an offset out of range, on which the client would reset its position.
        let may_be_behind = || self.broker.context.metadata.may_be_fenced();
        if diverges && may_be_behind() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let without_records = diverges || preferred_follower.is_some();
        if without_records {
            (request.bytes_max, request.at_least_one) = (0, false);
        }
        let reads = self.reads(partition);
        let read = if self.version >= FOLLOWER_FETCH_SINCE {
            reads.read_from_any(request)
        } else {
            reads.read(request)
        };
        let mut response = match read {
            Ok(response) => response,
            // A divergent offset may lie beyond the log end, and the client needs the divergence.
            Err(Error::OffsetOutOfRange { .. }) if diverges => {
                let mut row = row_without_records(key, partition.offsets().map_err(code)?);
                row.data.diverging_epoch = diverging.unwrap_or_default();
                return Ok((row, None));
            }
            // A follower learns of a commit slightly later than the leader's consumers do. If it
            // has the offset in its log, it returns an empty row, so that the fetch waits.
            Err(Error::OffsetNotAvailable) if !self.rack.is_empty() => {
                let offsets = partition.offsets().map_err(code)?;
                if request.offset > offsets.log_end {
                    return Err(code(Error::OffsetNotAvailable));
                }
                return Ok((row_without_records(key, offsets), None));
            }
            // This topic mirrors one in another (upstream) cluster. A consumer that moves over from
            // there may be ahead of the mirror, so it gets an error that it retries.
            Err(Error::OffsetOutOfRange { requested, end, .. })
                if requested > end
                    && self
                        .broker
                        .context
                        .metadata
                        .image()
                        .state()
                        .has_upstream(partition.topic_id()) =>
            {
                return Err(code(Error::OffsetNotAvailable));
            }
            Err(Error::OffsetOutOfRange { .. }) if may_be_behind() => {
                return Err(ErrorCode::NotLeaderOrFollower);
            }
            Err(error) => return Err(code(error)),
        };
        let needs_disk = matches!(&response.records, Records::Cold(plan) if !plan.is_cached());
        if without_records || (needs_disk && !allows_disk) {
            response.records = Records::Ready(Bytes::new());
        }
        let (mut row, next) = self.load(partition, response).await?;
        row.data.diverging_epoch = diverging.unwrap_or_default();
        row.data.preferred_read_replica = preferred_follower.unwrap_or(NodeId::NONE);
        Ok((row, next))
    }

    /// Chooses how to read. Records are normally sent in parts, without being loaded into one
    /// buffer. They are loaded whole in two cases. If the request's version must not get zstd, they
    /// have to be searched for it. A mirror or backup needs the empty batches too, at which reading
    /// in parts would stop.
    fn reads<'a>(&'a self, partition: &'a Partition) -> Reads<'a> {
        let may_send_in_parts = self.version >= ZSTD_SINCE && self.audience == ReaderKind::Consumer;
        let cursors = self.call.cursors.as_deref().filter(|_| may_send_in_parts);
        partition.reads_for(self.audience).in_parts(cursors)
    }

    /// Loads the records of a read, and builds the partition's row from them.
    async fn load(
        &self,
        partition: &Partition,
        response: ReadResult,
    ) -> Result<RowAndNextOffset, ErrorCode> {
        let loaded =
            self.reads(partition).load_parts(response.records.within(&self.batch_limit)).await;
        let OutgoingRecords { first, rest, next } =
            loaded.map_err(|error| errors::fetch_code(&error, self.version))?;
        if self.version < ZSTD_SINCE && has_zstd(&first) {
            return Err(ErrorCode::UnsupportedCompressionType);
        }
        // Aborted transactions that start after the returned records are dropped. The list reaches
        // to the last stable offset, which may be far beyond these records.
        let aborted = response.aborted.map(|aborted| {
            let row = |(producer_id, first_offset)| AbortedTransaction {
                producer_id,
                first_offset,
                ..Default::default()
            };
            aborted.into_iter().filter(|(_, first)| Some(*first) < next).map(row).collect()
        });
        let data = PartitionData {
            partition_index: partition.topic_partition().partition,
            high_watermark: response.high_watermark,
            last_stable_offset: response.last_stable_offset,
            log_start_offset: response.log_start_offset,
            aborted_transactions: aborted,
            records: Some(first),
            ..Default::default()
        };
        Ok((Row::new(data, rest), next))
    }

    /// The follower that this client should read from: the one in its rack that is furthest ahead,
    /// unless the leader is there too (KIP-392).
    fn choose_follower(
        &self,
        image: &Image,
        state: &state::Partition,
        key: &PartitionKey,
        partition: &Partition,
        wanted: &PartitionRequest,
    ) -> Option<NodeId> {
        if self.rack.is_empty()
            || state.leader != Some(self.broker.context.node_id)
            || !self.call.referrals.offers.is_due(key, Instant::now())
        {
            return None;
        }
        let racks = racks(View::of(&self.broker.context, self.call, image), state);
        partition.followers().preferred_read_replica(self.rack, &racks, wanted.fetch_offset)
    }

    /// Whether another node leads, and this one must not serve the client in its place.
    fn refuses_as_follower(
        &self,
        image: &Image,
        state: &state::Partition,
        partition: &Partition,
    ) -> bool {
        let context = &self.broker.context;
        if self.wants_this_replica || state.leader.is_none_or(|leader| leader == context.node_id) {
            return false;
        }
        // This follower sends the client back to the leader only once the metadata version has the
        // feature `FitFollowers`. A leader of an older release would redirect it to this follower
        // again at once, so the client would go back and forth without getting records.
        let can_return = !self.rack.is_empty()
            && image.state().metadata_version().supports(Feature::FitFollowers);
        let view = View::of(context, self.call, image);
        !preferred_replica::serves(
            view,
            state,
            can_return,
            partition.health().has_lost_its_leader(),
        )
    }

    /// The leader to name as the preferred replica. It is `None` for a client without a rack, which
    /// may ignore that field.
    fn redirect_target(
        &self,
        image: &Image,
        name: &TopicPartition,
        wanted: &PartitionRequest,
    ) -> Option<NodeId> {
        let state = image.partition(name).filter(|_| !self.rack.is_empty())?;
        let view = View::of(&self.broker.context, self.call, image);
        preferred_replica::redirect_target(view, state, wanted.current_leader_epoch)
    }

    /// Where the client's log diverges from ours, if the epoch of its last record says so
    /// (KIP-595's rule, for consumers too): our log has no such epoch, or it ends before the
    /// client's position.
    fn diverging_epoch(
        &self,
        partition: &Partition,
        wanted: &PartitionRequest,
    ) -> Result<Option<EpochEndOffset>, Error> {
        if !wanted.last_fetched_epoch.is_known() {
            return Ok(None);
        }
        if !partition.is_leader() && wanted.fetch_offset > partition.offsets()?.high_watermark {
            // A follower that merely lags behind the client must not report divergence.
            return Ok(None);
        }
        let (epoch, end_offset) = partition
            .lookups()
            .epoch_end_offset_from_any(wanted.current_leader_epoch, wanted.last_fetched_epoch)?;
        let partition_id =
            PartitionId::new(partition.topic_id(), partition.topic_partition().partition);
        // If the topic is a mirror's copy, the client's epoch may be one of the source cluster.
        let at_source = self
            .broker
            .context
            .metadata
            .image()
            .state()
            .upstream_epoch_end(partition_id, wanted.last_fetched_epoch);
        let (epoch, end_offset) =
            at_source.map_or((epoch, end_offset), |end| (wanted.last_fetched_epoch, end));
        if !epoch.is_known() || end_offset == Offset::NONE {
            // A client that saw a newer epoch than ours knows a newer leader. Otherwise the
            // client's epoch is older than all of this log's. No divergence is reported then, and
            // the read fails only if the fetch offset is out of range.
            let newer = wanted.last_fetched_epoch > partition.leader_epoch();
            return if newer { Err(Error::NotLeader) } else { Ok(None) };
        }
        let diverges = epoch < wanted.last_fetched_epoch || end_offset < wanted.fetch_offset;
        Ok(diverges.then(|| EpochEndOffset { epoch, end_offset, ..Default::default() }))
    }

    /// The row for an error, or a redirect to the leader if only this follower has the problem.
    fn failed(
        &self,
        image: &Image,
        key: &PartitionKey,
        name: &TopicPartition,
        wanted: &PartitionRequest,
        code: ErrorCode,
    ) -> Row {
        let is_local = matches!(
            code,
            ErrorCode::NotLeaderOrFollower
                | ErrorCode::KafkaStorageError
                | ErrorCode::OffsetNotAvailable
        );
        if is_local
            && ReadOnlyMode::of(self.broker, self.call).is_none()
            && let Some(leader) = self.redirect_target(image, name, wanted)
        {
            return Row::redirect_to_leader(key, leader);
        }
        let mut row = Row::failed(key, code);
        let leads_elsewhere =
            matches!(code, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch);
        if self.version >= LEADER_HINTS_SINCE
            && leads_elsewhere
            && !read_only::is_without_quorum(self.broker)
        {
            let LeaderHint { leader, epoch, endpoint } =
                View::of(&self.broker.context, self.call, image).leader_hint(name);
            row.data.current_leader =
                LeaderIdAndEpoch { leader_id: leader, leader_epoch: epoch, ..Default::default() };
            row.endpoint = endpoint;
        }
        row
    }
}

/// A row with the partition's offsets, and no records.
fn row_without_records(key: &PartitionKey, offsets: Offsets) -> Row {
    let data = PartitionData {
        partition_index: key.1,
        high_watermark: offsets.high_watermark,
        last_stable_offset: offsets.last_stable,
        log_start_offset: offsets.log_start,
        ..Default::default()
    };
    Row::new(data, Vec::new())
}

/// The racks of the replicas that clients of this listener can be sent to.
fn racks(view: View<'_>, state: &state::Partition) -> BTreeMap<NodeId, String> {
    let usable =
        state.replicas.iter().filter(|id| preferred_replica::is_eligible(view, state, **id));
    let known = usable.filter_map(|id| {
        let broker = view.image.broker(*id)?;
        view.endpoint(broker)?;
        Some((*id, broker.rack.clone()?))
    });
    known.collect_tree()
}

/// The partition that a key names, and its topic if that exists.
fn resolve<'a>(
    image: &'a Image,
    (topic, index): &PartitionKey,
) -> Result<(TopicPartition, Option<&'a state::Topic>), ErrorCode> {
    let topic = match topic {
        TopicRef::Id(id) => image.topic_by_id(*id).ok_or(ErrorCode::UnknownTopicId)?,
        TopicRef::Name(name) => match image.topic_by_name(name) {
            Some(topic) => topic,
            None => {
                let name = topics::topic_partition(name, *index);
                return Ok((name.ok_or(ErrorCode::UnknownTopicOrPartition)?, None));
            }
        },
    };
    Ok((TopicPartition::new(topic.name.clone(), *index), Some(topic)))
}

/// Whether any of the batches is compressed with zstd.
fn has_zstd(mut batches: &[u8]) -> bool {
    while let Ok(header) = BatchHeader::parse(batches) {
        if header.compression() == Ok(Compression::Zstd) {
            return true;
        }
        batches = batches.get(header.total_bytes()..).unwrap_or_default();
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::testing::{Cluster, partition};

    #[test]
    fn files_are_read_until_the_response_is_nearly_full() {
        assert!(FetchBudget::new(0, true).allows_disk(100), "the first batch exceeds any limit");
        let mut fetch_budget = FetchBudget::new(1_000, true);
        fetch_budget.take(900);
        assert!(fetch_budget.allows_disk(500));
        fetch_budget.take(90);
        assert!(!fetch_budget.allows_disk(500));
        assert!(fetch_budget.allows_disk(10), "all that the partition may add fits");
        assert!(FetchBudget { may_end_early: false, ..fetch_budget }.allows_disk(500));
    }

    #[test]
    fn trap_5_rack_clients_are_sent_to_live_replicas_only() {
        let mut cluster = Cluster::with_brokers(4);
        cluster.topic("t", &[&[1, 2, 3]]);
        let name = partition("t", 0);
        let named = |cluster: &Cluster| {
            let image = cluster.image();
            let state = image.partition(&name).expect("there");
            racks(cluster.view(&image, 1), state)
        };
        let rack = |id: i32| (NodeId(id), format!("rack-{id}"));
        assert_eq!(named(&cluster), BTreeMap::from([rack(1), rack(2), rack(3)]));
        cluster.fence(2);
        assert_eq!(named(&cluster), BTreeMap::from([rack(1), rack(3)]));
    }
}
