//! The requests that involve both a share group's membership and its delivery state.
//!
//! The two are stored in different internal topics, possibly on different nodes. A request that
//! changes the delivery state therefore first puts a hold on the empty group, which keeps members
//! from joining until the change is stored.

use super::Shares;
use crate::error::Refusal;
use crate::group::{Caller, MemberLimits, ShareRequest, ShareResponse};
use crate::groups::{GroupRequest, GroupResponse};
use crate::limits::GROUP_RESPONSE_BYTES_MAX;
use crate::limits::share::RANGES_MAX;
use crate::share_state::api::{Key, Operation, Outcome, Progress, Range, RecordState, StateError};
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::messages::share_group_describe::DescribedShareGroup;
use purlin_base::protocol::messages::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{NodeId, Offset, PartitionId, PartitionIndex, TopicId};
use purlin_metadata::limits::GROUP_NAME_BYTES_MAX;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Operations of one request that are in flight together.
const OPERATIONS_IN_FLIGHT: usize = 1024;

impl From<StateError> for Refusal {
    fn from(error: StateError) -> Self {
        let code = match error {
            StateError::Full => ErrorCode::GroupMaxSizeReached,
            _ => ErrorCode::CoordinatorNotAvailable,
        };
        Self::new(code, error.to_string())
    }
}

/// A new position for a group in one partition.
#[derive(Debug)]
pub struct Reset {
    pub topic: TopicId,
    pub partition: PartitionIndex,
    /// The new start offset. If it is negative, the next fetch applies `share.auto.offset.reset`.
    pub start: Offset,
    /// Inclusive ranges of offsets that count as finished, and so are not delivered to the group.
    pub finished: Vec<(Offset, Offset)>,
    /// Whether offsets that are already finished stay finished.
    pub keeps_finished: bool,
}

impl Reset {
    fn into_operation(self, group: Arc<str>) -> Result<Operation, Refusal> {
        let Self { topic, partition, start, finished, keeps_finished } = self;
        let is_valid = finished.len() <= RANGES_MAX
            && finished.iter().all(|(first, last)| first <= last && last.0 < i64::MAX)
            && finished.is_sorted_by(|before, after| before.1 < after.0);
        if !is_valid {
            let message = format!("finished ranges must ascend, and number at most {RANGES_MAX}");
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
        let range =
            |(first, last)| Range { first, last, state: RecordState::Archived, deliveries: 0 };
        let key = Key { group, topic, partition };
        let finished = finished.into_iter().map(range).collect();
        Ok(match (start.0 >= 0).then_some(start) {
            Some(start) if keeps_finished => Operation::Finish { key, start, finished },
            start => Operation::Reset { key, start, finished },
        })
    }
}

fn check_group(group: &str) -> Result<(), Refusal> {
    if group.is_empty() || group.len() > GROUP_NAME_BYTES_MAX {
        let message = format!("a group id has 1 to {GROUP_NAME_BYTES_MAX} bytes");
        return Err(Refusal::new(ErrorCode::InvalidGroupId, message));
    }
    Ok(())
}

impl Shares {
    /// Calls the group's coordinator, which has to be this node.
    async fn send_request(
        &self,
        group: &str,
        request: ShareRequest,
    ) -> Result<ShareResponse, Refusal> {
        check_group(group)?;
        let call =
            async { self.groups.shard_of(group).await?.call(GroupRequest::Share(request)).await };
        match call.await.map_err(crate::Error::code)? {
            GroupResponse::Share(ShareResponse::Refused(code, message)) => {
                Err(Refusal { code, message })
            }
            GroupResponse::Share(response) => Ok(response),
            _ => Err(ErrorCode::NotCoordinator.into()),
        }
    }

