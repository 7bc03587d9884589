//! Whether one Avro schema reads all data of another: the specification's resolution rules.
//! As in Java, logical types play no part in the result.

use super::logical::meaning;
use super::model::{Avro, Field, Type, TypeId};
use crate::compatibility::Comparison;
use crate::error::quoted;
use std::collections::BTreeMap;

/// Whether the schemas are compatible. The reasons go to `comparison`.
pub(super) fn can_read(reader: &Avro, writer: &Avro, comparison: &mut Comparison) -> bool {
    Resolution { reader, writer, comparison, results: BTreeMap::new() }
        .compare_cached(reader.root, writer.root)
}

/// One check of a reader's schema against a writer's.
struct Resolution<'a> {
    reader: &'a Avro,
    writer: &'a Avro,
    /// Collects the messages, and limits the work. Its `spend` and `descend` return false once the
    /// check must stop, which makes the schemas incompatible.
    comparison: &'a mut Comparison,
    /// The result for each pair of reader and writer types. A pair that is still being compared
    /// counts as compatible, which ends recursion.
    results: BTreeMap<(TypeId, TypeId), bool>,
}

/// Whether the kinds and names of two types that are not unions match, allowing for promotions and
/// aliases. Their contents are not compared.
fn corresponds(reader: &Type, writer: &Type) -> bool {
    match (reader, writer) {
        (Type::Long(_), Type::Int(_))
        | (Type::Float, Type::Int(_) | Type::Long(_))
        | (Type::Double, Type::Int(_) | Type::Long(_) | Type::Float)
        | (Type::Bytes(_), Type::String { .. })
        | (Type::String { .. }, Type::Bytes(_)) => true,
        _ if std::mem::discriminant(reader) != std::mem::discriminant(writer) => false,
        _ => reader.name().zip(writer.name()).is_none_or(|(reader, writer)| {
            reader.short() == writer.short() || reader.aliases.contains(&writer.full)
        }),
    }
}

/// If `reader` can read `writer` but sees other values than were written, returns the clause that
/// ends the warning about it.
fn alteration(reader: &Type, writer: &Type) -> Option<&'static str> {
    // `meaning` describes a type's logical type, such as a date or a decimal.
    match (reader, writer) {
        _ if meaning(reader) != meaning(writer) => Some("without any conversion"),
        (Type::Float, Type::Int(_) | Type::Long(_)) | (Type::Double, Type::Long(_)) => {
            Some("which rounds large numbers")
        }
        (Type::String { .. }, Type::Bytes(_)) => Some("which holds only UTF-8"),
        (Type::Enum { index, has_default: true, .. }, Type::Enum { symbols, .. }) => symbols
            .iter()
            .any(|symbol| !index.contains_key(symbol))
            .then_some("which turns the symbols that it lacks into its default"),
        _ => None,
    }
}

fn describe(kind: &Type) -> String {
    match kind.name() {
        Some(name) => format!("{} {}", kind.keyword(), name.full),
        None => kind.keyword().to_owned(),
    }
}

