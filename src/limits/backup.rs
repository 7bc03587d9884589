//! Bounds of backup and restore.
