//! Makes a pipeline's sink refuse a deletion that could remove a newer row. That can happen if one
//! key has two texts (*spellings*), whose records are in different partitions and so have no order.
//! The module does no I/O.
//!
//! The `numeric` keys 1.0 and 1.00 are equal, but their texts hash to different partitions. A
//! column with a fixed scale stores both alike, so a stored row does not show which spelling wrote
//! it. The sink therefore notes the scales of the keys that it writes. No key can have two
//! spellings as long as all keys have the same scale, or no key has a trailing zero after its
//! point.
//!
//! A number's *scale* is the count of its digits after the point. The scales are noted in *marks*,
//! the named pairs of numbers that a sink stores for each table in `Truncations`.

use super::{Key, Truncations};
use crate::record::Record;

/// Larger scales count as this one, so that each has a bit in a mark.
const SCALE_MAX: usize = 62;

/// The numbers in one record's key whose spelling the sink's columns do not keep.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scales(Vec<Number>);

/// The spelling of the number in one key column.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Number {
    column: String,
    /// The prefix of the keys of the column's marks. Each partition has one mark, which holds two
    /// bit sets: the scales of numbers with trailing zeros, and the scales of numbers without.
    marks: String,
    /// The digits after the point.
    scale: usize,
    /// The digits after the point, without trailing zeros.
    min_scale: usize,
}

impl Scales {
    /// Reads the spelling of the numbers in the record's key. `columns` has the name and the scale
    /// of each key column that stores all numbers at one fixed scale.
    pub fn of<'a>(record: &Record, columns: impl Iterator<Item = (&'a str, i32)>) -> Self {
        let mut columns = columns.peekable();
        let may_be_overtaken = record.has_other_partitions && columns.peek().is_some();
        let Some(key) = record.topic_key().filter(|_| may_be_overtaken) else {
            return Self::default();
        };
        let key = Key::parse(key);
        let numbers = columns.filter_map(|(name, stored_scale)| {
            // A source sends a type with several spellings as a string.
            let text = match &key {
                Key::Columns(members) => members.string(name)?,
                Key::Single(text) => text.clone(),
                Key::Binary => return None,
            };
            let (whole, fraction) = text.split_once('.').unwrap_or((&*text, ""));
            let mut digits = whole.trim_start_matches('-').bytes().chain(fraction.bytes());
            // The marks' keys include the scale of the sink's column. If the user changes the scale
            // in both the source and the sink, the sink thus starts with new marks.
            let column = crc32c::crc32c(name.as_bytes());
            digits.all(|byte| byte.is_ascii_digit()).then(|| Number {
                column: name.to_owned(),
                marks: format!("{}/{column}.{stored_scale}", prefix(record)),
                scale: fraction.len().min(SCALE_MAX),
                min_scale: fraction.trim_end_matches('0').len().min(SCALE_MAX),
            })
        });
        Self(numbers.collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether any of the numbers ends with a zero after its point. Of two spellings of the same
    /// number, at least one does.
    pub(crate) fn is_padded(&self) -> bool {
        self.0.iter().any(|number| number.min_scale < number.scale)
    }

    /// Notes in `marks` the scales of the key of `row`, which is being written.
    pub fn note_row(&self, marks: &mut Truncations, row: &Record) {
        let Some((_, partition)) = row.origin.partition() else { return };
        for number in &self.0 {
            let (padded, unpadded) =
                marks.0.entry(format!("{}/{partition}", number.marks)).or_default();
            if number.min_scale < number.scale {
                *padded |= 1 << number.scale;
            } else {
                *unpadded |= 1 << number.scale;
            }
        }
    }

    /// Fails if the row that the record deletes may have been written under another spelling.
    pub fn admit_deletion(&self, marks: &Truncations) -> Result<(), String> {
        let is_ambiguous = |number: &&Number| {
            marks.partition_marks(&number.marks).any(|(_, (padded, unpadded))| {
                let longer = padded & (u64::MAX << (number.min_scale + 1));
                let shortest = unpadded.cast_unsigned() & (1 << number.min_scale);
                (longer | shortest) & !(1 << number.scale) != 0
            })
        };
        let Some(Number { column, .. }) = self.0.iter().find(is_ambiguous) else { return Ok(()) };
        Err(format!(
            "the topic spells key column {column} with several scales, as in 1.0 and 1.00, and the \
             table stores those alike, so this deletion could remove a newer row from another \
             partition; load a new table whose column is `numeric` without a scale, or `string` in \
             Iceberg; if the source never changes only the spelling of a key, set respelled_keys = \
             \"continue\" in [sink]"
        ))
    }

    /// Clears the marks of a topic whose table is truncated, because the rows that they describe
    /// are gone.
    pub fn note_truncation(marks: &mut Truncations, truncation: &Record) {
        let prefix = format!("{}/", prefix(truncation));
        // The marks are zeroed instead of removed, because the PostgreSQL sink stores changed marks
        // but deletes none.
        for (_, mark) in marks.0.iter_mut().filter(|(key, _)| key.starts_with(&prefix)) {
            *mark = (0, 0);
        }
    }
}

/// Returns the start of the keys of all scale marks of the record's topic.
fn prefix(record: &Record) -> String {
    format!("{}/scales", record.origin.name())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::origin::Origin;

    fn record(partition: i32, id: &str) -> Record {
        let origin = Origin::Topic { topic: "t".into(), partition, offset: 0 };
        let key = format!(r#"{{"id":"{id}"}}"#);
        Record { has_other_partitions: true, ..Record::new(Some(key.into()), None, origin) }
    }

    fn scales(record: &Record) -> Scales {
        Scales::of(record, [("id", 2)].into_iter())
    }

    fn marks_after(rows: &[&str]) -> Truncations {
        let mut marks = Truncations::default();
        for (partition, id) in (0..).zip(rows) {
            let row = record(partition, id);
            scales(&row).note_row(&mut marks, &row);
        }
        marks
    }

    #[test]
    fn a_deletion_is_refused_only_if_another_spelling_may_have_been_written() {
        for (rows, deleted, is_admitted) in [
            (&["1.0", "1.00"][..], "1.0", false),
            (&["1.0", "1.00"], "1.00", false),
            (&["1"], "1.0", false),
            (&["-2.50"], "-2.5", false),
            (&["1", "20", "2.5", "3.75"], "2.5", true),
            (&["1.00", "2.50", "3.75"], "2.50", true),
            (&["1.00", "2.50", "3.75"], "1.00", true),
            (&["1", "2.50"], "3.75", true),
            (&["1.0", "NaN"], "NaN", true),
        ] {
            let result = scales(&record(0, deleted)).admit_deletion(&marks_after(rows));
            assert_eq!(result.is_ok(), is_admitted, "{deleted} after {rows:?}");
        }
    }

    #[test]
    fn one_partition_a_new_scale_and_a_truncation_leave_no_doubt() {
        let mut marks = marks_after(&["1.0", "1.00"]);
        let deletion = record(0, "1.0");
        let alone = Record { has_other_partitions: false, ..deletion.clone() };
        assert_eq!(scales(&alone).admit_deletion(&marks), Ok(()));
        assert_eq!(Scales::of(&deletion, [("id", 3)].into_iter()).admit_deletion(&marks), Ok(()));
        Scales::note_truncation(&mut marks, &deletion);
        assert_eq!(scales(&deletion).admit_deletion(&marks), Ok(()));
    }
}
