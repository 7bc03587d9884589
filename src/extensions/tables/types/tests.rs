//! Names, evolution, partitions and bounds. The numbers for buckets are the specification's.

use super::*;
use crate::rows::tests::{declared, mutations};
use serde_json::json;

fn table(columns: &str) -> Schema {
    Schema::for_new_table(&declared(columns))
}

#[test]
fn names_are_read_as_people_type_them() {
    for (typed, printed) in [
        (" LONG\r\n", "long"),
        ("Decimal (20,\u{a0}2)", "decimal(20,2)"),
        ("decimal(5)", "decimal(5,0)"),
        ("fixed(16)", "fixed[16]"),
        ("map<int,list<uuid>>", "map<int, list<uuid>>"),
        ("struct<`a b` int, Größe:date>", "struct<\"a b\": int, Größe: date>"),
    ] {
        assert_eq!(typed.parse::<Type>().expect(typed).to_string(), printed);
    }
    for (typed, advice) in [
        ("bigint", "use long"),
        ("decimal", "as in decimal(20,2)"),
        ("decimal(39,0)", "from 1 to 38"),
        ("decimal(2,3)", "a scale from 0"),
        ("list<int", "expected `>`"),
        ("struct<>", "the name of a field"),
        ("map<list<int>, int>", "the key of a map"),
        ("timestamp with time zone", "follows the type"),
        (&"list<".repeat(9999), "nested"),
    ] {
        assert!(typed.parse::<Type>().expect_err(typed).contains(advice), "{typed}");
    }
}

