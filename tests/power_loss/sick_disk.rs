//! One hung or full disk of three.
