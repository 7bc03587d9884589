//! Streams groups (KIP-1071) under Kafka Streams 4.4. `transactions` has the first scenario.

use crate::common::cluster::Cluster;
use crate::common::mirror::{Pair, QUICK_CLEANER};
use crate::common::pipeline::java_in;
use crate::common::{shell, tools};
use std::ffi::OsStr;
use std::time::Duration;

fn node() -> Cluster {
    Cluster::start_with(
        1,
        &[
            "--set",
            QUICK_CLEANER,
            "--set=offsets.topic.num.partitions=1",
            "--set=transaction.state.log.num.partitions=1",
            "--set=group.streams.heartbeat.interval.ms=500",
            "--set=group.streams.session.timeout.ms=10000",
            "--set=auto.create.topics.enable=false",
            "--set=authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "--set=allow.everyone.if.no.acl.found=true",
        ],
    )
}

fn run(cluster: &Cluster, pair: &Pair, scenarios: &[&str]) {
    let java = java_in("interop/clients/streams", "512m");
    let mut command = pair.shell.command(r#"exec java -ea "$@""#);
    command.arg("java").args(java.get_args()).arg("Scenarios").args(scenarios);
    let quick = tools::java().get_args().collect::<Vec<_>>().join(OsStr::new(" "));
    command
        .env("QUICK_JVM", quick)
        .env("CONSOLE", &cluster.nodes()[0].ready().admin)
        .env("JARS", tools::kafka_jars().unwrap());
    let output = shell::run(&mut command, Duration::from_secs(400)).unwrap();
    assert!(output.success, "{}", output.all());
}

#[test]
fn applications_scale_fail_and_move() {
    let (cluster, other) = (node(), node());
    run(
        &cluster,
        &Pair::new(&cluster.bootstrap(), &other.bootstrap(), ""),
        &[
            "s10ToolsBackupsAndMirrors",
            "s03StandbysTakeOver",
            "s02FewTasksMove",
            "s02EachStageIsSpread",
            "s04MissingAndGrownSources",
            "s04Joins",
            "s04NoRightToCreate",
            "s06StaticMembersAndFencing",
            "s07OneMemberStopsAll",
            "s08EveryInstanceFindsEachKey",
            "s09BadTopologiesCreateNothing",
        ],
    );
}

#[test]
fn offsets_outlast_changes_of_protocol_compaction_and_restarts() {
    let (mut cluster, name) = (node(), "s05ProtocolsTakeTurns");
    let pair = Pair::new(&cluster.bootstrap(), &cluster.bootstrap(), name);
    for end in [2, 4] {
        run(&cluster, &pair, &[name]);
        pair.run(r#"
            a topic alter __consumer_offsets -c segment.ms=100 -c delete.retention.ms=100 -c min.cleanable.dirty.ratio=0
            compacted() { a group seek filler -t $T --to 0; (($(T=__consumer_offsets values a -f '%o\n' | wc -l) < 10)); }
            soon compacted"#);
        cluster.node(1).kill_nine();
        cluster.restart(1);
        pair.run(&format!(
            "soon is '{end} {end}' position a $T; says 'streams, Empty' a group describe $T"
        ));
    }
}
