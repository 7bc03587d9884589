//! The jq transform, and bad records.

use super::harness::{PipelineDir, Scenario, file_sink, topic};
use crate::common::commands::well;

pub const SCENARIOS: &[Scenario] = &[
    ("runaway", a_runaway_filter_rejects_only_its_record),
    ("reshape", filter_map_split_and_key),
    ("default", a_default_needs_parentheses),
    ("unchanged", records_pass_unchanged),
    ("text", text_in_and_out),
    ("stop", a_bad_record_stops_every_kind_of_pipeline),
    ("rejected", what_the_topic_would_reject_is_a_dead_letter),
    ("delay", a_delay_that_the_topic_would_refuse_is_a_bad_record),
    ("expansion", a_large_split_is_written_in_parts),
];

fn between_topics(site: &PipelineDir, name: &str, rest: &str) {
    let (from, to) = (topic("source", name), topic("sink", &format!("{name}-out")));
    site.pipeline(name, &format!("{from}{to}{rest}"));
}

fn filter_map_split_and_key(site: &PipelineDir) {
    let jq = "jq = 'select(.keep) | .items[] | {item: ., from: $key, topic: $source}'";
    between_topics(site, "reshape", &format!("[transform]\n{jq}\nkey = '$input.user'"));
    let input = "a\t{\"keep\":true,\"user\":\"ann\",\"items\":[1.10,12345678901234567890123,\"é\\n\"]}\n\
                 b\t{\"keep\":false}\n\
                 c\t{\"keep\":true,\"user\":7,\"items\":[null]}\n\
                 tombstone\t\n";
    site.produce("reshape --create -K \\t -Z", input);
    site.drain("reshape");
    let expected = "ann {\"item\":1.10,\"from\":\"a\",\"topic\":\"reshape\"}\n\
                    ann {\"item\":12345678901234567890123,\"from\":\"a\",\"topic\":\"reshape\"}\n\
                    ann {\"item\":\"é\\n\",\"from\":\"a\",\"topic\":\"reshape\"}\n\
                    7 {\"item\":null,\"from\":\"c\",\"topic\":\"reshape\"}\n\
                    tombstone \n";
    site.expect_as("reshape-out", "%k %s\\n", expected);
    assert!(site.consume("reshape-out", "%S\\n").ends_with(b"\n-1\n"));
}

fn a_default_needs_parentheses(site: &PipelineDir) {
    site.produce("defaults --create", "{}\n");
    site.fails("consume defaults -e --filter .a=.a//1", 2, &["`.a= (.a//1)`"]);
    between_topics(site, "defaults", "[transform]\njq = '.a = (.a // 1) | .b //= 2'");
    site.drain("defaults");
    site.expect("defaults-out", "{\"a\":1,\"b\":2}\n");
}

fn records_pass_unchanged(site: &PipelineDir) {
    between_topics(site, "same", "");
    site.produce("same --create -K \\t -Z -H trace=1 -z zstd", b"k\t\xff\x00 {\nnull\t\n");
    site.drain("same");
    let all = "%k %S %s %T %h\\n";
    site.expect_as("same-out", all, site.consume("same", all));
    // A key alone leaves the value's bytes as they are.
    between_topics(site, "rekey", "[transform]\nkey = '.id'");
    site.produce("rekey --create", "{ \"id\" : \"x\" }\n");
    site.drain("rekey");
    site.expect_as("rekey-out", "%k %s\\n", "x { \"id\" : \"x\" }\n");
}

fn text_in_and_out(site: &PipelineDir) {
    let jq =
        r#"jq = 'capture("(?<level>[A-Z]+) (?<text>.*)") | "\(.text)/\(.level)/\(env.SECRET)"'"#;
    site.file_pipeline("text", "", &format!("[transform]\ninput = 'text'\noutput = 'text'\n{jq}"));
    site.write("logs/app.log", "WARN \"quoted\"\nlower case\n");
    well(site.command("connect run text.toml -e").env("SECRET", "hunter2"));
    site.expect("text", "\"quoted\"/WARN/null\n");
}

fn a_runaway_filter_rejects_only_its_record(site: &PipelineDir) {
    let jq = r#"
        if . == "stack" then (def f: 1 + f; f)
        elif . == "time" then (until(false; .))
        elif . == "memory" then ("x" * 2000000000)
        elif . == "results" then repeat(1)
        elif . == "error" then (1, error("no luck"))
        elif . == "halt" then halt
        elif . == "nan" then nan
        end"#;
    site.file_pipeline(
        "runaway",
        "",
        &format!("[transform]\njq = '''{jq}'''\n[dead_letter]\ntopic = 'runaway-bad'"),
    );
    let deep = "[".repeat(900_000);
    let bad = [
        ("\"stack\"", "overflowed the stack"),
        ("\"time\"", "ran for more than 5 s"),
        ("\"memory\"", "ran out of memory"),
        ("\"results\"", "more than 100000 results"),
        ("\"error\"", "no luck"),
        ("\"halt\"", "halted"),
        ("\"nan\"", "NaN"),
        ("{not json", "not JSON"),
        (&deep, "overflowed the stack"),
    ];
    let lines = bad.iter().enumerate().map(|(index, (line, _))| format!("{line}\n{index}\n\n"));
    site.write("logs/app.log", lines.collect::<String>());
    site.drain("runaway");
    site.expect("runaway", (0..bad.len()).map(|index| format!("{index}\n")).collect::<String>());
    site.expect("runaway-bad", bad.map(|(line, _)| format!("{line}\n")).concat());
    let headers = String::from_utf8(site.consume("runaway-bad", "%h\\n")).unwrap();
    assert!(
        headers.starts_with("purlin.pipeline=runaway,purlin.origin=logs/app.log at byte 0,"),
        "{headers}"
    );
    for (found, (_, cause)) in headers.lines().zip(bad) {
        assert!(found.contains(cause), "no `{cause}` in {found}");
    }
}

