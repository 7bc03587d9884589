//! Bounds of the schema registry.
