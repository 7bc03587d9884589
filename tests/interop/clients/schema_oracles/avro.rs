//! Families of related Avro schemas: each member is parsed, printed, and checked against the others.

use super::registry::Registry;
use super::{assert_none, query};
use crate::common::{setting, tools};
use std::hash::{DefaultHasher, Hash, Hasher};

const MEMBERS: u64 = 5;

/// Rare forms, which make one more family.
const UNUSUAL: &[&str] = &[
    r#"{"type":"error","name":"E","doc":"é\n\u001f","fields":[],"x":{"b":[1.0e-5,12345678.9,-0.0],"a":null}}"#,
    r#"{"type":"fixed","name":"a.F","namespace":"b","size":0,"aliases":["G","c.I","a.G"]}"#,
    r#"{"type":"record","name":"a.R","fields":[{"name":"f","type":{"type":"enum","name":"E","namespace":"","symbols":[]}},{"name":"g","type":"E"}]}"#,
    r#"{"type":"record","name":"R","fields":[{"name":"f","type":"double","default":"NaN"},{"name":"g","type":"float","default":"1"}]}"#,
    r#"{"type":"record","name":"R","fields":[{"name":"f","type":{"type":"enum","name":"E","symbols":["A"]},"default":"B"}]}"#,
    r#"{"type":"record","name":"R","fields":[{"name":"f","type":["int","null"],"default":null,"order":"DESCENDING"}]}"#,
    r#"{"type":"record","name":"R","fields":[{"name":"f","type":"long","default":1.0}]}"#,
    r#"{"type":"string","doc":"dropped","name":"dropped","avro.java.string":"String"}"#,
    r#"{"type":"enum","name":"E","symbols":["A"],"default":"B"}"#,
    r#"{"type":"enum","name":"1E","symbols":["A"]}"#,
    r#"{"type":"enum","name":"E","symbols":["A","a-b"]}"#,
    r#"{"type":"enum","name":"E","symbols":["A","B","A"]}"#,
    r#"{"type":"enum","name":"E","symbols":[""]}"#,
    r#"{"type":"record","name":"R","fields":[{"name":"a.b","type":"int"}]}"#,
    r#"{"type":"fixed","name":"a-b.F","size":1}"#,
    r#"{"type":{"type":"string"}}"#,
    r#"[{"type":"int","logicalType":"date"},"int"]"#,
    r#"["null",["int"]]"#,
    "[]",
];

/// Makes a member of a family. Each decision depends only on its place in the schema, and a member
/// overrides a few of them, so members differ as the versions of a schema do.
struct Generator {
    family: u64,
    member: u64,
    /// The full names that are defined so far.
    names: Vec<String>,
}

/// A schema, and a valid default for it.
type Typed = (String, Option<String>);

impl Generator {
    fn below(&self, path: &str, what: &str, bound: usize) -> usize {
        let hash = |salt: (u64, bool)| {
            let mut hasher = DefaultHasher::new();
            (self.family, path, what, salt).hash(&mut hasher);
            hasher.finish() as usize
        };
        let overrides = self.member > 0 && hash((self.member, true)).is_multiple_of(16);
        hash((if overrides { self.member } else { 0 }, false)) % bound
    }

    fn pick<T: Copy>(&self, path: &str, what: &str, choices: &[T]) -> T {
        choices[self.below(path, what, choices.len())]
    }

