//! Metrics, merges, keys and deletes. tests/interop/tables has other engines read the files.

use super::*;
use crate::rows::tests::{Sample, declared, fetch, stored};
use crate::types::Scalar;
use bytes::Bytes;

#[test]
fn bounds_cover_all_row_groups_and_leave_out_nan() {
    let columns =
        "d: double, n: float, m: decimal(30,0), s: string, o: struct<i: int>, l: list<int>";
    let mut sample = Sample::new(&declared(columns), &[]);
    let long = format!(r#"{{"d":0.0,"m":128,"s":"{}"}}"#, "😀".repeat(40));
    for group in [
        &[r#"{"d":"NaN","n":"NaN","o":{}}"#][..],
        &["{}"],
        &[r#"{"d":"NaN","m":-129,"l":[1]}"#, &long, r#"{"d":-0.0,"o":{"i":-3}}"#],
    ] {
        for json in group {
            sample.push(json).expect(json);
        }
        sample.writer.end_row_group().expect("written");
    }
    let (file, metrics) = sample.writer.finish().expect("finished");
    assert_eq!(
        (metrics.rows, metrics.bytes, metrics.split_offsets.len()),
        (5, file.len() as u64, 3)
    );
    let strings = ["😀".repeat(16), "😀".repeat(15) + "😁"];
    let expected = [
        (1, Some(2), Some([-0.0, 0.0].map(Scalar::Double))),
        (4, Some(1), None),
        (3, None, Some([-129, 128].map(Scalar::Decimal))),
        (4, None, Some(strings.map(Scalar::String))),
        (4, None, Some([-3, -3].map(Scalar::Int))),
        // `_rest`, since a list has no metrics.
        (5, None, None),
    ];
    for (column, (nulls, nans, bounds)) in metrics.columns[..6].iter().zip(expected) {
        assert_eq!((column.values, column.nulls, column.nans), (5, nulls, nans));
        let bounds = bounds.map(|[lower, upper]| (lower.to_bytes(), upper.to_bytes())).unzip();
        assert_eq!((column.lower.clone(), column.upper.clone()), bounds);
    }
}

#[test]
fn a_merge_leaves_out_deleted_rows_and_keeps_the_order() {
    let wanted = declared("l: list<map<string, boolean>>");
    let long = format!("[{}]", vec!["{}"; 5000].join(","));
    let values =
        ["null", r#"[{"a":true,"":false},null]"#, "[]", &long, r#"[{"b":null}]"#, "[null]"];
    let mut input = Sample::new(&wanted, &[]);
    let mut file = Vec::new();
    for group in values.chunks(2) {
        for value in group {
            input.push(format!(r#"{{"l":{value}}}"#)).expect("a row");
        }
        input.writer.end_row_group().expect("written");
        file.extend(input.writer.drain());
        assert_eq!(input.writer.written_bytes(), file.len() as u64);
    }
    file.extend(input.finish());
    let footer = Footer::parse(&file).expect("a footer");
    let file = Bytes::from(file);
    let mut merged = Sample::new(&wanted, &[]);
    let mut expected = Vec::new();
    for deleted in [&[][..], &[0, 3, 3, 5, 99], &[0, 1, 2, 3, 4, 5], &[1, 4]] {
        for group in 0..3 {
            let bytes = &fetch(&file, &[footer.range(group)])[0];
            merged.writer.copy(&footer, group, bytes, deleted).expect("copied");
        }
        expected
            .extend((0..6).filter(|row| !deleted.contains(row)).map(|row| values[row as usize]));
    }
    let merged = merged.finish();
    assert_eq!(Footer::parse(&merged).expect("a footer").row_groups(), 1);
    assert_eq!(stored(&merged, "l"), expected);
    let bytes = &fetch(&file, &[footer.range(0)])[0];
    let mut other = Sample::new(&declared("l: list<map<string, int>>"), &[]);
    assert!(other.writer.copy(&footer, 0, bytes, &[]).is_err());
    assert!(Sample::new(&wanted, &[]).writer.copy(&footer, 0, &bytes.slice(..9), &[]).is_err());
}

#[test]
fn a_row_group_that_is_too_large_is_not_copied() {
    let wanted = declared("f: fixed[1000000]");
    for (rows, fits) in [(100, true), (200, false)] {
        // The estimate counts nulls as values.
        let mut input = Sample::new(&wanted, &[]);
        for _ in 0..rows {
            input.push("{}").expect("a row");
        }
        let file = input.finish();
        let footer = Footer::parse(&file).expect("a footer");
        let bytes = &fetch(&file, &[footer.range(0)])[0];
        assert_eq!(Sample::new(&wanted, &[]).writer.copy(&footer, 0, bytes, &[]).is_ok(), fits);
    }
}

#[test]
fn a_key_keeps_its_hash_when_columns_widen_or_are_renamed() {
    let names = ["i", "d", "s", "t"].map(str::to_owned);
    let mut old = Sample::new(&declared("i: int, d: decimal(5,2), s: string, t: string"), &names);
    let mut new = Sample::new(&declared("i: long, d: decimal(30,2), s: string, t: string"), &names);
    let rows = [r#"{"i":-1,"d":-1.5,"s":"a","t":""}"#, r#"{"i":-1,"d":-1.5,"s":"","t":"a"}"#];
    let hashes = rows.map(|json| old.push(json).expect(json));
    assert_ne!(hashes[0], hashes[1]);
    assert!(new.push(r#"{"i":1}"#).expect_err("no key").contains("\"d\""));
    assert_eq!(rows.map(|json| new.converter.key_hash(json.as_bytes())), hashes.map(Ok));
    let mut schema = new.layout.schema().clone();
    schema.fields[0].name = "id".to_owned();
    let key = Key::new(&schema, &["id", "d", "s", "t"].map(str::to_owned)).expect("a key");
    let file = old.finish();
    let footer = Footer::parse(&file).expect("a footer");
    assert_eq!(
        footer.key_hashes(0, &key, &fetch(&file, &footer.key_ranges(0, &key)), &[]),
        Ok(hashes.into())
    );
}

#[test]
fn position_deletes_are_sorted_and_have_whole_paths_as_bounds() {
    let [a, b] = ["a", "b"].map(|name| format!("s3://lake/{}/{name}", "x".repeat(100)));
    let (file, metrics) =
        write_position_deletes(&[(&b, &[7, 1]), (&a, &[3]), (&b, &[1])], Codec::default())
            .expect("written");
    assert_eq!(stored(&file, "pos"), ["3", "1", "7"]);
    assert_eq!(metrics.columns[0].lower.as_deref(), Some(a.as_bytes()));
    assert_eq!(metrics.columns[0].upper.as_deref(), Some(b.as_bytes()));
    assert_eq!(read_position_deletes(&file), Ok([(a, vec![3]), (b, vec![1, 7])].into()));
    assert!(read_position_deletes(&file.slice(..file.len() - 1)).is_err());
}

#[test]
fn an_open_file_of_500_columns_takes_only_its_rows() {
    let columns: Vec<_> = (0..500).map(|index| format!("c{index}: long")).collect();
    let mut sample = Sample::new(&declared(&columns.join(",")), &[]);
    sample.push(r#"{"c499":1}"#).expect("a row");
    assert!((2000..2200).contains(&sample.writer.memory_bytes()));
    assert_eq!(sample.writer.finish().expect("finished").1.columns.len(), 100 + 6);
}
