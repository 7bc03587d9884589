//! The same requests to Purlin and to Apache Kafka.
