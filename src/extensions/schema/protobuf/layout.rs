//! Tracks the entry messages that Protobuf maps imply, because they affect the indexes of nested
//! messages.
//!
//! A Kafka record names a nested message by its index among its siblings. Purlin, like protoc,
//! counts the entry message of every map. Confluent's Java client ("Java" below) counts the
//! `message` declarations of the text, so it skips a `map<>` field. If an entry was declared as a
//! message and another message follows it, Purlin also prints the entry as a message, so that
//! Java's indexes stay the same.

use super::compile::options;
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto};
use prost_reflect::{FileDescriptor, MessageDescriptor};
use std::collections::BTreeSet;

/// The map entry messages that precede another nested message, by full name.
#[derive(Default)]
pub(super) struct Layout {
    /// The entries that the text or the descriptor declares as messages.
    declared: BTreeSet<String>,
    /// The entries that `map<>` fields imply, which Java does not count.
    hidden: BTreeSet<String>,
    /// Whether the schema arrived as a binary descriptor, and not as text.
    is_descriptor: bool,
}

impl Layout {
    /// Finds the entries of `file`. `written` is the descriptor that `file` was built from.
    pub(super) fn of(
        file: &FileDescriptor,
        written: &FileDescriptorProto,
        is_descriptor: bool,
    ) -> Self {
        let mut layout = Self { is_descriptor, ..Self::default() };
        file.messages()
            .zip(&written.message_type)
            .for_each(|(message, written)| layout.add(&message, written));
        layout
    }

    /// Records the entries that are nested in `outer`, at any depth.
    fn add(&mut self, outer: &MessageDescriptor, written: &DescriptorProto) {
        let nested: Vec<_> = outer.child_messages().zip(&written.nested_type).collect();
        for (message, written) in
            nested.iter().rev().skip_while(|(message, _)| message.is_map_entry())
        {
            if !message.is_map_entry() {
                self.add(message, written);
            } else if self.is_descriptor || !options!(written).is_empty() {
                self.declared.insert(message.full_name().to_owned());
            } else {
                self.hidden.insert(message.full_name().to_owned());
            }
        }
    }

    pub(super) fn declares_entries(&self) -> bool {
        !self.declared.is_empty()
    }

    /// Whether this entry is printed as a message.
    pub(super) fn prints_as_message(&self, entry: &MessageDescriptor, normalize: bool) -> bool {
        !normalize && self.declared.contains(entry.full_name())
    }

    /// Whether the nested messages of `outer` are printed before its maps. This applies when
    /// normalizing a text schema that declares map entries as messages. Only Java writes such
    /// schemas, and it stops counting the entries once it has normalized the schema. With the maps
    /// last, the nested messages have the same indexes whether or not the entries count.
    pub(super) fn puts_maps_last(&self, outer: &MessageDescriptor, normalize: bool) -> bool {
        normalize
            && !self.is_descriptor
            && outer.child_messages().any(|child| self.declared.contains(child.full_name()))
    }

    /// The message that Java resolves `path` to, if that can differ from other clients.
    pub(super) fn message_for_java(
        &self,
        file: &FileDescriptor,
        path: &[u32],
    ) -> Option<MessageDescriptor> {
        if self.hidden.is_empty() || path.len() < 2 {
            return None;
        }
        follow(file, path, |message| !self.hidden.contains(message.full_name()))
            .filter(|message| !message.is_map_entry())
    }

    /// Whether Java also resolves `path` to `message`.
    pub(super) fn java_agrees(
        &self,
        file: &FileDescriptor,
        path: &[u32],
        message: &MessageDescriptor,
    ) -> bool {
        follow(file, path, |message| !self.hidden.contains(message.full_name())).as_ref()
            == Some(message)
    }

    /// A warning for the schema's author, if Java numbers some nested messages differently.
    pub(super) fn warning(&self) -> Option<String> {
        let (outer, _) = self.hidden.first()?.rsplit_once('.')?;
        Some(format!(
            "in {outer}, a map precedes nested messages, which Java then numbers differently from other \
             clients; if they are written as records of their own, declare them before the map"
        ))
    }
}

/// Finds the message at `path`, counting only the nested messages that `counts` accepts. The empty
/// path is the first message.
pub(super) fn follow(
    file: &FileDescriptor,
    path: &[u32],
    counts: impl Fn(&MessageDescriptor) -> bool,
) -> Option<MessageDescriptor> {
    let (&first, rest) = path.split_first().unwrap_or((&0, &[]));
    rest.iter().try_fold(file.messages().nth(first as usize)?, |outer, &index| {
        outer.child_messages().filter(&counts).nth(index as usize)
    })
}
