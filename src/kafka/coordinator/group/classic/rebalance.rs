//! The way from one generation to the next, and the timers that see to it that it ends.

use super::join::refused;
use super::member::Member;
use super::state::FirstRebalance;
use super::{ClassicGroups, State, classic_group};
use crate::group::api::Response;
use crate::group::record::Record;
use crate::group::step::Step;
use crate::group::timers::Timer;
use crate::machine::Ticket;
use purlin_base::protocol::messages::sync_group::SyncGroupResponse;
use purlin_base::protocol::{ErrorCode, Str};

/// The end of a member's session.
fn session(group: &Str, member: &Str) -> Timer {
    Timer::Session { group: group.clone(), member: member.clone() }
}

impl ClassicGroups<'_> {
    /// Begins a rebalance, or ends the first half of the one under way if nobody is missing.
    pub(super) fn rebalance_or_complete_join(&mut self, step: &mut Step<'_>, name: &Str) {
        match classic_group(&mut self.table.groups, name).map(|group| group.state) {
            Some(State::PreparingRebalance) => self.maybe_complete_join(step, name),
            Some(_) => self.prepare_rebalance(step, name),
            None => {}
        }
    }

    /// Calls all members to join.
    pub(in crate::group) fn prepare_rebalance(&mut self, step: &mut Step<'_>, name: &Str) {
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        let waiting = group.take_syncs();
        let was_empty = group.state == State::Empty;
        group.prepare_rebalance(step.now.time);
        self.refuse_syncs(step, name, waiting, ErrorCode::RebalanceInProgress);
        self.timers.clear(&Timer::Sync { group: name.clone() });

        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        let timeout_ms = group.rebalance_timeout_ms();
        let mut wait_ms = if group.have_all_joined() { 0 } else { timeout_ms };
        if was_empty {
            // More members may be on their way.
            wait_ms = self.config.initial_delay_ms(step.topics, group.misses_topic(step.topics));
            let remaining_ms = (timeout_ms - wait_ms).max(0);
            group.first =
                Some(FirstRebalance { delay_ms: wait_ms, remaining_ms, has_grown: false });
        }
        if wait_ms <= 0 {
            return self.complete_join(step, name);
        }
        self.timers.set(Timer::Join { group: name.clone() }, step.now.monotonic_ms + wait_ms);
    }

    /// Refuses syncs. Their members are alive, and have a whole session from now on.
    pub(super) fn refuse_syncs(
        &mut self,
        step: &mut Step<'_>,
        name: &Str,
        waiting: Vec<(Str, Ticket)>,
        error_code: ErrorCode,
    ) {
        for (id, ticket) in waiting {
            let response = SyncGroupResponse { error_code, ..Default::default() };
            step.respond(ticket, Response::SyncGroup(response));
            self.refresh_classic_session(step, name, &id);
        }
    }

    /// Ends the first half of a rebalance if nobody is missing. The first one of a group takes its
    /// time, as more members may be on their way.
    pub(super) fn maybe_complete_join(&mut self, step: &mut Step<'_>, name: &Str) {
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        let is_waiting = group.state == State::PreparingRebalance && group.first.is_none();
        if is_waiting && group.have_all_joined() {
            self.complete_join(step, name);
        }
    }

    /// The time to join is over.
    pub(in crate::group) fn classic_join_due(&mut self, step: &mut Step<'_>, name: &Str) {
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        if group.state == State::Stable {
            return self.store_returned(step, name);
        }
        if let Some(first) = &mut group.first
            && first.has_grown
            && first.remaining_ms > 0
        {
            let delay_ms = first.delay_ms.min(first.remaining_ms);
            first.remaining_ms -= delay_ms;
            first.has_grown = false;
            let timer = Timer::Join { group: name.clone() };
            return self.timers.set(timer, step.now.monotonic_ms + delay_ms);
        }
        self.complete_join(step, name);
        self.table.count_members(name);
    }

    /// Begins the next generation, with those who have joined and the static members.
    fn complete_join(&mut self, step: &mut Step<'_>, name: &Str) {
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        if group.state != State::PreparingRebalance {
            return;
        }
        for id in group.remove_absent() {
            self.timers.clear(&session(name, &id));
        }
        self.timers.clear(&Timer::Join { group: name.clone() });
        let now_ms = step.now.monotonic_ms;
        if group.members().is_empty() {
            let value = Some(group.to_empty_value(step.now.time));
            return self.table.write(step, &Record::ClassicGroup { group: name.clone(), value });
        }
        if !group.elect_leader() {
            // Static members alone, and none of them is there. Their sessions will end.
            let due_ms = now_ms + group.rebalance_timeout_ms().max(1_000);
            return self.timers.set(Timer::Join { group: name.clone() }, due_ms);
        }
        let joined = group.next_generation(step.now.time);
        for (id, ticket) in joined {
            step.respond(ticket, Response::JoinGroup(group.joined(&id)));
        }
        for (id, member) in group.members() {
            self.timers.set(session(name, id), now_ms + i64::from(member.session_timeout_ms));
        }
        let due_ms = now_ms + group.rebalance_timeout_ms();
        self.timers.set(Timer::Sync { group: name.clone() }, due_ms);
    }

    /// The time to sync is over. Whoever has not asked for its assignment is put out.
    pub(in crate::group) fn classic_sync_due(&mut self, step: &mut Step<'_>, name: &Str) {
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        let missing = std::mem::take(&mut group.unsynced);
        if missing.is_empty() {
            return;
        }
        for id in &missing {
            self.put_out(step, name, id);
        }
        self.prepare_rebalance(step, name);
        self.table.count_members(name);
    }

    /// A member was silent for too long.
    pub(in crate::group) fn classic_session_ended(
        &mut self,
        step: &mut Step<'_>,
        name: &Str,
        id: &Str,
    ) {
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        // Who waits for us cannot send heartbeats. A new member's JoinGroup has a time of its own.
        let is_excused = |member: &Member| member.is_waiting() && !member.is_new;
        if !group.members().get(id).is_some_and(is_excused) {
            self.put_out_and_go_on(step, name, id);
            self.table.count_members(name);
        }
    }

    /// Removes a member, or an id that was given out, and sees to it that the others go on.
    pub(super) fn put_out_and_go_on(&mut self, step: &mut Step<'_>, name: &Str, id: &Str) {
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        let is_member = group.members().contains_key(id);
        self.put_out(step, name, id);
        if is_member {
            self.rebalance_or_complete_join(step, name);
        } else {
            self.maybe_complete_join(step, name);
        }
    }

    /// Removes a member, or an id that was given out. What the rest of the group makes of it is for
    /// the caller to see to.
    pub(super) fn put_out(&mut self, step: &mut Step<'_>, name: &Str, id: &Str) {
        self.respond_to_waiting(step, name, id, ErrorCode::UnknownMemberId);
        self.timers.clear(&session(name, id));
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        group.remove_pending(id);
        group.remove(id);
    }

    /// Fails what a member waits for with an error.
    pub(super) fn respond_to_waiting(
        &mut self,
        step: &mut Step<'_>,
        name: &Str,
        id: &Str,
        error_code: ErrorCode,
    ) {
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        if let Some(ticket) = group.take_join(id) {
            // Without an id the client begins anew.
            let is_unknown = error_code == ErrorCode::UnknownMemberId;
            let id = if is_unknown { Str::EMPTY } else { id.clone() };
            step.respond(ticket, refused(&id, error_code));
        }
        if let Some(ticket) = group.member_mut(id).and_then(|member| member.sync.take()) {
            let response = SyncGroupResponse { error_code, ..Default::default() };
            step.respond(ticket, Response::SyncGroup(response));
        }
    }

    /// A member is alive: its session begins anew.
    pub(in crate::group) fn refresh_classic_session(
        &mut self,
        step: &Step<'_>,
        name: &str,
        id: &str,
    ) {
        // The names as they are stored: no request hangs on them.
        let Some((name, _)) = self.table.groups.get_key_value(name) else { return };
        let name = name.clone();
        let Some(group) = classic_group(&mut self.table.groups, &name) else { return };
        let Some((id, member)) = group.members().get_key_value(id) else { return };
        let due_ms = step.now.monotonic_ms + i64::from(member.session_timeout_ms);
        self.timers.set(session(&name, id), due_ms);
    }
}