    /// Handles a heartbeat. A member is sent an assignment only after the delivery state of its
    /// topics is initialised, so that partition leaders can load that state.
    pub async fn heartbeat(
        self: &Arc<Self>,
        caller: Caller,
        request: ShareGroupHeartbeatRequest,
    ) -> Result<ShareGroupHeartbeatResponse, Refusal> {
        let group = request.group_id.clone();
        if group.trim().is_empty() {
            return Err(Refusal::new(ErrorCode::InvalidRequest, "the group id is empty"));
        }
        let settings = self.settings(&group);
        let limits = MemberLimits {
            session_timeout_ms: settings.session_timeout_ms,
            heartbeat_interval_ms: settings.heartbeat_interval_ms,
            assignment_interval_ms: settings.assignment_interval_ms,
            members_max: settings.members_max,
        };
        let request =
            ShareRequest::Heartbeat { caller, request, limits, backlogs: self.backlogs.of(&group) };
        let ShareResponse::Heartbeat { response, topics } =
            self.send_request(&group, request).await?
        else {
            return Err(ErrorCode::NotCoordinator.into());
        };
        if !topics.is_empty() {
            let initialized = async {
                self.ensure_topic().await?;
                self.run(Operation::Initialize { group: group.as_str().into(), topics }).await
            };
            // If the initialisation fails, a response with an assignment is replaced by the error.
            // The member then repeats its previous epoch, and gets the assignment again.
            if let Err(error) = initialized.await
                && response.assignment.is_some()
            {
                return Err(error.into());
            }
        }
        Ok(response)
    }

    /// Creates the internal topic for delivery state, if it does not exist yet.
    async fn ensure_topic(&self) -> Result<(), StateError> {
        self.runtime.ensure_topic().await.map_err(|error| {
            purlin_base::info!(%error, "the share state topic was not created yet");
            StateError::Unavailable
        })
    }

    pub async fn describe(&self, group: &Str) -> Result<DescribedShareGroup, Refusal> {
        match self.send_request(group, ShareRequest::Describe(group.clone())).await? {
            ShareResponse::Described(described) => Ok(described),
            _ => Err(ErrorCode::NotCoordinator.into()),
        }
    }

    /// Returns the group's progress in every partition of its topics, each with its lag where
    /// known. Finished offsets are those that are not delivered again. With `with_finished`, their
    /// exact ranges are listed. Without it, the ranges may be summarised: the number of offsets in
    /// them is right, which is enough for the lag, but their positions may not be.
    pub async fn progress(
        self: &Arc<Self>,
        group: &str,
        with_finished: bool,
    ) -> Result<Vec<(Progress, Option<i64>)>, Refusal> {
        if group.is_empty() {
            return Ok(Vec::new());
        }
        check_group(group)?;
        let mut all: Vec<Progress> = Vec::new();
        let mut is_done = self.runtime.partition_of(group).is_none();
        while !is_done {
            if all.iter().map(Progress::bytes).sum::<usize>() > 2 * GROUP_RESPONSE_BYTES_MAX {
                let message = "the group's state is too large for one response";
                return Err(Refusal::new(ErrorCode::MessageTooLarge, message));
            }
            let after = all.last().map(|row| PartitionId::new(row.topic, row.partition));
            let operation = if with_finished {
                Operation::Describe { group: group.into(), after }
            } else {
                Operation::Summarize { group: group.into(), after }
            };
            match self.run(operation).await? {
                Outcome::Described { rows, is_last } => {
                    all.extend(rows);
                    is_done = is_last;
                }
                _ => return Err(StateError::Unavailable.into()),
            }
        }
        Ok(self.with_lag(all).await)
    }

