//! One *consumer instance* of Confluent's REST Proxy API v2: a consumer that this node runs on
//! behalf of an HTTP client. A *poll* is the client's `GET records`, and a *position* is the next
//! offset to read in a partition.
//!
//! Invariant: records count as processed only when their client polls again or commits them. Until
//! then they are not committed automatically, and their partitions do not go to another member.

use super::offsets;
use super::positions::{Positions, require_readable};
use super::records::{self, RESPONSE_BYTES};
use super::requests::{Command, Commit, Poll, Settings, Subscription};
use crate::confluent::error::{ILLEGAL_STATE, INVALID_BODY, WRONG_FORMAT, confluent_error};
use crate::confluent::formats::{Format, dialect};
use crate::confluent::json;
use crate::read::{Position, ReadPosition, Reader, Wait, decoder};
use crate::{Caller, Error, Port, Response, Session, no_content};
use futures::FutureExt as _;
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::protocol::ErrorCode;
use purlin_base::types::{NodeId, Offset};
use purlin_client_core::consumer::AssignedPartition;
use purlin_client_core::group::Assignee;
use purlin_client_core::{ConsumerOptions, Error as ClientError, GroupOptions};
use purlin_security::access::{Operation, Resource};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

const AUTO_COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of one consumer instance.
pub(super) struct Instance {
    /// The state that all requests of this node's HTTP port share.
    port: Arc<Port>,
    /// The Kafka client, which has the caller's rights.
    session: Arc<Session>,
    group: String,
    settings: Settings,
    subscription: Option<Subscription>,
    /// The instance's membership in its consumer group. After a failure it is `None` until the next
    /// poll, even with a subscription.
    member: Option<Assignee>,
    /// Why the membership ended between two polls.
    failure: Option<Error>,
    positions: Positions,
    /// The index of the partition that the next poll reads first.
    next_partition_index: usize,
    /// The positions that the last poll moved. They stay here until the client commits them or
    /// polls again, and no rebalance is applied meanwhile.
    unconfirmed: Vec<Commit>,
    /// The positions from before the last poll, with which it can be undone if its response does
    /// not reach the client.
    poll_starts: Vec<ReadPosition>,
    /// The offsets of the last automatic commit, so that an unchanged commit is not repeated.
    committed: Vec<Commit>,
}

fn subscription_conflict_error() -> Error {
    confluent_error(
        ILLEGAL_STATE,
        "an instance has a subscription or assignments; DELETE its subscription first",
    )
}

/// Converts a failure of the group membership to the error that Confluent's API gives.
fn membership_error(error: ClientError) -> Error {
    match error.code() {
        Some(ErrorCode::InvalidRegularExpression) => {
            confluent_error(INVALID_BODY, error.to_string())
        }
        Some(ErrorCode::GroupIdNotFound | ErrorCode::GroupMaxSizeReached) => {
            confluent_error(ILLEGAL_STATE, error.to_string())
        }
        _ if matches!(error, ClientError::Settings(_)) => {
            confluent_error(ILLEGAL_STATE, error.to_string())
        }
        _ => error.into(),
    }
}

impl Instance {
    pub(super) fn new(
        port: Arc<Port>,
        session: Arc<Session>,
        group: String,
        settings: Settings,
    ) -> Self {
        Self {
            port,
            session,
            group,
            settings,
            subscription: None,
            member: None,
            failure: None,
            positions: Positions::default(),
            next_partition_index: 0,
            unconfirmed: Vec::new(),
            poll_starts: Vec::new(),
            committed: Vec::new(),
        }
    }

    pub(super) fn format(&self) -> Format {
        self.settings.format
    }

    pub(super) async fn coordinator(&mut self) -> Result<NodeId, Error> {
        crate::coordinator::coordinator(&self.session, &self.group, Duration::ZERO).await
    }

