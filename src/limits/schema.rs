//! Bounds of schemas and their payloads.
