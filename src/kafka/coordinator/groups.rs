//! Runs [`Groups`], the group coordinator's state machine, on the coordinator runtime. A shard is
//! the state of one partition of `__consumer_offsets`.

use super::Settings;
use super::error::Refusal;
use super::group::record::Record;
use super::group::record::share::ShareRecord;
use super::group::streams::{StreamsRequest, StreamsResponse};
use super::group::{
    Call, Caller, CopyMode, Effects, Groups, Request, Response, ShareRequest, ShareResponse, Viewer,
};
use super::machine::{
    Access, EncodedRecord, Entry, Machine, Now, Output, ReplayError, Ticket, Topics, TopicsChange,
};
use super::runtime::Driver;
use futures::future::BoxFuture;
use purlin_admin_api::positions::CommittedOffset;
use purlin_base::protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitTopicResult,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{LeaderEpoch, ProducerId};
use purlin_metadata::state::State;
use purlin_metadata::state::configs::defaults;
use purlin_settings::broker::OFFSETS_RETENTION_MINUTES;
use std::convert::Infallible;
use std::sync::Arc;
use tokio::sync::Notify;

/// A request to a shard of groups.
#[derive(Debug)]
pub enum GroupRequest {
    /// A request about a classic or consumer group, or about offsets. The `Viewer`, if any, says
    /// which topics the caller's ACLs let it describe.
    Plain(Caller, Request, Option<Viewer>),
    /// TxnOffsetCommit of the given version. The response is [`Response::OffsetCommit`].
    TxnOffsetCommit { version: i16, producer_id: ProducerId, request: OffsetCommitRequest },
    /// Stores offset 0 for some partitions in the named group. These are the partitions in which a
    /// TxnOffsetCommit was refused because its offsets came from a deleted topic of the same name.
    /// Without any offset, the group could start at the end of the new topic, and skip its records.
    ResetRefusedOffsets(Str, Vec<OffsetCommitTopicResult>),
    /// A request about a share group (KIP-932).
    Share(ShareRequest),
    /// A request about the streams group (KIP-1071) with this id.
    Streams(Str, StreamsRequest),
    /// Stores the offsets of a group that a mirror has copied from another cluster.
    CopyOffsets {
        group: Str,
        offsets: Vec<CommittedOffset>,
        /// Which of the group's offsets the mirror may write.
        mode: CopyMode,
        group_type: Option<super::group::GroupType>,
    },
}

/// The response to a [`GroupRequest`].
#[derive(Debug)]
pub enum GroupResponse {
    Plain(Response),
    Share(ShareResponse),
    Streams(Result<StreamsResponse, Refusal>),
    CopyOffsets(ErrorCode),
    /// The response to `ResetRefusedOffsets`, which has no result.
    RefusedOffsetsReset,
}

impl GroupResponse {
    pub(super) fn into_plain(self) -> Option<Response> {
        match self {
            Self::Plain(response) => Some(response),
            Self::Share(_)
            | Self::Streams(_)
            | Self::CopyOffsets(_)
            | Self::RefusedOffsetsReset => None,
        }
    }
}

impl From<Effects> for Output<Groups> {
    fn from(effects: Effects) -> Self {
        let plain = |(ticket, response)| (ticket, GroupResponse::Plain(response));
        let responses = effects.responses.into_iter().map(plain).collect();
        Self { records: effects.records, responses, effects: Vec::new() }
    }
}

impl Machine for Groups {
    const TOPIC: &'static str = super::OFFSETS_TOPIC;
    type Request = GroupRequest;
    type Response = GroupResponse;
    type Effect = Infallible;

    fn replay(&mut self, entry: Entry) -> Result<(), ReplayError> {
        match entry {
            Entry::Marker { producer_id, commit } => self.replay_marker(producer_id, commit),
            Entry::Record { transaction, key, value } => {
                match (transaction, Record::decode(key.clone(), value.clone())?) {
                    (Some(producer_id), Some(Record::Offset { key, value: Some(value) })) => {
                        self.replay_pending_offset(producer_id, key, value);
                    }
                    (_, Some(record)) => Self::replay(self, record),
                    (_, None) => match ShareRecord::decode(key.clone(), value.clone())? {
                        Some((group, record)) => self.replay_share(&group, record),
                        None => self.replay_streams(key, value)?,
                    },
                }
            }
        }
        Ok(())
    }

