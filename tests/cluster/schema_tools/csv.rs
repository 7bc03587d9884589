//! CSV in `produce` and in the file source.

use super::RegistryNode;

const FILE: &str = "name,id,address\n\"Smith, Ann\",1,\"Mill Lane 2\nLeeds\"\nJürgen,02,\n";
const RECORDS: &str = "1:{\"name\":\"Smith, Ann\",\"id\":\"1\",\"address\":\"Mill Lane 2\\nLeeds\"}\n02:{\"name\":\"Jürgen\",\"id\":\"02\",\"address\":\"\"}\n";

fn delimited(by: &str) -> String {
    FILE.replace(", ", "_").replace(',', by).replace('_', ", ")
}

#[test]
#[ignore = "tests/tier long"]
fn a_file_gives_the_same_records_however_it_was_saved() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    shell.run("purlin topic create t -p 1");
    let utf16 =
        format!("\u{feff}{}", delimited("\t")).encode_utf16().flat_map(u16::to_le_bytes).collect();
    let with_ends = |end| FILE.replace('\n', end).replace(&format!("{end}Leeds"), "\nLeeds");
    let texts = [
        FILE.trim_end().to_owned(),
        delimited(";"),
        format!("\u{feff}{FILE}"),
        format!("sep=:\r\n{}", delimited(":")),
        with_ends("\r\n"),
        with_ends("\r"),
        with_ends(",,\n"),
        format!(",,\n\n{FILE},,\n \n"),
    ];
    for bytes in texts.map(String::into_bytes).into_iter().chain([utf16]) {
        shell.write("in", bytes);
        assert_eq!(shell.run("purlin produce t -q -i csv --key-column id in 2>&1"), "");
    }
    for title in ["Customers\n\n", "Customers,,\n,,\n", "Customers\nMarch\n", "Customers; all\n\n"]
    {
        shell.write("in", format!("{title}{FILE}"));
        shell.ends("purlin produce t -i csv in", 1, &["title", "--header-line 3"]);
        shell.run("purlin produce t -i csv --key-column id --header-line 3 in");
    }
    for (bytes, words) in [
        (&b"a,b\n\n1,\"2\n3,4\n"[..], "line 3: a quote is never closed"),
        (b"a,b\r\n\"1\"2,3\r\n", "line 2: text follows a closing quote"),
        (b"a,b\n1\n", "1 cells, but the header has 2"),
        (b"a,a\n1,2\n", "twice"),
        (b"a,b\nJ\xfcrgen,2\n", "not UTF-8"),
        (b"a;b,c\n1;2,3\n", "--csv-delimiter"),
        (b"a,b\na,b\n", "another header"),
        (b"a,b\nb,a\n", "another header"),
        (b"a,b,c\n1, \"2,3\"\n", "a space stands before"),
        (b"PK\x03\x04", "workbook"),
    ] {
        shell.write("in", bytes);
        shell.ends("purlin produce t -i csv in", 1, &[words]);
    }
    assert_eq!(shell.run("purlin consume t -e -K :"), RECORDS.repeat(13));
    shell.write("in", FILE);
    shell.ends("purlin produce t -K , in", 0, &["line 2", "-i csv"]);
}

#[test]
fn cells_get_the_types_of_a_schema() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    shell.write("avro", super::record("R", r#",{"name":"zip","type":"string"},{"name":"paid","type":"boolean"},{"name":"size","type":["null","double"]}"#));
    shell.write("proto", "syntax = 'proto3'; message R { int32 id = 1; string zip = 2; bool paid = 3; optional double size = 4; }");
    shell.write("json", r#"{"properties":{"id":{"type":"integer"},"zip":{"type":"string"},"paid":{"type":"boolean"},"size":{"type":["number","null"]}}}"#);
    shell.write("key", super::record("K", ""));
    shell.write("in", "id;zip;paid;size\n1;01010;TRUE;1.5\n2;7;false;\n");
    shell.run("purlin schema register key key");
    for (name, size) in [("avro", r#","size":null"#), ("proto", ""), ("json", r#","size":null"#)] {
        shell.run(&format!("purlin schema register {name} {name}"));
        shell.run(&shell.pipeline(name, &format!("type = 'file'\npaths = ['in']\nformat = 'csv'\nkey_column = 'id'\n[encode]\nsubject = '{name}'\nkey_subject = 'key'")));
        let produce = format!(
            "purlin produce {name} -i csv --key-column id --schema {name} --key-schema key"
        );
        shell.run(&format!("{produce} in"));
        for (row, field) in [
            ("1.000;a;true;1", "--decimal-mark"),
            ("1.2E+3;a;true;1", "field id"),
            ("1;a;true;1,5", "field size"),
        ] {
            shell.ends(&format!("(head -1 in; echo '{row}') | {produce}"), 1, &["line 2", field]);
        }
        let expected = [
            r#"{"id":1}:{"id":1,"zip":"01010","paid":true,"size":1.5}"#,
            "\n",
            r#"{"id":2}:{"id":2,"zip":"7","paid":false"#,
            size,
            "}\n",
        ];
        assert_eq!(
            shell.run(&format!("purlin consume {name} -e --decode -K :")),
            expected.concat().repeat(2)
        );
    }
}

#[test]
#[ignore = "tests/tier long"]
fn the_file_source_resumes_within_a_file_and_reports_what_it_cannot_read() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    let run = shell.pipeline("t", "type = 'file'\npaths = ['*.csv']\nformat = 'csv'\nkey_column = 'id'\n[dead_letter]\ntopic = 'bad'");
    shell.write("titled.csv", format!("Customers\n{FILE}"));
    let text = format!("\u{feff}{}", delimited(";")).replace("Jürgen", "short\nJürgen");
    let mut written = 0;
    for end in [text.find("Leeds").unwrap(), text.find("rgen").unwrap(), text.len()] {
        shell.write("part", &text[std::mem::replace(&mut written, end)..end]);
        shell.ends(&format!("cat part >> in.csv; {run}"), 1, &["titled.csv", "header_line = 2"]);
    }
    assert_eq!(shell.run("purlin consume t -e -K :"), RECORDS);
    assert_eq!(shell.run("purlin consume bad -e"), "short\n");
}

#[test]
#[ignore = "tests/tier long"]
fn cells_are_not_mistaken_for_other_values() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    shell.write("in", "id,count\na,3\n,101\n");
    shell.run(&shell.pipeline("t", "type = 'file'\npaths = ['in']\nformat = 'csv'\nkey_column = 'id'\n[transform]\njq = '.count | select(. > 100)'"));
    assert_eq!(shell.run("purlin consume t -e"), "\"101\"\n");
    assert!(shell.run("purlin consume t -e -o jsonl").contains(r#""key":null"#));
    shell.write(
        "s",
        super::record(
            "R",
            r#",{"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}},
        {"name":"sum","type":{"type":"bytes","logicalType":"decimal","precision":20,"scale":2}}"#,
        ),
    );
    shell.run("purlin schema register s s");
    for (row, code, words) in [
        ("46082,1", 1, "field at"),
        ("20260301120000,1", 1, "field at"),
        ("1772366400000,1.2E+15", 1, "field sum"),
        ("2026-03-01T12:00:00Z,1.5", 0, ""),
    ] {
        shell.write("in", format!("id,at,sum\n1,{row}\n"));
        shell.ends("purlin produce t -i csv --schema s in", code, &[words]);
    }
}
