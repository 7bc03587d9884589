//! Bounds of disk monitoring, stall detection and health reports.
