//! Bounds of recovery elections.
