//! The exports of spreadsheets, data frames and databases: they load whole, or not at all.

use super::{RegistryNode, Shell};
use crate::common::shell::Guard;
use crate::common::wait::eventually;
use std::process::Stdio;

const DECIMAL: &str = r#"{"type":"bytes","logicalType":"decimal","precision":10,"scale":2}"#;
const TIMESTAMP: &str = r#"{"type":"long","logicalType":"timestamp-millis"}"#;
const DATE: &str = r#"{"type":"int","logicalType":"date"}"#;
const CSV: &str = "type = 'file'\npaths = ['in']\nformat = 'csv'";

/// Registers the subject `s`: a record of `id` and one more field.
fn register(shell: &Shell, name: &str, kind: &str) {
    shell.write("s", super::record("R", &format!(r#",{{"name":"{name}","type":{kind}}}"#)));
    shell.run("purlin schema delete s >&2 || true; purlin schema register s s");
}

/// A file that loads only with options.
struct Case {
    file: &'static [u8],
    /// The name and the type of the schema's second field.
    field: Option<(&'static str, &'static str)>,
    /// As `produce` and the file source advise them.
    flags: &'static str,
    settings: &'static str,
    records: &'static str,
}

const CASES: [Case; 17] = [
    Case {
        file: b"id,2026\n1,5\n",
        field: None,
        flags: "--header-line 1",
        settings: "header_line = 1",
        records: r#"{"id":"1","2026":"5"}"#,
    },
    Case {
        file: b"id;total\n2;1.250\n",
        field: Some(("total", DECIMAL)),
        flags: "--decimal-mark .",
        settings: "decimal_mark = \".\"",
        records: r#"{"id":2,"total":"1.25"}"#,
    },
    Case {
        file: b"id\tnote\tx\n1\tline\\\nnext\ta\\tb\\\\\n",
        field: None,
        flags: "--no-quoting --backslash-escapes",
        settings: "no_quoting = true and backslash_escapes = true",
        records: r#"{"id":"1","note":"line\nnext","x":"a\tb\\"}"#,
    },
    Case {
        file: b",name\na,Ann\n",
        field: None,
        flags: "--header-line 1 --columns column_1,name",
        settings: "header_line = 1 and columns = [\"column_1\",\"name\"]",
        records: r#"{"column_1":"a","name":"Ann"}"#,
    },
    Case {
        file: b"id,name\r\n1,Ann\r\n2,M\xfcller\r\n",
        field: None,
        flags: "--encoding windows-1252",
        settings: "encoding = \"windows-1252\"",
        records: r#"{"id":"1","name":"Ann"} {"id":"2","name":"Müller"}"#,
    },
    Case {
        file: b"i\0d\0|\0n\0\n\x001\0|\0\xdd\x30\n\0",
        field: None,
        flags: "--encoding utf-16le",
        settings: "encoding = \"utf-16le\"",
        records: r#"{"id":"1","n":"ポ"}"#,
    },
    Case {
        file: b"id,note,note\n1,a,b\n",
        field: None,
        flags: "--header-line 1 --columns id,note,note_2",
        settings: "header_line = 1 and columns = [\"id\",\"note\",\"note_2\"]",
        records: r#"{"id":"1","note":"a","note_2":"b"}"#,
    },
    Case {
        file: b"id,,name\n1,x,Ann\n",
        field: None,
        flags: "--header-line 1 --columns id,column_2,name",
        settings: "header_line = 1 and columns = [\"id\",\"column_2\",\"name\"]",
        records: r#"{"id":"1","column_2":"x","name":"Ann"}"#,
    },
    Case {
        file: b"a,b,c\n1,2,3\n4,5\n",
        field: None,
        flags: "--pad-rows",
        settings: "pad_rows = true",
        records: r#"{"a":"1","b":"2","c":"3"} {"a":"4","b":"5","c":""}"#,
    },
    Case {
        file: b"id,note\n1,\"a \\\"b\\\", c\\\\\"\n",
        field: None,
        flags: "--backslash-escapes",
        settings: "backslash_escapes = true",
        records: r#"{"id":"1","note":"a \"b\", c\\"}"#,
    },
    Case {
        file: b"id;total\n1;980\n2;1.250,5\n",
        field: Some(("total", DECIMAL)),
        flags: "--decimal-mark ,",
        settings: "decimal_mark = \",\"",
        records: r#"{"id":1,"total":"980.00"} {"id":2,"total":"1250.50"}"#,
    },
    Case {
        file: b"id,count\n1,\"1,250,000\"\n",
        field: Some(("count", "\"long\"")),
        flags: "--decimal-mark .",
        settings: "decimal_mark = \".\"",
        records: r#"{"id":1,"count":1250000}"#,
    },
    Case {
        file: b"id,Event Time\n1,2026-03-01 12:00:00\n",
        field: Some(("event_time", TIMESTAMP)),
        flags: "--time-zone UTC",
        settings: "time_zone = \"UTC\"",
        records: r#"{"id":1,"event_time":"2026-03-01T12:00:00Z"}"#,
    },
    Case {
        file: b"id,day\n1,25/11/2022\n2,01/02/2022\n",
        field: Some(("day", DATE)),
        flags: "--time-format '%d/%m/%Y'",
        settings: "time_format = \"%d/%m/%Y\"",
        records: r#"{"id":1,"day":"2022-11-25"} {"id":2,"day":"2022-02-01"}"#,
    },
    Case {
        file: b"id,size\n1,.5\n2,NA\n",
        field: Some(("size", r#"["null","double"]"#)),
        flags: "--null-marker NA",
        settings: "null_marker = \"NA\"",
        records: r#"{"id":1,"size":0.5} {"id":2,"size":null}"#,
    },
    Case {
        file: b"id\tpaid\n1\tt\n2\tf\n3\t\\N\n",
        field: Some(("paid", r#"["null","boolean"]"#)),
        flags: r"--null-marker '\N'",
        settings: r#"null_marker = "\\N""#,
        records: r#"{"id":1,"paid":true} {"id":2,"paid":false} {"id":3,"paid":null}"#,
    },
    Case {
        file: b"id,name,Remarks 2\n1,Ann,x\n",
        field: Some(("name", "\"string\"")),
        flags: "--skip-column 'Remarks 2'",
        settings: "skip_column = \"Remarks 2\"",
        records: r#"{"id":1,"name":"Ann"}"#,
    },
];

fn read(shell: &Shell, topic: &str) -> String {
    shell.run(&format!("purlin consume {topic} -e --decode")).trim().replace('\n', " ")
}

#[test]
#[ignore = "tests/tier long"]
fn a_refused_file_sends_nothing_and_loads_as_advised() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    for (index, Case { file, field, flags, records, .. }) in CASES.iter().enumerate() {
        shell.write("in", file);
        field.inspect(|(name, kind)| register(&shell, name, kind));
        let schema = field.map_or("", |_| "--schema s");
        let produce = format!("purlin produce t{index} -q -i csv {schema}");
        shell.run(&format!("purlin topic create t{index} -p 1"));
        shell.ends(&format!("{produce} in"), 1, &[flags, "nothing was sent"]);
        assert_eq!(shell.run(&format!("{produce} {flags} <in 2>&1")), "");
        assert_eq!(read(&shell, &format!("t{index}")), *records);
    }
}

#[test]
#[ignore = "tests/tier long"]
fn the_file_source_gives_the_same_advice_and_records() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    for (index, Case { file, field, settings, records, .. }) in CASES.iter().enumerate() {
        shell.write("in", file);
        field.inspect(|(name, kind)| register(&shell, name, kind));
        let encode = field.map_or("", |_| "[encode]\nsubject = 's'");
        shell.ends(
            &shell.pipeline(&format!("bad{index}"), &format!("{CSV}\n{encode}")),
            1,
            &[settings],
        );
        shell.ends(&format!("purlin connect check bad{index}.toml"), 1, &[settings]);
        let settings = settings.replace(" and ", "\n");
        shell.run(&shell.pipeline(&format!("t{index}"), &format!("{CSV}\n{settings}\n{encode}")));
        assert_eq!(read(&shell, &format!("t{index}")), *records);
    }
}

#[test]
#[ignore = "tests/tier long"]
fn default_exports_load_and_doubtful_ones_get_a_warning() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    register(&shell, "total", DECIMAL);
    shell.write("json", r#"{"properties":{"id":{"type":"integer"},"total":{"type":"number"}}}"#);
    shell.write("proto", "syntax = 'proto3'; import 'google/protobuf/timestamp.proto'; message R { google.protobuf.Timestamp at = 1; }");
    shell.run("purlin schema register json json; purlin schema register proto proto; purlin topic create t -p 1");
    let no_header = "A100,2026-03-01T10:00:00Z,paid\nA101,2026-03-01T11:00:00Z,open\n";
    let mut expected = Vec::new();
    for (file, flags, warning, records) in [
        (
            ",name,age\n0,Ann,31\n1,Bob,40\n",
            "",
            "",
            r#"{"index":"0","name":"Ann","age":"31"} {"index":"1","name":"Bob","age":"40"}"#,
        ),
        (
            "\"\",\"mpg\",\"cyl\"\n\"Fiat\",32.4,4\n",
            "",
            "",
            r#"{"index":"Fiat","mpg":"32.4","cyl":"4"}"#,
        ),
        ("\"\",\"x\"\n\"a\",\"b\"\n", "", "", r#"{"index":"a","x":"b"}"#),
        (
            "\"name\" \"age\"\n\"1\" \"Ann\" 31\n",
            "",
            "",
            r#"{"index":"1","name":"Ann","age":"31"}"#,
        ),
        (
            "\"name\",\"age\"\n\"1\",\"Ann\",31\n",
            "",
            "if it lacks a name",
            r#"{"index":"1","name":"Ann","age":"31"}"#,
        ),
        (
            "\"x\",\"y\"\n\"a\",\"b\",\"c\"\n",
            "",
            "--header-line 2",
            r#"{"index":"a","x":"b","y":"c"}"#,
        ),
        (
            "id\tsize\n1\t\"big\n2\tsmall\n3\t12\"\n",
            "",
            "--no-quoting",
            r#"{"id":"1","size":"big\n2\tsmall\n3\t12"}"#,
        ),
        ("id\tnote\n1\t\"two\nlines\"\n", "", "", r#"{"id":"1","note":"two\nlines"}"#),
        (",name\n1001,Ann\n", "", "", r#"{"index":"1001","name":"Ann"}"#),
        (",id,total\n0,7,2\n", "--schema s --skip-column index", "", r#"{"id":7,"total":"2.00"}"#),
        ("id,name\n--,----\n1,Ann\n\n(1 rows affected)\n", "", "", r#"{"id":"1","name":"Ann"}"#),
        ("cc,n\n\"NA\",NA\n", "--null-marker NA", "", r#"{"cc":"NA","n":null}"#),
        ("id,total\n1e+05,1\n", "--schema s", "", r#"{"id":100000,"total":"1.00"}"#),
        (
            "at\n2026-03-01 12:00:00.0000000 +01:00\n",
            "--schema proto",
            "",
            r#"{"at":"2026-03-01T11:00:00Z"}"#,
        ),
        (
            no_header,
            "--columns id,,state",
            "",
            r#"{"id":"A100","state":"paid"} {"id":"A101","state":"open"}"#,
        ),
        (
            "id;total\n2;1.250\n",
            "",
            "if it means 1250, use --decimal-mark ,",
            r#"{"id":"2","total":"1.250"}"#,
        ),
        ("id;total\n2;1.250\n", "--schema s --decimal-mark ,", "", r#"{"id":2,"total":"1250.00"}"#),
        ("id,total\n2,1.250\n", "--schema s", "", r#"{"id":2,"total":"1.25"}"#),
        ("ID,Total\n1,12.5\n", "--schema json", "", r#"{"id":1,"total":12.5}"#),
        ("at\n2026-03-01 12:00:00+01\n", "--schema proto", "", r#"{"at":"2026-03-01T11:00:00Z"}"#),
        (
            "at\n25.10.2026 02:30\n",
            "--schema proto --time-format '%d.%m.%Y %H:%M' --time-zone Europe/Berlin",
            "change of the clocks",
            r#"{"at":"2026-10-25T00:30:00Z"}"#,
        ),
        (
            "a;b;c;d\n12,30;3/1/26;-;10.100.200.250\n",
            "--decimal-mark , --time-format %m/%d/%y --null-marker=-",
            "",
            r#"{"a":"12.30","b":"2026-03-01","c":null,"d":"10.100.200.250"}"#,
        ),
    ] {
        shell.write("in", file);
        let said = shell.run(&format!("purlin produce t -q -i csv {flags} in 2>&1"));
        let count = usize::from(!warning.is_empty());
        assert!(said.contains(warning) && said.lines().count() == count, "{file}: {said}");
        expected.push(records);
    }
    assert_eq!(read(&shell, "t"), expected.join(" "));
    shell.write("in", ",id,total\n0,7,2\n");
    shell.ends("purlin produce t -i csv --schema s in", 1, &["--skip-column index"]);
    shell.write("in", "id,note\n1,a\n");
    shell.ends("purlin produce t -i csv --columns id,text in", 1, &["--header-line 1"]);
    for file in [no_header, "1,Ann,\n2,Bob,x\n", "1,,\n2,Bob,x\n"] {
        shell.write("in", file);
        shell.ends("purlin produce t -i csv in", 1, &["if the file has no header", "--columns"]);
    }
    shell.write("in", "at\n3/1/2026\n");
    shell.ends(
        "purlin produce t -i csv --schema proto --time-format %d/%m/%Y --time-format %m/%d/%Y in",
        1,
        &["keep one"],
    );
}

#[test]
#[ignore = "tests/tier long"]
fn files_are_checked_first_and_a_pipe_can_be_continued() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    register(&shell, "note", r#"["null","string"]"#);
    shell.run("purlin topic create t -p 1 -c max.message.bytes=100000; purlin topic create table -c cleanup.policy=compact");
    let good: String = (0..3_000).map(|id| format!("{{\"id\":{id},\"note\":null}}\n")).collect();
    let large = "x".repeat(100_001);
    let noise = shell.run("head -c 120000 /dev/urandom | base64 -w0");
    shell.write("good", &good);
    for (file, command, words) in [
        (format!("{good}{{\"id\":\"x\"}}\n{good}{{\n"), "t --schema s good in", "in, line 3001"),
        (format!("a\n{large}\n"), "t in", "max.message.bytes"),
        (format!("a\nb\n{large}\n"), "t -i csv in", "line 3"),
        (
            "{\"value\":\"a\"}\n{\"partition\":1,\"value\":\"b\"}\n".to_owned(),
            "t -i jsonl in",
            "--ignore-partition",
        ),
        (format!("a\n{}\n", large.repeat(20)), "new --create in", "max.message.bytes"),
        ("a,b\n1,2\n3,\"x\n".to_owned(), "unborn --create -i csv in", "line 3"),
        (format!("a\n{noise}\n"), "t -z zstd in", "max.message.bytes"),
        ("k:a\nb\n".to_owned(), "table -K : in", "no key"),
        ("k,v\n1,a\n,b\n".to_owned(), "table -i csv --key-column k in", "no key"),
    ] {
        shell.write("in", file);
        shell.ends(&format!("purlin produce {command}"), 1, &[words, "nothing was sent"]);
    }
    assert_eq!(read(&shell, "t") + &read(&shell, "table"), "");
    assert!(!shell.run("purlin topic list").contains("unborn"));

    shell.write("in", b"id\n1\n2\n\xfc3\n4\n\"5\n");
    shell.ends("cat in | purlin produce t -i csv", 1, &["2 records were sent", "--skip 2"]);
    shell.ends(
        "cat in | purlin produce t -i csv --encoding latin1 --skip 2",
        1,
        &["line 6", "--skip 4"],
    );
    shell.write("in", format!("a\n{large}\nb\n"));
    shell.ends("cat in | purlin produce t", 1, &["1 record was sent", "--skip 1"]);
    shell.ends("purlin produce t --skip 4 in", 1, &["more than the 3 records"]);
    assert_eq!(read(&shell, "t"), r#"{"id":"1"} {"id":"2"} {"id":"ü3"} {"id":"4"} a"#);
}

#[test]
#[ignore = "tests/tier long"]
fn a_value_that_its_readers_would_misread_is_named() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    shell.write("proto", "syntax = 'proto3'; message A { map<string, string> m = 1; message B { int32 b = 1; } message C { int32 c = 1; } } message D { message E { int32 e = 1; } map<string, string> m = 1; }");
    shell.write("in", "{\"e\":1}\n");
    shell.run("purlin schema register t-value proto; purlin topic create t -p 1");
    shell.ends("purlin produce t in", 0, &["warning", "--schema t-value"]);
    assert_eq!(
        shell.run("purlin produce other -q --create in 2>&1; echo text | purlin produce t -q 2>&1"),
        ""
    );
    shell.ends("echo '{}' | purlin produce t --schema t-value --message B", 1, &["before the map"]);
    assert_eq!(shell.run("purlin produce t -q --schema t-value --message E in 2>&1"), "");
    register(
        &shell,
        "v",
        r#"["float",{"type":"bytes","logicalType":"decimal","precision":10,"scale":2}]"#,
    );
    shell.run(
        r#"printf '{"id":1,"v":%s}\n' 1234567.89 0.5 0.123456789 | purlin produce t --schema s"#,
    );
    assert_eq!(
        read(&shell, "t"),
        r#"{"e":1} text {"e":1} {"id":1,"v":"1234567.89"} {"id":1,"v":0.5} {"id":1,"v":0.12345679}"#
    );
}

#[test]
#[ignore = "tests/tier long"]
fn the_file_source_sends_a_whole_export_or_says_what_is_left() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    let run =
        shell.pipeline("t", &format!("{CSV}\nrotate_wait = '1s'\n[dead_letter]\ntopic = 'bad'"));
    let last_error = || shell.json("purlin connect describe t")["last_error"].to_string();
    let utf16: Vec<u8> =
        "\u{feff}id,name\r\n1,Ann\r\n2,Bob".encode_utf16().flat_map(u16::to_le_bytes).collect();
    shell.write("in", utf16);
    shell.ends("purlin connect check t.toml", 0, &["no line end"]);
    shell.run(&run);
    assert_eq!(read(&shell, "t"), r#"{"id":"1","name":"Ann"} {"id":"2","name":"Bob"}"#);
    shell.write(
        "more",
        "by\r\n3,Cy\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>(),
    );
    shell.run(&format!("cat more >>in; {run}"));
    assert!(
        read(&shell, "t").ends_with(r#""Bob"} {"id":"2","name":"Bobby"} {"id":"3","name":"Cy"}"#)
    );
    assert_eq!(last_error(), "null");

    for (file, cause) in
        [("id,note,note\n1,a,b\n", "twice"), ("id,name\n4,\"Di\n5,Ed\n", "never closed")]
    {
        shell.write("in", file);
        shell.ends("purlin connect check t.toml", 1, &["in cannot be read", cause]);
        shell.ends(&run, 1, &["not sent: in after byte"]);
    }
    let mut command = shell.command("exec purlin connect run t.toml");
    let _running = Guard(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    shell.write("in", "id,name\n6,Flo\n7");
    eventually("the last error", || last_error().contains("in after byte 14").then_some(()));
    shell.run("printf ,Gil >>in");
    eventually("the last row", || {
        read(&shell, "t").ends_with(r#"{"id":"7","name":"Gil"}"#).then_some(())
    });
}

#[test]
#[ignore = "tests/tier long"]
fn a_check_finds_the_rows_that_a_run_would_refuse() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    register(&shell, "total", DECIMAL);
    shell.write("in", format!("id,total\n{}2,N/A\n3,\n", "1,5\n".repeat(50_000)));
    for steps in ["[encode]\nsubject = 's'", "[transform]\njq = 'select(.total > 100)'"] {
        shell.pipeline("t", &format!("{CSV}\n{steps}"));
        shell.ends("purlin connect check t.toml", 1, &["in at byte 200009", "total"]);
    }
    shell.pipeline("t", &format!("{CSV}\n[encode]\nsubject = 's'\n[dead_letter]\ntopic = 'bad'"));
    shell.ends("purlin connect check t.toml", 0, &["rows that become dead letters: 2"]);
    shell.pipeline("t", &format!("{CSV}\nnull_marker = 'N/A'"));
    assert!(!shell.run("purlin connect check t.toml").contains("dead letters"));
}

#[test]
#[ignore = "tests/tier long"]
fn a_last_row_waits_while_its_writer_has_the_file_open() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    let run = shell.pipeline("t", &format!("{CSV}\nrotate_wait = '100ms'"));
    let paused = format!("exec 3>in; printf 'id,total\\n1,5\\n2,12' >&3; {run} 3>&-; exit");
    shell.ends(&paused, 1, &["open for writing", "in after byte 13"]);
    shell.ends("exec 3>>in; purlin connect check t.toml", 0, &["open for writing"]);
    shell.run(&format!("printf .30 >>in; exec 3<in; {run}"));
    assert_eq!(read(&shell, "t"), r#"{"id":"1","total":"5"} {"id":"2","total":"12.30"}"#);
}

#[test]
#[ignore = "tests/tier long"]
fn a_last_row_waits_for_its_writer_also_after_the_file_has_moved_away() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    shell.pipeline("t", &format!("{CSV}\nrotate_wait = '100ms'"));
    let rows = |count| format!("timeout 60 purlin consume t --offset 0 -q -n {count}");
    shell.run(&format!(
        "exec 3>in; printf 'id,total\n1,5\n2,12' >&3; purlin connect run t.toml 3>&- >log 2>&1 & \
         trap 'kill $!' EXIT; for _ in $(seq 100); do {} && break; sleep .2; done; \
         mv in gone; sleep 2; printf .30 >&3; exec 3>&-; {}",
        rows(1),
        rows(2)
    ));
    assert_eq!(read(&shell, "t"), r#"{"id":"1","total":"5"} {"id":"2","total":"12.30"}"#);
}

#[test]
#[ignore = "tests/tier long"]
fn an_export_that_is_written_again_is_sent_again() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    let run = shell.pipeline("t", CSV);
    let export = |changed: u32| {
        let row = |id| format!("{id},{}\n", u32::from(id == changed));
        format!("id,total\n{}", (0..1_000).map(row).collect::<String>())
    };
    // The second is the same as the first, and the third differs only in its middle.
    for (changed, count) in [(500, 1_000), (500, 1_000), (501, 2_000)] {
        shell.write("in", export(changed));
        shell.run(&run);
        assert_eq!(shell.run("purlin consume t -e").lines().count(), count);
    }
    assert_eq!(shell.run("purlin consume t -e --filter '.value.total > 0'").lines().count(), 2);
    // A longer copy under the same name is compared in the same way.
    for (changed, count) in [(501, 2_001), (502, 3_002)] {
        shell.write("copy", export(changed) + "1000,0\n");
        shell.run(&format!("mv copy in; {run}"));
        assert_eq!(shell.run("purlin consume t -e").lines().count(), count);
    }
}
