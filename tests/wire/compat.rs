//! Behaviour confirmed against Kafka 4.4.
