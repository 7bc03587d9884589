//! Finds the names by which a jq program may look up the columns of a row, which are the members of
//! its JSON object.
//!
//! Any constant string may be such a name, as in `has("a")`. Strings that cannot be a column's name
//! are left out: the keys that the program writes, the strings that it compares with values, and
//! the members of `.source`, which holds a change event's metadata.

use super::numbers::children;
use jaq_core::load::lex::StrPart;
use jaq_core::load::parse::{BinaryOp, Term};
use jaq_core::path::{Part, Path};
use std::collections::BTreeSet;

/// Adds to `names` every string in `term` that may name a column.
pub(super) fn collect(term: &mut Term<&str>, names: &mut BTreeSet<String>) {
    if let Some(name) = constant(term) {
        names.insert(name);
        return;
    }
    if matches!(steps(term).as_deref(), Some([first, _]) if first == "source") {
        return;
    }
    match term {
        Term::BinOp(left, BinaryOp::Cmp(_), right)
            if is_value(left) && constant(right).is_some() =>
        {
            collect(left, names);
        }
        Term::Obj(members) => {
            for (key, value) in members {
                if value.is_none() || constant(key).is_none() {
                    collect(key, names);
                }
                value.iter_mut().for_each(|value| collect(value, names));
            }
        }
        _ => children(term).into_iter().for_each(|child| collect(child, names)),
    }
}

/// Whether `term` reads a member's value. `.key` does not count, because it may hold a member's
/// name, as in `with_entries`.
fn is_value(term: &Term<&str>) -> bool {
    steps(term).is_some_and(|path| path.last().is_some_and(|last| last != "key"))
}

/// The names in a path such as `.a.b`.
fn steps(term: &Term<&str>) -> Option<Vec<String>> {
    let Term::Path(start, Path(parts)) = term else { return None };
    let names = parts.iter().map(|(part, _)| match part {
        Part::Index(index) if matches!(**start, Term::Id) => constant(index),
        _ => None,
    });
    names.collect()
}

/// The text of `term`, if it is a string literal without interpolation.
fn constant(term: &Term<&str>) -> Option<String> {
    let Term::Str(None, parts) = term else { return None };
    let mut text = String::new();
    for part in parts {
        match part {
            StrPart::Str(piece) => text.push_str(piece),
            StrPart::Char(escaped) => text.push(*escaped),
            StrPart::Term(_) => return None,
        }
    }
    Some(text)
}
