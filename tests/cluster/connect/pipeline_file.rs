//! Mistakes in a pipeline file. No broker is needed.

use super::harness::PipelineDir;

const VALID: &str = "name = \"errors\"
[source]
type = \"file\"
paths = [\"logs/*.log\"]
[transform]
jq = 'select(.level == \"error\")'
[sink]
type = \"topic\"
topic = \"errors\"
";

#[test]
fn mistakes_are_named_with_their_line() {
    let site = PipelineDir::new("127.0.0.1:1");
    let topic_sink = "type = \"topic\"\ntopic = \"errors\"";
    let file_source = "type = \"file\"\npaths = [\"logs/*.log\"]";
    for (from, to, message) in [
        ("paths", "path", "p.toml:4: `path` in [source] is unknown; did you mean `paths`?"),
        ("[sink]", "[sinks]", "p.toml:7: `sinks` is unknown; did you mean `sink`?"),
        ("[sink]", "[[sink]]", "must be one section"),
        (
            "[sink]\n",
            "[sink]\ncolour = 1\n",
            "p.toml:8: `colour` in [sink] is unknown; use type, topic",
        ),
        ("\"file\"", "\"File\"", "p.toml:3: `type` in [source] must be one of \"topic\", "),
        ("name = \"errors\"", "", "the file needs `name`"),
        ("name = \"errors\"", "name = \"../x\"", "p.toml:1: `name` must start with"),
        ("name = \"errors\"", "name = “errors”", "typographic quotes"),
        ("[source]", "commit_interval = 5\n[source]", "a time span with its unit"),
        ("[source]", "max_record_bytes = 0\n[source]", "from 1 to"),
        ("[\"logs/*.log\"]", "[]", "one or more strings"),
        ("logs/*.log", "logs/[.log", "invalid pattern"),
        ("logs/*.log", "~/app.log", "not expanded"),
        ("logs/*.log", "~ann/app.log", "not expanded"),
        ("logs/*.log", "logs/$HOST/*.log", "p.toml:4: `paths` in [source] must be spelled out"),
        ("\"error\"", "\"${env:LEVEL}\"", "`jq` in [transform] must be spelled out"),
        ("select(.level == \"error\")", ".a = .a // 1", "`.a = (.a // 1)`, or `(.a = .a) // 1`"),
        ("[transform]", "multiline_start = '('\n[transform]", "is not a regular expression"),
        ("[transform]", "multiline_wait = '1s'\n[transform]", "needs `multiline_start`"),
        ("logs/*.log", "-", "standard input"),
        (
            "select(",
            "selct(",
            "p.toml:6: `jq` in [transform] does not compile: undefined filter `selct`",
        ),
        ("\")'", "\"'", "expected closing parenthesis at the end"),
        ("topic = \"errors\"", "topic = \"a b\"", "is not a topic name"),
        ("topic = \"errors\"", "topic = \"db.{table}\"", "needs a database"),
        (topic_sink, "type = \"file\"\npath = \"out\"", "use two pipelines"),
        (file_source, topic_sink, "would loop"),
        ("[sink]", "[dead_letter]\ntopic = \"errors\"\n[sink]", "must differ"),
    ] {
        site.write("p.toml", VALID.replacen(from, to, 1));
        site.fails("connect check p.toml --offline", 2, &[message]);
    }
    site.fails("connect run absent.toml", 2, &["cannot read the pipeline file absent.toml"]);
}

#[test]
#[ignore = "tests/tier long"]
fn errors_do_not_quote_values() {
    let site = PipelineDir::new("127.0.0.1:1");
    for line in ["password = \"hunter2", "password = hunter2", "pasword = \"hunter2\""] {
        site.write("p.toml", format!("{VALID}{line}\n"));
        assert!(!site.fails("connect check p.toml", 2, &["p.toml:10:"]).all().contains("hunter2"));
    }
}

#[test]
#[ignore = "tests/tier long"]
fn files_from_windows_are_read() {
    let site = PipelineDir::new("127.0.0.1:1");
    let text = format!("\u{feff}{}", VALID.replace('\n', "\r\n"));
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes(), &utf16] {
        site.write("p.toml", bytes);
        let said = site.output("connect check p.toml --offline");
        assert!(said.contains("errors: file logs/*.log -> jq -> topic errors"), "{said}");
    }
}
