//! Offsets that a mirror copies. They never replace those that a client committed here.

use super::super::record::{OffsetKey, OffsetValue, Record};
use super::super::step::Step;
use super::super::{Effects, Group, Groups, Now, Topics};
use crate::coordinator::group::handover::Origin;
use crate::limits::{GROUP_OFFSETS_BYTES_MAX, GROUPS_PER_SHARD_MAX};
use crate::protocol::{ErrorCode, Str};
use crate::types::positions::CommittedOffset;
use crate::types::restore::MIRROR_TAG;
use std::collections::BTreeSet;

impl super::Offsets {
    pub(in crate::coordinator::group) fn origin(&self, group: &Str, topics: &dyn Topics) -> Origin {
        let all = || self.store.of_group(group, None).map(|it| it.2);
        if all().next().is_none() || all().any(|it| !it.is_mirrored) {
            Origin::Local
        } else if all().all(|it| topics.is_promoted(it.topic_id)) {
            Origin::Promotion
        } else {
            Origin::Failover
        }
    }
}

impl Groups {
    /// Unless it `overrides`, a topic that the group reads here, or has committed in, is left out.
    pub(in crate::coordinator) fn copy_offsets(
        &mut self,
        now: Now,
        topics: &dyn Topics,
        group: &Str,
        offsets: Vec<CommittedOffset>,
        overrides: bool,
    ) -> (Effects, ErrorCode) {
        let (mut step, store) = (Step::new(now, topics), &self.offsets.store);
        let code = match self.groups.get(group) {
            Some(Group::Share(_)) => ErrorCode::InconsistentGroupProtocol,
            _ if overrides => ErrorCode::None,
            None if self.groups.len() >= GROUPS_PER_SHARD_MAX => ErrorCode::InvalidCommitOffsetSize,
            _ if store.bytes() >= GROUP_OFFSETS_BYTES_MAX => ErrorCode::InvalidCommitOffsetSize,
            _ => ErrorCode::None,
        };
        let is_idle = overrides
            || matches!(self.groups.get(group), Some(Group::Classic(it)) if it.is_empty());
        let moved: BTreeSet<_> = store
            .of_group(group, None)
            .filter(|it| !overrides && !it.2.is_mirrored)
            .map(|it| it.2.topic_id)
            .collect();
        for CommittedOffset { topic, topic_id, partition, offset, metadata } in offsets {
            // Written again in time, so that it does not expire while the source keeps it.
            let is_current = self.offsets.store.get(group, &topic, partition).is_some_and(|it| {
                it.is_mirrored
                    && (it.offset, it.topic_id) == (offset, topic_id)
                    && *it.metadata() == metadata
                    && now.time.since(it.commit_time).0 < self.config.offsets_retention_ms / 8
            });
            if code.is_err()
                || is_current
                || moved.contains(&topic_id)
                || (!is_idle && self.is_subscribed(group, &topic))
                || topics.by_id(topic_id).is_none()
            {
                continue;
            }
            let mut value = OffsetValue {
                offset,
                metadata: metadata.into(),
                commit_time: now.time,
                topic_id,
                ..Default::default()
            };
            value.unknown_tagged_fields.push(MIRROR_TAG, bytes::Bytes::new());
            let key = OffsetKey { group: group.clone(), topic: topic.into(), partition };
            self.write(&mut step, &Record::Offset { key, value: Some(value) });
        }
        (step.into_effects(), code)
    }
}
