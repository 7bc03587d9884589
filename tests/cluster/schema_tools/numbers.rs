//! One table as CSV, JSON, Avro and Protobuf: every tool computes the same from it, or says why not.

use super::{RegistryNode, Shell};
use purlin_base::env::rng::Seeded;
use serde_json::json;

const TOPICS: [&str; 4] = ["csv", "json", "avro", "proto"];

/// The offsets that `consume` selects, and what it says.
fn consume(shell: &Shell, topic: &str, filter: &str) -> (Vec<usize>, String) {
    let output = shell
        .output(&format!(r"purlin consume {topic} -q -e --decode -f '%o\n' --filter '{filter}'"));
    let is_complete = !output.all().contains("error: the filter failed");
    assert_eq!(output.success, is_complete, "{filter}: {}", output.all());
    let offsets = output.text().lines().map(|line| line.parse().unwrap()).collect();
    (offsets, String::from_utf8(output.stderr).unwrap())
}

#[test]
#[ignore = "tests/tier long"]
fn text_is_converted_or_reported_in_every_tool() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    shell.write("in", "id,total\n1,12.30\n2,750\n3,\n4,N/A\n5,.5\n6,1e-05\n7,99\n");
    shell.run("purlin topic create t -p 1; purlin produce t -i csv in");
    for (filter, expected) in
        [(".value.total > 100", &[1][..]), (".value.total < 100", &[0, 4, 5, 6])]
    {
        let (found, said) = consume(&shell, "t", filter);
        assert!(
            found == expected && said.contains("2 records") && said.contains(".value.total is ''"),
            "{said}"
        );
        let (found, progress) = site.search("t", &json!({ "filter": filter }));
        assert_eq!((found.len(), &progress["failed"]), (expected.len(), &json!(2)));
    }
    let as_text = r#".value.total > "zz" or .value.total < .value.id"#;
    let (_, said) = consume(&shell, "t", as_text);
    assert!(
        said.lines().count() == 1 && said.contains("offset 0: .value.total is '12.30'"),
        "{said}"
    );
    let (_, progress) = site.search("t", &json!({ "filter": as_text }));
    assert!(progress["warning"].as_str().unwrap().contains("ordered as text"), "{progress}");

    let source = "type = 'file'\npaths = ['in']\nformat = 'csv'\n[dead_letter]\ntopic = 'bad'";
    let run = shell
        .pipeline("large", &format!("{source}\n[transform]\njq = 'select(.total > 100) | .id'"));
    shell.ends(&run, 0, &["2 dead letters"]);
    assert_eq!(shell.run("purlin consume large -e"), "\"2\"\n");
    let said = shell
        .output(
            &shell.pipeline("joined", "type = 'topic'\ntopic = 't'\n[transform]\njq = '.id + .id'"),
        )
        .all();
    assert_eq!(said.matches("joined as text").count(), 1, "{said}");

    shell.write(
        "proto",
        "syntax = 'proto3'; message Invoice { int64 net = 1; int64 tax = 2; int64 gross = 3; }",
    );
    shell.run(r#"purlin schema register s proto; echo '{"net":100,"tax":20}' | purlin produce net --create --schema s"#);
    shell.run(&shell.pipeline("gross", "type = 'topic'\ntopic = 'net'\n[decode]\n[transform]\njq = '.gross = .net + .tax'\n[encode]\nsubject = 's'"));
    assert_eq!(
        shell.run("purlin consume gross -e --decode"),
        "{\"net\":\"100\",\"tax\":\"20\",\"gross\":\"120\"}\n"
    );
}

/// A random term over the columns, and its value for each row. Values are in quarters, which a double holds exactly.
fn term(random: &mut Seeded, rows: &[[i64; 3]], depth: u32) -> (String, Vec<i64>) {
    let choice = random.below(if depth == 0 { 4 } else { 10 }) as usize;
    if choice < 3 {
        return (
            format!(".{}", ["a", "b", "c"][choice]),
            rows.iter().map(|row| row[choice]).collect(),
        );
    }
    if choice == 3 {
        let number = random.below(120) as i64;
        return (number.to_string(), vec![4 * number; rows.len()]);
    }
    let ((left, one), (right, other)) =
        (term(random, rows, depth - 1), term(random, rows, depth - 1));
    let (code, combine): (_, fn(i64, i64) -> i64) = match choice {
        4 => (format!("({left} + {right})"), |a, b| a + b),
        5 => (format!("({left} - {right})"), |a, b| a - b),
        6 => (format!("({left} * 3 + {right})"), |a, b| 3 * a + b),
        7 => (format!("([{left}, {right}] | add)"), |a, b| a + b),
        8 => (format!("([{left}, {right}] | max)"), i64::max),
        _ => (format!("([{left}, {right}] | sort[0])"), i64::min),
    };
    (code, one.iter().zip(other).map(|(a, b)| combine(*a, b)).collect())
}

