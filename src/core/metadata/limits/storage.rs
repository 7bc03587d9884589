//! Bounds of a node's logs: their number, open files, recovery, quarantine, scrubbing and repair.
