//! Third-party clients of the schema registry.
