//! Finds share groups in the table, and applies their records to it.

use super::state::{ShareGroup, from_stored};
use crate::group::record::share::ShareRecord;
use crate::group::step::Step;
use crate::group::table::{Group, GroupTable};
use purlin_base::protocol::Str;

impl GroupTable {
    pub(super) fn share_group(&self, name: &str) -> Option<&ShareGroup> {
        match self.groups.get(name) {
            Some(Group::Share(group)) => Some(group),
            _ => None,
        }
    }

    pub(super) fn share_group_mut(&mut self, name: &str) -> Option<&mut ShareGroup> {
        match self.groups.get_mut(name) {
            Some(Group::Share(group)) => Some(group),
            _ => None,
        }
    }

    /// Adds a record to those that `step` appends to the log, and applies it to the table as
    /// decoded from the written bytes, exactly as a new coordinator would.
    pub(super) fn write_share(&mut self, step: &mut Step<'_>, group: &Str, record: &ShareRecord) {
        let encoded = record.encode(group);
        let replayed = ShareRecord::decode(encoded.key.clone(), encoded.value.clone());
        let (group, record) =
            replayed.ok().flatten().expect("invariant: a record decodes from its own encoding");
        self.replay_share(&group, record);
        step.record(encoded);
    }

    /// Applies a record. After compaction, records come in any order, so any record with a value
    /// creates its group and its member if they are missing. Any tombstone of a member removes it.
    pub(in crate::group) fn replay_share(&mut self, name: &Str, record: ShareRecord) {
        if record.has_value() && self.share_group(name).is_none() {
            // This removes a classic group of the same name, as its tombstone would.
            self.replay_classic_group(name.clone(), None);
            self.groups.insert(name.detach(), Group::Share(ShareGroup::default()));
        }
        let Some(group) = self.share_group_mut(name) else { return };
        // The group's estimated memory before and after the record keeps `members_bytes` current.
        let before = group.bytes;
        match record {
            ShareRecord::Group(None) => {
                self.members_bytes -= before;
                return self.drop_group(name);
            }
            ShareRecord::Group(Some(value)) => {
                (group.epoch, group.topics_hash) = (value.epoch, value.topics_hash);
            }
            ShareRecord::Target(value) => {
                group.assignment_epoch = value.map_or(0, |target| target.epoch)
            }
            ShareRecord::Member(id, value) => group.set_metadata(id.detach(), value),
            ShareRecord::TargetMember(id, Some(value)) => {
                group.members.entry(id.detach()).or_default().target =
                    from_stored(&value.partitions);
            }
            ShareRecord::CurrentMember(id, Some(value)) => {
                let member = group.members.entry(id.detach()).or_default();
                (member.epoch, member.previous_epoch) = (value.epoch, value.previous_epoch);
                member.assigned = from_stored(&value.assigned);
            }
            ShareRecord::TargetMember(id, None) | ShareRecord::CurrentMember(id, None) => {
                // Any one tombstone removes the whole member. Its three tombstones are written
                // together, but if the member rejoined, compaction may have dropped some of them.
                group.set_metadata(id, None);
            }
        }
        let after = group.bytes;
        self.members_bytes = self.members_bytes - before + after;
    }
}
