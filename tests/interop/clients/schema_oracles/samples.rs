//! Generated schemas, each with values at the boundaries of its types.

use crate::common::data::Chance;

/// Values of each schema.
pub const VALUES: usize = 4;

/// One value as Purlin prints it, as a jq literal whose numbers have no quotes, and as its oracle reads it.
pub type Forms = [String; 3];

pub struct Sample {
    pub schema: String,
    pub values: [Forms; VALUES],
}

// Values are separated by spaces. `#` marks a number that is printed in quotes, and `~` precedes the oracle's form.
const INT: &str = "0 -1 2147483647 -2147483648";
const LONG: &str = "0 9007199254740993 9223372036854775807 -9223372036854775808";
const QUOTED_LONG: &str = "#0 #9007199254740993 #9223372036854775807 #-9223372036854775808";
const UNSIGNED: &str = "#0 #9223372036854775808 #18446744073709551615";
const FLOAT: &str = r#"0.0 -0.0 0.1 1e-45 3.4028235e38~3.4028234e38 16777216.0 "-Infinity""#;
const DOUBLE: &str = r#"-0.0 5e-324 1.7976931348623157e308 0.30000000000000004 2.2250738585072014e-308 "Infinity" "NaN""#;
const TEXT: &str = r#""" "12.30" "é😀\u0000\"\\\n" "null""#;

