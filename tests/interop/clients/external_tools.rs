//! Tests of nodes and commands that each need one third-party program or library.

use crate::common::broker::Broker;
use crate::common::cluster::{Cluster, metric};
use crate::common::commands::{bench, finish, well_text};
use crate::common::load::{Plan, Run};
use crate::common::{Node, NodeLocation, scratch, tools};
use std::process::Command;
use std::time::{Duration, Instant};

#[test]
fn a_clock_an_hour_off_costs_nothing_and_is_said() {
    let first = Node::init(&[]);
    tools::program("faketime", "faketime").unwrap_or_else(|error| panic!("{error}"));
    let folder = scratch("clock-");
    // Not by the program of that name, which stays as the parent: killed, it leaves the node running.
    let preload = "export LD_PRELOAD=$(find /usr/lib /usr/local/lib -name libfaketime.so.1 -print -quit); \
                   test -n \"$LD_PRELOAD\" && exec \"$@\"";
    let time = ["env", "FAKETIME=+3600s", "FAKETIME_DONT_FAKE_MONOTONIC=1"];
    let within = [&time[..], &["sh", "-c", preload, "sh"]].concat();
    let location = NodeLocation {
        data: folder.path().join("data"),
        ip: "127.0.0.1".to_owned(),
        within: within.iter().map(|word| (*word).to_owned()).collect(),
    };
    let ahead = Node::at(location).start(&["join", "--seed", &first.ready().rpc]);
    let begun = Instant::now();
    let terms = || metric(&first.ready().admin, "purlin_metadata_term");
    let term = terms();
    while begun.elapsed() < Duration::from_secs(3) {
        assert_eq!(ahead.admin_get("/readyz").0, 200, "{}", ahead.log());
        assert_eq!(terms(), term, "no election for a clock");
        std::thread::sleep(Duration::from_millis(200));
    }
    let said = format!("{}{}", first.log(), ahead.log());
    assert!(said.contains("clock"), "one of them warns:\n{said}");
}

#[test]
fn a_cold_backlog_is_read_after_files_have_left_the_page_cache() {
    let fincore = tools::program("fincore", "util-linux-extra").expect("a prerequisite");
    let broker = Broker::start();
    let scratch = scratch("bench-");
    let folder = scratch.path().join("data");
    std::fs::create_dir_all(folder.join("below")).expect("a directory");
    let file = folder.join("below/log");
    let bytes = vec![7; 1 << 20];
    std::fs::write(&file, &bytes).expect("a file");
    std::os::unix::fs::symlink(&folder, folder.join("circle")).expect("a link");

    let words = ["--backlog", "100000", "--size", "1000"];
    let mut command = bench(&broker, &scratch.path().join("results"), &words);
    well_text(command.arg("--cold").arg(&folder).arg("--cold").arg(broker.data()));
    let pages = well_text(Command::new(fincore).args(["-n", "-o", "PAGES"]).arg(&file));
    assert_eq!(pages.trim(), "0");
    assert!(std::fs::read(&file).expect("the file") == bytes);
}

#[test]
fn pictures_are_drawn_as_png_or_refused_before_the_run() {
    tools::program("rsvg-convert", "librsvg2-bin").expect("a prerequisite");
    let broker = Broker::start();
    let scratch = scratch("bench-");
    let words = ["--rate", "100", "--time", "2", "--warm-up", "0", "--png"];
    let output = finish(bench(&broker, scratch.path(), &words).env("PATH", "/nowhere"));
    assert!(output.code == 1 && output.all().contains("librsvg2-bin"), "{}", output.all());
    assert!(!scratch.path().join("outcome.json").exists());

    well_text(&mut bench(&broker, scratch.path(), &words));
    let picture = std::fs::read(scratch.path().join("report.png")).expect("a picture");
    assert!(picture.starts_with(b"\x89PNG"));
}

#[test]
fn a_node_under_load_without_faults_gives_a_faultless_history() {
    let cluster = Cluster::start(1);
    cluster.create_topic("calm", 4, 1, &[]);
    let nodes = vec![(cluster.ids()[0], cluster.bootstrap())];
    let run = Run::start(&nodes, Plan::new("calm", 4));
    run.load.wait_for_more(2000, Duration::from_secs(30));
    let history = run.finish(true);
    history.assert_faultless("calm");
    assert!(history.watermarks.len() > 10, "the watcher saw something");
    assert!(history.readings[0].seen.values().map(Vec::len).sum::<usize>() > 1000);
}
