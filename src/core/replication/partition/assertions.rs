//! Assertions on the replica's offsets and epochs. They stay on in release builds. They run after
//! each step of the replica's state machine, and before the step's effects are carried out. A step
//! that violates one therefore acknowledges nothing, and the replica goes offline.

use super::Inner;
use crate::replica::Effect;

impl Inner {
    /// Compares the state after a step, and its effects, with the log.
    pub(super) fn check_step(&self, effects: &[Effect]) -> Result<(), String> {
        let Some(log) = self.log.as_ref().filter(|_| self.condition.failure().is_none()) else {
            return Ok(());
        };
        // `view` has the log's offsets as the state machine believes them to be.
        let view = self.replica.log();
        let high_watermark = self.replica.high_watermark();
        let start = log.log_start_offset();
        let end = log.log_end_offset();
        let flushed = log.flushed_offset();
        let is_ordered = view.start <= high_watermark
            && high_watermark <= view.end
            && view.end <= end
            && view.flushed <= flushed.max(start);
        if !is_ordered {
            return Err(format!(
                "high watermark {high_watermark} and {view:?} in a log from {start} to {end}, \
                 flushed to {flushed}"
            ));
        }
        for effect in effects {
            match effect {
                Effect::RecordEpoch { epoch, start } if *start != end => {
                    return Err(format!("epoch {epoch} begins at {start}, but the end is {end}"));
                }
                Effect::Truncate { to, unclean: false } if *to < high_watermark => {
                    return Err(format!("truncating to {to}, below {high_watermark}, unreported"));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Stops the replica and its log, because their state cannot be trusted. Only a restart, which
    /// recovers from the files, brings the replica back.
    pub(super) fn halt(&mut self, reason: &str) {
        if let Some(log) = &mut self.log {
            log.log_dir_mut().fail(reason);
        }
        self.fail(reason)
    }
}
