//! Rows do not depend on where a file is cut.

use super::*;
use purlin_base::env::rng::Seeded;

type Read = Vec<(u64, Result<Row, String>)>;

/// Reads a file that grows by `step` bytes at a time. Each row comes with its line.
fn read(text: &[u8], step: usize, options: &Options) -> Result<Read, String> {
    let mut reader = Reader::new(Options { is_resumed: true, ..options.clone() });
    let mut done = 0;
    let mut all = Vec::new();
    for end in (0..text.len()).step_by(step).chain([text.len()]) {
        done += reader.read(&text[done..end], end == text.len(), &mut |span, row| {
            all.push((span.line, row));
            true
        })?;
    }
    assert_eq!(done, text.len());
    Ok(all)
}

/// The text in each kind of encoding, with the option that names it.
fn encodings(text: &str) -> Vec<(Vec<u8>, Option<&'static Encoding>)> {
    let wide = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
    vec![
        (text.into(), None),
        (wide(u16::to_le_bytes), Some(encoding_rs::UTF_16LE)),
        (wide(u16::to_be_bytes), Some(encoding_rs::UTF_16BE)),
        (encoding_rs::GB18030.encode(text).0.into(), Some(encoding_rs::GB18030)),
    ]
}

fn noise(random: &mut Seeded, length: u64) -> String {
    let pieces = [
        "a", "b", "é", ",", ",", ";", "\"", "\n", "\r\n", "\r", " ", "\t", "\\", "\u{feff}", "上",
        "億", "😀",
    ];
    (0..random.below(length)).map(|_| pieces[random.below(pieces.len() as u64) as usize]).collect()
}

#[test]
fn written_cells_come_back_wherever_the_file_is_cut() {
    let seed = purlin_base::testing::seed::get(1);
    let mut random = Seeded::new(seed);
    for round in 0..100 {
        let mut writer =
            csv::WriterBuilder::new().delimiter(DELIMITERS[round % 4]).from_writer(Vec::new());
        writer.write_record(["x", "y"]).unwrap();
        let rows: Vec<_> = (0..4)
            .map(|n| [format!("{n}{}", noise(&mut random, 6)), noise(&mut random, 6)])
            .collect();
        rows.iter().for_each(|row| writer.write_record(row).unwrap());
        let expected = rows.iter().map(|[x, y]| {
            Ok(Row { key: None, json: serde_json::json!({"x": x, "y": y}).to_string().into() })
        });
        for (bytes, encoding) in encodings(str::from_utf8(&writer.into_inner().unwrap()).unwrap()) {
            let found = read(&bytes, 1 + round % 9, &Options { encoding, ..Options::default() });
            let found: Vec<_> = found.unwrap().into_iter().map(|(_, row)| row).collect();
            assert_eq!(
                found,
                expected.clone().collect::<Vec<_>>(),
                "{encoding:?}; PURLIN_TEST_SEED={seed}"
            );
        }
    }
}

#[test]
fn any_text_is_read_alike_whole_and_in_pieces() {
    let seed = purlin_base::testing::seed::get(1);
    let mut random = Seeded::new(seed);
    for round in 0..400 {
        let text = ["x,y\n", ""][round % 2].to_owned() + &noise(&mut random, 30);
        let options = Options {
            delimiter: Some(b','),
            has_backslashes: round % 3 == 0,
            has_no_quoting: round % 4 == 0,
            columns: if round % 5 == 0 { vec!["x".into(), "z".into()] } else { Vec::new() },
            ..Options::default()
        };
        let text = if text.starts_with('\u{feff}') { format!("a{text}") } else { text };
        let whole = read(text.as_bytes(), usize::MAX, &options).ok();
        for (bytes, encoding) in encodings(&text) {
            let cut = read(&bytes, 1 + round % 7, &Options { encoding, ..options.clone() }).ok();
            assert_eq!(whole, cut, "{text:?} in {encoding:?}; PURLIN_TEST_SEED={seed}");
        }
    }
}

#[test]
fn any_bytes_are_read_without_a_panic() {
    let seed = purlin_base::testing::seed::get(1);
    let mut random = Seeded::new(seed);
    for round in 0..2_000 {
        let choices = b"\0\0\n\r,,\"a1\xd8\xdc\xff\xfe\x81\xef\xbb\xbf";
        let mut bytes = [&b"x,y\n"[..], b""][round % 2].to_vec();
        bytes.extend(
            (0..random.below(24)).map(|_| choices[random.below(choices.len() as u64) as usize]),
        );
        let label =
            ["utf-8", "utf-16le", "utf-16be", "gb18030", "shift_jis", "latin1", "big5"][round % 7];
        let options = Options { encoding: parse_encoding(label).ok(), ..Options::default() };
        let lines = read(&bytes, 1 + round % 5, &options)
            .unwrap_or_default()
            .into_iter()
            .map(|(line, _)| line);
        assert!(lines.is_sorted(), "{bytes:?} in {label}; PURLIN_TEST_SEED={seed}");
    }
}

/// The rows as JSON, which must be the same wherever the file is cut.
fn records(text: &str, options: &Options) -> Result<Vec<String>, String> {
    let whole = read(text.as_bytes(), usize::MAX, options);
    for step in 1..4 {
        assert_eq!(read(text.as_bytes(), step, options), whole, "{text:?}");
    }
    let json = |row: Row| String::from_utf8(row.json.into()).unwrap();
    whole?.into_iter().map(|(_, row)| row.map(json)).collect()
}

