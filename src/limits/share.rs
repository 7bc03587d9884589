//! Bounds of share groups and their stored state.
