//! Limits of the console.