    fn schema(&mut self, path: &str, in_union: bool) -> Typed {
        let kinds = if path.len() > 3 {
            6
        } else if in_union {
            10
        } else {
            12
        };
        match if path.is_empty() { 8 } else { self.below(path, "kind", kinds) } {
            0..=2 => self.primitive(path),
            3 => {
                let symbols =
                    self.pick(path, "symbols", &[r#""A""#, r#""A","B""#, r#""B","C","A""#]);
                let default = self.pick(path, "fallback", &["", r#","default":"A""#]);
                let name = self.name(path);
                (
                    format!(r#"{{"symbols":[{symbols}]{default},{name},"type":"enum"}}"#),
                    Some(r#""A""#.into()),
                )
            }
            4 => {
                let size = self.pick(path, "size", &[2, 2, 3]);
                let default = format!("\"{}\"", "x".repeat(size));
                (format!(r#"{{"type":"fixed","size":{size},{}}}"#, self.name(path)), Some(default))
            }
            5 => (
                format!("\"{}\"", self.names[self.below(path, "use", 1000) % self.names.len()]),
                None,
            ),
            6 => {
                let items = self.schema(&format!("{path}i"), false).0;
                (format!(r#"{{"type":"array","items":{items}}}"#), Some("[]".into()))
            }
            7 => {
                let values = self.schema(&format!("{path}i"), false).0;
                (format!(r#"{{"values":{values},"type":"map"}}"#), Some("{}".into()))
            }
            8 | 9 => self.record(path),
            _ => {
                let mut branches = Vec::new();
                for branch in ["x", "y", "z"] {
                    if self.below(path, branch, 4) > 0 {
                        branches.push(self.schema(&format!("{path}{branch}"), true));
                    }
                }
                let default = branches.last().and_then(|branch| branch.1.clone());
                let texts: Vec<String> = branches.into_iter().map(|branch| branch.0).collect();
                (format!("[{}]", texts.join(",")), default)
            }
        }
    }

    fn primitive(&self, path: &str) -> Typed {
        let group: &[(&str, &str)] = match self.below(path, "group", 5) {
            0 => &[(r#""null""#, "null"), (r#"{"type":"boolean"}"#, "true")],
            1 | 2 => &[
                (r#""int""#, "-1"),
                (r#""long""#, "9007199254740993"),
                (r#""float""#, "1e-7"),
                (r#""double""#, "2"),
                (r#"{"logicalType":"date","type":"int"}"#, "0"),
                (r#"{"type":"long","logicalType":"timestamp-millis"}"#, "0"),
            ],
            _ => &[
                (r#""string""#, r#""é""#),
                (r#""bytes""#, r#""\u00ff""#),
                (r#"{"type":"bytes","scale":1,"precision":4,"logicalType":"decimal"}"#, r#""""#),
                (r#"{"type":"bytes","logicalType":"decimal","precision":9}"#, r#""""#),
            ],
        };
        let (text, default) = self.pick(path, "primitive", group);
        (text.to_owned(), Some(default.to_owned()))
    }

    fn name(&mut self, path: &str) -> String {
        let namespace = self.pick(path, "namespace", &["a", "a", "b.c"]);
        let name = format!("{}_{path}", self.pick(path, "name", &["T", "T", "U"]));
        let aliases = match self.below(path, "aliases", 3) {
            0 => String::new(),
            1 => format!(r#""aliases":["T_{path}"],"#),
            _ => format!(r#""aliases":["a.U_{path}","b.c.T_{path}"],"#),
        };
        self.names.push(format!("{namespace}.{name}"));
        format!(r#"{aliases}"namespace":"{namespace}","name":"{name}""#)
    }

    fn record(&mut self, path: &str) -> Typed {
        let name = self.name(path);
        let (mut fields, mut members) = (Vec::new(), Some(Vec::new()));
        for letter in ["a", "b", "c"] {
            let path = format!("{path}{letter}");
            if self.below(&path, "present", 4) == 0 {
                continue;
            }
            let (kind, value) = self.schema(&path, false);
            let name = format!("{letter}{}", self.pick(&path, "rename", &["", "", "2"]));
            let usual = if name == letter { format!("{letter}2") } else { letter.to_owned() };
            let alias = match self.below(&path, "alias", 40) {
                0 => "a",
                1..20 => &usual,
                _ => "other",
            };
            let default = match (self.below(&path, "default", 60), &value) {
                (0, _) => format!(
                    r#""default":{},"#,
                    self.pick(&path, "odd", &["null", "1.5", "[0]", "{}"])
                ),
                (1..30, Some(value)) => format!(r#""default":{value},"#),
                _ => String::new(),
            };
            fields.push(format!(
                r#"{{{default}"aliases":["{alias}"],"type":{kind},"name":"{name}"}}"#
            ));
            members = members
                .zip(value)
                .map(|(all, value)| [all, vec![format!("\"{name}\":{value}")]].concat());
        }
        let text = format!(r#"{{"type":"record",{name},"fields":[{}]}}"#, fields.join(","));
        (text, members.map(|members: Vec<String>| format!("{{{}}}", members.join(","))))
    }
}

#[test]
fn avro_verdicts_and_texts_equal_those_of_avro_for_java() {
    let seed = crate::seed::get(1);
    let member =
        |family, member| Generator { family, member, names: Vec::new() }.schema("", false).0;
    let mut families: Vec<Vec<String>> = (seed..seed + setting("PURLIN_ORACLE_CASES", 30))
        .map(|family| (0..MEMBERS).map(|index| member(family, index)).collect())
        .collect();
    families.push(UNUSUAL.iter().map(|text| (*text).to_owned()).collect());
    let mut pairs = String::new();
    for family in &families {
        for writer in family {
            pairs.extend(family.iter().map(|reader| format!("{reader}\t{writer}\n")));
        }
    }
    let mut java = tools::java();
    java.args([
        "-cp",
        &tools::maven_project("interop/clients/schema_oracles/java").unwrap(),
        "AvroOracle",
    ]);
    let output = query(java, &pairs);
    let mut responses = output.lines().map(|line| line.split_once('\t').unwrap());

    let registry = Registry::start();
    let (mut differences, mut results) = (Vec::new(), [0; 2]);
    for (number, family) in families.iter().enumerate() {
        for (index, writer) in family.iter().enumerate() {
            let responses: Vec<_> = responses.by_ref().take(family.len()).collect();
            let subject = format!("s{number}-{index}");
            match (registry.register(&subject, "AVRO", writer), responses[index]) {
                (Err(_), ("invalid", _)) => continue,
                (Ok(ours), (_, theirs)) if ours == theirs => {}
                (ours, theirs) => {
                    differences.push(format!("{writer}\n  ours: {ours:?}\n  Java: {theirs:?}"));
                    continue;
                }
            }
            for (reader, (result, _)) in family.iter().zip(responses) {
                if reader != writer && result != "invalid" {
                    let ours = registry.reads(reader, &subject);
                    results[usize::from(ours)] += 1;
                    if ours != (result == "compatible") {
                        differences.push(format!(
                            "Java: {result}\n  reader: {reader}\n  writer: {writer}"
                        ));
                    }
                }
            }
        }
    }
    assert_none(&differences, seed);
    // Java accepted this form of a reference until 1.12.1, and so did our releases.
    let wrapped =
        r#"{"type":"record","name":"R","fields":[{"name":"f","type":["null",{"type":"R"}]}]}"#;
    let plain = wrapped.replace(r#"{"type":"R"}"#, r#""R""#);
    assert_eq!(registry.register("wrapped", "AVRO", wrapped).ok(), Some(plain));
    println!("{} compatible and {} incompatible pairs agree", results[1], results[0]);
    assert!(results.iter().all(|count| *count > families.len()), "too one-sided: {results:?}");
}
