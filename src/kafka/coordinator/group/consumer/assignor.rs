//! The server-side assignors, which compute each member's target assignment.
//!
//! Both are pure functions of an [`AssignmentInput`]. Their time is linear in members,
//! subscriptions and partitions, up to a logarithm. Members with the same topics form one *class*.
//!
//! Invariant: members, classes and topics are identified by their indexes in the input, which does
//! not change, so every such index is valid.

mod range;
mod uniform;

pub(super) use range::range;
pub(super) use uniform::uniform;

use super::partitions::Partitions;
use purlin_base::protocol::Str;
use purlin_base::types::TopicId;

/// The input of an assignor: members, their subscriptions, and topics.
#[derive(Debug, Default)]
pub(super) struct AssignmentInput<'a> {
    /// The members.
    pub(super) members: Vec<AssignorMember<'a>>,
    /// The distinct subscriptions, each as ascending indexes into `topics`.
    pub(super) classes: Vec<Vec<usize>>,
    /// The subscribed topics that exist, with their partition counts, sorted by id.
    pub(super) topics: Vec<(TopicId, i32)>,
}

/// A member, as an assignor sees it.
#[derive(Debug)]
pub(super) struct AssignorMember<'a> {
    /// Its id.
    pub(super) id: &'a Str,
    /// The `group.instance.id` of a static member.
    pub(super) instance: Option<&'a Str>,
    /// The member's subscription, as an index into `AssignmentInput::classes`.
    pub(super) class: usize,
    /// The member's previous target assignment.
    pub(super) held: &'a Partitions,
}

impl AssignmentInput<'_> {
    /// For each topic, the classes that subscribe to it, in ascending order.
    fn classes_by_topic(&self) -> Vec<Vec<usize>> {
        let mut by_topic = vec![Vec::new(); self.topics.len()];
        for (class, topics) in self.classes.iter().enumerate() {
            for &topic in topics {
                by_topic[topic].push(class);
            }
        }
        by_topic
    }

    /// For each class, its members.
    fn members_by_class(&self) -> Vec<Vec<usize>> {
        let mut by_class = vec![Vec::new(); self.classes.len()];
        for (member, candidate) in self.members.iter().enumerate() {
            by_class[candidate.class].push(member);
        }
        by_class
    }
}

#[cfg(test)]
mod tests;
