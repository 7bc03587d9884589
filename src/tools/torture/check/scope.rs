//! Finds the anomalies that a torture run's history could not have revealed, because it lacks the
//! operations that would show them. They are reported as unchecked.

use super::results::Anomaly;
use super::{ALL, WATCHED};
use crate::history::{Action, Kind, Op, Step};

/// The kinds of operation that a history contains, which decide what it can reveal.
#[derive(Debug, Default)]
struct HistoryContents {
    has_sends: bool,
    has_failed_sends: bool,
    has_reads: bool,
    /// Whether records were read before the faults ended, and not only in the final read.
    has_polls: bool,
    has_transactions: bool,
    /// Whether a consumer group member recorded an assignment.
    has_owners: bool,
    /// Whether a group's offset was committed successfully.
    has_commits: bool,
    /// Whether a register, which is a single value such as a setting, was read.
    has_registers: bool,
    /// Whether a request for a high watermark succeeded.
    has_watermarks: bool,
    /// Whether the run reached the point at which all faults end.
    is_healed: bool,
    /// Whether the run watched the nodes' processes, and so would notice if one ended.
    is_watched: bool,
    /// Whether everything was read back in the end.
    was_all_read: bool,
}

impl HistoryContents {
    fn of(ops: &[Op]) -> Self {
        let mut scope = Self::default();
        for op in ops {
            match &op.action {
                Action::Steps(_) | Action::Txn(_) => {
                    let has_sends = op.steps().iter().any(|step| step.sent().is_some());
                    let is_read =
                        |step: &Step| matches!(step, Step::Poll(seen) if !seen.is_empty());
                    scope.has_sends |= has_sends;
                    scope.has_failed_sends |= has_sends && op.kind == Kind::Fail;
                    let has_reads = op.steps().iter().any(is_read);
                    scope.has_reads |= has_reads;
                    scope.has_polls |= has_reads && !scope.is_healed;
                    scope.has_transactions |= matches!(op.action, Action::Txn(_));
                }
                Action::Ownership(_) => scope.has_owners = true,
                Action::Commit(_) => scope.has_commits |= op.kind == Kind::Ok,
                Action::Read(..) => scope.has_registers |= op.kind == Kind::Ok,
                Action::Watermark(_) => scope.has_watermarks |= op.kind == Kind::Ok,
                Action::Fault(fault) => {
                    // The event named `ALL` marks the end of all faults.
                    scope.is_healed |= fault.name == ALL;
                    scope.is_watched |= fault.name == WATCHED;
                }
                _ => {}
            }
        }
        scope
    }

    fn can_reveal(&self, anomaly: Anomaly) -> bool {
        match anomaly {
            Anomaly::LostWrite | Anomaly::Unseen => {
                self.has_sends && self.has_reads && self.was_all_read
            }
            // `G0` and `G1c` are Adya's names for dependency cycles between transactions. The
            // prefix `Int` marks an anomaly within one operation.
            Anomaly::InconsistentOffsets | Anomaly::Duplicate | Anomaly::G1cRealtime => {
                self.has_sends && self.has_reads
            }
            Anomaly::AbortedRead => self.has_failed_sends && self.has_reads,
            Anomaly::PrecommittedRead | Anomaly::G0 | Anomaly::G1cWithWrites | Anomaly::G1c => {
                self.has_transactions
            }
            Anomaly::IntPollSkip
            | Anomaly::IntNonmonotonicPoll
            | Anomaly::PollSkip
            | Anomaly::NonmonotonicPoll => self.has_polls,
            Anomaly::IntNonmonotonicSend | Anomaly::NonmonotonicSend => self.has_sends,
            Anomaly::CommitRegress => self.has_commits,
            Anomaly::OwnedTwice => self.has_owners,
            Anomaly::Unhandled => self.has_owners && self.has_commits,
            Anomaly::PhantomRead => self.has_reads || self.has_registers,
            Anomaly::StaleRead => self.has_registers,
            Anomaly::WatermarkBack => self.has_watermarks,
            Anomaly::Unavailable => self.is_healed,
            Anomaly::NodeDown => self.is_healed && self.is_watched,
        }
    }
}

/// The anomalies that the history could not have revealed, or only in part.
pub(super) fn unchecked(ops: &[Op], was_all_read: bool) -> Vec<Anomaly> {
    let scope = HistoryContents { was_all_read, ..HistoryContents::of(ops) };
    Anomaly::ALL.iter().copied().filter(|anomaly| !scope.can_reveal(*anomaly)).collect()
}
