//! How the client's requests and results name a partition.

/// A partition by topic name and number.
pub type TopicPartition = (String, i32);