    pub(super) async fn serve(
        &mut self,
        caller: &Caller,
        command: Command,
    ) -> Result<Response, Error> {
        // The Kafka client is replaced if the caller's access groups (the groups of users that ACLs
        // name) have changed. An instance outlives the login token that created it, and must not
        // keep that token's rights.
        if self.session.groups != caller.identity().groups {
            self.session = caller.session().await?;
        }
        match command {
            Command::Poll(poll) => return self.poll(caller, &poll).boxed().await,
            Command::HeadRecords(poll) => {
                return self.check_accept_header(&poll).map(|()| records::head(self.format()));
            }
            Command::Commit(commits) => return self.commit(caller, commits).await,
            Command::Committed(partitions) => {
                let committed_offsets =
                    offsets::committed(&*caller.session().await?, &self.group, &partitions).await?;
                return Ok(json(&json!({ "offsets": offsets::to_json(&committed_offsets) })));
            }
            Command::Subscription => return Ok(json(&json!({ "topics": self.topics() }))),
            Command::Assignment => {
                let row = |position: &ReadPosition| json!({ "topic": position.topic, "partition": position.at.partition });
                let partitions: Value = self.positions.read_positions().map(row).collect();
                return Ok(json(&json!({ "partitions": partitions })));
            }
            Command::Delete => self.commit_automatically().await?,
            Command::Unsubscribe => self.unsubscribe().await,
            Command::Subscribe(subscription) => self.subscribe(caller, subscription).await?,
            Command::Assign(partitions) => self.assign(caller, partitions).await?,
            Command::Seek(targets) => self.positions.seek(caller, targets).await?,
        }
        Ok(no_content())
    }

    /// The subscribed topics. For a pattern, these are the topics of the assigned partitions.
    fn topics(&self) -> BTreeSet<&str> {
        let Some(subscription) = &self.subscription else { return BTreeSet::new() };
        let assigned = self.positions.read_positions().map(|read_position| &*read_position.topic);
        assigned.chain(subscription.topics.iter().map(String::as_str)).collect_tree()
    }

    async fn subscribe(
        &mut self,
        caller: &Caller,
        subscription: Subscription,
    ) -> Result<(), Error> {
        if self.subscription.is_none() && self.positions.read_positions().len() > 0 {
            return Err(subscription_conflict_error());
        }
        for topic in &subscription.topics {
            require_readable(caller, &(topic.as_str().into(), 0)).await?;
        }
        if self.subscription.as_ref() != Some(&subscription) {
            self.unsubscribe().await;
            self.subscription = Some(subscription);
        }
        self.join().await
    }

    /// Joins the consumer group, if the instance has a subscription and is not a member yet.
    async fn join(&mut self) -> Result<(), Error> {
        let unjoined_subscription =
            self.subscription.as_ref().filter(|_| self.member.is_none()).cloned();
        let Some(Subscription { topics, pattern }) = unjoined_subscription else { return Ok(()) };
        let consumer = ConsumerOptions { reset: self.settings.reset, ..Default::default() };
        let options = GroupOptions {
            group: self.group.clone(),
            topics,
            pattern,
            consumer,
            ..Default::default()
        };
        // The member gets a client of its own, so that the caller's other requests do not delay its
        // heartbeats.
        let cluster = self.session.connect().boxed().await?;
        self.member = Some(Assignee::join(cluster, options).await?);
        Ok(())
    }

    async fn unsubscribe(&mut self) {
        self.try_auto_commit().await;
        self.leave().await;
        let port = Arc::clone(&self.port);
        let session = Arc::clone(&self.session);
        *self = Self::new(port, session, self.group.clone(), self.settings);
    }

    pub(super) async fn leave(&mut self) {
        if let Some(member) = self.member.take() {
            member.leave().await;
        }
    }

    async fn assign(
        &mut self,
        caller: &Caller,
        mut partitions: Vec<AssignedPartition>,
    ) -> Result<(), Error> {
        if self.subscription.is_some() {
            return Err(subscription_conflict_error());
        }
        partitions.sort_dyn();
        partitions.dedup();
        self.try_auto_commit().await;
        let committed = offsets::committed(&self.session, &self.group, &partitions).await?;
        let mut committed = committed.into_iter().peekable();
        let mut starts = Vec::new();
        for partition in partitions {
            let topic_id = require_readable(caller, &partition).await?;
            let offset = committed
                .next_if(|commit| commit.partition == partition)
                .map_or(Offset::NONE, |commit| commit.offset);
            let (topic, index) = partition;
            starts.push((topic, topic_id, index, offset));
        }
        self.positions.assign(starts);
        if self.settings.reset.is_some() {
            self.positions.resolve_pending(caller, self.settings.reset).await?;
        }
        Ok(())
    }

