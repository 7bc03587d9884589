//! Surveys and elections: Raft's votes, behind the production rules.

use super::checker::{Invariant, Rare};
use super::disk::{Fact, SLOTS, Set};
use super::replication::Delivery;
use super::world::{Node, Role, World};
use crate::messages::consensus::{Release, VoteResponse};
use crate::messages::types::Vote;
use crate::raft::rules::{self, Candidate, PollResponses, PreVoteOutcome, Report, Trust};
use crate::raft::vote_check::{Learner, Responses, TermSkip};
use crate::raft::{poll, progress};
use std::time::Duration;

impl World {
    /// The report of `other`, or its abstention.
    pub(super) fn query(&mut self, id: u64, other: u64) -> Option<Report> {
        let Node { disk, process, .. } = self.node(other);
        let response =
            poll::response(process.is_faulty(), disk.vote, disk.last(), process.has_lease);
        let is_barred = self.bars(id, other);
        let progress = &mut self.process_mut(id).progress;
        let held = progress.held(other);
        let report = poll::read(&response, is_barred, || {
            progress.detect_rollback(other, held, response.last_log_id)
        });
        if report.is_some_and(|report| report.rolled_back) {
            self.checker.note(Rare::RollbackDetected);
        }
        report
    }

    /// The other voters that a node reaches.
    pub(super) fn reached_voters(&self, id: u64) -> Set {
        self.disk(id).members().voting().and(self.reach(id)).minus(Set::of(id))
    }

    fn poll(&mut self, id: u64) -> PollResponses {
        let local_view = self.local_view(id);
        let mut poll = PollResponses::new();
        for other in self.reached_voters(id) {
            let mut report = self.query(id, other);
            if report.is_some_and(|report| local_view.must_verify_voter(&report))
                && self.conflicts(id, other)
            {
                self.checker.note(Rare::HistoriesConflict);
                report = None;
            }
            poll.insert(other, report);
        }
        poll
    }

    /// One round of a member that has not caught up since its start.
    pub(super) fn verify(&mut self, id: u64) {
        if !self.process(id).trust_status.trust.is_pending() {
            return;
        }
        let voters = self.disk(id).members().joint_config();
        if self.process(id).trust_status.needs_target(&voters) {
            let poll = self.poll(id);
            let trust_status = &mut self.process_mut(id).trust_status;
            trust_status.target = trust_status.target_of(id, &voters, &poll);
            if trust_status.target.is_some() {
                self.note_target(id);
            }
        }
        let Node { disk, process, .. } = self.node_mut(id);
        if let Some(trust) = process.trust_status.caught_up(disk.vote, disk.last()) {
            process.trust_status.trust = trust;
            if std::mem::take(&mut disk.is_corrupt) {
                self.checker.note(Rare::CorruptionRepaired);
            }
        }
    }

    /// The bounded wait after a start ends.
    pub(super) fn time_out(&mut self, id: u64) {
        self.verify(id);
        let trust_status = &mut self.process_mut(id).trust_status;
        if trust_status.trust.may_time_out() {
            trust_status.trust = Trust::Assumed;
            self.checker.note_timeout(id);
        }
    }

    pub(super) fn may_campaign(&self, id: u64) -> bool {
        let Node { disk, process, .. } = self.node(id);
        // `campaign` goes by the stored vote.
        let seems_to_lead = disk.vote.committed && disk.vote.leader_id.node_id == id;
        !seems_to_lead
            && !process.is_faulty()
            && process.trust_status.may_vote_for(disk.last())
            && disk.members().voting().has(id)
    }

