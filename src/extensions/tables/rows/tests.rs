//! Conversions, checked against what a file then holds.

use super::*;
use crate::files::{FileWriter, Footer};
use crate::types::{Field, Schema, Type};
use bytes::Bytes;
use purlin_base::env::rng::Seeded;
use purlin_schema::{Format, Shape, Source};
use std::ops::Range;

fn fields(columns: &str) -> Vec<Field> {
    format!("struct<{columns}>").parse::<Type>().expect(columns).children().to_vec()
}

pub(crate) fn declared(columns: &str) -> WantedColumns {
    WantedColumns::new(&fields(columns), None).expect(columns)
}

fn shape(format: Format, text: &str) -> Shape {
    let source = Source { format, text: text.into(), references: Vec::new() };
    let schema = purlin_schema::Schema::parse(&source, &|_| None).expect(text);
    schema.shape(&[]).expect(text)
}

/// Copies of `sample` with a few bytes changed.
pub(crate) fn mutations(sample: &str) -> impl Iterator<Item = Vec<u8>> {
    let mut rng = Seeded::new(purlin_base::testing::seed::get(1));
    (0..3000).map(move |_| {
        let mut bytes = sample.as_bytes().to_vec();
        for _ in 0..=rng.below(3) {
            let [at, from] = [(); 2].map(|()| rng.below(bytes.len() as u64) as usize);
            match rng.below(3) {
                0 => bytes[at] = rng.below(140) as u8,
                1 => bytes.insert(at, bytes[from]),
                _ => _ = bytes.remove(at),
            }
        }
        bytes
    })
}

/// A file of a new table.
pub(crate) struct Sample {
    pub(crate) layout: Arc<Layout>,
    pub(crate) converter: Converter,
    pub(crate) writer: FileWriter,
}

impl Sample {
    pub(crate) fn new(wanted: &WantedColumns, key: &[String]) -> Self {
        let layout = Layout::new(&Schema::for_new_table(wanted)).expect("a layout");
        let key = Key::new(layout.schema(), key).expect("a key");
        let converter = Converter::new(&layout, wanted, &PartitionSpec::default(), Some(&key));
        Self {
            writer: FileWriter::new(&layout, crate::files::Codec::default()),
            converter: converter.expect("compatible"),
            layout,
        }
    }

    /// Returns the key's hash.
    pub(crate) fn push(&mut self, json: impl AsRef<[u8]>) -> Result<u128, String> {
        let row = self.converter.row(json.as_ref(), &Envelope::default())?;
        self.writer.push(row.as_run().cells, 1);
        Ok(row.key_hash())
    }

    pub(crate) fn finish(self) -> Bytes {
        self.writer.finish().expect("finished").0
    }
}

pub(crate) fn fetch(file: &Bytes, ranges: &[Range<u64>]) -> Vec<Bytes> {
    ranges.iter().map(|range| file.slice(range.start as usize..range.end as usize)).collect()
}

/// The JSON of each value in a column.
pub(crate) fn stored(file: &Bytes, column: &str) -> Vec<String> {
    let footer = Footer::parse(file).expect("a footer");
    let schema = footer.schema().expect("a schema");
    let column = schema.named(column).expect(column);
    let groups = (0..footer.row_groups()).flat_map(|group| {
        let chunks = fetch(file, &footer.column_ranges(group, column));
        let rows: Vec<_> = (0..footer.rows(group) as usize).collect();
        footer.json_values(group, column, &chunks, &rows).expect("readable")
    });
    groups.collect()
}

