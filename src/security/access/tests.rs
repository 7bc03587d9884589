//! Decisions, the index, quota precedence and metering.