const AVRO: &[(&str, &str)] = &[
    (r#""int""#, INT),
    (r#""long""#, LONG),
    (r#""float""#, FLOAT),
    (r#""double""#, DOUBLE),
    (r#""string""#, TEXT),
    (r#""boolean""#, "true false"),
    (r#""bytes""#, r#""" "AP8="~"\u0000\u00ff""#),
    (
        r#""bytes","logicalType":"decimal","precision":20,"scale":2"#,
        r#"#0.00~"\u0000" #-0.01~"ÿ" #1.28~"\u0000\u0080" #184467440737095516.15~"\u0000ÿÿÿÿÿÿÿÿ""#,
    ),
    (
        r#""int","logicalType":"date""#,
        r#""0001-01-01"~-719162 "1969-12-31"~-1 "9999-12-31"~2932896"#,
    ),
    (r#""long","logicalType":"time-micros""#, r#""00:00:00"~0 "23:59:59.999999"~86399999999"#),
    (
        r#""long","logicalType":"timestamp-millis""#,
        r#""1969-12-31T23:59:59.999Z"~-1 "9999-12-31T23:59:59.999Z"~253402300799999 9223372036854775807"#,
    ),
    (
        r#""long","logicalType":"local-timestamp-nanos""#,
        r#""2262-04-11T23:47:16.854775807"~9223372036854775807"#,
    ),
];

/// `$` stands for the package of the well-known types.
const PROTOBUF: &[(&str, &str)] = &[
    ("int32", INT),
    ("sint32", INT),
    ("sfixed32", INT),
    ("uint32", "0 4294967295"),
    ("int64", QUOTED_LONG),
    ("sint64", QUOTED_LONG),
    ("sfixed64", QUOTED_LONG),
    ("uint64", UNSIGNED),
    ("fixed64", UNSIGNED),
    ("float", FLOAT),
    ("double", DOUBLE),
    ("string", TEXT),
    ("bool", "true false"),
    ("bytes", r#""" "AA==" "+/8=""#),
    ("E", r#""ZERO" "LOW" 7"#),
    ("$DoubleValue", DOUBLE),
    ("$FloatValue", FLOAT),
    ("$UInt64Value", UNSIGNED),
    ("$StringValue", TEXT),
    (
        "$Timestamp",
        r#""0001-01-01T00:00:00Z" "1969-12-31T23:59:59.500Z" "9999-12-31T23:59:59.999999999Z""#,
    ),
    ("$Duration", r#""0s" "-0.000000001s" "315576000000s""#),
    ("$Struct", r#"{} {"a":[null,0.30000000000000004,"",false,{}]}"#),
    ("$Any", r#"{"@type":"type.googleapis.com/google.protobuf.Duration","value":"1s"}"#),
];

const JSON: &[(&str, &str)] = &[
    ("integer", LONG),
    ("integer", "18446744073709551616 1.0"),
    ("number", "12.30 -0.0 0.1234567890123456789012 1E+2"),
    ("string", TEXT),
    ("boolean", "true false"),
    ("null", "null"),
];

fn pick<T: Copy>(chance: &mut Chance, all: &[T]) -> T {
    all[chance.below(all.len() as u64) as usize]
}

fn leaf(chance: &mut Chance, table: &[(&str, &str)]) -> Sample {
    let (schema, values) = pick(chance, table);
    let value = |_| {
        let text = pick(chance, &values.split(' ').collect::<Vec<_>>());
        let (own, oracle) = text.split_once('~').unwrap_or((text, text));
        let quoted = |text: &str| {
            text.strip_prefix('#').map_or(text.to_owned(), |digits| format!("\"{digits}\""))
        };
        [quoted(own), own.replace('#', ""), quoted(oracle)]
    };
    Sample { schema: schema.to_owned(), values: std::array::from_fn(value) }
}

impl Sample {
    /// Puts the schema and each value in the place of `%`.
    fn within(self, chance: &mut Chance, schema: &str, shapes: &[&str]) -> Self {
        let values = self.values.map(|forms| {
            let shape = pick(chance, shapes);
            let (own, oracle) = shape.split_once('~').unwrap_or((shape, shape));
            std::array::from_fn(|form| [own, own, oracle][form].replace('%', &forms[form]))
        });
        Self { schema: schema.replace('%', &self.schema), values }
    }

    /// An object of the fields `f1`, `f2` and so on. `declare` gets the number and the type of each.
    fn object(fields: &[Self], separator: &str, declare: fn(usize, &str) -> String) -> Self {
        let each = |text: &dyn Fn(usize, &Self) -> String| {
            (1..).zip(fields).map(|(n, field)| text(n, field)).collect::<Vec<_>>()
        };
        let object = |value: usize, form: usize| {
            format!(
                "{{{}}}",
                each(&|n, field| format!("\"f{n}\":{}", field.values[value][form])).join(",")
            )
        };
        Self {
            schema: each(&|n, field| declare(n, &field.schema)).join(separator),
            values: std::array::from_fn(|value| std::array::from_fn(|form| object(value, form))),
        }
    }
}

const LISTS: &[&str] = &["[]", "[%]", "[%,%]"];
/// Libraries order several entries differently.
const MAPS: &[&str] = &["{}", r#"{"":%}"#, r#"{"é\"":%}"#];

fn width(depth: u64) -> u64 {
    if depth == 0 { 20 } else { 2 }
}

pub fn avro(chance: &mut Chance, depth: u64) -> Sample {
    let field = |_| {
        let inner = if depth < 2 && chance.below(6) == 0 {
            avro(chance, depth + 1)
        } else {
            leaf(chance, AVRO).within(chance, r#"{"type":%}"#, &["%"])
        };
        // Both kinds of schema start with what names them in a union.
        let branch = format!(r#"%~{{"{}":%}}"#, inner.schema.split('"').nth(3).unwrap());
        match chance.below(5) {
            0 => inner.within(chance, r#"{"type":"array","items":%}"#, LISTS),
            1 => inner.within(chance, r#"{"type":"map","values":%}"#, MAPS),
            2 => inner.within(
                chance,
                r#"["null",%,{"type":"array","items":"int"}]"#,
                &["null", &branch, &branch],
            ),
            _ => inner,
        }
    };
    let fields: Vec<_> = (0..width(depth)).map(field).collect();
    let record =
        format!(r#"{{"name":"R{}","type":"record","fields":[%]}}"#, chance.below(u64::MAX));
    Sample::object(&fields, ",", |n, kind| format!(r#"{{"name":"f{n}","type":{kind}}}"#)).within(
        chance,
        &record,
        &["%"],
    )
}

pub fn protobuf(chance: &mut Chance, depth: u64) -> Sample {
    let mut nested = String::new();
    let field = |index| {
        let mut inner = leaf(chance, PROTOBUF);
        if depth < 2 && chance.below(6) == 0 {
            inner = protobuf(chance, depth + 1);
            nested += &format!(
                "message N{index} {}",
                std::mem::replace(&mut inner.schema, format!("N{index}"))
            );
        }
        match chance.below(6) {
            0 => inner.within(chance, "repeated %", LISTS),
            1 => inner.within(chance, "map<string, %>", MAPS),
            2 => inner.within(chance, "map<sint64, %>", &[r#"{"-9223372036854775808":%}"#]),
            3 => inner.within(chance, "optional %", &["%"]),
            _ => inner,
        }
    };
    let fields: Vec<_> = (0..width(depth)).map(field).collect();
    let imports = ["any", "duration", "struct", "timestamp", "wrappers"]
        .map(|name| format!("import 'google/protobuf/{name}.proto';"))
        .concat();
    let head = if depth == 0 {
        format!("syntax = 'proto3'; {imports} enum E {{ ZERO = 0; LOW = -1; }} message M")
    } else {
        String::new()
    };
    Sample::object(&fields, " ", |n, kind| {
        format!("{} f{n} = {n};", kind.replace('$', "google.protobuf."))
    })
    .within(chance, &format!("{head} {{ % {nested} }}"), &["%"])
}

pub fn json(chance: &mut Chance, depth: u64) -> Sample {
    let field = |_| {
        let inner = if depth < 2 && chance.below(6) == 0 {
            json(chance, depth + 1)
        } else {
            leaf(chance, JSON).within(chance, r#"{"type":"%"}"#, &["%"])
        };
        match chance.below(4) {
            0 => inner.within(chance, r#"{"items":%}"#, LISTS),
            1 => inner.within(chance, r#"{"additionalProperties":%}"#, MAPS),
            _ => inner,
        }
    };
    let fields: Vec<_> = (0..width(depth)).map(field).collect();
    Sample::object(&fields, ",", |n, kind| format!(r#""f{n}":{kind}"#)).within(
        chance,
        r#"{"properties":{%}}"#,
        &["%"],
    )
}