    /// One attempt of a voter that has heard no leader for long. It no longer defers to anybody, which
    /// only ever withholds a candidacy. `skips_far` chooses the random number of skipped terms.
    pub(super) fn start_election(&mut self, id: u64, skips_far: bool) {
        self.process_mut(id).has_lease = false;
        let poll = self.poll(id);
        let disk = self.disk(id);
        let mut waived = poll.clone();
        for (other, report) in &mut waived {
            let own_membership = self.disk(*other).own_membership(*other);
            if let Some(report) = report.as_mut().filter(|report| report.leaderless)
                && self.process(*other).trust_status.may_vote_for(disk.last())
                && own_membership.waives_log_for(disk.last())
                && let Some(required_entry) = own_membership.required_entry()
                && rules::has_required_entry(
                    required_entry,
                    disk.id_at(required_entry.index),
                    disk.last(),
                )
            {
                report.last = disk.last();
            }
        }
        let voters = disk.members().joint_config();
        let candidate = Candidate {
            id,
            vote: disk.vote,
            last: disk.last(),
            believes_leader: false,
            defers: false,
        };
        let outcome = candidate.decide(&voters, &waived);
        if outcome == PreVoteOutcome::Wait || !self.is_permitted(id, &poll) {
            return;
        }
        self.note_candidacy(id);
        if let Some(highest) = rules::vote_to_adopt(candidate.vote, &poll) {
            self.adopt(id, highest);
        }
        self.skip_terms(id, rules::misses_a_term(id, &voters, &poll), skips_far);
        self.adopt(id, Vote::new(self.disk(id).vote.leader_id.term + 1, id));
        let counts_rolled_back = outcome == PreVoteOutcome::CampaignAfterLoss;
        self.process_mut(id).role = Role::Candidate { granted: Set::default(), counts_rolled_back };
        self.count_vote(id, id);
    }

    fn is_permitted(&mut self, id: u64, poll: &PollResponses) -> bool {
        let required_quorum = self.shape.required_quorum;
        if !required_quorum.requires_poll(self.process(id).is_cold) {
            return true;
        }
        let waited = *self.process_mut(id).waited.get_or_insert(Duration::ZERO);
        let Node { disk, process, .. } = self.node(id);
        let members = disk.members();
        let reached = self.reached_voters(id);
        let learners = members.learners().filter(|learner| !self.bars(id, learner));
        let query_learner = |learner| {
            let Node { disk, process, .. } = self.node(learner);
            let response =
                poll::response(process.is_faulty(), disk.vote, disk.last(), process.has_lease);
            Learner { change: disk.members_id(), last: response.last_log_id }
        };
        let has_record = |voter| self.process(voter).is_cold && self.process(voter).stop.is_some();
        let polled = Responses {
            local_id: id,
            last: disk.last(),
            applied: disk.last_applied(),
            change: disk.members_id(),
            voters: &members.joint_config(),
            poll,
            serving: &process.serving.ids(),
            has_running_voter: reached.into_iter().any(|voter| !self.process(voter).is_cold),
            learners: learners.and(self.reach(id)).into_iter().map(query_learner).collect(),
            silent_learners: learners.minus(self.reach(id)).into_iter().collect(),
            stopped_cleanly: reached.or(Set::of(id)).filter(has_record).ids(),
        };
        let is_permitted = polled.awaited(required_quorum, waited).is_empty();
        if !is_permitted {
            self.checker.note(Rare::ColdStartWaits);
        }
        is_permitted
    }

    /// The model assumes that neither chance nor the clock hits a term that is in use, and so tries
    /// again if they do.
    pub(super) fn skip_terms(&mut self, id: u64, misses_a_term: bool, is_far: bool) {
        let Node { disk, process, .. } = self.node(id);
        let skip = TermSkip {
            local_id: id,
            vote: disk.vote,
            is_cold: process.is_cold,
            misses_a_term,
            stop: process.stop,
            last_candidacy_term: process.last_candidacy_term,
        };
        let mut fresh = None;
        for attempt in 1..32 {
            self.now.0 += 10_000;
            fresh = skip.fresh_term(self.now, 32 * attempt + 1_024 * u64::from(is_far));
            if fresh.is_none_or(|term| !self.checker.is_near_a_used_term(term)) {
                break;
            }
        }
        self.process_mut(id).last_candidacy_term = fresh.or(Some(skip.vote.leader_id.term));
        if let Some(term) = fresh {
            self.adopt(id, Vote::new(term, 0));
        }
    }