    fn loaded(&mut self, now: Now, topics: &dyn Topics) -> Output<Self> {
        Self::loaded(self, now, topics).into()
    }

    fn handle(
        &mut self,
        now: Now,
        topics: &dyn Topics,
        ticket: Ticket,
        request: GroupRequest,
    ) -> Output<Self> {
        match request {
            GroupRequest::Plain(caller, request, viewer) => {
                self.handle_for_viewer(now, topics, Call { ticket, caller, request }, viewer).into()
            }
            GroupRequest::TxnOffsetCommit { version, producer_id, request } => {
                self.handle_txn_commit(now, topics, ticket, version, producer_id, request).into()
            }
            GroupRequest::ResetRefusedOffsets(group, results) => {
                let mut output =
                    Output::<Self>::from(self.reset_refused_offsets(now, topics, &group, &results));
                output.responses.push((ticket, GroupResponse::RefusedOffsetsReset));
                output
            }
            GroupRequest::CopyOffsets { group, offsets, mode, group_type } => {
                let (effects, code) =
                    self.copy_offsets(now, topics, &group, offsets, mode, group_type);
                let mut output = Output::<Self>::from(effects);
                output.responses.push((ticket, GroupResponse::CopyOffsets(code)));
                output
            }
            GroupRequest::Streams(group, request) => {
                let (effects, response) = self.handle_streams(now, topics, &group, request);
                let mut output = Output::<Self>::from(effects);
                output.responses.push((ticket, GroupResponse::Streams(response)));
                output
            }
            GroupRequest::Share(request) => {
                let (effects, response) = self.handle_share(now, topics, request);
                let mut output = Output::<Self>::from(effects);
                output.responses.push((ticket, GroupResponse::Share(response)));
                output
            }
        }
    }

    fn tick(&mut self, now: Now, topics: &dyn Topics) -> Output<Self> {
        Self::tick(self, now, topics).into()
    }

    fn due_at_ms(&self) -> Option<i64> {
        Self::due_at_ms(self)
    }

    fn access(request: &GroupRequest) -> Access {
        Access {
            is_read: matches!(request, GroupRequest::Plain(_, request, _) if request.is_read())
                || matches!(
                    request,
                    GroupRequest::Share(ShareRequest::Describe(_))
                        | GroupRequest::Streams(_, StreamsRequest::Describe { .. })
                ),
            must_be_current: matches!(request, GroupRequest::Plain(_, Request::OffsetFetch(_), _)),
        }
    }

    fn memory_bytes(&self) -> usize {
        self.bytes()
    }

    fn postpone(&mut self, by_ms: i64) {
        Self::postpone(self, by_ms);
    }

    fn limit_expiry(&mut self, cluster: &State, is_clock_trusted: bool) {
        let minutes = defaults::largest_published(cluster, OFFSETS_RETENTION_MINUTES);
        self.limit_offset_expiry(minutes.saturating_mul(60_000), !is_clock_trusted);
    }

    fn topics_changed(
        &mut self,
        now: Now,
        topics: &dyn Topics,
        change: &TopicsChange,
    ) -> Output<Self> {
        Self::topics_changed(self, now, topics, change).into()
    }
}

/// Creates the shards of groups, and reports their changes.
#[derive(Debug)]
pub(super) struct GroupDriver {
    pub(super) settings: Settings,
    /// Notified when members or their assignments may have changed.
    pub(super) reassigned: Arc<Notify>,
}

impl Driver<Groups> for GroupDriver {
    fn create(&self) -> Groups {
        Groups::new(self.settings.group_config())
    }

    fn appended(&self, records: &[EncodedRecord]) {
        super::changes::report(records);
        if records.iter().any(|record| !record.is_offset()) {
            self.reassigned.notify_one();
        }
    }

    fn perform(&self, effect: Infallible, _: LeaderEpoch) -> BoxFuture<'_, GroupRequest> {
        match effect {}
    }
}