#[test]
#[ignore = "tests/tier long"]
fn random_comparisons_and_sums_agree_in_every_format_and_tool() {
    compare_at_random(5);
}

#[test]
#[ignore = "tests/tier long"]
fn soak_many_random_comparisons_and_sums_agree() {
    compare_at_random(48);
}

fn compare_at_random(rounds: usize) {
    let seed = crate::common::setting("PURLIN_TEST_SEED", 1);
    let (mut random, site) = (Seeded::new(seed), RegistryNode::start(&[]));
    let shell = site.shell();
    let mut cell = |unit: i64| {
        unit * ([9, 10, 99, 100, -5][random.below(5) as usize] + random.below(2) as i64)
    };
    let rows: Vec<[i64; 3]> = (0..20).map(|_| [cell(4), cell(4), cell(5)]).collect();
    let lines = |line: fn(usize, i64, i64, f64) -> String| -> String {
        rows.iter()
            .enumerate()
            .map(|(id, [a, b, c])| line(id, a / 4, b / 4, *c as f64 / 4.0))
            .collect()
    };
    shell.write(
        "csv",
        "id,a,b,c\n".to_owned() + &lines(|id, a, b, c| format!("{id},{a},{b},{c:.2}\n")),
    );
    shell.write(
        "json",
        lines(|id, a, b, c| format!("{}\n", json!({ "id": id, "a": a, "b": b, "c": c }))),
    );
    let decimal = |name, scale| {
        format!(
            r#",{{"name":"{name}","type":{{"type":"bytes","logicalType":"decimal","precision":9,"scale":{scale}}}}}"#
        )
    };
    shell.write(
        "avro",
        super::record(
            "R",
            &format!(r#"{},{{"name":"b","type":"int"}}{}"#, decimal("a", 0), decimal("c", 2)),
        ),
    );
    shell.write("proto", "syntax = 'proto3'; message R { optional int32 id = 1; int64 a = 2; sint64 b = 3; double c = 4; }");
    shell.run("for t in csv json avro proto; do purlin topic create $t -p 1; done; purlin produce csv -i csv csv; purlin produce json json");
    shell.run("for t in avro proto; do purlin schema register $t $t; purlin produce $t -i csv --schema $t csv; done");
    let mut agreed = 0;
    for round in 0..rounds {
        let ((left, one), (right, other)) =
            (term(&mut random, &rows, 2), term(&mut random, &rows, 1));
        let (operator, holds): (_, fn(&i64, &i64) -> bool) =
            [("<", i64::lt as fn(&i64, &i64) -> bool), (">=", i64::ge), ("==", i64::eq)][round % 3];
        let test = format!("{left} {operator} {right}");
        let expected: Vec<usize> =
            (0..rows.len()).filter(|id| holds(&one[*id], &other[*id])).collect();
        // Only text can be in doubt.
        let mut check = |topic: &str, tool: &str, found: Vec<usize>, is_reported: bool| {
            assert!(
                if is_reported { topic == "csv" } else { found == expected },
                "{test} on {topic} in {tool}: {found:?}, not {expected:?}; PURLIN_TEST_SEED={seed}"
            );
            agreed += usize::from(topic == "csv" && !is_reported);
        };
        let filter = format!(".value | {test}");
        for topic in TOPICS {
            let (found, said) = consume(&shell, topic, &filter);
            check(topic, "consume", found, !said.is_empty());
            let (found, progress) = site.search(topic, &json!({ "filter": filter }));
            let found = found.iter().map(|it| it["offset"].as_u64().unwrap() as usize).collect();
            check(
                topic,
                "the console",
                found,
                progress["failed"] != 0 || !progress["warning"].is_null(),
            );
        }
        let (topic, source) = match TOPICS.get(round % 5) {
            Some(topic) => (
                *topic,
                format!("type = 'topic'\ntopic = '{topic}'\n[decode]\nwithout_schema = 'pass'"),
            ),
            None => ("csv", "type = 'file'\npaths = ['csv']\nformat = 'csv'".to_owned()),
        };
        let name = format!("out{round}");
        let run =
            shell.output(&shell.pipeline(
                &name,
                &format!("{source}\n[transform]\njq = 'select({test}) | .id + 0'"),
            ));
        let found = shell
            .run(&format!("purlin consume {name} -e"))
            .lines()
            .map(|id| id.parse().unwrap())
            .collect();
        check(topic, "a pipeline", found, !run.success || run.all().contains("tonumber"));
    }
    assert!(
        agreed >= rounds * 2 / 5,
        "only {agreed} results on CSV were not reported; PURLIN_TEST_SEED={seed}"
    );
}