#[test]
fn a_value_is_stored_exactly_or_not_at_all() {
    // A type, values that all mean the first, and values that do not fit.
    for (kind, same, bad) in [
        ("boolean", r#"true "true" "TRUE" "t" "yes" "1""#, r#"1 "2" "maybe""#),
        ("boolean", r#"false "False" "0""#, "0"),
        ("int", r#"1000 1e3 1000.0 "1000" "\t1000""#, r#"9.5 2147483648 "x" true [1]"#),
        ("long", "-9223372036854775808", "9223372036854775808 1e400"),
        ("float", r#""0.1" 0.1"#, "16777217 1e39 1e-50"),
        ("double", r#""-Infinity""#, r#"9007199254740993 "inf" {}"#),
        ("decimal(4,2)", r#""-0.50" -0.5 -5e-1 "-.500""#, r#"100 0.001 "1,5" "-" "NaN""#),
        ("decimal(38,0)", &format!("\"{0}\" {0}", "9".repeat(38)), "1e38 1e39"),
        ("date", r#""1969-12-31" "1969-12-31Z""#, r#""2026-02-30" "2026-01-01T10:00:00" -1"#),
        ("time", r#""00:00:01" "00:00:01Z""#, r#"1000000 "120000" "10:00:00+01:00""#),
        (
            "timestamp",
            r#""1970-01-01T00:00:00" "1970-01-01T00:00:00Z""#,
            r#"0 "1970-01-01T00:00:00+01:00""#,
        ),
        (
            "timestamptz",
            r#""1969-12-31T23:59:59.999999Z" "1970-01-01T00:59:59.999999999+01:00""#,
            r#""1970-01-01T00:00:00" 0.5 1767225600000000"#,
        ),
        ("string", r#""😀/" "\ud83d\ude00\/""#, r#"1 {} "\ud83d""#),
        ("fixed[2]", r#""+/8=" "-_8""#, r#""AA==" "!!!!" 100"#),
        ("map<int, int>", r#"{"2":0,"1":5} {"1":3,"2":0,"01":5}"#, r#"{"x":1} {"1":1,"2":"x"} []"#),
        ("map<boolean, list<int>>", r#"{"true":[],"false":null}"#, r#"{"true":1}"#),
        ("list<list<int>>", "[[],null,[1,null],[2]]", "[[1],[2,0.5]] [1] {}"),
        ("struct<a: int, b: int>", r#"{"a":null,"b":2} {"b":"x","\u0062":2}"#, r#"{"a":1,"b":[]}"#),
    ] {
        let mut sample = Sample::new(&declared(&format!("first: int, c: {kind}")), &[]);
        let same: Vec<_> = same.split(' ').collect();
        for value in bad.split(' ').chain(same.iter().copied()) {
            let result = sample.push(format!(r#"{{"first":1,"c":{value}}}"#));
            assert_eq!(result.is_ok(), same.contains(&value), "{kind} {value}: {result:?}");
        }
        assert_eq!(stored(&sample.finish(), "c"), vec![same[0]; same.len()], "{kind}");
    }
}

#[test]
fn an_empty_cell_is_null_unless_its_column_has_an_empty_value() {
    let null = "boolean int long float double decimal(4,2) date time timestamp timestamptz uuid";
    let empty = ["string", "binary"].map(|kind| (kind, r#""""#));
    for (kind, expected) in null.split(' ').map(|kind| (kind, "null")).chain(empty) {
        let mut sample = Sample::new(&declared(&format!("c: {kind}, l: list<{kind}>")), &[]);
        sample.push(r#"{"c":"","l":[""]}"#).expect(kind);
        let file = sample.finish();
        assert_eq!(stored(&file, "c"), [expected], "{kind}");
        assert_eq!(stored(&file, "l"), [format!("[{expected}]")], "{kind}");
    }
    let mut keyed = Sample::new(&declared("id: long"), &["id".to_owned()]);
    assert!(keyed.push(r#"{"id":""}"#).expect_err("no key").contains("null or missing"));
}

#[test]
fn undeclared_members_keep_their_text() {
    let mut sample = Sample::new(&declared("l: list<struct<a: int>>"), &[]);
    let cause = sample.push(r#"{"lost":1,"l":[{},{"a":9.5}]}"#).expect_err("no int");
    assert_eq!(cause, "column \"l[1].a\": expected an int of 32 bits, found 9.5");
    sample.push(r#"{"l":[{"a":1,"b":[1.10]}],"_offset":7}"#).expect("a row");
    sample.push("{}").expect("a row");
    assert_eq!(
        stored(&sample.finish(), "_rest"),
        [r#""{\"_offset\":7,\"l[0].b\":[1.10]}""#, "null"]
    );
}

#[test]
fn cut_nanoseconds_warn_once_whichever_thread_meets_them() {
    let mut sample = Sample::new(&declared("a: timestamptz"), &[]);
    let usual = br#"{"a":"2026-01-01T00:00:00.000001000Z"}"#;
    let cut = br#"{"a":"2026-01-01T00:00:00.000000001Z"}"#;
    for (json, count) in [(usual, 0), (cut, 1), (cut, 0)] {
        for mut fork in [sample.converter.fork(), sample.converter.fork()] {
            fork.row(json, &Envelope::default()).expect("a row");
            sample.converter.join(fork);
        }
        assert_eq!(sample.converter.take_warnings().len(), count);
    }
}

#[test]
fn a_small_record_cannot_make_a_huge_row() {
    let name = "k".repeat(100_000);
    let mut sample = Sample::new(&declared("m: map<string, list<struct<a: int>>>, s: string"), &[]);
    let items = vec![r#"{"b":1}"#; 1000].join(",");
    let cause = sample.push(format!(r#"{{"m":{{"{name}":[{items}]}}}}"#)).expect_err("huge");
    assert!(cause.contains("the row takes more"), "{cause}");
    sample.push(format!(r#"{{"s":"{name}","m":{{"k":[{items}]}}}}"#)).expect("only large");
}

#[test]
fn the_parser_agrees_with_serde_json() {
    let json = r#"{"s":"a long string é\n\ud83d\ude00\\ and more", "l":[{"a":-0.5},null,{"a":1E+2}],"m":{"k":[true,false]},"e":{}}"#;
    let columns = "s: string, l: list<struct<a: decimal(9,2)>>, m: map<string, list<boolean>>";
    let mut sample = Sample::new(&declared(columns), &[]);
    let mut strings = Vec::new();
    for json in mutations(json) {
        let reference = serde_json::from_slice::<serde_json::Value>(&json);
        if reference.as_ref().is_err_and(|error| error.to_string().contains("out of range")) {
            continue;
        }
        assert_eq!(
            Tokens::default().parse(&json).is_ok(),
            reference.is_ok(),
            "{}",
            json.escape_ascii()
        );
        if sample.push(&json).is_ok() {
            strings.push(reference.expect("checked")["s"].to_string());
        }
    }
    assert!(sample.push("[".repeat(100_000)).expect_err("deep").contains("nested"));
    assert_eq!(stored(&sample.finish(), "s"), strings);
}

#[test]
fn a_json_schema_gives_only_the_types_that_it_guarantees() {
    for (schema, column) in [
        (r#"{"anyOf":[{"type":"integer"},{"type":"number"},{"type":"null"}]}"#, "value: double"),
        (r#"{"allOf":[{"type":"integer"},{"type":"number"}]}"#, "value: long"),
        (r#"{"oneOf":[{"type":"null"},{"type":"string","format":"date"}]}"#, "value: date"),
        (r#"{"anyOf":[{"const":""},{"type":"string","format":"date"}]}"#, "value: string"),
        (r#"{"if":{"minimum":1},"then":{"type":"integer"}}"#, "value: string"),
        (r#"{"type":"array","items":[{"type":"integer"}]}"#, "value: string"),
        (r#"{"type":"object","additionalProperties":{"enum":[1,2]}}"#, "value: map<string, long>"),
        (r##"{"properties":{"a":{"type":"array","items":{"$ref":"#"}}}}"##, "a: list<string>"),
    ] {
        let wanted = WantedColumns::new(&[], Some(&shape(Format::Json, schema))).expect(schema);
        assert_eq!(Schema::for_new_table(&wanted).fields[0].to_string(), column, "{schema}");
    }
}

#[test]
fn a_schema_that_no_record_would_fit_is_refused() {
    let shape = shape(Format::Protobuf, "syntax = 'proto3'; message M { bool a = 1; }");
    let refusal = |columns: &str, change: fn(&mut [Field])| {
        let wanted = WantedColumns::new(&fields(columns), Some(&shape)).expect(columns);
        let mut schema = Schema::for_new_table(&wanted);
        change(&mut schema.fields);
        let layout = Layout::new(&schema).expect("a layout");
        Converter::new(&layout, &wanted, &PartitionSpec::default(), None).err().map(|error| error.0)
    };
    assert_eq!(refusal("a: string", |fields| fields[0].required = true), None);
    assert!(refusal("a: long", |_| {}).is_some_and(|reason| reason.contains("\"a\"")));
    assert!(
        refusal("b: int", |fields| fields[1].required = true)
            .is_some_and(|reason| reason.contains("\"b\""))
    );
    assert!(
        refusal("b: int", |fields| fields[2].kind = Type::Int)
            .is_some_and(|reason| reason.contains("_topic"))
    );
}

#[test]
fn a_number_for_a_time_has_its_schemas_unit() {
    let shape = shape(Format::Avro, r#"{"type":"long","logicalType":"timestamp-millis"}"#);
    let mut sample = Sample::new(&WantedColumns::new(&[], Some(&shape)).expect("valid"), &[]);
    sample.push("400000000000000").expect("after the year 9999");
    sample.push(i64::MAX.to_string()).expect_err("too large as microseconds");
    assert_eq!(stored(&sample.finish(), "value"), [r#""400000000000000000 us""#]);
}

#[test]
fn a_number_is_no_time_if_its_schema_names_no_unit() {
    let shape = shape(Format::Protobuf, "syntax = 'proto3'; message M { int64 a = 1; }");
    for (column, text) in [
        ("a: time", "10:00:00"),
        ("a: timestamp", "2026-01-31T10:00:00"),
        ("a: timestamptz", "2026-01-31T10:00:00Z"),
    ] {
        let wanted = WantedColumns::new(&fields(column), Some(&shape)).expect(column);
        let mut sample = Sample::new(&wanted, &[]);
        for json in [r#"{"a":120000}"#, r#"{"a":"120000"}"#] {
            assert!(sample.push(json).expect_err(column).contains("names no unit"));
        }
        sample.push(format!(r#"{{"a":"{text}"}}"#)).expect(column);
    }
}

#[test]
fn a_number_with_a_unit_is_an_exact_time() {
    for (kind, text, expected) in [
        ("date", "-1 d", Some("1969-12-31")),
        ("date", "3000000 d", Some("3000000 d")),
        ("date", "1 s", None),
        ("time", "1001 ms", Some("00:00:01.001")),
        ("time", "86400 s", None),
        ("time", "-1 us", None),
        ("timestamp", "253402300799999999 us", Some("9999-12-31T23:59:59.999999")),
        ("timestamp", "2026-01-31 10:00:00", Some("2026-01-31T10:00:00")),
        ("timestamptz", "1767225600.25 s", Some("2026-01-01T00:00:00.25Z")),
        ("timestamptz", "-1 ns", Some("1969-12-31T23:59:59.999999Z")),
        ("timestamptz", "1e30 d", None),
        ("timestamptz", "1 h", None),
    ] {
        let mut sample = Sample::new(&declared(&format!("value: {kind}")), &[]);
        assert_eq!(sample.push(format!("{text:?}")).is_ok(), expected.is_some(), "{text}");
        let values = stored(&sample.finish(), "value");
        assert_eq!(values.first().map(|json| json.trim_matches('"')), expected);
    }
}

#[test]
fn a_proposal_fits_its_whole_sample() {
    let sample: [&[u8]; 3] = [
        br#"{"id":1,"price":10,"at":"2026-01-31T10:00:00Z","mixed":1,"a b":[],"_key":1,"no":"20260131"}"#,
        br#"{"ID":2,"price":9.5,"at":null,"mixed":"x","a b":[{"on":"2026-01-31"}],"never":null}"#,
        b"not JSON",
    ];
    assert_eq!(
        propose_columns(&sample, false).expect("columns"),
        r#"columns = { id = "long", price = "double", at = "timestamptz", "a b" = "list<struct<on: date>>", no = "string" }"#
    );
    assert_eq!(propose_columns(&sample[2..], false), None);
}

#[test]
fn text_gets_the_type_that_it_spells() {
    for (cells, from_csv, among_numbers) in [
        ("1|-20||0", "long", "string"),
        ("9.50|10|", "decimal(20,2)", "string"),
        ("9.50|-0.25", "decimal(20,2)", "decimal(20,2)"),
        ("12345678901234567890.5", "decimal(38,1)", "decimal(38,1)"),
        ("48.137154|11.5", "double", "string"),
        ("1e-7|2.5", "double", "string"),
        ("TRUE|false", "boolean", "string"),
        ("|2026-01-31", "date", "string"),
        ("007|12", "string", "string"),
        ("+4930123|1", "string", "string"),
        ("12e3|1", "string", "string"),
        ("89490200001234567890", "string", "string"),
        ("1|true", "string", "string"),
        ("1.2.3", "string", "string"),
        ("|", "string", "string"),
    ] {
        let rows: Vec<String> =
            cells.split('|').map(|cell| format!(r#"{{"a":"{cell}"}}"#)).collect();
        let sample: Vec<&[u8]> = rows.iter().map(String::as_bytes).collect();
        for (is_text, kind) in [(true, from_csv), (false, among_numbers)] {
            let expected = format!(r#"columns = {{ a = "{kind}" }}"#);
            assert_eq!(propose_columns(&sample, is_text), Some(expected), "{cells}");
            let mut table = Sample::new(&declared(&format!("a: {kind}")), &[]);
            assert!(rows.iter().all(|row| table.push(row).is_ok()), "{cells}");
        }
    }
}