    /// Pairs each row with its lag, for which it asks the partitions' leaders for their offset
    /// bounds.
    async fn with_lag(&self, rows: Vec<Progress>) -> Vec<(Progress, Option<i64>)> {
        let image = self.runtime.local.metadata.image();
        let mut by_leader: BTreeMap<NodeId, Vec<PartitionId>> = BTreeMap::new();
        for row in rows.iter().filter(|row| row.start.is_some()) {
            let state =
                image.topic_by_id(row.topic).and_then(|topic| topic.partition(row.partition));
            if let Some(leader) = state.and_then(|state| state.leader) {
                by_leader
                    .entry(leader)
                    .or_default()
                    .push(PartitionId::new(row.topic, row.partition));
            }
        }
        let calls = by_leader.iter().map(|(node, led)| self.bounds_from(*node, led.clone()));
        let responses = join_all(calls).await;
        let bounds = by_leader.into_values().zip(responses);
        let bounds: BTreeMap<_, _> =
            bounds.flat_map(|(led, response)| led.into_iter().zip(response)).collect_tree();
        let complete = |mut row: Progress| {
            let bounds = bounds.get(&PartitionId::new(row.topic, row.partition)).copied().flatten();
            let lag = bounds.and_then(|(log_start, end)| row.lag(log_start, end));
            (row, lag)
        };
        rows.into_iter().map(complete).collect()
    }

    /// Sets start offsets of an empty group, which it creates if needed. One result per reset.
    pub async fn reset(
        self: &Arc<Self>,
        group: &Str,
        resets: Vec<Reset>,
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        // A request that names only unknown topics must not leave a group behind.
        let creates = !resets.is_empty();
        match self.send_request(group, ShareRequest::Hold { group: group.clone(), creates }).await {
            Err(refusal) if !creates && refusal.code == ErrorCode::GroupIdNotFound => {
                return Ok(Vec::new());
            }
            held => held?,
        };
        let name: Arc<str> = group.as_str().into();
        let created = self.ensure_topic().await;
        let reset = |reset: Reset| {
            let this = Arc::clone(self);
            let operation = reset.into_operation(Arc::clone(&name));
            async move {
                created?;
                this.run(operation?).await?;
                Ok::<(), Refusal>(())
            }
        };
        let resets: Vec<_> = resets.into_iter().map(reset).collect();
        let results: Vec<_> = stream::iter(resets).buffered(OPERATIONS_IN_FLIGHT).collect().await;
        self.release(group).await;
        Ok(results)
    }

    /// Deletes an empty group's state for some topics. One result per topic: whether it had any.
    pub async fn delete_offsets(
        self: &Arc<Self>,
        group: &Str,
        topics: Vec<TopicId>,
    ) -> Result<Vec<Result<bool, StateError>>, Refusal> {
        self.send_request(group, ShareRequest::Hold { group: group.clone(), creates: false })
            .await?;
        let mut results = Vec::with_capacity(topics.len());
        for topic in topics {
            let result = match results.last() {
                Some(Err(error)) => Err(*error),
                _ => self.delete_state(group, Some(topic)).await,
            };
            results.push(result);
        }
        self.release(group).await;
        Ok(results)
    }

    /// Deletes an empty group. Its delivery state is deleted first, so that after a failure the
    /// group still exists, and the deletion can be retried.
    pub(crate) async fn delete_group(self: &Arc<Self>, group: &Str) -> Result<(), Refusal> {
        self.send_request(group, ShareRequest::Hold { group: group.clone(), creates: false })
            .await?;
        if let Err(error) = self.delete_state(group, None).await {
            self.release(group).await;
            return Err(error.into());
        }
        self.send_request(group, ShareRequest::Delete(group.clone())).await.map(drop)
    }

    /// Deletes a group's state for one topic, or for all. Returns whether there was any.
    async fn delete_state(
        self: &Arc<Self>,
        group: &str,
        topic: Option<TopicId>,
    ) -> Result<bool, StateError> {
        loop {
            match self.run(Operation::Delete { group: group.into(), topic }).await {
                Ok(Outcome::Unfinished) => {}
                Ok(_) => return Ok(true),
                Err(StateError::Gone) => return Ok(false),
                Err(error) => return Err(error),
            }
        }
    }

    /// Ends the hold on a group, so that members can join it again.
    async fn release(&self, group: &Str) {
        // Errors are ignored, because a hold also ends after a timeout, or when the group's
        // coordinator changes.
        let _ = self.send_request(group, ShareRequest::Release(group.clone())).await;
    }
}
