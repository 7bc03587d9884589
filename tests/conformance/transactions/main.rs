//! Exactly-once processing with third-party clients.
