//! Decides from the duration of its syncs (fsyncs) whether a working disk counts as slow. This
//! module does no I/O.

/// Syncs are assessed in windows of this length, by their mean time.
const WINDOW_MS: u64 = 5_000;

/// The slow windows in a row after which the disk counts as slow. Several are needed, so that one
/// burst has no effect.
const WINDOWS_TO_SLOW: u32 = 4;
/// The fast windows in a row after which a slow disk counts as fast again, if it has not recovered
/// before.
const WINDOWS_TO_RECOVER: u32 = 4;

/// Each relapse doubles the windows needed to recover, up to this many times, because a disk that
/// is slow only under load seems to recover whenever the load is taken off it.
const DOUBLINGS_MAX: u32 = 6;

/// A window is slow if its mean sync time reaches `purlin.disk.timeout.ms` divided by this. It is
/// fast if the mean is below half of that limit.
const TIMEOUT_DIVISOR: u64 = 6;

/// The assessment of one disk as slow or fast, with the current window's measurements.
#[derive(Debug, Default)]
pub(super) struct SyncSpeed {
    window_start_ms: u64,
    /// The number of syncs that have finished in the current window.
    syncs: u64,
    /// The total time of those syncs.
    sync_ms: u64,
    /// Windows in a row that contradict the assessment.
    contradicting_windows: u32,
    /// How often the disk has gone from slow to fast.
    recoveries: u32,
    /// The mean sync time with which the disk was found slow. `None` while it counts as fast.
    slow_ms: Option<u64>,
}

impl SyncSpeed {
    /// Records `syncs` finished syncs that took `sync_ms` in total. Returns the mean sync time if
    /// the disk counts as slow.
    pub(super) fn step(
        &mut self,
        now_ms: u64,
        syncs: u64,
        sync_ms: u64,
        timeout_ms: u64,
    ) -> Option<u64> {
        (self.syncs, self.sync_ms) = (self.syncs + syncs, self.sync_ms + sync_ms);
        if now_ms - self.window_start_ms < WINDOW_MS || self.syncs == 0 {
            return self.slow_ms;
        }
        let mean_ms = self.sync_ms / self.syncs;
        let limit_ms = timeout_ms / TIMEOUT_DIVISOR;
        (self.window_start_ms, self.syncs, self.sync_ms) = (now_ms, 0, 0);
        let (contradicts, needed) = match self.slow_ms {
            None => (mean_ms >= limit_ms, WINDOWS_TO_SLOW),
            Some(_) => {
                (mean_ms < limit_ms / 2, WINDOWS_TO_RECOVER << self.recoveries.min(DOUBLINGS_MAX))
            }
        };
        self.contradicting_windows = if contradicts { self.contradicting_windows + 1 } else { 0 };
        if self.contradicting_windows >= needed {
            self.recoveries += u32::from(self.slow_ms.is_some());
            (self.slow_ms, self.contradicting_windows) = (self.slow_ms.xor(Some(mean_ms)), 0);
        }
        self.slow_ms
    }

    /// Whether an idle disk should be probed, to reach an assessment.
    pub(super) fn needs_probe(&self) -> bool {
        (self.slow_ms.is_some() || self.contradicting_windows > 0) && self.syncs == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_passes_and_a_relapse_lasts_longer() {
        let mut speed = SyncSpeed::default();
        let mut now_ms = 0;
        let mut pass = |(seconds, sync_ms): (u64, u64)| {
            (0..seconds).fold(None, |_, _| {
                now_ms += 1000;
                speed.step(now_ms, 1, sync_ms, 3000)
            })
        };
        assert_eq!(
            [(15, 2000), (5, 1), (15, 2000), (5, 2000)].map(&mut pass),
            [None, None, None, Some(2000)]
        );
        assert_eq!([(60, 300), (20, 1)].map(&mut pass), [Some(2000), None]);
        assert_eq!([(20, 600), (35, 1), (5, 1)].map(&mut pass), [Some(600), Some(600), None]);
    }
}