    fn serve_vote(&mut self, id: u64, candidate: u64) -> Option<VoteResponse> {
        let vote = self.disk(candidate).vote;
        let last = self.disk(candidate).last();
        let Node { disk, process, .. } = self.node(id);
        if process.is_faulty()
            || !process.trust_status.may_vote_for(last)
            || self.bars(id, candidate)
        {
            return None;
        }
        // A leader does not renew its lease on itself, and one that stands again has given it up.
        let leader = disk.vote.leader_id.node_id;
        let is_leased =
            disk.vote.committed && process.has_lease && leader != id && leader != candidate;
        let has_log = last >= disk.last() || disk.own_membership(id).waives_log_for(last);
        let is_granted = !is_leased && has_log && vote >= disk.vote;
        if is_granted {
            self.adopt(id, vote);
            self.process_mut(id).has_lease = true;
            self.note_vote(id, candidate);
        }
        Some(VoteResponse::new(self.disk(id).vote, self.disk(id).last(), is_granted))
    }

    pub(super) fn request_vote(&mut self, id: u64, voter: u64, is_response_lost: bool) {
        let Role::Candidate { counts_rolled_back, .. } = self.process(id).role else { return };
        let Some(response) = self.serve_vote(voter, id).filter(|_| !is_response_lost) else {
            return;
        };
        let own = self.disk(id).vote;
        let progress = &mut self.process_mut(id).progress;
        let held = progress.held(voter);
        let response =
            progress.discount_rolled_back_vote(voter, held, counts_rolled_back, response);
        if response.vote_granted {
            self.count_vote(id, voter);
        } else {
            let theirs = progress::supersede_forgotten_vote(voter, response.vote, own, own);
            self.yield_to(id, Vote { committed: false, ..theirs });
        }
    }

    /// A candidate or a leader learns another member's vote.
    pub(super) fn yield_to(&mut self, id: u64, vote: Vote) {
        if vote.leader_id.node_id == id && vote.leader_id > self.disk(id).vote.leader_id {
            self.checker
                .fail(Invariant::OneLeader, "openraft resumes a term that its node has forgotten");
        }
        self.adopt(id, vote);
    }

    fn count_vote(&mut self, id: u64, voter: u64) {
        let Node { disk, process, .. } = self.node_mut(id);
        let Role::Candidate { granted, .. } = &mut process.role else { return };
        *granted = granted.or(Set::of(voter));
        if disk.members().is_quorum(*granted) {
            disk.vote.committed = true;
            process.role = Role::Leader([0; SLOTS]);
            process.has_lease = true;
            process.is_cold = false;
            self.note_election(id);
            self.write(id, Fact::Other);
        }
    }

    /// A leader stops proposing, and tells the voters that it reaches. The step lasts until its wait
    /// for the successor has ended.
    pub(super) fn transfer(&mut self, id: u64, successor: u64) {
        let release = Release::new(self.disk(id).vote, successor);
        let reached = self.reached_voters(id);
        if reached.has(successor) {
            self.replicate(id, successor, Delivery::Whole);
        }
        for member in reached.or(Set::of(id)) {
            if release.ends(self.disk(member).vote) {
                self.process_mut(member).has_lease = false;
            }
        }
        if reached.has(successor)
            && release.names_as_successor(successor, self.disk(successor).vote)
            && self.may_campaign(successor)
        {
            self.start_election(successor, false);
            for voter in self.reached_voters(successor) {
                self.request_vote(successor, voter, false);
            }
        }
        if let Some(vote) = release.step_down_vote() {
            self.adopt(id, vote);
        }
        if self.leads(id) {
            self.checker.fail(Invariant::Progress, "a leader goes on refusing proposals");
        }
    }

    /// A whole election without a lost message, after the leases of absent leaders have ended.
    pub(super) fn elect(&mut self, id: u64, skips_far: bool) {
        let reach = self.reach(id);
        for member in reach {
            let leader = self.disk(member).vote.leader_id.node_id;
            if !(reach.has(leader) && self.leads(leader)) {
                self.process_mut(member).has_lease = false;
            }
            self.verify(member);
        }
        if self.may_campaign(id) {
            self.start_election(id, skips_far);
            for voter in self.reached_voters(id) {
                self.request_vote(id, voter, false);
            }
        }
    }
}
