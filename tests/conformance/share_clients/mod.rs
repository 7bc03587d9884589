//! Third-party share consumers.