#[test]
fn an_accepted_name_prints_as_the_same_type() {
    for text in mutations(r#"struct<a: map<int, list<fixed[3]>>, `é"`: decimal(19,2), "\n": time>"#)
    {
        if let Ok(kind) = String::from_utf8_lossy(&text).parse::<Type>() {
            assert_eq!(kind.to_string().parse(), Ok(kind));
        }
    }
}

#[test]
fn evolution_keeps_what_another_engine_wrote() {
    let mut json = json!({"type": "struct", "schema-id": 3, "identifier-field-ids": [1], "fields": [
        {"id": 1, "name": "id", "required": true, "type": "int", "doc": "the key"},
        {"id": 2, "name": "_rest", "required": false, "type": "string"},
        {"id": 3, "name": "m", "required": false, "type":
            {"type": "map", "key-id": 4, "key": "uuid", "value-id": 5, "value": "fixed[2]", "value-required": true}},
    ]});
    let schema = Schema::from_json(&json).expect("valid");
    let next =
        schema.evolved(&declared("id: long, m: map<string, binary>"), 9).expect("compatible");
    json["fields"][0]["type"] = "long".into();
    assert_eq!(next.expect("widened").to_json(), json);
    json["fields"][0]["type"] = "timestamp_ns".into();
    assert!(Schema::from_json(&json).expect_err("version 3").contains("column \"id\""));
}

#[test]
fn the_table_is_the_union_of_its_versions() {
    let old = "a: float, gone: int, l: list<struct<d: decimal(5,2)>>";
    let new = "a: double, l: list<struct<d: decimal(25,2), e: date>>, z: string";
    let next = table(old).evolved(&declared(new), 50).expect("compatible").expect("changed");
    assert_eq!(next.fields[2].to_string(), "l: list<struct<d: decimal(25,2), e: date>>");
    assert_eq!([2, 51, 52].map(|id| &*next.field(id).expect("a field").name), ["gone", "z", "e"]);
    assert_eq!(
        [old, new].map(|columns| next.evolved(&declared(columns), 52)),
        [Ok(None), Ok(None)]
    );
}

#[test]
fn any_other_change_names_the_column() {
    let schema = table("n: long, s: struct<d: decimal(5,2)>, m: map<int, int>");
    for (columns, named) in [
        ("n: double", "n"),
        ("N: long", "N"),
        ("s: struct<d: decimal(9,3)>", "s.d"),
        ("s: struct<d: decimal(5,1)>", "s.d"),
        ("s: struct<D: int>", "s.D"),
        ("`s.d`: int", "s.d"),
        ("s: string", "s"),
        ("m: map<long, int>", "m"),
    ] {
        let error = schema.evolved(&declared(columns), 0).expect_err(columns);
        assert!(error.0.contains(&format!("{named:?}")), "{error}");
    }
    assert!(WantedColumns::new(&[Field::new("_Offset", Type::Long)], None).is_err());
    assert!(WantedColumns::new(&[Field::new("_id", Type::Long)], None).is_ok());
}

#[test]
fn a_renamed_field_keeps_a_name_until_another_field_takes_it() {
    let old = table("a: int, s: struct<b: int>, c: int, d: int");
    let edited = |schema: &Schema, edits: &[(&str, &str)]| {
        let text = edits.iter().fold(schema.to_json().to_string(), |text, (old, new)| {
            text.replace(&format!("{old:?}"), &format!("{new:?}"))
        });
        Schema::from_json(&text.parse().expect("JSON")).expect("valid")
    };
    // `c` is renamed, and a later `c` is dropped again. `d` is only dropped.
    let renamed = edited(&old, &[("a", "a2"), ("b", "b2"), ("c", "c2"), ("_offset", "o")]);
    let with_c = renamed.evolved(&declared("c: int"), 0).expect("compatible").expect("changed");
    let mut now = renamed.clone();
    now.fields.retain(|field| field.name != "d");
    let pipeline_dropped_ids = ["c", "d"].map(|name| with_c.named(name).expect("a column").id);
    let history = [old, renamed, with_c];
    let by_others = now.clone().with_former_names(history.iter().cloned(), &[].into());
    assert_eq!(by_others.evolved(&declared("c: int, d: int"), 50), Ok(None));
    let now = now.with_former_names(history.into_iter(), &pipeline_dropped_ids.into());
    for columns in ["a: int, s: struct<b: int>", "a2: int, s: struct<b2: int>"] {
        assert_eq!(now.evolved(&declared(columns), 50), Ok(None));
    }
    let next = now.evolved(&declared("a: long, c: int, d: int"), 50).expect("compatible");
    let next = next.expect("changed");
    let printed = [1, 51, 52].map(|id| next.field(id).expect("a field").to_string());
    assert_eq!(printed, ["a2: long", "c: int", "d: int"]);
    assert_eq!(now.named("_offset"), None);
    let both = now.evolved(&declared("s: struct<b2: int, b: int>"), 50).expect_err("ambiguous");
    assert!(both.0.contains(r#""s.b" was renamed to "b2""#), "{both}");
}

#[test]
fn partitions_round_down_before_1970() {
    let schema = table("at: timestamp, s: struct<on: date>, region: string, year: int");
    let spec_of = |item: &str| PartitionSpec::new(&[item.parse().expect(item)], &schema);
    for (item, value, path) in [
        ("day(_timestamp)", Scalar::Long(-1), "day=1969-12-31"),
        ("year(_timestamp)", Scalar::Long(0), "timestamp_year=1970"),
        (" Hours( at )", Scalar::Long(-1), "at_hour=1969-12-31-23"),
        ("month(s.on)", Scalar::Int(-32), "s.on_month=1969-11"),
        ("year(at)", Scalar::Long(i64::MAX), "at_year=294247"),
        ("region", Scalar::String("../e u".into()), "region_value=..%2Fe%20u"),
        ("_topic", Scalar::String("t".into()), "topic=t"),
    ] {
        let spec = spec_of(item).expect(item);
        assert_eq!(spec.path(&schema, &[spec.fields[0].transform.apply(value)]), path);
        assert_eq!(PartitionSpec::from_json(&spec.to_json()), Ok(spec));
    }
    assert!(["hour(s.on)", "day(region)", "s", "absent"].iter().all(|text| spec_of(text).is_err()));
    assert!(
        ["", "week(at)", "day(at", "void(at)"]
            .iter()
            .all(|text| text.parse::<PartitionBy>().is_err())
    );
    let unknown = json!({"fields": [{"name": "z", "source-id": 1, "transform": "zorder"}]});
    assert!(PartitionSpec::from_json(&unknown).expect_err("unknown").contains("zorder"));
}

#[test]
fn no_directory_is_hidden_or_shares_a_name() {
    let schema = table("`_`: int, `.a`: int, _a: int, Topic: int");
    let items = ["_", ".a", "_a", "_topic"].map(|item| item.parse().expect(item));
    let path = PartitionSpec::new(&items, &schema).expect("valid").path(&schema, &vec![None; 4]);
    assert_eq!(path.replace("=__HIVE_DEFAULT_PARTITION__", ""), "value/a/a_value/topic_value");
}

#[test]
fn buckets_and_truncation_follow_the_specification() {
    for (value, hash) in [
        (Scalar::Int(34), 2_017_239_379),
        (Scalar::Decimal(1420), -500_754_589),
        (Scalar::String("iceberg".into()), 1_210_000_089),
        (Scalar::Bytes(vec![0, 1, 2, 3]), -188_683_207),
    ] {
        assert_eq!(Transform::Bucket(i32::MAX).apply(value), Some(Scalar::Int(hash & i32::MAX)));
    }
    assert_eq!(Transform::Truncate(10).apply(Scalar::Long(-1)), Some(Scalar::Long(-10)));
}

#[test]
fn bounds_are_minimal_and_round_up() {
    for (value, bytes) in
        [(0, &[0][..]), (-1, &[255]), (128, &[0, 128]), (-128, &[128]), (-129, &[255, 127])]
    {
        assert_eq!(Scalar::Decimal(value).to_bytes(), bytes);
        assert_eq!(decimal_from_bytes(bytes), Some(value));
    }
    assert_eq!([2, 3, 9, 10, 18, 19, 38].map(decimal_bytes), [1, 2, 4, 5, 8, 9, 16]);
    let text = |text: &str| Scalar::String(text.to_owned());
    for (value, bound) in
        [("éb", "éb"), ("ébc", "éc"), ("a\u{d7ff}c", "a\u{e000}"), ("a\u{10ffff}c", "b")]
    {
        assert_eq!(text(value).rounded_up(2), Some(text(bound)));
    }
    assert_eq!(Scalar::Bytes(vec![1, 255, 0]).rounded_up(2), Some(Scalar::Bytes(vec![2])));
    assert_eq!(Scalar::Bytes(vec![255; 3]).rounded_up(2), None);
}
