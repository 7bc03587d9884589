//! Commits and reads group offsets for the consumers of Confluent's REST Proxy API v2.

use super::requests::Commit;
use crate::confluent::error::{ILLEGAL_STATE, confluent_error};
use crate::{Error, Host, Session};
use futures::FutureExt as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::offset_commit::OffsetCommitResponse;
use purlin_base::types::{LeaderEpoch, TopicId};
use purlin_client_core::consumer::AssignedPartition;
use purlin_client_core::coordinator::Coordinator;
use purlin_client_core::group::{Assignee, commit_request};
use purlin_client_core::{Admin, requests};
use serde_json::{Value, json};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// The version of OffsetCommit that names topics by id. If topics were named by name, a late commit
/// could apply to a new topic of the same name, and the group would skip its records.
const COMMIT_BY_ID: RangeInclusive<i16> = 10..=10;

/// The most attempts at a commit, which can race with the heartbeat that raises the member's epoch.
const COMMIT_ATTEMPTS_MAX: usize = 20;
const COMMIT_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Whether the offset's topic still exists.
pub(super) fn is_current(host: &dyn Host, commit: &Commit) -> bool {
    let (topic, _) = &commit.partition;
    host.topic(topic).is_some_and(|topic| topic.id == commit.topic_id)
}

/// Commits the offsets, except those of topics that are deleted meanwhile. Without a `member`, it
/// commits as a consumer with manually assigned partitions does.
pub(super) async fn commit(
    host: &dyn Host,
    session: &Session,
    group: &str,
    member: &mut Option<Assignee>,
    commits: &[Commit],
) -> Result<(), Error> {
    if commits.is_empty() {
        return Ok(());
    }
    let coordinator = Coordinator::new(Arc::clone(&session.cluster), group);
    let mut request = commit_request(
        &coordinator,
        commits.iter().map(|commit| {
            let (topic, partition) = &commit.partition;
            (
                &**topic,
                commit.topic_id,
                *partition,
                commit.offset,
                LeaderEpoch::NONE,
                &*commit.metadata,
            )
        }),
    );
    let first_error = |response: &OffsetCommitResponse| {
        let topics =
            response.topics.iter().filter(|topic| host.leader_epochs(topic.topic_id).is_some());
        let mut codes = topics.flat_map(|topic| &topic.partitions).map(|row| row.error_code);
        codes.find(|code| code.is_err()).unwrap_or(ErrorCode::None)
    };
    for _ in 0..COMMIT_ATTEMPTS_MAX {
        let identity = member.as_ref().map_or(Some(("".into(), -1)), Assignee::identity);
        if let Some(identity) = identity {
            (request.member_id, request.generation_id_or_member_epoch) = identity;
            let response = coordinator.call("the commit", &request, COMMIT_BY_ID, first_error);
            match first_error(&response.boxed().await?) {
                ErrorCode::StaleMemberEpoch => {}
                ErrorCode::UnknownMemberId
                | ErrorCode::FencedMemberEpoch
                | ErrorCode::IllegalGeneration => break,
                code => return Ok(requests::check(code, "the commit")?),
            }
        }
        tokio::time::sleep(COMMIT_RETRY_PAUSE).await;
    }
    let message = "nothing was committed, because this instance is not a current member of the \
                   group; subscribe, and read records first";
    Err(confluent_error(ILLEGAL_STATE, message))
}

/// The group's committed offsets in these partitions. Partitions without one are left out.
pub(super) async fn committed(
    session: &Session,
    group: &str,
    partitions: &[AssignedPartition],
) -> Result<Vec<Commit>, Error> {
    let admin = Admin::new(Arc::clone(&session.cluster));
    let mut group_offsets = requests::default_if_no_group(admin.committed(group).boxed().await)?;
    let commits = partitions.iter().filter_map(|partition @ (topic, index)| {
        let committed_offset = group_offsets.remove(&(topic.to_string(), *index))?;
        let metadata = committed_offset.metadata.unwrap_or_default();
        Some(Commit {
            topic_id: TopicId::ZERO,
            partition: partition.clone(),
            offset: committed_offset.offset,
            metadata,
        })
    });
    Ok(commits.collect())
}

pub(super) fn to_json(commits: &[Commit]) -> Value {
    let row = |Commit { partition: (topic, partition), offset, metadata, .. }: &Commit| json!({ "topic": topic, "partition": partition, "offset": offset.0, "metadata": metadata });
    commits.iter().map(row).collect()
}
