//! Defines how jq programs treat numbers that records hold as text.
//!
//! - A field that its schema declares numeric is an exact number, although JSON shows it as a
//!   string.
//! - Other text becomes a number when it is compared with a number by order (as with `<`), or used
//!   in arithmetic with a number. If the text is not a number, the record fails.
//!
//! A field of the first kind is a *declared* number. It is held in the byte string type of jaq, the
//! jq implementation. Parsing JSON never yields a byte string, so the type marks the value as a
//! declared number. A byte string still compares equal to a text string with the same characters.
//! Programs are rewritten, so that their operators are those of the module `rules`.

mod fields;
mod functions;
mod number;
mod rewrite;
mod rules;
#[cfg(test)]
mod tests;

pub(super) use fields::FieldNames;
pub(super) use functions::functions;
pub(super) use number::{is_numeric_text, text_order_may_differ};
pub(super) use rewrite::{children, definitions};
pub(super) use rules::NumberRules;
pub use rules::{Subject, TextOptions};

use super::json;
use bytes::Bytes;
use jaq_json::read::parse_single;
use jaq_json::{Map, Val};

/// Parses JSON that was decoded with a schema, in which declared numbers begin at the byte
/// `offsets`. Returns `None` if there are no offsets.
pub fn parse_declared(json: &Bytes, offsets: &[u32]) -> Option<Val> {
    if offsets.is_empty() { None } else { parse_part(json, json, offsets) }
}

/// Parses `part`, which is one JSON value within the text `all`. The `offsets` refer to `all`.
fn parse_part(all: &Bytes, part: &[u8], offsets: &[u32]) -> Option<Val> {
    let offset = |slice: &[u8]| slice.as_ptr().addr() - all.as_ptr().addr();
    let offsets = &offsets[offsets.partition_point(|at| (*at as usize) < offset(part))..];
    match part {
        _ if offsets.first().is_none_or(|at| *at as usize >= offset(part) + part.len()) => {
            parse_single(part).ok()
        }
        [b'"', digits @ .., b'"'] => Some(Val::byte_str(all.slice_ref(digits))),
        [b'[', ..] => {
            let mut items = Vec::new();
            json::elements(part, |item| {
                parse_part(all, item, offsets).map(|item| items.push(item))
            })?;
            Some(Val::Arr(items.into()))
        }
        _ => {
            let mut members = Vec::new();
            json::object(part, 0, 0, |name, value| members.push((name, value)))?;
            let member = |(name, value): (&[u8], _)| {
                let quoted = &all[offset(name) - 1..=offset(name) + name.len()];
                Some((parse_single(quoted).ok()?, parse_part(all, value, offsets)?))
            };
            members.into_iter().map(member).collect::<Option<Map>>().map(Val::obj)
        }
    }
}
