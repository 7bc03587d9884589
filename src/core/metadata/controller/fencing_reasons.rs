//! Says why the controller fences a node or changes its status otherwise, in words for the history.

use crate::liveness::FenceReason;

pub(super) const READY_REASON: &str = "it is ready, and its metadata is current";
pub(super) const STOP_REASON: &str = "it was stopped on purpose";
pub(super) const ABSENT_REASON: &str = "it did not come back with the other nodes after an outage";

/// Why a node is demoted, or why its demotion ends.
pub(super) fn of_demotion(is_demoted: bool) -> &'static str {
    if is_demoted { "its disk is full or hung" } else { "its disk works again" }
}

/// What the controller knows of a node that it fences, besides how it noticed the absence.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Evidence {
    pub(super) session_ms: u64,
    /// Whether the node's last heartbeat asked to stop.
    pub(super) wants_shutdown: bool,
    /// Whether the node is in controlled shutdown, which it may have asked an earlier controller
    /// for.
    pub(super) has_handed_over: bool,
    pub(super) is_stalled: bool,
    pub(super) is_unreachable: bool,
}

impl Evidence {
    pub(super) fn explain(self, reason: FenceReason) -> String {
        if self.wants_shutdown {
            return STOP_REASON.to_owned();
        }
        let sign = match reason {
            FenceReason::Refused => "its connection was refused".to_owned(),
            FenceReason::Replaced => "another process responds at its address".to_owned(),
            FenceReason::SessionExpired if self.is_stalled => {
                "it stopped applying the metadata".to_owned()
            }
            FenceReason::SessionExpired if self.is_unreachable => {
                "the other nodes cannot connect to it".to_owned()
            }
            FenceReason::SessionExpired => {
                format!("its heartbeats stopped for {} s", self.session_ms as f64 / 1_000.0)
            }
        };
        if self.has_handed_over { format!("{sign}, after it gave up its partitions") } else { sign }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_planned_stop_is_told_from_a_crash_and_from_a_hang() {
        let plain = Evidence { session_ms: 1_500, ..Evidence::default() };
        let stopping = Evidence { wants_shutdown: true, has_handed_over: true, ..plain };
        let stalled = Evidence { is_stalled: true, ..plain };
        assert_eq!(stopping.explain(FenceReason::Refused), "it was stopped on purpose");
        assert_eq!(plain.explain(FenceReason::Refused), "its connection was refused");
        assert_eq!(plain.explain(FenceReason::SessionExpired), "its heartbeats stopped for 1.5 s");
        assert_eq!(
            stalled.explain(FenceReason::SessionExpired),
            "it stopped applying the metadata"
        );
        assert_eq!(stalled.explain(FenceReason::Refused), "its connection was refused");
    }
}
