//! Records and values as people save and type them.

use super::{create, fed, finish, json_lines, purlin, well_text, written};
use crate::common::broker::Broker;
use crate::common::{purlin_within, scratch};

const KEYED: &[&str] = &["-K", ",", "-Z"];
const JSONL: &[&str] = &["-i", "jsonl"];

struct Produced {
    code: i32,
    stderr: String,
    /// `KEY=VALUE;` for each record, with `NULL` for null.
    records: String,
}

/// Produces `input` to a new topic, and reads it back.
fn produce(broker: &Broker, topic: &str, flags: &[&str], input: &[u8]) -> Produced {
    well_text(&mut purlin(broker, &["topic", "create", topic, "-p", "1", "-c", "retention.ms=-1"]));
    let folder = scratch("inputs-");
    let file = written(folder.path(), topic, input);
    let output = finish(purlin(broker, &["produce", topic, "-q", &file]).args(flags));
    let records =
        json_lines(&well_text(&mut purlin(broker, &["consume", topic, "-e", "-o", "jsonl"])));
    let text = |value: &serde_json::Value| value.as_str().unwrap_or("NULL").to_owned();
    let records = records.iter().map(|one| text(&one["key"]) + "=" + &text(&one["value"]) + ";");
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    Produced { code: output.code, stderr, records: records.collect() }
}

