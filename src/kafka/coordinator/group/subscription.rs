//! The subscriptions and assignments that members of classic groups exchange under the protocol
//! type `consumer`.
//!
//! The protocol treats these bytes as opaque to the broker. The broker parses them only to learn
//! which topics a group reads, and to serve classic members in a consumer group. Bytes that it
//! cannot parse are not an error: they mean "unknown".

use bytes::Bytes;
use purlin_base::protocol::schema::{request, schema};
use purlin_base::protocol::{Message, Reader, Str};
use purlin_base::types::PartitionIndex;

/// The protocol type of groups whose members use these formats.
pub(super) const CONSUMER: &str = "consumer";

/// The newest version whose fields are known. Every version begins with what the one before has.
const VERSION_MAX: i16 = 3;

request!(@message Subscription, i16::MAX);
request!(@message Assignment, i16::MAX);

schema! {
    /// A consumer's subscription (`ConsumerProtocolSubscription`).
    struct Subscription {
        /// The topics.
        topics: Vec<Str>, 0..;
        /// Opaque data for the consumer's assignor.
        user_data: Option<Bytes>, 0.., nullable 0..;
        /// The partitions that the consumer owns.
        owned: Vec<Partitions>, 1..;
        /// The generation in which it got them; -1 if unknown.
        generation: i32, 2.., default -1;
        /// The consumer's rack.
        rack: Option<Str>, 3.., nullable 3..;
    }

    /// What a consumer was assigned (`ConsumerProtocolAssignment`).
    struct Assignment {
        /// The partitions.
        assigned: Vec<Partitions>, 0..;
        /// Opaque data from the assignor.
        user_data: Option<Bytes>, 0.., nullable 0..;
    }

    /// Partitions of one topic.
    struct Partitions {
        /// The topic.
        topic: Str, 0..;
        /// The partitions.
        partitions: Vec<PartitionIndex>, 0..;
    }
}

/// Decodes a version and the known fields that follow it. Returns `None` if they are malformed.
fn parse<M: Message>(bytes: &Bytes, version_max: i16) -> Option<(i16, M)> {
    let mut reader = Reader::new(bytes.clone());
    let version = i16::from_be_bytes(reader.array().ok()?);
    if version < 0 {
        return None;
    }
    M::decode(&mut reader, version.min(version_max)).ok().map(|message| (version, message))
}

fn versioned(version: i16, message: &impl Message) -> Bytes {
    crate::machine::versioned(version.clamp(0, VERSION_MAX), message)
}

impl Subscription {
    /// Decodes a subscription and its version. Returns `None` if it is malformed.
    pub(super) fn parse(bytes: &Bytes) -> Option<(i16, Self)> {
        parse(bytes, VERSION_MAX)
    }

    /// Decodes only the topics, which come first in every version. Returns `None` if they are
    /// malformed.
    pub(super) fn topics(bytes: &Bytes) -> Option<Vec<Str>> {
        parse::<Self>(bytes, 0).map(|(_, subscription)| subscription.topics)
    }

    /// The subscription as bytes of that version, or of the newest that we know.
    #[cfg(test)]
    pub(super) fn to_bytes(&self, version: i16) -> Bytes {
        versioned(version, self)
    }
}

impl Assignment {
    /// Decodes an assignment and its version. Returns `None` if it is malformed.
    pub(super) fn parse(bytes: &Bytes) -> Option<(i16, Self)> {
        parse(bytes, VERSION_MAX)
    }

    /// The assignment as bytes of that version, or of the newest that we know.
    pub(super) fn to_bytes(&self, version: i16) -> Bytes {
        versioned(version, self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// compat-traps 7, subscription: parsed for the type `consumer`; what is malformed is unknown,
    /// and newer versions are read as far as they are known.
    #[test]
    fn trap_7_subscription_opaque_metadata() {
        let subscription = Subscription {
            topics: vec!["a".into(), "b".into()],
            generation: 7,
            rack: Some("r".into()),
            ..Default::default()
        };
        for version in 0..=VERSION_MAX {
            let bytes = subscription.to_bytes(version);
            let (read_version, read) = Subscription::parse(&bytes).expect("it is sound");
            assert_eq!((read_version, &read.topics), (version, &subscription.topics));
            assert_eq!(read.generation, if version >= 2 { 7 } else { -1 });
            // Truncated anywhere, it is unknown; the topics are still known if only later fields
            // are lost.
            for length in 0..bytes.len() {
                assert!(Subscription::parse(&bytes.slice(..length)).is_none(), "{length}");
            }
        }
        let mut newer = subscription.to_bytes(VERSION_MAX).to_vec();
        newer[1] = 9;
        newer.extend([1, 2, 3]);
        let newer = Bytes::from(newer);
        assert_eq!(Subscription::parse(&newer).expect("it is sound").1, subscription);
        assert_eq!(Subscription::topics(&newer), Some(subscription.topics));
        assert_eq!(Subscription::topics(&Bytes::from_static(b"\xff\xff\0\0\0\0")), None);
        assert_eq!(Subscription::topics(&Bytes::from_static(b"\0\0\x7f\xff\xff\xff")), None);
    }

    #[test]
    fn assignments_come_back_as_they_were() {
        let partitions = Partitions {
            topic: "t".into(),
            partitions: vec![PartitionIndex(0), PartitionIndex(2)],
            ..Default::default()
        };
        let assignment = Assignment { assigned: vec![partitions], ..Default::default() };
        assert_eq!(Assignment::parse(&assignment.to_bytes(1)), Some((1, assignment)));
        assert_eq!(Assignment::parse(&Bytes::new()), None);
    }
}
