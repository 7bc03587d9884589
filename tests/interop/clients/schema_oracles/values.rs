//! Every tool reads and writes generated values as the others do, and as Avro for Java and protoc do.

use super::samples::{self, Sample, VALUES};
use crate::common::data::Chance;
use crate::common::script::{ACTIONS, RegistryNode};
use crate::common::{setting, tools};
use serde_json::json;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// `oracle` returns the payloads of all values, in hex.
fn tools_agree(
    format: &str,
    generate: fn(&mut Chance, u64) -> Sample,
    oracle: fn(&[Sample]) -> Vec<String>,
) {
    let seed = crate::seed::get(1);
    let mut chance = Chance::new(seed);
    let samples: Vec<_> =
        (0..setting("PURLIN_ORACLE_CASES", 3)).map(|_| generate(&mut chance, 0)).collect();
    let (payloads, site) = (oracle(&samples), RegistryNode::start(&ACTIONS));
    assert_eq!(payloads.len(), samples.len() * VALUES);
    for (id, (sample, payloads)) in (1..).zip(samples.iter().zip(payloads.chunks(VALUES))) {
        println!("PURLIN_TEST_SEED={seed}: {}", sample.schema);
        let topic = format!("t{id}");
        let [printed, literals] =
            [0, 1].map(|form| sample.values.each_ref().map(|forms| forms[form].as_str()));
        let filter = format!(".value == [{}][.offset % {VALUES}]", literals.join(","));
        let shell = site.shell().with("T", &topic).with("FILTER", &filter);
        shell.write("schema", &sample.schema);
        shell.write("in", printed.join("\n"));
        shell.run(&format!("purlin schema register $T-value schema --type {format}; purlin topic create $T -p 1; purlin produce $T --schema $T-value in"));
        for value in printed {
            let (status, body) =
                site.post("actions/produce", &json!({ "topic": topic, "value": value }));
            assert_eq!(status, 200, "{body:?}");
        }
        for flags in ["", "--filter \"$FILTER\""] {
            assert_eq!(
                shell
                    .run(&format!("purlin consume $T -e --decode {flags}"))
                    .lines()
                    .collect::<Vec<_>>(),
                printed.repeat(2),
                "{flags}"
            );
        }
        let (found, _) = site.search(&topic, &json!({ "filter": filter }));
        assert_eq!(
            found
                .iter()
                .map(|it| it["value"]["decoded"]["data"].as_str().unwrap())
                .collect::<Vec<_>>(),
            printed.repeat(2)
        );

        let jq = format!("select(any({}; . == $input))", literals.join(","));
        let rest = format!(
            "type = 'topic'\ntopic = '{topic}'\n[decode]\n[transform]\njq = '{jq}'\n[encode]\nsubject = '{topic}-value'"
        );
        shell.run(&shell.pipeline(&format!("{topic}-copy"), &rest));
        let expected: String =
            payloads.iter().map(|payload| format!("00{id:08x}{payload}")).collect();
        for topic in ["$T", "$T-copy"] {
            assert_eq!(
                hex(&shell.output(&format!("purlin consume {topic} -e -f %s")).stdout),
                expected.repeat(2),
                "{topic}"
            );
        }
    }
}

#[test]
fn avro_values_are_those_of_avro_for_java() {
    tools_agree("avro", samples::avro, |samples| {
        let lines = samples
            .iter()
            .flat_map(|it| it.values.iter().map(|forms| format!("{}\t{}\n", it.schema, forms[2])));
        let mut java = tools::java();
        java.args([
            "-cp",
            &tools::maven_project("interop/clients/schema_oracles/java").unwrap(),
            "AvroValues",
        ]);
        super::query(java, &lines.collect::<String>()).lines().map(str::to_owned).collect()
    });
}

#[test]
fn protobuf_values_are_those_of_protoc() {
    tools_agree("protobuf", samples::protobuf, |samples| {
        let cases = samples.iter().map(|it| json!({ "text": it.schema, "values": it.values.each_ref().map(|forms| &forms[2]) }));
        let encoded = super::protobuf::protoc(&cases.collect::<Vec<_>>());
        // The zero is the path of the first message.
        encoded
            .iter()
            .flat_map(|all| all.as_array().unwrap())
            .map(|hex| format!("00{}", hex.as_str().unwrap()))
            .collect()
    });
}

#[test]
fn json_values_keep_their_text() {
    tools_agree("json", samples::json, |samples| {
        samples.iter().flat_map(|it| &it.values).map(|forms| hex(forms[2].as_bytes())).collect()
    });
}
