//! Transaction scenarios on the wire.
