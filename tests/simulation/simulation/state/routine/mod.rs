//! Routine runs: nothing breaks, while an operator does planned work and applications go on.
//!
//! The reference model judges the records, including those of `acks=1`. A run also fails on an error
//! that clients do not retry, on a stall of a partition that owes its service, and on any finding about a node's
//! replicas or clock.

pub mod chores;
pub mod clients;
pub mod lag;
pub mod operator;
pub mod promise;

use super::super::Sim;
use super::swarm::Feature;
use promise::Need;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::invariant::Invariant;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

/// Covers the election of a controller, a session, and an election's shortest wait.
const STALL_MS: i64 = 5_000;

/// A request that a client is retrying.
pub struct Pending {
    client: &'static str,
    need: Need,
    /// Since when it has been owed a response without a break.
    since_ms: Cell<i64>,
}

/// What applications would notice. Only routine runs heed it.
#[derive(Default)]
pub struct Complaints {
    /// Oldest first. A client holds its entry until it has a response.
    pending: RefCell<Vec<Weak<Pending>>>,
    fatal: RefCell<Option<String>>,
}

impl Complaints {
    pub fn waiting(&self, client: &'static str, need: Need, since_ms: i64) -> Rc<Pending> {
        let entry = Rc::new(Pending { client, need, since_ms: Cell::new(since_ms) });
        let mut all = self.pending.borrow_mut();
        all.retain(|other| other.strong_count() > 0);
        all.push(Rc::downgrade(&entry));
        entry
    }

    /// Notes an error code that a client was sent.
    pub fn refused(&self, code: ErrorCode, detail: &dyn std::fmt::Display) {
        if code != ErrorCode::None && !code.is_retriable() {
            self.fatal.borrow_mut().get_or_insert(format!("FatalError: {code:?}, {detail}"));
        }
    }

    fn waits(&self) -> Vec<Rc<Pending>> {
        self.pending.borrow().iter().filter_map(Weak::upgrade).collect()
    }

    fn is_idle(&self) -> bool {
        self.waits().is_empty()
    }

    /// The waits until now do not count, for the requests whose need is excused.
    fn excuse(&self, now_ms: i64, is_excused: impl Fn(Need) -> bool) {
        for wait in self.waits().iter().filter(|wait| is_excused(wait.need)) {
            wait.since_ms.set(now_ms);
        }
    }

    fn stalled(&self, now_ms: i64) -> Option<Rc<Pending>> {
        self.waits().into_iter().find(|wait| now_ms - wait.since_ms.get() > STALL_MS)
    }
}

impl Sim {
    pub fn is_routine(&self) -> bool {
        self.plan.swarm.as_ref().is_some_and(|swarm| swarm.has(Feature::Routine))
    }

    /// Fails a routine run on the first error, stall or warning.
    pub(super) fn heed_complaints(&mut self) {
        let world = self.world();
        world.complaints.excuse(self.now_ms, |need| !self.is_owed(need));
        let stall = world.complaints.stalled(self.now_ms).map(|wait| {
            let Pending { client, need, .. } = *wait;
            let partitions = self.layout().partitions;
            format!("Stall: {client} has waited {STALL_MS} ms for {need:?} in {partitions:?}")
        });
        world.lag.review_stops(self.now_ms);
        // The end of the chore looks at what a stop has cut. What it leaves is a false warning.
        let warning = self.warning().filter(|_| !world.lag.may_have_cut());
        let warning = warning.map(|what| format!("FalseWarning: {what}"));
        if let Some(what) = world.complaints.fatal.take().or(stall).or(warning) {
            self.fail(Invariant::EventuallyWritable, what);
        }
    }

    fn warning(&self) -> Option<String> {
        let risky = self.group.newest().risky_elections().next();
        if let Some((topic, index, election)) = risky {
            return Some(format!("possible_loss in {}-{index}: {election:?}", topic.name));
        }
        self.members().into_iter().find_map(|id| {
            let symptom = self.symptoms(id).pop()?;
            Some(format!("{} on node {id}: {}", symptom.code, symptom.message))
        })
    }
}