    /// Resolves when the group has changed this instance's partitions. It is safe to cancel.
    pub(super) async fn apply_next_rebalance(&mut self) {
        let Some(member) = self.member.as_mut().filter(|_| self.unconfirmed.is_empty()) else {
            return pending().await;
        };
        let result = member.reassigned().await;
        self.positions.assign(if result.is_ok() { member.partitions() } else { Vec::new() });
        if let Err(error) = result {
            self.failure = Some(membership_error(error));
            self.leave().await;
        }
    }

    /// Commits the offsets that the client posted, or all current positions if `commits` is `None`.
    async fn commit(
        &mut self,
        caller: &Caller,
        commits: Option<Vec<Commit>>,
    ) -> Result<Response, Error> {
        let commits_all = commits.is_none();
        let host = caller.port().host();
        let mut commits = commits.unwrap_or_else(|| self.positions.current_commits(host));
        let posted = if commits_all { &mut [] } else { commits.as_mut_slice() };
        for commit in posted {
            commit.topic_id = require_readable(caller, &commit.partition).await?;
            if self.positions.is_outdated(commit) {
                let (topic, _) = &commit.partition;
                let message = format!(
                    "nothing was committed, because '{topic}' was re-created; read records first"
                );
                return Err(confluent_error(ILLEGAL_STATE, message));
            }
        }
        // Only the highest offset of each partition is kept, because a client may list every record
        // that it has processed.
        commits.sort_dyn_by(|a, b| a.partition.cmp(&b.partition).then(b.offset.cmp(&a.offset)));
        commits.dedup_by(|a, b| a.partition == b.partition);
        let session = caller.session().await?;
        offsets::commit(host, &session, &self.group, &mut self.member, &commits).await?;
        let deleted = commits.extract_if(.., |commit| !offsets::is_current(host, commit)).last();
        if let Some(Commit { partition: (topic, _), .. }) = deleted.filter(|_| !commits_all) {
            let message =
                format!("'{topic}' was deleted meanwhile; any other topics were committed");
            return Err(confluent_error(ILLEGAL_STATE, message));
        }
        self.unconfirmed.retain(|pending| {
            let posted =
                commits.binary_search_by(|commit| commit.partition.cmp(&pending.partition));
            !commits_all && !posted.is_ok_and(|at| commits[at].offset >= pending.offset)
        });
        Ok(json(&offsets::to_json(&commits)))
    }

    async fn commit_automatically(&mut self) -> Result<(), Error> {
        let commits = self.positions.current_commits(self.port.host());
        if self.settings.auto_commit && commits != self.committed {
            offsets::commit(
                self.port.host(),
                &self.session,
                &self.group,
                &mut self.member,
                &commits,
            )
            .boxed()
            .await?;
            self.committed = commits;
        }
        Ok(())
    }

    /// Commits automatically, and only logs a failure. As in Kafka's consumer, a failed automatic
    /// commit stops no reading, and is repeated later.
    pub(super) async fn try_auto_commit(&mut self) {
        if let Ok(Err(error)) = timeout(AUTO_COMMIT_TIMEOUT, self.commit_automatically()).await {
            purlin_base::debug!(group = ?self.group, ?error, "an automatic commit failed");
        }
    }

    /// Fails if the poll's `Accept` header names formats, but not this instance's.
    fn check_accept_header(&self, poll: &Poll) -> Result<(), Error> {
        let format = self.format();
        if !poll.accepted.is_empty() && !poll.accepted.contains(&format) {
            return Err(confluent_error(
                WRONG_FORMAT,
                format!("this instance serves {}", format.media_type()),
            ));
        }
        Ok(())
    }

