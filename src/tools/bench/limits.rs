//! The limits that this crate uses.

/// Records whose time `purlin bench` is yet to take, before its writers wait.
pub const BENCH_HANDOVERS_MAX: usize = 65_536;
