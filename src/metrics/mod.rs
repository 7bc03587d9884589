//! Metric types that every layer can record into.
