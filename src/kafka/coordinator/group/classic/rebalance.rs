//! Rebalances of a classic group, and the timers that bound their join and sync phases. A *pending
//! id* is a member id that was handed out, and that its client has not joined with yet (KIP-394).
//!
//! A `Step` is the coordinator's current unit of work. It gives the time, and collects records and
//! responses. A `Ticket` identifies a request that waits for its response.

use super::join::join_error_response;
use super::member::Member;
use super::state::InitialRebalanceDelay;
use super::{ClassicGroups, State, classic_group};
use crate::group::api::Response;
use crate::group::record::Record;
use crate::group::step::Step;
use crate::group::timers::Timer;
use crate::machine::Ticket;
use purlin_base::protocol::messages::sync_group::SyncGroupResponse;
use purlin_base::protocol::{ErrorCode, Str};

/// The timer that ends a member's session.
fn session_timer(group: &Str, member: &Str) -> Timer {
    Timer::Session { group: group.clone(), member: member.clone() }
}

impl ClassicGroups<'_> {
    /// Begins a rebalance, or completes the join phase of the current one if all have joined.
    pub(super) fn rebalance_or_complete_join(&mut self, step: &mut Step<'_>, name: &Str) {
        match classic_group(&mut self.table.groups, name).map(|group| group.state) {
            Some(State::PreparingRebalance) => self.maybe_complete_join(step, name),
            Some(_) => self.prepare_rebalance(step, name),
            None => {}
        }
    }

    /// Begins a rebalance, for which all members must join again.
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
            // The first rebalance of an empty group is delayed, because more members may be about
            // to join.
            wait_ms =
                self.config.initial_delay_ms(step.topics, group.has_missing_topic(step.topics));
            let remaining_ms = (timeout_ms - wait_ms).max(0);
            group.initial_delay =
                Some(InitialRebalanceDelay { delay_ms: wait_ms, remaining_ms, has_grown: false });
        }
        if wait_ms <= 0 {
            return self.complete_join(step, name);
        }
        self.timers.set(Timer::Join { group: name.clone() }, step.now.monotonic_ms + wait_ms);
    }

    /// Fails waiting SyncGroup requests, and restarts the sessions of their members.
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

    /// Completes the join phase if all members have joined. The first rebalance of an empty group
    /// waits for its timer instead, because more members may arrive.
    pub(super) fn maybe_complete_join(&mut self, step: &mut Step<'_>, name: &Str) {
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        let is_waiting = group.state == State::PreparingRebalance && group.initial_delay.is_none();
        if is_waiting && group.have_all_joined() {
            self.complete_join(step, name);
        }
    }

    /// Handles the join timer: stores the new ids of static members that rejoined a stable group,
    /// extends the initial delay, or completes the join phase.
    pub(in crate::group) fn classic_join_due(&mut self, step: &mut Step<'_>, name: &Str) {
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        if group.state == State::Stable {
            return self.store_rejoined_static_members(step, name);
        }
        // The initial delay is extended if the group has gained members during it.
        if let Some(delay) = &mut group.initial_delay
            && delay.has_grown
            && delay.remaining_ms > 0
        {
            let delay_ms = delay.delay_ms.min(delay.remaining_ms);
            delay.remaining_ms -= delay_ms;
            delay.has_grown = false;
            let timer = Timer::Join { group: name.clone() };
            return self.timers.set(timer, step.now.monotonic_ms + delay_ms);
        }
        self.complete_join(step, name);
        self.table.recount_member_bytes(name);
    }

    /// Begins the next generation, with the members that have joined and all static members.
    fn complete_join(&mut self, step: &mut Step<'_>, name: &Str) {
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        if group.state != State::PreparingRebalance {
            return;
        }
        for id in group.remove_absent() {
            self.timers.clear(&session_timer(name, &id));
        }
        self.timers.clear(&Timer::Join { group: name.clone() });
        let now_ms = step.now.monotonic_ms;
        if group.members().is_empty() {
            let value = Some(group.to_empty_value(step.now.time));
            return self.table.write(step, &Record::ClassicGroup { group: name.clone(), value });
        }
        if !group.elect_leader() {
            // Only static members remain, and none has joined. Wait for a join, or for their
            // sessions to end.
            let due_ms = now_ms + group.rebalance_timeout_ms().max(1_000);
            return self.timers.set(Timer::Join { group: name.clone() }, due_ms);
        }
        let joined = group.next_generation(step.now.time);
        for (id, ticket) in joined {
            step.respond(ticket, Response::JoinGroup(group.join_response(&id)));
        }
        for (id, member) in group.members() {
            self.timers.set(session_timer(name, id), now_ms + i64::from(member.session_timeout_ms));
        }
        let due_ms = now_ms + group.rebalance_timeout_ms();
        self.timers.set(Timer::Sync { group: name.clone() }, due_ms);
    }

    /// Handles the sync timer: removes the members that sent no SyncGroup, and rebalances.
    pub(in crate::group) fn classic_sync_due(&mut self, step: &mut Step<'_>, name: &Str) {
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        let missing = std::mem::take(&mut group.pending_sync);
        if missing.is_empty() {
            return;
        }
        for id in &missing {
            self.remove_classic_member(step, name, id);
        }
        self.prepare_rebalance(step, name);
        self.table.recount_member_bytes(name);
    }

    /// Handles the session timer of a member or a pending id.
    pub(in crate::group) fn classic_session_ended(
        &mut self,
        step: &mut Step<'_>,
        name: &Str,
        id: &Str,
    ) {
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        // A member that waits for a response cannot send heartbeats, so it stays. For a new member,
        // this timer is the deadline of its JoinGroup.
        let is_awaiting_response = |member: &Member| member.is_waiting() && !member.is_new;
        if !group.members().get(id).is_some_and(is_awaiting_response) {
            self.remove_member_and_rebalance(step, name, id);
            self.table.recount_member_bytes(name);
        }
    }

    /// Removes a member or a pending id, and then begins or advances the rebalance as needed.
    pub(super) fn remove_member_and_rebalance(
        &mut self,
        step: &mut Step<'_>,
        name: &Str,
        id: &Str,
    ) {
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        let is_member = group.members().contains_key(id);
        self.remove_classic_member(step, name, id);
        if is_member {
            self.rebalance_or_complete_join(step, name);
        } else {
            self.maybe_complete_join(step, name);
        }
    }

    /// Removes a member or a pending id. The caller must begin or advance the rebalance.
    pub(super) fn remove_classic_member(&mut self, step: &mut Step<'_>, name: &Str, id: &Str) {
        self.respond_to_waiting(step, name, id, ErrorCode::UnknownMemberId);
        self.timers.clear(&session_timer(name, id));
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        group.remove_pending(id);
        group.remove(id);
    }

    /// Fails a member's waiting JoinGroup or SyncGroup.
    pub(super) fn respond_to_waiting(
        &mut self,
        step: &mut Step<'_>,
        name: &Str,
        id: &Str,
        error_code: ErrorCode,
    ) {
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        if let Some(ticket) = group.take_join(id) {
            // A removed member gets an empty id in the response, so that it joins as a new member.
            let is_unknown = error_code == ErrorCode::UnknownMemberId;
            let id = if is_unknown { Str::EMPTY } else { id.clone() };
            step.respond(ticket, join_error_response(&id, error_code));
        }
        if let Some(ticket) = group.member_mut(id).and_then(|member| member.sync.take()) {
            let response = SyncGroupResponse { error_code, ..Default::default() };
            step.respond(ticket, Response::SyncGroup(response));
        }
    }

    /// Restarts a member's session timeout.
    pub(in crate::group) fn refresh_classic_session(
        &mut self,
        step: &Step<'_>,
        name: &str,
        id: &str,
    ) {
        // The timer uses the stored names, so that it does not keep a request's buffer alive.
        let Some((name, _)) = self.table.groups.get_key_value(name) else { return };
        let name = name.clone();
        let Some(group) = classic_group(&mut self.table.groups, &name) else { return };
        let Some((id, member)) = group.members().get_key_value(id) else { return };
        let due_ms = step.now.monotonic_ms + i64::from(member.session_timeout_ms);
        self.timers.set(session_timer(&name, id), due_ms);
    }
}
