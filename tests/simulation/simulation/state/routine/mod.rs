//! Routine runs: nothing breaks, while an operator does planned work and applications go on.
//!
//! The reference model judges the records, including those of `acks=1`. A run also fails on an error
//! that clients do not retry, on a stall while a majority runs, and on any finding about a node's
//! replicas or clock.

pub mod chores;
pub mod clients;
pub mod operator;

use super::super::Sim;
use super::swarm::Feature;
use purlin::protocol::ErrorCode;
use purlin::types::TimestampMs;
use purlin::types::invariant::Invariant;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

/// Covers the election of a controller, a session, and an election's shortest wait.
const STALL_MS: i64 = 5_000;

/// A request that a client is retrying.
pub struct Pending {
    client: &'static str,
    since_ms: i64,
}

/// What applications would notice. Only routine runs heed it.
#[derive(Default)]
pub struct Complaints {
    /// Oldest first. A client holds its entry until it has a response.
    pending: RefCell<Vec<Weak<Pending>>>,
    /// Waits before this do not count.
    excused_until_ms: Cell<i64>,
    fatal: RefCell<Option<String>>,
}

impl Complaints {
    pub fn waiting(&self, client: &'static str, since_ms: i64) -> Rc<Pending> {
        let (entry, mut all) = (Rc::new(Pending { client, since_ms }), self.pending.borrow_mut());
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

    fn oldest(&self) -> Option<Rc<Pending>> {
        self.pending.borrow().iter().find_map(Weak::upgrade)
    }

    fn is_idle(&self) -> bool {
        self.oldest().is_none()
    }

    fn excuse_until(&self, now_ms: i64) {
        self.excused_until_ms.set(now_ms);
    }

    fn stalled(&self, now_ms: i64) -> Option<&'static str> {
        let oldest = self.oldest()?;
        let waited_ms = now_ms - oldest.since_ms.max(self.excused_until_ms.get());
        (waited_ms > STALL_MS).then_some(oldest.client)
    }
}

impl Sim {
    pub fn is_routine(&self) -> bool {
        self.plan.swarm.as_ref().is_some_and(|swarm| swarm.has(Feature::Routine))
    }

    /// Fails a routine run on the first error, stall or warning.
    pub(super) fn heed_complaints(&mut self) {
        let world = self.world();
        // With one node away, a majority of the voters and of each partition's replicas runs.
        let members = self.members().into_iter().map(|id| self.node(id));
        if members.filter(|node| !node.up || node.leave.is_some()).count() > 1 {
            world.complaints.excuse_until(self.now_ms);
        }
        let stall = world.complaints.stalled(self.now_ms).map(|client| {
            format!("Stall: {client} has waited {STALL_MS} ms in {:?}", self.layout())
        });
        let warning = self.warning().map(|what| format!("FalseWarning: {what}"));
        if let Some(what) = world.complaints.fatal.take().or(stall).or(warning) {
            self.fail(Invariant::EventuallyWritable, what);
        }
    }

    fn warning(&self) -> Option<String> {
        let risky = self.group.newest().risky_elections(TimestampMs(0)).next();
        if let Some((topic, index, election)) = risky {
            return Some(format!("possible_loss in {}-{index}: {election:?}", topic.name));
        }
        self.members().into_iter().find_map(|id| {
            let symptom = self.symptoms(id).pop()?;
            Some(format!("{} on node {id}: {}", symptom.code, symptom.message))
        })
    }
}
