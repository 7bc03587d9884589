//! A position in several partitions of a topic, which is written `0:17,1:5`.

use std::collections::BTreeMap;

/// An offset for each partition.
pub type Cursor = BTreeMap<i32, i64>;

/// Reads a cursor. Returns `None` if it is malformed, or names a partition twice.
pub fn parse(text: &str) -> Option<Cursor> {
    let mut cursor = Cursor::new();
    for entry in text.split(',') {
        let (partition, offset) = entry.split_once(':')?;
        let offset = offset.parse().ok().filter(|offset| *offset >= 0)?;
        if cursor.insert(partition.parse().ok()?, offset).is_some() {
            return None;
        }
    }
    Some(cursor)
}

/// Writes a cursor as [`parse`] reads it.
pub fn format(cursor: &Cursor) -> String {
    let entries = cursor.iter().map(|(partition, offset)| format!("{partition}:{offset}"));
    entries.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_has_one_offset_for_each_partition() {
        assert_eq!(parse("1:5,0:17").map(|cursor| format(&cursor)).as_deref(), Some("0:17,1:5"));
        for malformed in ["", "0", "0:", "0:-1", "0:1,", "x:1", "0:1,0:2"] {
            assert_eq!(parse(malformed), None, "{malformed}");
        }
    }
}