fn a_bad_record_stops_every_kind_of_pipeline(site: &PipelineDir) {
    let input = "[1]\n[2,3]\n[4,\"five\"]\n[6]\n";
    site.write("logs/app.log", input);
    site.produce("stop --create", input);
    let jq = "[transform]\njq = '.[] + 0'\n";
    let from = topic("source", "stop");
    let write_all = |rest: &str| {
        site.file_pipeline("stop-import", "", rest);
        site.pipeline("stop-copy", &format!("{from}{}{rest}", topic("sink", "stop-copy")));
        site.pipeline("stop-export", &format!("{from}{}{rest}", file_sink("out")));
    };
    let expect_all = |expected| {
        site.expect("stop-import", expected);
        site.expect("stop-copy", expected);
        site.expect_file("out", expected);
    };
    let positions = [
        ("stop-import", "logs/app.log at byte 10"),
        ("stop-copy", "stop-0 at offset 2"),
        ("stop-export", "stop-0 at offset 2"),
    ];
    write_all(jq);
    for (name, position) in positions.iter().chain(&positions) {
        site.fails(&format!("connect run {name}.toml"), 1, &[position, "cannot calculate"]);
        let described = site.json(&format!("connect describe {name}"));
        assert_eq!(described["state"], "failed");
        assert!(described["last_error"].as_str().unwrap().contains(position));
    }
    // Those who may read the state topic need not be allowed to read the records.
    assert!(!String::from_utf8(site.consume("_purlin_connect", "%s\\n")).unwrap().contains("five"));
    expect_all("1\n2\n3\n");
    write_all(&format!("{jq}[dead_letter]\ntopic = 'stop-bad'"));
    positions.iter().for_each(|(name, _)| site.drain(name));
    expect_all("1\n2\n3\n6\n");
    site.expect("stop-bad", "[4,\"five\"]\n".repeat(3));
}

fn what_the_topic_would_reject_is_a_dead_letter(site: &PipelineDir) {
    site.output(
        "topic create strict --config cleanup.policy=compact --config max.message.bytes=2000",
    );
    site.output("topic create strict-bad --config max.message.bytes=2000");
    site.file_pipeline(
        "strict",
        "",
        "[transform]\nkey = '.id'\n[dead_letter]\ntopic = 'strict-bad'",
    );
    let large = format!("{{\"id\":2,\"pad\":\"{}\"}}", "x".repeat(5_000));
    site.write("logs/app.log", format!("{{\"id\":1}}\n{{}}\n{large}\n{{\"id\":3}}\n"));
    site.drain("strict");
    site.expect_as("strict", "%k\\n", "1\n3\n");
    let headers = String::from_utf8(site.consume("strict-bad", "%h\\n")).unwrap();
    let [keyless, large] = headers.lines().collect::<Vec<_>>()[..] else { panic!("{headers}") };
    assert!(keyless.contains("has no key"), "{keyless}");
    assert!(large.contains("max.message.bytes") && large.contains("purlin.truncated"), "{large}");
}

fn a_delay_that_the_topic_would_refuse_is_a_bad_record(site: &PipelineDir) {
    site.output("topic create delayed --config retention.ms=-1");
    site.output("topic create delayed-out");
    site.output("topic create delayed-bad");
    site.produce("delayed --delay 1h", "near\n");
    site.produce("delayed --delay 30d", "far\n");
    site.produce("delayed", "plain\n");
    between_topics(site, "delayed", "");
    let causes = ["delayed-0 at offset 1", "retention.ms", "[dead_letter]"];
    site.fails("connect run delayed.toml -e", 1, &causes);
    site.expect("delayed-out", "near\n");
    between_topics(site, "delayed", "[dead_letter]\ntopic = 'delayed-bad'");
    site.drain("delayed");
    site.expect("delayed-out", "near\nplain\n");
    // The topic of dead letters would refuse the header under its own name.
    let letter = String::from_utf8(site.consume("delayed-bad", "%s %h")).unwrap();
    assert!(letter.starts_with("far purlin.deliver-at="), "{letter}");
}

fn a_large_split_is_written_in_parts(site: &PipelineDir) {
    let jq = "[transform]\njq = 'range(. * 10000; . * 10000 + 10000)'";
    site.pipeline("wide", &format!("{}{}{jq}", topic("source", "wide"), file_sink("out")));
    site.produce("wide --create", "0\n1\n2\n3\n4\n5\n");
    site.drain("wide");
    site.expect_file("out", &(0..60_000).map(|number| format!("{number}\n")).collect::<String>());
    assert!(site.json("connect describe wide")["statuses"][0]["commits"].as_u64().unwrap() > 1);
}
