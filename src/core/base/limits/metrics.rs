//! Limits of metrics and change logs.
