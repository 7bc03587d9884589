//! Listing and deleting groups of any kind.

use super::api::Response;
use super::classic::ClassicGroup;
use super::record::Record;
use super::step::Step;
use super::{Group, Groups};
use purlin_base::protocol::messages::delete_groups::DeletedGroup;
use purlin_base::protocol::messages::list_groups::{ListGroupsRequest, ListedGroup};
use purlin_base::protocol::{ErrorCode, Str};

impl Groups {
    /// Answers ListGroups for this shard. States and types are compared without regard to case.
    pub(super) fn list_groups(&self, request: &ListGroupsRequest) -> Response {
        let suits = |filter: &[Str], value: &str| {
            filter.is_empty() || filter.iter().any(|one| one.trim().eq_ignore_ascii_case(value))
        };
        let listed = self.groups.iter().map(|(name, group)| group.list(name));
        let listed = listed.filter(|group| {
            suits(&request.states_filter, &group.group_state)
                && suits(&request.types_filter, &group.group_type)
        });
        Response::ListGroups(listed.collect())
    }

    /// Answers DeleteGroups for one group.
    pub(super) fn delete_group(&mut self, step: &mut Step<'_>, name: &Str) -> Response {
        let error_code = self.try_delete(step, name).err().unwrap_or(ErrorCode::None);
        let group_id = name.clone();
        Response::DeleteGroup(DeletedGroup::new(group_id, error_code))
    }

    fn try_delete(&mut self, step: &mut Step<'_>, name: &Str) -> Result<(), ErrorCode> {
        let is_empty = match self.groups.get(name) {
            // It has become a share group since the shell looked, which must delete its state too.
            Some(Group::Share(_)) => return Err(ErrorCode::CoordinatorLoadInProgress),
            Some(group) => group.is_vacant(),
            None => return Err(ErrorCode::GroupIdNotFound),
        };
        if !is_empty {
            return Err(ErrorCode::NonEmptyGroup);
        }
        // More offsets than fit one step: the client asks again, and the rest follows.
        if !self.forget_offsets(step, name) {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        self.forget_group(step, name);
        Ok(())
    }

    /// Takes a group out of memory. As long as there are offsets, there is a group that has them.
    pub(super) fn drop_group(&mut self, name: &str) {
        if !self.offsets.has_any(name) {
            self.groups.remove(name);
        } else if let Some(group) = self.groups.get_mut(name) {
            *group = Group::Classic(ClassicGroup::default());
        }
    }

    /// Takes back all that is stored of a group without members, but for its offsets.
    pub(super) fn forget_group(&mut self, step: &mut Step<'_>, group: &Str) {
        match self.groups.get(group) {
            Some(Group::Classic(_)) => {
                self.write(step, &Record::ClassicGroup { group: group.clone(), value: None });
            }
            Some(Group::Consumer(_)) => self.forget_consumer_group(step, group),
            Some(Group::Streams(_)) => self.forget_streams_group(step, group),
            Some(Group::Share(_)) | None => {}
        }
    }
}

impl Group {
    pub(super) fn is_subscribed(&self, topic: &str) -> bool {
        match self {
            Self::Classic(group) => group.is_subscribed(topic),
            Self::Consumer(group) => group.is_subscribed(topic),
            Self::Streams(group) => group.is_subscribed(topic),
            Self::Share(_) => false,
        }
    }

    /// Whether it has no members, and its offsets could serve a group of another type.
    pub(super) fn is_vacant(&self) -> bool {
        match self {
            Self::Classic(group) => group.is_empty(),
            Self::Consumer(group) => group.is_empty(),
            Self::Streams(group) => group.is_empty(),
            Self::Share(_) => false,
        }
    }

    fn list(&self, name: &Str) -> ListedGroup {
        let (protocol_type, group_state, group_type) = match self {
            Self::Classic(group) => {
                let state = Str::from_static(group.state.name());
                (group.protocol_type.clone().unwrap_or_default(), state, "classic")
            }
            Self::Consumer(group) => {
                (Str::from_static("consumer"), Str::from_static(group.state_name()), "consumer")
            }
            Self::Streams(group) => {
                (Str::from_static("streams"), Str::from_static(group.state_name()), "streams")
            }
            Self::Share(group) => {
                (Str::from_static("share"), Str::from_static(group.state_name()), "share")
            }
        };
        ListedGroup {
            group_id: name.clone(),
            protocol_type,
            group_state,
            group_type: Str::from_static(group_type),
            ..Default::default()
        }
    }
}
