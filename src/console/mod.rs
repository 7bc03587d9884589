//! The read-only web console and its JSON API, served on the admin port.
