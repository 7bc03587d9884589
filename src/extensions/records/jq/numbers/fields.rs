//! Finds the field of a record that a string in a running jq program came from, so that errors and
//! warnings can name it. The values of jaq, the jq implementation, do not know their path, so the
//! record is searched for an equal string.

use jaq_json::Val;
use std::collections::BTreeSet;

/// The field names that a program uses. If several fields of a record hold the same string, these
/// names decide which field is reported.
#[derive(Default)]
pub(in crate::jq) struct FieldNames {
    /// The final name of each path (`b` in `.a.b`) that is an operand of an ordering or of
    /// arithmetic.
    operands: BTreeSet<String>,
    /// The final name of each of the program's paths, wherever the path is used.
    all: BTreeSet<String>,
    /// The program's constant strings.
    strings: BTreeSet<Vec<u8>>,
}

impl FieldNames {
    pub(super) fn add(&mut self, name: &str, is_operand: bool) {
        if is_operand { &mut self.operands } else { &mut self.all }.insert(name.to_owned());
    }

    pub(super) fn add_string(&mut self, text: &str) {
        self.strings.insert(text.into());
    }

    pub(super) fn has_string(&self, text: &[u8]) -> bool {
        self.strings.contains(text)
    }

    /// The path of the likeliest field of `record` that holds `text`.
    pub(super) fn path_of(&self, text: &Val, record: &Val) -> Option<String> {
        let (_, path) = self.likeliest(text, record)?;
        Some(if path.starts_with('.') { path } else { format!(".{path}") })
    }

    /// Whether `text` comes from a field of `record`. An empty string constant in the program often
    /// equals a field by chance. If `text` may be such a constant, only a field that is an operand
    /// counts.
    pub(super) fn is_field(&self, text: &Val, record: &Val) -> bool {
        let is_empty_literal =
            matches!(text, Val::TStr(text) if text.is_empty() && self.has_string(text));
        self.likeliest(text, record)
            .is_some_and(|((is_operand, _), _)| is_operand || !is_empty_literal)
    }

    /// Finds the likeliest field that holds `text`. Returns whether it is an operand, whether the
    /// program names it, and its path.
    fn likeliest(&self, text: &Val, record: &Val) -> Option<((bool, bool), String)> {
        let mut best = None;
        visit(record, &mut Vec::new(), &mut |path, value| {
            if value == text {
                let name = path.iter().rev().find_map(name_of).unwrap_or_default();
                let rank = (self.operands.contains(name), self.all.contains(name));
                if best.as_ref().is_none_or(|(best, _)| rank > *best) {
                    best = Some((rank, path.iter().map(step).collect::<String>()));
                }
            }
        });
        best
    }
}

/// Calls `each` with the path and value of everything in `value` that is not an array or object.
fn visit(value: &Val, path: &mut Vec<Val>, each: &mut dyn FnMut(&[Val], &Val)) {
    let children: Vec<(Val, &Val)> = match value {
        Val::Arr(items) => {
            items.iter().enumerate().map(|(at, element)| (Val::from(at), element)).collect()
        }
        Val::Obj(members) => members.iter().map(|(name, member)| (name.clone(), member)).collect(),
        _ => return each(path, value),
    };
    for (key, child) in children {
        path.push(key);
        visit(child, path, each);
        path.pop();
    }
}

fn name_of(key: &Val) -> Option<&str> {
    if let Val::TStr(name) = key { str::from_utf8(name).ok() } else { None }
}

/// Formats one key of a path, as `.name` or `[key]`.
fn step(key: &Val) -> String {
    let is_word =
        |name: &&str| name.chars().all(|character| character.is_alphanumeric() || character == '_');
    name_of(key).filter(is_word).map_or_else(|| format!("[{key}]"), |name| format!(".{name}"))
}
