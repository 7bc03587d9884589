//! Stops a pipeline whose jq transform names a column that its PostgreSQL source table no longer
//! has.
//!
//! jq reads a missing member as null, and no sink can tell that from a real null. A filter may
//! still name a renamed column if it names the new column too. It needs both names, because events
//! from before and after the rename can arrive interleaved from different partitions.

use crate::columns::Alteration;
use crate::error::Error;
use crate::events::table_of;
use crate::record::Record;
use std::collections::BTreeSet;

/// The column names that a transform's jq filters refer to.
#[derive(Debug, Clone, Default)]
pub(super) struct NamedColumns {
    /// The member names that occur in the filters.
    pub(super) named: BTreeSet<String>,
    /// The columns that the filters may name although they are gone, from the setting
    /// `absent_columns`.
    pub(super) may_be_absent: Vec<String>,
}

impl NamedColumns {
    /// Fails if a record's header reports that a column which the filters name is gone.
    pub(super) fn check<'a>(&self, records: impl Iterator<Item = &'a Record>) -> Result<(), Error> {
        let mut last = None;
        for record in records {
            let Some(json) = Alteration::reported_by(record) else { continue };
            // A header that was just checked is skipped. All rows of a table's initial snapshot
            // have the same header.
            if last.replace(json) == Some(json) {
                continue;
            }
            let Ok(Alteration { gone, .. }) = serde_json::from_slice(json) else { continue };
            let is_still_read = |(old, new): &(String, Option<String>)| {
                self.named.contains(old)
                    && !self.may_be_absent.contains(old)
                    && new.as_ref().is_none_or(|new| !self.named.contains(new))
            };
            if let Some((old, new)) = gone.into_iter().find(is_still_read) {
                return Err(missing_column_error(record, &old, new.as_deref()));
            }
        }
        Ok(())
    }
}

fn missing_column_error(record: &Record, old: &str, new: Option<&str>) -> Error {
    let table = String::from_utf8_lossy(table_of(record).unwrap_or_default());
    let (change, remedy) = match new {
        Some(new) => (
            format!("was renamed to {new}"),
            format!("read both names, as in `if has({new:?}) then .{new:?} else .{old:?} end`"),
        ),
        None => ("is gone".to_owned(), "remove it from the filter".to_owned()),
    };
    Error::Fatal(format!(
        "the transform names column {old} of table {table}, which {change}, so it would read null; \
         {remedy}; if null is right, or the name means something else, set absent_columns = \
         [{old:?}] in [transform]"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::columns::GONE_HEADER;
    use crate::origin::Origin;
    use purlin_records::jq::program::member_names;

    fn passes(code: &str, may_be_absent: &[&str]) -> bool {
        let gone = [("price", Some("cost")), ("name", None), ("t", None)];
        let gone = gone.map(|(old, new)| (old.to_owned(), new.map(str::to_owned)));
        let mut record = Record::new(None, None, Origin::Table { table: "t".into(), lsn: 1 });
        record.headers.push(Alteration::gone_header(GONE_HEADER, gone.into()));
        let may_be_absent = may_be_absent.iter().map(|name| (*name).to_owned()).collect();
        NamedColumns { named: member_names(code), may_be_absent }
            .check([&record].into_iter())
            .is_ok()
    }

    #[test]
    fn a_filter_that_reads_a_former_name_stops() {
        for code in [
            ".after.price",
            ".after | {id, price}",
            r#".after["price"]"#,
            ".after as {$price} | $price",
            "del(.after.name)",
            r#""\(.after.name)""#,
            r#".after | with_entries(select(.key != "name"))"#,
            "module {}; .after.price",
        ] {
            assert!(!passes(code, &[]), "{code}");
            assert!(passes(code, &["price", "name"]), "{code}");
        }
    }

    #[test]
    fn other_uses_of_the_name_pass() {
        for code in [
            r#"if .op == "d" or .op == "t" then . else .after end"#,
            r#"select(.source.table == "t") | .source.name # .price"#,
            ".after | {name: .item, price: .cost}",
            r#".after | if has("cost") then ."cost" else ."price" end"#,
        ] {
            assert!(passes(code, &[]), "{code}");
        }
    }
}
