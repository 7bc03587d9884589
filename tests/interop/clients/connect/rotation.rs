//! The real logrotate with random options, and the kubelet's layout, through outages.
//!
//! No line arrives twice. Where rotation keeps the lines, all arrive, in order. Elsewhere, a round
//! that loses lines has a warning.

use super::harness::{PipelineDir, Running, WAIT, assert_same, topic};
use super::kubelet;
use crate::common::commands::LIMIT;
use crate::common::shell::run_well;
use crate::common::{Node, setting};
use purlin_base::env::rng::Seeded;
use std::fs;
use std::process::Command;

const LOGROTATE: &str = "/usr/sbin/logrotate";

/// Time for the source to see the last copy, before the next rotation deletes it.
const POLLS: std::time::Duration = std::time::Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outage {
    None,
    Broker,
    Pipeline,
}

/// One log, its rotation and its pipeline.
struct Log {
    site: PipelineDir,
    name: String,
    rng: Seeded,
    /// logrotate's options; `None` for the kubelet.
    options: Option<Vec<&'static str>>,
    /// How many rotated files are kept.
    kept: usize,
    /// Whether every rotated file stays where the source looks.
    is_lossless: bool,
    running: Option<Running>,
    rotations: usize,
    written: usize,
    /// The first line of this round, and the warnings of the running instance before it.
    round: (usize, usize),
}

impl Log {
    fn new(bootstrap: &str, seed: u64) -> Self {
        let (site, name, mut rng) =
            (PipelineDir::new(bootstrap), format!("log{seed}"), Seeded::new(seed));
        let mut pick = |choices: &[&'static str]| choices[rng.below(choices.len() as u64) as usize];
        let mut options = vec![
            pick(&["create", "nocreate", "copytruncate", "copytruncate", "renamecopy"]),
            pick(&["nocompress", "compress", "compress\ndelaycompress"]),
            pick(&["start 1", "start 0", "dateext", "extension .log"]),
            pick(&["noolddir", "noolddir", "olddir old"]),
        ];
        let mut paths = pick(&["'logs/*.log'", "['logs/*.log', 'logs/old/*']"]);
        let is_kubelet = seed.is_multiple_of(4);
        if is_kubelet {
            kubelet::create(&site);
            (options, paths) = (Vec::new(), pick(&["'logs/*.log'", "'pods/*/*/*.log'"]));
        }
        let kept = if rng.chance(30) { 1 } else { 99 };
        fs::create_dir(site.path("logs/old")).unwrap();
        let source = format!("[source]\ntype = 'file'\npaths = {paths}\nrotate_wait = '2s'\n");
        site.pipeline(&name, &format!("{source}{}", topic("sink", &name)));
        println!("PURLIN_TEST_SEED={seed}: {options:?}, {kept} kept, {paths}");
        Self {
            is_lossless: kept > 1 && (!options.contains(&"olddir old") || paths.contains("old")),
            options: (!is_kubelet).then_some(options),
            site,
            name,
            rng,
            kept,
            running: None,
            rotations: 0,
            written: 0,
            round: (0, 0),
        }
    }

    fn live(&self) -> &'static str {
        if self.options.is_some() { "logs/app.log" } else { kubelet::LIVE }
    }

    fn write(&mut self) {
        let count = 1 + self.rng.below(300) as usize;
        self.site.append(self.live(), lines(self.written..self.written + count));
        self.written += count;
    }

    fn rotate(&mut self) {
        self.rotations += 1;
        let Some(options) = &self.options else {
            return kubelet::rotate(&self.site, self.rotations, self.kept - 1);
        };
        // The number stands in for the days between rotations.
        let config = format!(
            "\"{}\" {{\nrotate {}\ndateformat -%Y%m%d{:03}\n{}\n}}\n",
            self.site.path(self.live()).display(),
            self.kept,
            self.rotations,
            options.join("\n")
        );
        self.site.write("logrotate.conf", config);
        let mut logrotate = Command::new(LOGROTATE);
        logrotate.args(["--force", "--state", "status", "logrotate.conf"]);
        run_well(logrotate.current_dir(self.site.path("")), LIMIT).unwrap();
    }

    /// Writes and rotates, and ends with lines in the live file.
    fn work(&mut self) {
        let live = self.site.path(self.live());
        for _ in 0..=self.rng.below(3) {
            self.write();
            // A file that comes and goes between two polls leaves no trace.
            if let Some(running) = self.running.as_mut().filter(|_| !self.is_lossless) {
                running.wait_until_open(&live);
                std::thread::sleep(POLLS);
            }
            self.rotate();
        }
        self.write();
    }

    fn check(&mut self) {
        let (site, name) = (&self.site, &self.name);
        let running = self.running.get_or_insert_with(|| site.start(name));
        let last = lines(self.written - 1..self.written);
        let read = || String::from_utf8(site.consume(name, "%s\\n")).unwrap();
        let all = lines(0..self.written);
        let (first, warned) = self.round;
        let is_explained = |found: &String| {
            let is_whole = (first..self.written).all(|line| found.contains(&lines(line..line + 1)));
            let has_warned = running.log().matches("are lost").count() > warned;
            is_whole || (!self.is_lossless && has_warned && found.contains(&last))
        };
        let found = WAIT.last(read, is_explained);
        if self.is_lossless {
            assert_same(found.as_bytes(), all.as_bytes());
        }
        assert!(is_explained(&found), "{name} lost lines without a warning");
        let mut sorted: Vec<&str> = found.lines().collect();
        sorted.sort_unstable();
        assert_eq!(
            sorted.windows(2).find(|pair| pair[0] == pair[1]),
            None,
            "{name} repeats a line"
        );
        self.round = (self.written, running.log().matches("are lost").count());
    }
}

fn lines(numbers: std::ops::Range<usize>) -> String {
    numbers.map(|number| format!("<line {number:06}>\n")).collect()
}

/// Runs `step` on every log, side by side.
fn each(logs: &mut [Log], step: fn(&mut Log)) {
    std::thread::scope(|scope| {
        for log in logs {
            let thread = std::thread::Builder::new().name(log.name.clone());
            thread.spawn_scoped(scope, move || step(log)).unwrap();
        }
    });
}

#[test]
fn every_line_arrives_once_or_its_loss_is_reported() {
    assert!(fs::exists(LOGROTATE).unwrap(), "logrotate is missing: use tests/tier, or install it");
    let mut node = Node::init(&[]);
    let seeds = crate::seed::range(0..setting("PURLIN_ROTATED_LOGS", 6));
    let mut logs: Vec<Log> = seeds.map(|seed| Log::new(node.bootstrap(), seed)).collect();
    each(&mut logs, Log::write);
    each(&mut logs, Log::check);
    let rounds = setting("PURLIN_ROTATION_ROUNDS", 1) as usize;
    for outage in [Outage::None, Outage::Broker, Outage::Pipeline].repeat(rounds) {
        match outage {
            Outage::None => {}
            Outage::Broker => node.kill_nine(),
            Outage::Pipeline => each(&mut logs, |log| (log.running, log.round.1) = (None, 0)),
        }
        each(&mut logs, Log::work);
        if outage == Outage::Broker {
            node.restart();
        }
        each(&mut logs, Log::check);
    }
    // A repetition may come late.
    each(&mut logs, |log| {
        log.running.take().unwrap().stop();
        log.site.drain(&log.name);
        log.check();
    });
}
