//! The share consumer and its commands.
