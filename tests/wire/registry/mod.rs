//! The schema registry, and topics that validate records.
