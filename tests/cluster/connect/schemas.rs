//! Decoding and encoding with a schema registry.

use super::examples;
use super::harness::{PipelineDir, Scenario, file_sink, scenarios, topic};
use crate::common::Node;
use crate::common::ports::Ports;

const SCENARIOS: &[Scenario] = &[
    ("example", |site| examples::run(site, "## Decode and encode with schemas")),
    ("round trip", lines_are_encoded_and_decoded_without_loss),
    ("dead letters", a_record_that_does_not_fit_is_a_bad_record),
    ("settings", wrong_settings_are_named),
];

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},
    {"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":20,"scale":2}},
    {"name":"note","type":["null","string"],"default":null}]}"#;

#[test]
#[ignore = "tests/tier long"]
fn records_are_decoded_and_encoded() {
    let mut node = Node::init(&["--schema-registry", "127.0.0.1:0"]);
    scenarios(node.bootstrap(), SCENARIOS);
    node.assert_alive();
}

/// Returns the id.
fn register(site: &PipelineDir, subject: &str, avro: &str) -> u8 {
    site.write("schema.avsc", avro);
    let id = site.json(&format!("schema register {subject} schema.avsc"))["id"].as_u64();
    id.and_then(|id| id.try_into().ok()).expect("a small id")
}

fn lines_are_encoded_and_decoded_without_loss(site: &PipelineDir) {
    register(site, "lines-value", ORDER);
    register(site, "lines-key", r#""string""#);
    let encode = "[encode]\nsubject = 'lines-value'\nkey_subject = 'lines-key'";
    site.file_pipeline("lines", "", &format!("[transform]\nkey = '.note'\n{encode}"));
    let line =
        |id: u64| format!("{{\"id\":{id},\"price\":\"123456789012345678.90\",\"note\":\"7\"}}\n");
    let lines: String = (0..300).map(|index| line(9_007_199_254_740_993 + index)).collect();
    site.write("logs/app.log", &lines);
    site.fails("connect check lines.toml", 0, &["-> jq -> encode ->", "lines-key"]);
    site.drain("lines");
    assert!(site.consume("lines", "%k").ends_with(b"\x027"), "the key is an Avro string");

    let transform = "[transform]\njq = '.note = ($key | fromjson)'";
    let (source, sink) = (topic("source", "lines"), file_sink("out.jsonl"));
    site.pipeline("lines-out", &format!("{source}[decode]\nkey = true\n{transform}\n{sink}"));
    site.drain("lines-out");
    site.expect_file("out.jsonl", &lines);
}

fn a_record_that_does_not_fit_is_a_bad_record(site: &PipelineDir) {
    let long = register(site, "mixed-value", r#"{"type":"long","doc":"any"}"#);
    let int = register(site, "mixed-out-value", r#"{"type":"int","doc":"small"}"#);
    let framed = |id: u8, payload: &[u8]| [&[0, 0, 0, 0, id][..], payload].concat();
    let large = framed(long, &[0x80, 0x80, 0x80, 0x80, 0x20]);
    let bad = [b"7".to_vec(), framed(200, &[2]), framed(long, &[0x80]), large];
    let values = [&[framed(long, &[2])], &bad[..], &[framed(long, &[4])]].concat();
    // An id can be the byte of a newline.
    site.produce("mixed --create --delimiter ;;", values.join(&b";;"[..]));
    let route = format!("{}{}", topic("source", "mixed"), topic("sink", "mixed-out"));
    let pipeline = format!("{route}[decode]\n[encode]\nsubject = 'mixed-out-value'\n");
    site.pipeline("mixed", &pipeline);
    let words = ["mixed-0 at offset 1", "cannot decode the value: it has no schema id"];
    site.fails("connect run mixed.toml -e", 1, &words);
    site.expect_as("mixed-out", "%s", framed(int, &[2]));

    site.pipeline("mixed", &format!("{pipeline}[dead_letter]\ntopic = 'mixed-bad'"));
    site.drain("mixed");
    site.expect_as("mixed-out", "%s", [framed(int, &[2]), framed(int, &[4])].concat());
    site.expect_as("mixed-bad", "%s", [&bad[..3].concat(), &b"4294967296"[..]].concat());
    let causes = String::from_utf8_lossy(&site.consume("mixed-bad", "%h\\n")).into_owned();
    for cause in ["no schema with id 200", "cut short", "cannot encode the value: expected an int"]
    {
        assert!(causes.contains(cause), "no `{cause}` in {causes}");
    }

    let (source, sink) = (topic("source", "mixed"), file_sink("plain.txt"));
    let rest = "[decode]\nwithout_schema = 'pass'\n[dead_letter]\ntopic = 'plain-bad'";
    site.pipeline("plain", &format!("{source}{sink}{rest}"));
    site.drain("plain");
    site.expect_file("plain.txt", "1\n7\n4294967296\n2\n");
}

fn wrong_settings_are_named(site: &PipelineDir) {
    for (rest, code, words) in [
        ("[encode]\nversion = 2", 2, "[encode] needs `subject`"),
        ("[decode]", 2, "needs a topic as the source"),
        (
            "[encode]\nsubject = 's'\n[schema_registry]\nurl = 'ftp://h'",
            2,
            "`url` in [schema_registry]",
        ),
        ("[encode]\nsubject = 'nowhere'", 1, "of the subject \"nowhere\"; register the schema"),
    ] {
        site.file_pipeline("wrong", "", rest);
        site.fails("connect run wrong.toml -e", code, &[words]);
    }
}

#[test]
#[ignore = "tests/tier long"]
fn an_outage_of_another_registry_is_retried_and_rejects_nothing() {
    let ports = Ports::reserve();
    let [address, ..] = ports.addresses("127.0.0.1");
    let (node, mut registry) = (super::node(), Node::init(&["--schema-registry", &address]));
    let site = PipelineDir::new(node.bootstrap());
    let id = register(&PipelineDir::new(registry.bootstrap()), "any-value", r#""long""#);
    site.produce("far --create", [0, 0, 0, 0, id, 2]);
    let route = format!("{}{}[decode]\n", topic("source", "far"), topic("sink", "near"));
    site.pipeline("far", &route);
    site.fails("connect run far.toml -e", 1, &["runs no schema registry", "[schema_registry]"]);

    let rest = format!("[schema_registry]\nurl = 'http://{address}'\n[dead_letter]\ntopic = 'bad'");
    site.pipeline("far", &format!("{route}{rest}"));
    site.fails("connect check far.toml", 0, &["the schema registry responds"]);
    registry.kill_nine();
    let mut running = site.spawn("far.toml");
    running.wait_for("the schema registry is unavailable");
    registry.restart();
    site.expect("near", "1\n");
    running.stop();
    assert_eq!(site.consume("bad", "%s"), b"");
}
