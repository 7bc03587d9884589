//! SASL mechanisms, for both sides of a connection.
