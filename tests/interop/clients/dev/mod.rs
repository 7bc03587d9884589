//! Third-party clients as the command of `purlin dev`.

use crate::common::script::Shell;
use crate::common::shell::run_well;
use crate::common::tools;
use std::time::Duration;

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/interop/clients");

fn shell() -> Shell {
    let python = tools::kafka_python().unwrap();
    Shell::new("127.0.0.1:1").with("PYTHON", python.to_string_lossy()).with("SOURCES", SOURCES)
}

#[test]
fn each_client_logs_in_with_what_the_environment_gives() {
    tools::kcat().unwrap();
    let go = tools::franz_go_program("secure", "conformance/secure/client.go").unwrap();
    let shell = shell().with("GO", go.to_string_lossy()).with("JARS", tools::kafka_jars().unwrap());
    shell.write(
        "clients",
        r#"
        login=("$KAFKA_BOOTSTRAP_SERVERS" "$KAFKA_SSL_CA_LOCATION" "$KAFKA_SASL_MECHANISM" "$KAFKA_SASL_USERNAME" "$KAFKA_SASL_PASSWORD")
        "$GO" "${login[@]}" go 0 | tail -1
        "$PYTHON" "$SOURCES/conformance/secure/client.py" librdkafka "${login[@]}" python 0 | tail -1
        kcat -C -t go -o -1 -eq
        java -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Dlog4j2.level=OFF -cp "$JARS" org.apache.kafka.tools.GetOffsetShell --topic go \
            --bootstrap-server "$KAFKA_BOOTSTRAP_SERVERS" --command-config "$KAFKA_JAVA_CLIENT_CONFIG"
        purlin schema list >&2"#,
    );
    let said = shell
        .run("purlin dev -n 1 --secure --topic go --topic python -- bash -eo pipefail clients");
    assert_eq!(said, "9\n9\n9\ngo:0:10\n");
}

#[test]
fn chaos_revokes_partitions_and_takes_them_away_in_both_protocols() {
    let shell = shell();
    let mut command = shell.command(
        r#"purlin dev --chaos --seed 1 --set offsets.topic.num.partitions=1 --topic t:2 -- "$PYTHON" "$SOURCES/dev/rebalances.py" 2>&1"#,
    );
    let said = run_well(&mut command, Duration::from_secs(240)).unwrap().text();
    let summary = said.lines().last().unwrap();
    assert!(summary.ends_with(" rebalances") && !summary.ends_with(" 0 rebalances"), "{said}");
}