impl Resolution<'_> {
    fn compare_cached(&mut self, reader: TypeId, writer: TypeId) -> bool {
        if let Some(&result) = self.results.get(&(reader, writer)) {
            return result;
        }
        if !self.comparison.descend() {
            return false;
        }
        self.results.insert((reader, writer), true);
        let result = self.compare(reader, writer);
        self.results.insert((reader, writer), result);
        self.comparison.ascend();
        result
    }

    /// Compares two types, with `name` added to the path in messages.
    fn compare_at(&mut self, name: &str, reader: TypeId, writer: TypeId) -> bool {
        self.comparison.enter(name);
        let result = self.compare_cached(reader, writer);
        self.comparison.leave();
        result
    }

    fn compare(&mut self, reader_id: TypeId, writer_id: TypeId) -> bool {
        let reader = &self.reader.types[reader_id];
        let writer = &self.writer.types[writer_id];
        let reader_name = self.comparison.reader;
        let writer_name = self.comparison.writer;
        if corresponds(reader, writer)
            && let Some(effect) = alteration(reader, writer)
        {
            let [read_as, written] =
                [reader, writer].map(|kind| meaning(kind).unwrap_or_else(|| describe(kind)));
            self.comparison.record_alteration(format_args!(
                "{written} in {writer_name} is read as {read_as} in {reader_name}, {effect}"
            ));
        }
        match (reader, writer) {
            (_, Type::Union(branches)) => branches
                .iter()
                .fold(true, |all, &branch| self.compare_cached(reader_id, branch) & all),
            (Type::Union(branches), _) => self.any_branch(branches, writer_id),
            _ if !corresponds(reader, writer) => {
                let renamed = reader.keyword() == writer.keyword();
                self.comparison.record_incompatible(format_args!(
                    "{} in {reader_name} cannot read {} in {writer_name}{}",
                    describe(reader),
                    describe(writer),
                    if renamed { "; keep the name, or add an alias" } else { "" }
                ))
            }
            (Type::Array(reader), Type::Array(writer)) | (Type::Map(reader), Type::Map(writer)) => {
                self.compare_at("[]", *reader, *writer)
            }
            (Type::Fixed { name, size, .. }, Type::Fixed { size: written, .. }) => size == written
                || self.comparison.record_incompatible(format_args!(
                    "fixed {} has {size} bytes in {reader_name}, but {written} in {writer_name}",
                    name.full
                )),
            (Type::Enum { name, index, has_default: false, .. }, Type::Enum { symbols, .. }) => {
                self.comparison.spend(symbols.len());
                let missing = symbols.iter().filter(|symbol| !index.contains_key(*symbol));
                let missing: Vec<String> = missing.take(10).map(|symbol| quoted(symbol)).collect();
                missing.is_empty()
                    || self.comparison.record_incompatible(format_args!(
                        "enum {} in {reader_name} lacks {}, and has no default symbol",
                        name.full,
                        missing.join(", ")
                    ))
            }
            (_, Type::Enum { symbols, .. }) => self.comparison.spend(symbols.len()),
            (Type::Record { fields, .. }, Type::Record { fields: written, index, .. }) => {
                fields.iter().fold(true, |all, field| self.field(field, written, index) & all)
            }
            _ => true,
        }
    }

    /// Whether one of the branches of the reader's union can read the writer's type.
    fn any_branch(&mut self, branches: &[TypeId], writer_id: TypeId) -> bool {
        if !self.comparison.spend(branches.len() / 4) {
            return false;
        }
        let writer = &self.writer.types[writer_id];
        let mark = self.comparison.mark();
        let mut tried = false;
        // A reader prefers the writer's own type to a promotion.
        let same_type =
            branches.iter().find(|&&branch| self.reader.types[branch].label() == writer.label());
        for &branch in same_type.into_iter().chain(branches) {
            if corresponds(&self.reader.types[branch], writer) {
                tried = true;
                if self.compare_cached(branch, writer_id) {
                    self.comparison.discard_messages_since(mark);
                    return true;
                }
            }
        }
        let reader_name = self.comparison.reader;
        let writer_name = self.comparison.writer;
        !tried
            && self.comparison.record_incompatible(format_args!(
                "the union {} in {reader_name} has no branch for {} in {writer_name}",
                self.reader.labels(branches),
                describe(writer)
            ))
    }

    /// Whether the reader's `field` can be filled from the writer's fields, `written`, or from its
    /// default. `index` has the position of each written field by name.
    fn field(&mut self, field: &Field, written: &[Field], index: &BTreeMap<String, usize>) -> bool {
        if !self.comparison.spend(1 + field.aliases.len()) {
            return false;
        }
        let names = std::iter::once(&field.name).chain(&field.aliases);
        let mut matches = names.filter_map(|name| index.get(name));
        let reader_name = self.comparison.reader;
        let writer_name = self.comparison.writer;
        self.comparison.enter(&field.name);
        let result = match matches.next() {
            // The field is incompatible if more than one of its names matches. As in Java, that
            // includes an alias that repeats the field's name.
            Some(_) if matches.next().is_some() => self.comparison.record_incompatible(format_args!(
                "more than one of the field's name and aliases in {reader_name} is a field of {writer_name}; \
                 remove an alias"
            )),
            Some(&position) => self.compare_cached(field.kind, written[position].kind),
            None => {
                field.default.is_some()
                    || self.comparison.record_incompatible(format_args!(
                        "the field has no default in {reader_name}, and is missing from {writer_name}"
                    ))
            }
        };
        self.comparison.leave();
        result
    }
}
