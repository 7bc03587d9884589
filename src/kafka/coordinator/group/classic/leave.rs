//! LeaveGroup: members leave, or an operator removes them by their instance ids (KIP-345).

use super::{ClassicGroups, classic_group};
use crate::group::step::Step;
use crate::group::table::Group;
use purlin_base::protocol::messages::leave_group::{LeaveGroupRequest, LeavingMember, LeftMember};
use purlin_base::protocol::{ErrorCode, Str};
use std::collections::BTreeMap;

impl ClassicGroups<'_> {
    /// Removes the request's members, and returns the outcome for each. `step` collects the records
    /// that the coordinator appends together.
    pub(in crate::group) fn leave_classic_group(
        &mut self,
        step: &mut Step<'_>,
        request: &LeaveGroupRequest,
    ) -> Vec<LeftMember> {
        let name = self.table.groups.get_key_value(&request.group_id).map(|(name, _)| name.clone());
        let members = |groups: &mut BTreeMap<Str, Group>, name: &Option<Str>| {
            let group = name.as_ref().and_then(|name| classic_group(groups, name));
            group.map_or(0, |group| group.members().len())
        };
        let before = members(&mut self.table.groups, &name);
        let mut left = Vec::with_capacity(request.members.len());
        for member in &request.members {
            let result = match &name {
                Some(name) if !self.table.refuses_classic_members(name) => {
                    self.leave_member(step, name, member)
                }
                _ => Err(ErrorCode::UnknownMemberId),
            };
            left.push(LeftMember {
                member_id: member.member_id.clone(),
                group_instance_id: member.group_instance_id.clone(),
                error_code: result.err().unwrap_or(ErrorCode::None),
                ..Default::default()
            });
        }
        let has_shrunk = members(&mut self.table.groups, &name) < before;
        if let Some(name) = name {
            if has_shrunk {
                self.rebalance_or_complete_join(step, &name);
            } else {
                self.maybe_complete_join(step, &name);
            }
            self.table.recount_member_bytes(&name);
        }
        left
    }

    fn leave_member(
        &mut self,
        step: &mut Step<'_>,
        name: &Str,
        leaving: &LeavingMember,
    ) -> Result<(), ErrorCode> {
        let group =
            classic_group(&mut self.table.groups, name).ok_or(ErrorCode::UnknownMemberId)?;
        let LeavingMember { member_id, group_instance_id, .. } = leaving;
        let id = if member_id.is_empty() {
            let instance = group_instance_id.as_ref().and_then(|name| group.instance(name));
            instance.ok_or(ErrorCode::UnknownMemberId)?.clone()
        } else {
            if !group.is_pending(member_id) {
                group.check_member(member_id, group_instance_id.as_deref())?;
            }
            member_id.clone()
        };
        self.remove_classic_member(step, name, &id);
        Ok(())
    }
}
