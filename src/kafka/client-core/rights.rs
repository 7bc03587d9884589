//! Learns the user's rights from the authorised operations that brokers report (KIP-430). A command
//! that only adds a detail to its output asks first, because a broker audits each request that it
//! denies.

use crate::requests;
use purlin_base::protocol::messages::metadata::{MetadataRequest, MetadataResponse};
use purlin_security::access::Operation;

/// The authorised operations of a broker that reports none.
const NOT_REPORTED: i32 = i32::MIN;

/// Whether these authorised operations are known to leave out `operation`.
pub(crate) fn lacks(operations: i32, operation: Operation) -> bool {
    operations != NOT_REPORTED && operations & (1 << (operation as i8)) == 0
}

/// Asks for the user's rights on these topics.
pub(crate) fn topics_request(topics: &[&str]) -> MetadataRequest {
    let mut request = requests::metadata(Some(topics), false);
    request.include_topic_authorized_operations = true;
    request
}

/// Whether the response to [`topics_request`] says that the user may not read `topic`.
pub(crate) fn lacks_read(response: &MetadataResponse, topic: &str) -> bool {
    response.topics.iter().any(|row| {
        row.name.as_deref() == Some(topic)
            && lacks(row.topic_authorized_operations, Operation::Read)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_right_is_lacking_only_if_the_broker_says_so() {
        let describe = 1 << (Operation::Describe as i8);
        assert!(lacks(describe, Operation::Read));
        assert!(!lacks(describe, Operation::Describe));
        assert!(!lacks(NOT_REPORTED, Operation::Read));
    }
}
