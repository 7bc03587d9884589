//! Schema files as people save them, and diffs.

use super::{fails, parse_with, protobuf::ORDER, reference, source, stored};
use crate::Format::{Avro, Json, Protobuf};
use crate::diff::DIFF_LINES_MAX;
use crate::{Change, Format, Source, diff, text_of_file, unified};

const AVRO: &str = "// Licence\n{\"type\": \"enum\", /* \" */\n\"name\": \"E\",\n\"doc\": \"é😀 // a\",\n\"symbols\": [\"A\"]}\n";
const JSON: &str = "{\n\t\"type\": \"object\",\n\t\"title\": \"é😀\"\n}\n";

#[test]
fn every_encoding_and_line_end_gives_the_same_schema() {
    for (format, text) in [(Avro, AVRO), (Json, JSON), (Protobuf, ORDER)] {
        let expected = stored(format, text, false);
        for (mark, end) in [("", "\n"), ("", "\r"), ("\u{feff}", "\r\n")] {
            let text = format!("{mark}{}", text.replace('\n', end));
            let marked = format!("\u{feff}{text}");
            let files: [Vec<u8>; 3] = [
                text.clone().into_bytes(),
                marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            ];
            for file in files {
                let read = text_of_file(&file).expect("is text");
                assert_eq!(Format::guess("schema.txt", &read), format);
                assert_eq!(stored(format, &read, false), expected);
            }
            // A client of the REST API sends a file's text as it is.
            assert_eq!(stored(format, &text, false), expected);
        }
    }
}

#[test]
fn a_malformed_file_gets_its_line_and_the_cause() {
    for (text, words) in [
        ("{\n\"type\": \"string\",\n}", "line 3, column 1: invalid JSON: trailing comma"),
        (
            "{\n'type': 'string'}",
            "line 2, column 1: invalid JSON: key must be a string; JSON strings",
        ),
        (
            "{\"type\":\n\u{201c}string\u{201d}}",
            "line 2, column 1: invalid JSON: expected value; replace",
        ),
        ("{\"type\":\u{a0}\"string\"}", "special space"),
        ("{\"type\": \"string\"\n\"doc\": \"\"}", "line 2, column 1"),
        ("{\"type\": \"string\",\n\"doc\": \"\\ud800\"}", "line 2"),
        ("```json\n{}\n```", "Markdown fence"),
        ("{\"default\": NaN}", "JSON has no NaN"),
        (" \n", "the schema is empty"),
    ] {
        fails(parse_with(Avro, text, &[]), words);
        fails(parse_with(Json, text, &[]), words);
    }
}

#[test]
fn a_diff_shows_changed_lines_and_references() {
    let old = source(Json, r#"{"a":1,"b":2,"c":3,"d":4,"e":5,"f":6}"#);
    let new =
        Source { references: vec![reference("r")], ..source(Json, &old.text.replace('1', "0")) };
    let expected = "@@ -1,3 +1,3 @@\n {\n-  \"a\": 1,\n+  \"a\": 0,\n   \"b\": 2,\n\
                    @@ -8,1 +8,2 @@\n }\n+// reference r: subject r, version 1\n";
    assert_eq!(unified(&diff(&old, &new), 1), expected);
    assert_eq!(unified(&diff(&old, &old), 3), "");
}

#[test]
fn a_diff_is_minimal_and_restores_both_texts() {
    let texts: Vec<String> = (1..64u32).map(|bits| format!("{bits:b}")[1..].to_owned()).collect();
    let lines = |text: &str| source(Protobuf, &text.replace('0', "0\n").replace('1', "1\n"));
    for (old, new) in texts.iter().flat_map(|old| texts.iter().map(move |new| (old, new))) {
        let found = diff(&lines(old), &lines(new));
        let without = |change| -> String {
            found.iter().filter(|line| line.change != change).map(|line| &*line.text).collect()
        };
        assert_eq!((&without(Change::Added), &without(Change::Removed)), (old, new));
        let same = found.iter().filter(|line| line.change == Change::Same).count();
        assert_eq!(same, common(old.as_bytes(), new.as_bytes()), "{old} {new}");
    }
    // Only the region between the first and the last change counts towards the bound.
    let long = "0".repeat(DIFF_LINES_MAX);
    let length = |old: &str, new: &str| diff(&lines(old), &lines(new)).len();
    assert_eq!(length(&format!("{long}1{long}"), &format!("{long}{long}")), 2 * long.len() + 1);
    assert_eq!(length(&format!("1{long}1"), &long), 2 * long.len() + 2);
}

/// The length of the longest common subsequence.
fn common(a: &[u8], b: &[u8]) -> usize {
    match (a, b) {
        ([x, a @ ..], [y, b @ ..]) if x == y => 1 + common(a, b),
        ([_, a_rest @ ..], [_, b_rest @ ..]) => common(a_rest, b).max(common(a, b_rest)),
        _ => 0,
    }
}