#[test]
fn what_r_writes_by_default_is_read() {
    let people = [r#"{"name":"Ann Lee","age":"31"}"#, r#"{"name":"Bob","age":"NA"}"#];
    let numbered = [
        r#"{"index":"1","name":"Ann Lee","age":"31"}"#,
        r#"{"index":"2","name":"Bob","age":"NA"}"#,
    ];
    for (text, expected) in [
        ("\"\",\"name\",\"age\"\n\"1\",\"Ann Lee\",31\n\"2\",\"Bob\",NA\n", &numbered[..]),
        ("\"name\" \"age\"\n\"1\" \"Ann Lee\" 31\n\"2\" \"Bob\" NA\n", &numbered),
        ("\"name\" \"age\"\r\n\"Ann Lee\" 31\r\n\"Bob\" NA\r\n", &people),
        ("\"name\",\"age\"\n\"1\",\"Ann Lee\",31\n\"2\",\"Bob\",NA\n", &numbered),
        ("\"name\"\t\"age\"\n\"1\"\t\"Ann Lee\"\t31\n\"2\"\t\"Bob\"\tNA", &numbered),
        ("\"\",\"x\"\n\"a\",\"b\"\n", &[r#"{"index":"a","x":"b"}"#]),
        ("\"\",\"index\"\n\"a\",5\n", &[r#"{"row_name":"a","index":"5"}"#]),
        ("\"x\"\n\"a\" \"b,c\"\n", &[r#"{"index":"a","x":"b,c"}"#]),
        ("\"x\"\n\"1\",\"b\"\n", &[r#"{"index":"1","x":"b"}"#]),
        (
            "\"mpg\" \"cyl\"\n\"Fiat 128\" 32.4 4\n",
            &[r#"{"index":"Fiat 128","mpg":"32.4","cyl":"4"}"#],
        ),
        (
            "\"a\" \"b\"\n\"1\" \"say \\\"hi\\\" \ntwice\" \"C:\\dir\"\n",
            &[r#"{"index":"1","a":"say \"hi\" \ntwice","b":"C:\\dir"}"#],
        ),
        ("\"a\" \"b\"\n", &[]),
    ] {
        assert_eq!(records(text, &Options::default()).expect(text), expected, "{text:?}");
    }
    let mut options = Options { header_line: Some(1), ..Options::default() };
    options.columns = ["row", "a", "b"].map(str::to_owned).into();
    options.format.nulls = vec!["NA".to_owned()];
    let text = "\"x\" \"y\"\n\"1\" \"\\\"\" NA\n";
    assert_eq!(records(text, &options).unwrap(), [r#"{"row":"1","a":"\"","b":null}"#]);
}

#[test]
fn files_that_resemble_a_table_of_r_are_read_as_before() {
    for (text, expected) in [
        ("\"a\",\"b\"\n\"C:\\\",1\n", r#"{"a":"C:\\","b":"1"}"#),
        ("\"full name\"\nAnn Lee\n", r#"{"full name":"Ann Lee"}"#),
    ] {
        assert_eq!(records(text, &Options::default()).expect(text), [expected]);
    }
    for (text, cause) in [
        ("a,b\n1,Lee, Ann\n", "has 3 cells"),
        ("\"a\",\"b\"\n1,Lee, Ann\n", "has 3 cells"),
        ("\"a\",\"b\"\n\"1\",\"2\",\n", "has 3 cells"),
        ("\"Report\"\n\"a\",\"b\"\n", "has 2 cells"),
        ("\"a\" \"b\"\n\"1\" 2 3\n\"2\" 4\n", "has 2 cells"),
        ("\"a\" \"b\"\n\"1\" 2 3\n\"a\" \"b\"\n", "another header"),
        ("\"a\" \"b\"\n\"1\" 2 \"C:\\\"\n\"2\" 4 \"x\"\n", "quote"),
    ] {
        let said = records(text, &Options::default()).expect_err(text);
        assert!(said.contains(cause), "{text:?}: {said}");
    }
}

#[test]
fn an_index_is_kept_unless_it_is_skipped() {
    let text = ",n\n0,5\n7,2\n";
    let kept = records(text, &Options::default()).unwrap();
    assert_eq!(kept, [r#"{"index":"0","n":"5"}"#, r#"{"index":"7","n":"2"}"#]);
    let options = Options { skipped_columns: vec!["index".to_owned()], ..Options::default() };
    assert_eq!(records(text, &options).unwrap(), [r#"{"n":"5"}"#, r#"{"n":"2"}"#]);
    assert_eq!(records(",n\n,5\n", &Options::default()).unwrap(), [r#"{"n":"5"}"#]);
}

#[test]
fn half_of_a_character_is_no_delimiter() {
    let bytes = b"id|name\n1|\x83\x7c\x83\x58\n";
    let row = |encoding| {
        read(bytes, usize::MAX, &Options { encoding, ..Options::default() }).unwrap().remove(0).1
    };
    assert!(row(None).unwrap_err().contains("--encoding"));
    assert_eq!(row(Some(encoding_rs::SHIFT_JIS)).unwrap().json, r#"{"id":"1","name":"ポス"}"#);
}

#[test]
fn utf16_is_read_by_its_mark_or_its_name_and_otherwise_refused() {
    let wide = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    for (text, columns) in [("id,n\n1,5\n", vec![]), ("1,5\n", vec!["id".into(), "n".into()])] {
        let options = Options { columns, ..Options::default() };
        let rows = |bytes: &[u8], options: &Options| read(bytes, usize::MAX, options);
        let expected = rows(text.as_bytes(), &options);
        assert_eq!(expected.as_ref().map(Vec::len), Ok(1));
        assert_eq!(rows(&wide(&format!("\u{feff}{text}")), &options), expected);
        let refusal = rows(&wide(text), &options).unwrap_err();
        assert!(refusal.contains("--encoding utf-16le"), "{refusal}");
        let named = Options { encoding: Some(encoding_rs::UTF_16LE), ..options };
        assert_eq!(rows(&wide(text), &named), expected);
    }
}