impl Produced {
    /// An empty `message` expects silence.
    #[track_caller]
    fn expect(&self, code: i32, records: &str, message: &str) {
        assert_eq!((self.code, self.records.as_str()), (code, records), "{}", self.stderr);
        assert!(self.stderr.contains(message), "{}", self.stderr);
        assert_eq!(
            self.stderr.lines().count(),
            usize::from(!message.is_empty()),
            "{}",
            self.stderr
        );
    }
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
#[ignore = "tests/tier long"]
fn keyed_lines_are_read_as_text_and_unkeyed_lines_as_bytes() {
    let broker = Broker::start();
    let crlf = b"anna,first\r\nbert,second\r\nbert,\r\n";
    produce(&broker, "crlf", KEYED, crlf).expect(0, "anna=first;bert=second;bert=NULL;", "");
    produce(&broker, "mixed", KEYED, b"a,1\nb,2\r\n").expect(0, "a=1;b=2\r;", "line 2: a carriage");
    produce(&broker, "bom", KEYED, b"\xef\xbb\xbfanna,first").expect(0, "anna=first;", "");
    let joined = "\u{feff}anna,first\n\u{feff}bert,second\r\n".as_bytes();
    produce(&broker, "joined", KEYED, joined).expect(0, "anna=first;bert=second;", "");
    produce(&broker, "glued", KEYED, "a,1\u{feff}b,2".as_bytes()).expect(
        0,
        "a=1\u{feff}b,2;",
        "line 1: a byte order mark",
    );
    produce(&broker, "colon", &["-H", "trace:abc"], b"a").expect(0, "NULL=a;", "and no value");
    let misspelled = br#"{"value":"a","headers":[{"key":"h","vaule":"x"}]}"#;
    produce(&broker, "header", JSONL, misspelled).expect(
        1,
        "",
        "unknown field 'vaule' in a header; did you mean 'value'?",
    );
    produce(&broker, "utf16", KEYED, &utf16("anna,first\r\nbert,second\r\n"))
        .expect(1, "", "UTF-16");
    produce(&broker, "unmarked", &[], &utf16("anna\n")[2..]).expect(1, "", "save it as UTF-8");
    produce(&broker, "zeros", &[], b"a\0b\0\0\x01").expect(0, "NULL=a\0b\0\0\x01;", "");
    produce(&broker, "delimiter", KEYED, b"anna,first\nbert;second\n").expect(
        0,
        "anna=first;NULL=bert;second;",
        "line 2: no key delimiter ','",
    );
    produce(&broker, "blank", KEYED, b"anna,first\nbert,second\n\n").expect(
        0,
        "anna=first;bert=second;NULL=NULL;",
        "line 3: no key delimiter ',', so it is sent as an empty record",
    );
    produce(&broker, "raw", &[], b"\xef\xbb\xbfa\r\n\n").expect(
        0,
        "NULL=\u{feff}a\r;NULL=;",
        "byte order mark",
    );
}

#[test]
#[ignore = "tests/tier long"]
fn json_lines_take_a_bom_objects_and_dates_and_warn_of_seconds() {
    let broker = Broker::start();
    let seconds = b"{\"key\":\"a\",\"value\":\"b\",\"timestamp\":1798198391}\n".repeat(2);
    produce(&broker, "seconds", JSONL, &seconds).expect(0, "a=b;a=b;", "looks like seconds");
    produce(&broker, "bom", JSONL, b"\xef\xbb\xbf{\"key\":\"a\",\"value\":\"b\"}\n")
        .expect(0, "a=b;", "");
    let object = br#"{"key":"a","value":{"id":1,"amount":1.10}}"#;
    produce(&broker, "object", JSONL, object).expect(0, r#"a={"id":1,"amount":1.10};"#, "");
    produce(&broker, "utf16", JSONL, &utf16("{\"value\":\"b\"}\n")).expect(1, "", "UTF-16");
    produce(&broker, "indented", JSONL, b"{\n  \"value\": \"b\"\n}\n").expect(1, "", "jq -c");
    produce(&broker, "nan", JSONL, b"{\"value\":NaN}").expect(1, "", "near 'NaN}'");
    let dated = br#"{"value":"b","timestamp":"2023-11-14T22:13:20.123Z"}"#;
    produce(&broker, "dated", JSONL, dated).expect(0, "NULL=b;", "");
    let stamp = |topic| well_text(&mut purlin(&broker, &["consume", topic, "-e", "-f", "%T;"]));
    assert_eq!(stamp("dated"), "1700000000123;");
    assert_eq!(stamp("seconds"), "1798198391;1798198391;");
}

#[test]
#[ignore = "tests/tier long"]
fn oversized_input_is_refused_within_a_memory_limit() {
    let broker = Broker::start();
    create(&broker, "wide", 1);
    let folder = scratch("inputs-");
    let limited = |words: &[&str], code: i32, cause: &str| {
        let limit = ["bash", "-c", r#"ulimit -v 1500000 && exec "$@""#, "bash"].map(str::to_owned);
        let output =
            finish(purlin_within(&limit).args(words).env("PURLIN_BOOTSTRAP", broker.bootstrap()));
        assert!(
            output.code == code && output.all().contains(cause),
            "{}: {}",
            output.code,
            output.all()
        );
    };
    let list = format!("[{}0]\n", r#"{"key":"k","value":"v"},"#.repeat(2_500_000));
    let wide = written(folder.path(), "wide.json", list.as_bytes());
    limited(&["produce", "wide", "-i", "jsonl", &wide], 1, "one per line");
    // For `torture`, 1 would mean that an anomaly was found.
    limited(&["torture", "check", &wide], 3, "longer than");
    limited(&["torture", "check", "/dev/zero"], 3, "longer than");
}

#[test]
#[ignore = "tests/tier long"]
fn typed_times_and_offsets_mean_what_they_say_or_are_refused() {
    let broker = Broker::start();
    create(&broker, "t", 1);
    fed(purlin(&broker, &["produce", "t"]), &b"x\n".repeat(30));
    let refused = |words: &[&str], cause: &str| {
        let output = finish(&mut purlin(&broker, words));
        assert!(output.code == 2 && output.all().contains(cause), "{words:?}: {}", output.all());
    };
    for date in ["2026-02-31", "2026-02-29", "2026-04-31T10:00", "20260301"] {
        refused(&["produce", "t", "--timestamp", date], "not a valid point in time");
    }
    let seek = |to: &str| {
        let words = ["group", "seek", "g", "-t", "t", "--to", to, "-o", "jsonl"];
        json_lines(&well_text(&mut purlin(&broker, &words)))[0]["to"].as_i64().expect("an offset")
    };
    assert_eq!([seek("5"), seek("+10"), seek("+100"), seek("Earliest")], [5, 15, 30, 0]);
    assert_eq!([seek("@2036-02-29"), seek("@2023-12-31")], [30, 0]);
    refused(&["group", "seek", "g", "--to", "@1798198391"], "as in @1798198391000");
    refused(&["consume", "t", "-e", "--offset", "@1798198391000000"], "microseconds");
    let unread = finish(&mut purlin(&broker, &["group", "seek", "new", "-t", "t", "--to", "+1"]));
    assert!(unread.code == 1 && unread.all().contains("committed offset"), "{}", unread.all());
}

#[test]
#[ignore = "tests/tier long"]
fn names_from_other_clients_are_escaped() {
    let broker = Broker::start();
    create(&broker, "t", 1);
    let name = "billing-service\u{1b}[2J\u{9b}\u{202e}";
    well_text(&mut purlin(&broker, &["group", "seek", name, "-t", "t", "--to", "earliest"]));
    well_text(&mut purlin(&broker, &["consume", "t", "-e", "--group", name]));
    let is_clean = |text: &str| !text.contains(['\u{1b}', '\u{9b}', '\u{202e}']);
    for words in [
        &["group", "describe", "billing-service"][..],
        &["group", "describe", name],
        &["group", "list"],
        &["group", "list", "-o", "json"],
        &["topic", "create", name],
    ] {
        let text = finish(&mut purlin(&broker, words)).all();
        assert!(is_clean(&text) && text.contains("[2J"), "{words:?}: {text:?}");
    }
    let listed = json_lines(&well_text(&mut purlin(&broker, &["group", "list", "-o", "jsonl"])));
    assert_eq!(listed[0]["group"], name);
    assert!(is_clean(&broker.log()), "{:?}", broker.log());
}
