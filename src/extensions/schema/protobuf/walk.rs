//! Validates an encoded Protobuf message without decoding it, because the decoded message (the
//! *tree*) could take up to 200 times the encoded size in memory.

use super::payload::RequiredFields;
use crate::WorkBudget;
use crate::error::{Mismatch, cause};
use crate::limits::DEPTH_MAX;
use prost_reflect::prost::DecodeError;
use prost_reflect::prost::encoding::{
    DecodeContext, WireType, decode_key, decode_varint, skip_field,
};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use std::collections::BTreeSet;

/// The estimated memory of a decoded message with up to 11 fields.
const MESSAGE_BYTES: usize = 700;
/// The estimated memory of any other decoded value.
const VALUE_BYTES: usize = 96;

/// The most memory that one byte decodes to.
pub(super) const TREE_BYTES_PER_BYTE_MAX: usize = (MESSAGE_BYTES + VALUE_BYTES) / 2;

/// What the walk found out about a well-formed message.
#[derive(Default)]
pub(super) struct WalkSummary {
    /// An estimate of the memory that decoding takes.
    pub(super) tree_bytes: usize,
    /// Whether a message lacked a required field. That is not yet an error: Protobuf merges
    /// repeated occurrences of a singular message field, and another occurrence may supply the
    /// missing field.
    pub(super) may_be_incomplete: bool,
    pub(super) has_unknown_fields: bool,
}

/// Checks that `payload` is a well-formed message of the type `descriptor`.
pub(super) fn walk(
    descriptor: &MessageDescriptor,
    mut payload: &[u8],
    required: &RequiredFields,
    budget: &WorkBudget<'_>,
) -> Result<WalkSummary, Mismatch> {
    let mut walk = Walk {
        required,
        budget,
        summary: WalkSummary { tree_bytes: payload.len(), ..WalkSummary::default() },
    };
    walk.message(descriptor, &mut payload, None, 0).map(|()| walk.summary)
}

struct Walk<'a> {
    /// The required fields of each message type, by its full name.
    required: &'a RequiredFields,
    /// Limits the work. The walk stops early when it is used up.
    budget: &'a WorkBudget<'a>,
    summary: WalkSummary,
}

/// What the walk needs to know about a declared field or an extension.
struct Field {
    number: u32,
    kind: Kind,
    is_list: bool,
    /// Whether the field is a proto2 group, which is framed by tags instead of a length.
    is_group: bool,
}

impl Field {
    fn of(message: &MessageDescriptor, number: u32) -> Option<Self> {
        let declared_field = message
            .get_field(number)
            .map(|field| (field.kind(), field.is_list(), field.is_group()));
        let extension = || {
            message
                .get_extension(number)
                .map(|extension| (extension.kind(), extension.is_list(), extension.is_group()))
        };
        declared_field.or_else(extension).map(|(kind, is_list, is_group)| Self {
            number,
            kind,
            is_list,
            is_group,
        })
    }
}

impl From<DecodeError> for Mismatch {
    fn from(error: DecodeError) -> Self {
        Self::new(cause(&error))
    }
}

/// Takes a length-prefixed value from the start of `rest`.
fn delimited<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], Mismatch> {
    let length = usize::try_from(decode_varint(rest)?).unwrap_or(usize::MAX);
    rest.split_off(..length).ok_or_else(|| Mismatch::new("it is cut short"))
}

impl Walk<'_> {
    /// Validates one message: all of `rest` or, if `group` has a field number, up to that group's
    /// end tag.
    fn message(
        &mut self,
        message: &MessageDescriptor,
        rest: &mut &[u8],
        group: Option<u32>,
        depth: usize,
    ) -> Result<(), Mismatch> {
        if depth > DEPTH_MAX {
            return Err(Mismatch::limit(format!("messages are nested more than {DEPTH_MAX} deep")));
        }
        let required = self.required.get(message.full_name()).into_iter().flatten();
        let mut missing: BTreeSet<u32> = required.map(FieldDescriptor::number).collect();
        if message.is_map_entry() && !self.required.is_empty() {
            // A map entry's value is treated as required, because an absent value decodes to an
            // empty message, which may lack required fields.
            missing.insert(message.map_entry_value_field().number());
        }
        self.summary.tree_bytes += MESSAGE_BYTES;
        if message.full_name() == "google.protobuf.Any" {
            // The worst case is added for the contents of an `Any`, because printing decodes them
            // too.
            self.summary.tree_bytes += rest.len() * TREE_BYTES_PER_BYTE_MAX;
        }
        self.budget.spend(missing.len());
        while (group.is_some() || !rest.is_empty()) && self.budget.spend(1) {
            let (number, wire) = decode_key(rest)?;
            if wire == WireType::EndGroup && group == Some(number) {
                break;
            }
            missing.remove(&number);
            self.summary.tree_bytes += VALUE_BYTES;
            let read = match Field::of(message, number) {
                Some(field) => self.field(&field, wire, rest, depth),
                None => {
                    self.summary.has_unknown_fields = true;
                    self.skip(number, wire, rest)
                }
            };
            let name = || {
                message
                    .get_field(number)
                    .map_or(number.to_string(), |field| field.name().to_owned())
            };
            read.map_err(|mismatch| mismatch.in_field(&name()))?;
        }
        self.summary.may_be_incomplete |= !missing.is_empty();
        Ok(())
    }

    fn field(
        &mut self,
        field: &Field,
        wire: WireType,
        rest: &mut &[u8],
        depth: usize,
    ) -> Result<(), Mismatch> {
        let expected = if field.is_group { WireType::StartGroup } else { field.kind.wire_type() };
        // A map's wire type is not checked, because the decoder of `prost-reflect` ignores it too.
        let is_map = field.kind.as_message().is_some_and(MessageDescriptor::is_map_entry);
        if wire != expected && !is_map {
            if !field.is_list || field.is_group || wire != WireType::LengthDelimited {
                return Err(Mismatch::new(format!("its wire type is {wire:?}, not {expected:?}")));
            }
            let mut packed = delimited(rest)?;
            while !packed.is_empty() && self.budget.spend(1) {
                self.summary.tree_bytes += VALUE_BYTES;
                self.skip(field.number, expected, &mut packed)?;
            }
            return Ok(());
        }
        match &field.kind {
            Kind::Message(inner) if field.is_group => {
                self.message(inner, rest, Some(field.number), depth + 1)
            }
            Kind::Message(inner) => self.message(inner, &mut delimited(rest)?, None, depth + 1),
            Kind::String => str::from_utf8(delimited(rest)?)
                .map(drop)
                .map_err(|_| Mismatch::new("the string is not UTF-8")),
            _ => self.skip(field.number, wire, rest),
        }
    }

    fn skip(&mut self, number: u32, wire: WireType, rest: &mut &[u8]) -> Result<(), Mismatch> {
        let before = rest.len();
        skip_field(wire, number, rest, DecodeContext::default())?;
        if wire == WireType::StartGroup {
            // Decoding keeps each field of an unknown group.
            self.summary.tree_bytes += (before - rest.len()) * VALUE_BYTES;
        }
        Ok(())
    }
}
