//! A broker for an application's tests: `purlin dev`, and a node behind a mapped port.

use crate::common::cluster::Cluster;
use crate::common::link::Links;
use crate::common::mirror::Pair;
use crate::common::rest::Rest;
use crate::common::script::Shell;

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
fn processes_that_leave_the_group_of_the_command_end_too() {
    let said = run(r#"
        purlin dev -n 1 -- timeout 600 bash -c 'sleep 600 & setsid sleep 600 & set -m; sleep 600 & exit 7' || echo $?
        purlin dev -n 1 -- sh -c 'exec timeout 600 sh -c "kill -9 $PPID; sleep 600"' 2>&1 | cat || echo $?"#);
    assert_eq!(said, "7\n137\n");
}

#[test]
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

#[test]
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
fn a_node_behind_a_mapped_port_works_and_can_be_told_its_address() {
    let (mut cluster, mut links) =
        (Cluster::start_with(1, &["--advertise", "127.0.0.1:1"]), Links::default());
    let (mapped, stranger) = (links.relay_to(&cluster.bootstrap()), Cluster::start(1));
    let pair = Pair::new(&mapped, &stranger.bootstrap(), "orders");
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
