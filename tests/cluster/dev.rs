//! A broker for an application's tests: `purlin dev`, and a node behind a mapped port.

use crate::common::cluster::Cluster;
use crate::common::commands::LIMIT;
use crate::common::link::Links;
use crate::common::mirror::Pair;
use crate::common::rest::Rest;
use crate::common::script::Shell;
use crate::common::shell::Guard;
use crate::common::wait::Wait;
use std::io::{BufRead as _, BufReader};
use std::net::{TcpListener, TcpStream};
use std::process::Stdio;

/// Output is read to its end, so a process that stays behind fails the test too.
fn run(script: &str) -> String {
    let shell = Shell::new("127.0.0.1:1");
    shell.write("script", script);
    // Without the terminal that the tests may have.
    shell.run("mkdir tmp; TMPDIR=$PWD/tmp setsid -w bash -eo pipefail ./script; rmdir tmp")
}

#[test]
fn a_command_gets_its_own_cluster_and_leaves_nothing() {
    let said = run(r#"
        PURLIN_ADVERTISE=127.0.0.1:1 PURLIN_CONTEXT=production PURLIN_COMMAND_CONFIG=production.properties purlin dev -n 1 --topic orders:3:retention.ms=77000 -- bash -ec '
            [[ $KAFKA_BOOTSTRAP_SERVERS == "$PURLIN_BOOTSTRAP" && $PURLIN_BOOTSTRAP != *:9092 && $SCHEMA_REGISTRY_URL == http://* ]]
            [[ $(purlin topic describe orders) == *77000* && $(purlin node list) == *$PURLIN_BOOTSTRAP* ]]; purlin schema list >&2
            purlin produce orders -q -p 2; purlin consume orders -g g -eq
            sleep 600 & exit 7' <<<record || echo $?
        purlin dev -n 1 -- ./no-such-program || echo $?
        purlin dev -n 1 --set no.such=1 -- echo ran || echo $?
        purlin dev -n 1 --topic t:1:no.such=1 -- echo ran || echo $?
        [[ $(purlin dev --topic t --topic t:2 -- echo ran 2>&1) == *twice* ]]
        purlin dev --topic t:0 -- echo ran || echo $?"#);
    assert_eq!(said, "record\n7\n127\n2\n1\n2\n");
}

#[test]
#[ignore = "tests/tier long"]
fn processes_that_leave_the_group_of_the_command_end_too() {
    let said = run(r#"
        purlin dev -n 1 -- timeout 600 bash -c 'sleep 600 & setsid sleep 600 & set -m; sleep 600 & exit 7' || echo $?
        purlin dev -n 1 -- sh -c 'exec timeout 600 sh -c "kill -9 $PPID; sleep 600"' 2>&1 | cat || echo $?"#);
    assert_eq!(said, "7\n137\n");
}

#[test]
#[ignore = "tests/tier long"]
fn signals_reach_the_command_while_the_cluster_still_runs() {
    let said = run(r#"
        for signal in TERM INT; do
            purlin dev -n 1 -- bash -c "trap 'purlin topic create last >&2 && exit 3' $signal; kill -$signal \$PPID; for _ in {1..500}; do sleep 0.1; done" || echo $?
        done
        echo 'kill -INT $PPID; exec sleep 50' >interrupt; script -qec 'purlin dev -n 1 -- sh interrupt' /dev/null >&2 || echo $?
        purlin dev -n 1 -- sh -c 'kill -9 $$' || echo $?
        purlin dev -n 2 -- sh -c 'kill -9 $PPID; sleep 600' 2>&1 | cat || echo $?"#);
    assert_eq!(said, "3\n3\n130\n137\n137\n");
}

#[test]
#[ignore = "tests/tier long"]
fn a_fixture_reads_one_line_of_addresses() {
    let said = run(r#"
        mkfifo out; purlin dev -n 1 --topic t -o json >out & read -r line <out
        [[ $line =~ \"bootstrap\":\"([^\"]*) ]] && purlin topic describe t -b "${BASH_REMATCH[1]}" >&2 && echo "$line"
        kill $!; wait $!
        purlin dev -n 1 --chaos -o json >out & read -r line <out
        kill $!; wait $!; [[ ! $line =~ :(9092|9644|8081)[^0-9] ]]"#);
    let json: serde_json::Value = serde_json::from_str(&said).unwrap();
    assert!(
        ["console", "schema_registry"]
            .iter()
            .all(|key| json[key].as_str().unwrap().starts_with("http://127.0.0.1:"))
    );
}

/// The output is read to its end, which `dev` and its nodes hold open.
#[test]
#[ignore = "tests/tier long"]
fn a_fixture_ends_with_its_test_runner_but_a_background_job_stays() {
    let said = run(r#"
        for signal in TERM KILL; do
            bash -c 'exec 3< <(exec purlin dev -n 1 -o json); read -r line <&3; kill -$0 $$' $signal 2>&1 | timeout 60 cat || echo $?
            # From here on, as on a CI agent under nohup.
            trap '' HUP
        done
        bash -c 'purlin dev -n 1 -o json > >(head -1 >line) & echo $! >pid; until [[ -s line ]]; do sleep 0.1; done'
        sleep 1; [[ $(<line) =~ \"bootstrap\":\"([^\"]*) ]]; purlin topic create t -b "${BASH_REMATCH[1]}" >&2
        kill $(<pid); until [[ ! $(ls tmp) ]]; do sleep 0.1; done"#);
    assert_eq!(said, "143\n137\n");
}

#[test]
#[ignore = "tests/tier long"]
fn a_command_is_not_warned_of_the_variables_that_dev_gave_it() {
    let said = run(r#"
        mkdir -p purlin/contexts; echo bootstrap.servers=127.0.0.1:1 >purlin/contexts/other.properties; echo other >purlin/current-context
        purlin dev -n 1 --topic t -- sh -c 'purlin topic delete t --yes 2>&1'"#);
    assert!(said.contains("deleted") && !said.contains("warning"), "{said}");
}

#[test]
#[ignore = "tests/tier long"]
fn the_settings_of_a_kafka_container_are_applied_or_named() {
    let said = run(r#"
        export PURLIN_LOG=off
        purlin dev -n 1 --topic t --set min.insync.replicas=3 --set min.insync.replicas=2 --set unclean.leader.election.enable=true \
            --set group.coordinator.rebalance.protocols=classic,consumer,share --set offsets.topic.replication.factor=1 \
            --set process.roles=broker,controller --set controller.quorum.voters=1@localhost:9093 -- bash -ec '
            purlin cluster config get -o json | tr -d " \n" >configs; echo record | purlin produce t -q; purlin consume t -g g -eq' 2>&1
        grep -c 'min.insync.replicas","value":"2".*unclean.leader.election.enable","value":"true"' configs
        purlin dev -n 1 --topic t --set group.coordinator.rebalance.protocols=CLASSIC -- purlin consume t -g g -eq 2>refusal || echo $?
        grep -c 'group.coordinator.rebalance.protocols lacks consumer' refusal
        for wrong in min.insync.replicas=0 group.coordinator.rebalance.protocols=consumer group.share.max.siz=5 ssl.keystore.password=x; do
            purlin dev -n 1 --set $wrong -- echo ran || echo $?
        done"#);
    let ignored =
        "ignoring Kafka settings that do not apply: process.roles, controller.quorum.voters";
    assert_eq!(said, format!("warning: {ignored}\nrecord\n1\n1\n1\n2\n2\n2\n2\n"));
}

#[test]
#[ignore = "tests/tier long"]
fn other_nodes_ignore_the_group_protocols_of_a_kafka_file() {
    let said = run(r#"
        echo group.coordinator.rebalance.protocols=consumer >server.properties
        purlin config show --config server.properties 2>&1"#);
    assert!(said.contains("ignoring unknown setting 'group.coordinator.rebalance"), "{said}");
}

#[test]
#[ignore = "tests/tier long"]
fn a_command_that_begins_after_a_restart_still_loses_a_response() {
    let said = run(r#"
        purlin dev -n 1 --chaos --seed 1 --topic t:1 -- bash -ec '
            until (($(grep -c " node 1 for" faults) > 1)); do sleep 0.1; done
            echo record | purlin produce t -q --connect-timeout 30' 2>faults || { cat faults; false; }
        cat faults"#);
    assert!(said.contains("loses its Produce response"), "{said}");
}

#[test]
#[ignore = "tests/tier long"]
fn a_secure_cluster_gives_its_login_to_the_command_and_survives_chaos() {
    let said = run(r#"
        purlin dev -n 2 --secure --chaos --seed 1 --set offsets.topic.num.partitions=1 --topic t -- bash -ec '
            [[ $SCHEMA_REGISTRY_URL == https://* && $(stat -c %a "$KAFKA_CLIENT_CONFIG" "$KAFKA_JAVA_CLIENT_CONFIG") == 600?600 ]]
            env -u PURLIN_COMMAND_CONFIG purlin topic list --connect-timeout 1 >&2 && exit 1
            echo record | purlin produce t -q --connect-timeout 30
            until (($(grep -c "^chaos: [ks]" faults) > 1)); do sleep 0.1; done
            # Two nodes have no quorum while the first is down.
            until env -u PURLIN_COMMAND_CONFIG purlin consume t --from-beginning -eq -X security.protocol=$KAFKA_SECURITY_PROTOCOL \
                -X ssl.ca.location=$KAFKA_SSL_CA_LOCATION -X sasl.mechanism=$KAFKA_SASL_MECHANISM -X "sasl.jaas.config=$KAFKA_SASL_JAAS_CONFIG" >records
            do sleep 0.5; done; cat records
        ' 2>faults || { cat faults; false; }
        grep -c 'the application met .* Produce' faults"#);
    assert_eq!(said, "record\n1\n");
}

#[test]
#[ignore = "tests/tier long"]
fn a_short_command_meets_faults_and_an_idle_one_is_warned() {
    let said = run(r#"
        purlin dev --chaos --seed 4 --topic t:1 -- bash -ec 'echo record | purlin produce t -q; purlin consume t --from-beginning -eq' 2>short || { cat short; false; }
        purlin dev -n 1 --chaos -- sh -c 'until grep -q " node 1 for" idle; do sleep 0.1; done; exit 7' 2>idle || echo $?
        tail -1 short; tail -2 idle"#);
    let lines: Vec<&str> = said.lines().collect();
    assert!(
        matches!(lines[..], ["record", "7", short, idle, warning]
            if short.starts_with("chaos: the application met") && short.contains(" Produce)")
                && idle.starts_with("chaos: the application met 0 lost responses, 0 broken")
                && warning.starts_with("warning: the application met no fault")),
        "{said}"
    );
}

/// The consumer can be removed a second time only if it has joined again.
// CI has this in `chaos_revokes_partitions_and_takes_them_away_in_both_protocols` and
// `a_rebalance_counts_once_for_each_assignment_that_it_disturbs`.
#[test]
#[ignore = "tests/tier long"]
fn soak_chaos_removes_a_consumer_from_its_group() {
    let said = run(r#"
        purlin dev -n 1 --chaos --seed 1 --set offsets.topic.num.partitions=1 --topic t:1 -- bash -ec '
            purlin consume t -g g -q --connect-timeout 30 >records & consumer=$!
            until (($(grep -c "removing client .purlin-cli. from group .g." faults) > 1)); do kill -0 $consumer; sleep 0.2; done
            kill -9 $consumer' 2>faults || { cat faults; false; }
        tail -1 faults"#);
    assert!(said.contains("the application met") && !said.contains("0 rebalances"), "{said}");
}

#[test]
#[ignore = "tests/tier long"]
fn no_other_server_can_take_the_port_of_a_node_that_is_down() {
    let shell = Shell::new("127.0.0.1:1");
    let mut command = shell.command("exec purlin dev -n 1 --chaos --seed 1 -o json");
    let mut dev = Guard(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    let line = BufReader::new(dev.0.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let json: serde_json::Value = serde_json::from_str(&line).unwrap();
    let address = json["bootstrap"].as_str().unwrap();
    for is_up in [false, true] {
        Wait::up_to(LIMIT).until("the node goes down, and comes back", || {
            assert!(TcpListener::bind(address).is_err(), "{address} was free");
            TcpStream::connect(address).is_ok() == is_up
        });
    }
}

#[test]
#[ignore = "tests/tier long"]
fn chaos_follows_its_seed_and_loses_nothing() {
    let said = run(r#"
        purlin dev --chaos --seed 1 --topic t:1 -- bash -ec '
            until (($(grep -c ^chaos: faults) > 4)); do echo $((++n)); sleep 0.05; done | tee sent | purlin produce t -q
            purlin consume t --from-beginning -eq | cmp sent' 2>faults || { cat faults; false; }
        purlin dev --chaos --seed 1 -- bash -c 'until (($(wc -l <again) > 1)); do sleep 0.1; done' 2>again
        cmp <(head -2 faults) <(head -2 again); cat faults"#);
    assert!(
        ["--seed 1", "killing node", "stopping node", "moving all"]
            .iter()
            .all(|it| said.contains(it))
            && !said.contains("stayed"),
        "{said}"
    );
}

#[test]
#[ignore = "tests/tier long"]
fn a_node_behind_a_mapped_port_works_and_can_be_told_its_address() {
    let (mut cluster, mut links) =
        (Cluster::start_with(1, &["--advertise", "127.0.0.1:1"]), Links::default());
    let (mapped, foreign) = (links.relay_to(&cluster.bootstrap()), Cluster::start(1));
    let pair = Pair::new(&mapped, &foreign.bootstrap(), "orders");
    pair.run("a topic create $T; put a one; is one values a; a cluster health; says 'advertises 127.0.0.1:1,' a cluster health");
    let console = Rest(cluster.node(1).ready().admin.clone());
    assert!(console.get("/api/v1/topics").ok().to_string().contains("orders"));
    assert!(console.get("/api/v1/health").ok().to_string().contains(r#""status":"healthy""#));
    pair.run(r#"
        advertise() { a cluster config set "advertised.listeners=$1" --node 1; }
        fails PLAINTEXT advertise OTHER://$A; fails NAME:// advertise $A; fails NAME:// advertise PLAINTEXT://0.0.0.0:1
        advertise PLAINTEXT://$B; a topic create mine; fails . b topic describe mine
        advertise PLAINTEXT://$A; says $A a node list; [[ $(a cluster health 2>&1) != *advertises* ]]"#);
    cluster.node(1).kill_nine();
    cluster.restart(1);
    pair.run("says '127.0.0.1:1 ' a node list");
    // The restarted console has no connection yet.
    pair.run("a cluster config set advertised.listeners=PLAINTEXT://$B --node 1");
    let console = Rest(cluster.node(1).ready().admin.clone());
    assert!(console.get("/api/v1/topics").ok().to_string().contains("mine"));
}
