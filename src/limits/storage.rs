//! Bounds of log recovery, quarantine, scrubbing and repair.
