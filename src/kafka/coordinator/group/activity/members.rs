//! Finds out which members leave and why, and reports on those that stay.
//!
//! The protocols remove members in many places. So the members that a request or timer may remove
//! are noted before it is handled, and those that are gone afterwards are recorded.

use super::histories::{DEPARTURES_MAX, STANDALONE_MS};
use super::roster::MemberView;
use crate::group::step::Step;
use crate::group::table::GroupTable;
use crate::group::timers::{Timer, Timers};
use crate::group::{GroupConfig, Now, Request};
use purlin_admin_api::lag::{Activity, Departure, DepartureReason};
use purlin_base::protocol::Str;
use purlin_base::types::TimestampMs;

/// The most silent members, and the most awaited ones, that a report names.
const NAMED_MEMBERS_MAX: usize = 10;
/// The most bytes that are kept of a name that a departed client chose.
const NAME_BYTES_MAX: usize = 128;
/// A part of the reason that Java's consumer gives when it exceeds `max.poll.interval.ms`.
const POLL_TIMEOUT_REASON: &str = "poll timeout has expired";

/// A member that is about to leave, unless its request is refused or its timer is outdated.
#[derive(Debug)]
pub(in crate::group) struct Leaver {
    group: Str,
    member: Str,
    departure: Departure,
}

impl Leaver {
    fn new(group: &Str, member: &MemberView<'_>, reason: DepartureReason) -> Self {
        let cut = |name: &str| name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned();
        let departure = Departure {
            member: cut(member.id),
            client_id: cut(member.client_id),
            host: cut(member.host.trim_start_matches('/')),
            reason,
            ago_ms: 0,
            poll_interval_ms: member.rebalance_timeout_ms.into(),
        };
        Self { group: group.clone(), member: member.id.clone(), departure }
    }
}

impl GroupTable {
    fn member_views(&self, group: &str, only: Option<&str>) -> Vec<MemberView<'_>> {
        self.groups.get(group).map(|group| group.member_views(only)).unwrap_or_default()
    }

    fn leaver(&self, group: &Str, member: &str, reason: DepartureReason) -> Option<Leaver> {
        Some(Leaver::new(group, self.member_views(group, Some(member)).first()?, reason))
    }

    /// The members that ask to leave with this request.
    pub(in crate::group) fn leavers_of_request(&self, now: Now, request: &Request) -> Vec<Leaver> {
        let leaver = |group: &Str, member: &Str, stated: Option<&str>| {
            let mut leaver = self.leaver(group, member, DepartureReason::Left)?;
            if stated.is_some_and(|stated| stated.contains(POLL_TIMEOUT_REASON)) {
                leaver.departure.reason = DepartureReason::PollTimeout;
            } else if self.activity.waits.has_stalled(now.monotonic_ms, group, member) {
                leaver.departure.reason = DepartureReason::Stalled;
            }
            Some(leaver)
        };
        match request {
            Request::LeaveGroup(request) => {
                let group = &request.group_id;
                let listed = request.members.iter().take(DEPARTURES_MAX);
                listed
                    .filter_map(|member| leaver(group, &member.member_id, member.reason.as_deref()))
                    .chain(leaver(group, &request.member_id, None))
                    .collect()
            }
            Request::ConsumerGroupHeartbeat(request) if request.member_epoch < 0 => {
                Vec::from_iter(leaver(&request.group_id, &request.member_id, None))
            }
            _ => Vec::new(),
        }
    }

    /// The members that this timer may remove.
    pub(in crate::group) fn leavers_of_timer(&self, timer: &Timer) -> Vec<Leaver> {
        match timer {
            Timer::Session { group, member } => {
                Vec::from_iter(self.leaver(group, member, DepartureReason::SessionTimeout))
            }
            Timer::Rebalance { group, member } => {
                Vec::from_iter(self.leaver(group, member, DepartureReason::RebalanceTimeout))
            }
            Timer::Join { group } | Timer::Sync { group } => self
                .member_views(group, None)
                .iter()
                .filter(|member| member.is_awaited)
                .take(DEPARTURES_MAX)
                .map(|member| Leaver::new(group, member, DepartureReason::RebalanceTimeout))
                .collect(),
            Timer::Patterns { .. } | Timer::OffsetExpiry => Vec::new(),
        }
    }

    /// Records those of `leavers` that are gone.
    pub(in crate::group) fn record_departures(&mut self, now: Now, leavers: Vec<Leaver>) {
        for Leaver { group, member, departure } in leavers {
            if self.member_views(&group, Some(member.as_str())).is_empty() {
                self.activity.histories.add_departure(now.monotonic_ms, &group, departure);
            }
        }
    }

    /// Notes a commit to a group without members, which replaces one from `previous`. Kafka's tools
    /// do not mark a reset, but send it once, whereas a consumer commits again and again.
    pub(in crate::group) fn note_commit_of_non_member(
        &mut self,
        now: Now,
        name: &Str,
        previous: TimestampMs,
    ) {
        let emptied = self.groups.get(name).and_then(|group| group.state_since().1);
        if emptied < Some(previous) && now.time.since(previous).0 < STANDALONE_MS {
            self.activity.histories.add_standalone_commit(now.monotonic_ms, name);
        }
    }

    /// Reports what has been seen of a group's members.
    pub(in crate::group) fn activity_of(
        &self,
        step: &Step<'_>,
        name: &Str,
        timers: &Timers,
        config: &GroupConfig,
    ) -> Activity {
        let Some(group) = self.groups.get(name) else { return Activity::default() };
        let now_ms = step.now.monotonic_ms;
        let mut activity = self.activity.histories.activity(now_ms, name);
        let members = group.member_views(None);
        let (state, since) = group.state_since();
        let state_ms = since.map(|since| step.now.time.since(since).0.max(0));
        match state {
            "Empty" => activity.empty_ms = state_ms,
            // The time is that of the last target assignment, and the next one is not made yet.
            "Assigning" => activity.rebalancing_ms = Some(0),
            "PreparingRebalance" | "CompletingRebalance" | "Reconciling" => {
                activity.rebalancing_ms = state_ms;
                let awaited = members.iter().filter(|member| member.is_awaited);
                activity.awaited =
                    awaited.take(NAMED_MEMBERS_MAX).map(|member| member.id.to_string()).collect();
            }
            _ => {}
        }
        let default_session_ms = config.consumer_session_ms(step.topics, name);
        let silent = members.iter().filter(|member| !member.is_waiting).filter_map(|member| {
            let timer = Timer::Session { group: name.clone(), member: member.id.clone() };
            let session_ms = i64::from(member.session_timeout_ms.unwrap_or(default_session_ms));
            let silent_ms = session_ms - (timers.due_ms(&timer)? - now_ms);
            (2 * silent_ms > session_ms).then(|| (member.id.to_string(), silent_ms))
        });
        activity.silent = silent.take(NAMED_MEMBERS_MAX).collect();
        activity
    }
}