    async fn poll(&mut self, caller: &Caller, poll: &Poll) -> Result<Response, Error> {
        self.check_accept_header(poll)?;
        let Settings { format, reset, .. } = self.settings;
        let until = Instant::now() + poll.timeout.unwrap_or(self.settings.timeout);
        let session = caller.session().await?;
        let group = self.group.clone();
        let rights = [(Operation::Read, Resource::group(&group))];
        self.unconfirmed.clear();
        loop {
            self.failure.take().map_or(Ok(()), Err)?;
            self.join().await?;
            self.positions.resolve_pending(caller, reset).await?;
            self.try_auto_commit().await;
            let fetch_bytes = poll.bytes_max.min(RESPONSE_BYTES / 2);
            let mut reader = Reader::new(caller, &session, fetch_bytes, RESPONSE_BYTES);
            reader.set_turn(self.next_partition_index);
            self.positions
                .read_positions()
                .for_each(|read_position| reader.add(read_position.clone()));
            // Positions that have no offset yet are looked up here and stored at once. The reader
            // must not look them up, because a failed or abandoned poll discards the reader's
            // positions. The next poll would then look up the latest offset again, and skip the
            // records in between.
            let resolution = self.positions.pending().resolve_any_pending(caller, reset).boxed();
            let first = tokio::select! {
                biased;
                error = caller.ended(&rights) => return Err(error),
                () = self.apply_next_rebalance() => continue,
                resolved = resolution => {
                    resolved?.read_positions().for_each(|read_position| self.positions.set(read_position.clone()));
                    continue;
                }
                first = reader.peek(Wait::Until(until)) => first,
            };
            caller.check(&rights)?;
            if let Some(gone_position) = reader.gone_position().filter(|_| reset.is_some()) {
                self.reset_lost_position(caller, gone_position);
                continue;
            }
            let decoder = decoder(session.registry.clone()).standard(dialect(self.port.host()));
            let response =
                records::list(&mut reader, first?, format, &decoder, poll.bytes_max).await?;
            let before = self.positions.commits();
            let starts = self.positions.read_positions().cloned().collect();
            reader
                .read_positions()
                .for_each(|read_position| self.positions.set(read_position.clone()));
            self.unconfirmed = self.positions.commits();
            self.unconfirmed.retain(|after| {
                let index =
                    before.binary_search_by(|commit| commit.partition.cmp(&after.partition));
                !index.is_ok_and(|at| before[at] == *after)
            });
            if !self.unconfirmed.is_empty() {
                self.poll_starts = starts;
            }
            self.next_partition_index = reader.turn();
            return Ok(response);
        }
    }

    /// The positions from before the request that was just served. They are empty unless it was a
    /// poll that has moved positions.
    pub(super) fn take_poll_starts(&mut self) -> Vec<ReadPosition> {
        std::mem::take(&mut self.poll_starts)
    }

    /// Moves the positions back to `starts`, because a poll's response did not reach its client.
    pub(super) fn undo_poll(&mut self, starts: Vec<ReadPosition>) {
        starts.into_iter().for_each(|read_position| self.positions.set(read_position));
        self.unconfirmed.clear();
    }

    /// Serves a commit while a poll's response is still undelivered. The positions are moved back
    /// to `starts`, where that poll began, so that a commit of all positions does not cover records
    /// that the client may never receive. They are moved forward again after the commit.
    pub(super) async fn serve_with_poll_undone(
        &mut self,
        caller: &Caller,
        command: Command,
        starts: Vec<ReadPosition>,
    ) -> Result<Response, Error> {
        let ends: Vec<ReadPosition> = self.positions.read_positions().cloned().collect();
        let unconfirmed = std::mem::take(&mut self.unconfirmed);
        self.undo_poll(starts);
        let result = self.serve(caller, command).await;
        ends.into_iter().for_each(|read_position| self.positions.set(read_position));
        self.unconfirmed = unconfirmed;
        result
    }

    /// Resets a position that no longer exists in its partition, so that `auto.offset.reset`
    /// chooses the next one. If a subscribed topic was deleted or re-created, the partition is
    /// removed until the group assigns it again.
    fn reset_lost_position(&mut self, caller: &Caller, gone_position: &ReadPosition) {
        let is_same = caller
            .port()
            .host()
            .topic(&gone_position.topic)
            .is_some_and(|topic| topic.id == gone_position.topic_id);
        if is_same || self.subscription.is_none() {
            self.positions.set(ReadPosition {
                at: Position::new(gone_position.at.partition, Offset::NONE),
                ..gone_position.clone()
            });
        } else {
            self.positions.remove(gone_position);
        }
    }
}
