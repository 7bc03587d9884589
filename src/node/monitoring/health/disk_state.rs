//! Decides whether the disk is hung or full, with hysteresis. This module does no I/O.

use crate::vitals::DiskFault;
use purlin_storage::limits::DISK_RESERVE_BYTES;

/// Milliseconds for which a bad disk must work before it counts as healthy. The time doubles
/// whenever the disk turns bad again.
const DISK_RECOVERY_MS_MIN: u64 = 2_000;

/// The limit of that doubling. A disk that stays healthy this long starts again from the minimum.
const DISK_RECOVERY_MS_MAX: u64 = 60_000;

/// Writes stop when the free space falls to `DISK_RESERVE_BYTES`. A full disk counts as healthy
/// again only once it has this many more bytes free.
const DISK_HEADROOM_BYTES: u64 = 8 * 1024 * 1024;

/// What the disk did since the previous observation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Observation {
    /// The longest operation, finished or not, or the longest wait for a flush.
    pub(super) slowest_ms: u64,
    /// The value of `slowest_ms` from which a healthy disk counts as hung.
    pub(super) timeout_ms: u64,
    pub(super) available_bytes: u64,
    /// Whether a write failed or was rejected for lack of space.
    pub(super) out_of_space: bool,
    /// Whether a probe (a test operation by the disk monitor) succeeded. A bad disk recovers only
    /// after one, because an idle disk shows no errors either.
    pub(super) probed: bool,
}

/// The condition of one disk.
#[derive(Debug, Default)]
pub(super) struct DiskState {
    fault: Option<DiskFault>,
    /// When the disk last looked bad, or recovered.
    since_ms: u64,
    /// How long the disk must work before its current fault is cleared.
    recovery_ms: u64,
}

impl DiskState {
    /// Takes the next observation, and returns the disk's fault, if it now has one.
    pub(super) fn step(&mut self, now_ms: u64, observation: Observation) -> Option<DiskFault> {
        // The thresholds are stricter while the disk has a fault, so that its state does not flap.
        let (timeout_ms, needed_bytes) = match self.fault {
            None => (observation.timeout_ms, DISK_RESERVE_BYTES),
            Some(DiskFault::Hung) => (observation.timeout_ms / 2, DISK_RESERVE_BYTES),
            Some(DiskFault::Full) => {
                (observation.timeout_ms, DISK_RESERVE_BYTES + DISK_HEADROOM_BYTES)
            }
        };
        let hung = (observation.slowest_ms >= timeout_ms).then_some(DiskFault::Hung);
        let full = observation.out_of_space || observation.available_bytes <= needed_bytes;
        let quiet_ms = now_ms.saturating_sub(self.since_ms);
        if let Some(fault) = hung.or(full.then_some(DiskFault::Full)) {
            if self.fault.is_none() {
                let doubled =
                    if quiet_ms < DISK_RECOVERY_MS_MAX { 2 * self.recovery_ms } else { 0 };
                self.recovery_ms = doubled.clamp(DISK_RECOVERY_MS_MIN, DISK_RECOVERY_MS_MAX);
            }
            (self.fault, self.since_ms) = (Some(fault), now_ms);
        } else if self.fault.is_some() && observation.probed && quiet_ms >= self.recovery_ms {
            (self.fault, self.since_ms) = (None, now_ms);
        }
        self.fault
    }
}

#[cfg(test)]
mod tests {
    use super::DiskFault::{Full, Hung};
    use super::*;

    const GOOD: Observation = Observation {
        slowest_ms: 1,
        timeout_ms: 4_000,
        available_bytes: u64::MAX,
        out_of_space: false,
        probed: true,
    };

    #[test]
    fn a_hung_disk_recovers_after_fast_probes_and_later_after_a_relapse() {
        let took = |slowest_ms| Observation { slowest_ms, ..GOOD };
        let mut disk = DiskState::default();
        for (now_ms, seen, fault) in [
            (0, took(3_999), None),
            (1_000, took(4_000), Some(Hung)),
            (5_000, took(2_000), Some(Hung)),
            (6_999, GOOD, Some(Hung)),
            (7_000, Observation { probed: false, ..GOOD }, Some(Hung)),
            (7_001, GOOD, None),
            (20_000, took(4_000), Some(Hung)),
            (23_999, GOOD, Some(Hung)),
            (24_000, GOOD, None),
            (90_000, took(4_000), Some(Hung)),
            (92_000, GOOD, None),
        ] {
            assert_eq!(disk.step(now_ms, seen), fault, "at {now_ms}");
        }
    }

    #[test]
    fn a_full_disk_needs_headroom_to_recover() {
        let spare = |bytes| Observation { available_bytes: DISK_RESERVE_BYTES + bytes, ..GOOD };
        let mut disk = DiskState::default();
        assert_eq!(disk.step(0, spare(1)), None);
        assert_eq!(disk.step(1, spare(0)), Some(Full));
        assert_eq!(disk.step(10_000, spare(DISK_HEADROOM_BYTES)), Some(Full));
        assert_eq!(disk.step(20_000, spare(DISK_HEADROOM_BYTES + 1)), None);
        assert_eq!(disk.step(30_000, Observation { out_of_space: true, ..GOOD }), Some(Full));
    }
}
