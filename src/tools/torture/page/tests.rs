//! The page of small histories, and of one that is far too long.

use super::timeline::targets;
use super::*;
use crate::check::{ALL, Bounds, CAVEAT, DOWN, NOTE};
use crate::history::{Action, Fault, Key, Kind, Process, Step};
use crate::note::{Note, State};

#[derive(Default)]
struct History(Vec<Op>);

impl History {
    fn push(&mut self, second: u64, process: Process, kind: Kind, action: Action) {
        let index = self.0.len() as u64;
        self.0.push(Op {
            index,
            time_ns: second * 1_000_000_000,
            process,
            kind,
            action,
            error: None,
        });
    }

    fn fault(&mut self, second: u64, name: &str, what: &str, begins: bool) {
        let fault = Fault { name: name.to_owned(), what: what.to_owned(), begins };
        self.push(second, Process::Nemesis, Kind::Info, Action::Fault(fault));
    }

    fn note(&mut self, second: u64, note: &Note) {
        self.fault(second, NOTE, &serde_json::to_string(note).unwrap(), false);
    }

    fn step(&mut self, second: u64, step: Step) {
        for kind in [Kind::Invoke, Kind::Ok] {
            self.push(second, Process::Client(1), kind, Action::Steps(vec![step.clone()]));
        }
    }

    /// Sends the values 0 to 99 to key 3, at their own offsets, and kills node 2.
    fn with_a_kill() -> Self {
        let mut history = Self::default();
        for value in 0..100 {
            history.step(1, Step::Send { key: Key(3), value, offset: Some(value as i64) });
        }
        history.fault(2, "kill", "a leader: 2", true);
        history.fault(5, "kill", "a leader: 2", false);
        history
    }

    fn read(&mut self, records: impl Iterator<Item = (i64, u64)>) {
        let poll = |seen| Action::Steps(vec![Step::Poll(seen)]);
        self.push(9, Process::Client(2), Kind::Invoke, poll([].into()));
        self.push(9, Process::Client(2), Kind::Ok, poll([(Key(3), records.collect())].into()));
    }

    fn intact() -> Self {
        let mut history = Self::with_a_kill();
        history.read((0..100).zip(0..));
        history
    }

    fn page(&self) -> String {
        page(&self.0, &check::check(&self.0, Bounds::default()))
    }
}

#[track_caller]
fn assert_shows(page: &str, parts: &[&str]) {
    let body = page.split_once("</style>").unwrap().1;
    for part in parts {
        assert!(body.contains(part), "{part} is not in {body}");
    }
}

#[test]
fn a_history_without_notes_gets_a_verdict_and_lanes() {
    let page = History::intact().page();
    let results =
        "100 records in a run with 1 injected fault. None was lost, duplicated or reordered.";
    assert_shows(&page, &["Nothing wrong was found", results, ">Node 2<", ">kill</text>"]);
    assert_shows(&page, &["Not in the history", "plain\">power<", "Not checked"]);
    assert!(!page.contains("plain\">kill<") && !page.contains("id=\"findings\""));
}

#[test]
fn a_doubt_is_not_called_good() {
    let mut history = History::intact();
    history.fault(9, CAVEAT, "the history filled up", true);
    let page = history.page();
    assert_shows(&page, &["The run could not tell", "the history filled up"]);
    assert!(!page.contains("None was lost") && !page.contains("good\">None"));
    assert_shows(&History::default().page(), &["The run could not tell"]);
}

#[test]
fn a_finding_shows_its_records_in_the_middle_of_a_long_poll() {
    let mut history = History::with_a_kill();
    history.read((0..100).map(|offset| (offset, if offset == 50 { 49 } else { offset as u64 })));
    let proof = [
        "Records were lost",
        meaning(Anomaly::Duplicate),
        "value 49 of key 3 is at offsets 49 and 50",
        "send to key 3: <mark>49@49</mark>",
        "read from key 3: 0@0 … 48@48 <mark>49@49</mark> <mark>49@50</mark> 51@51 … 99@99",
        "Faults at that time: kill at 2.0 s (a leader: 2).",
    ];
    assert_shows(&history.page(), &proof);
}

#[test]
fn a_record_that_is_missing_at_the_end_is_shown_with_the_last_read() {
    let mut history = History::with_a_kill();
    history.read((0..99).zip(0..));
    assert_shows(&history.page(), &["<mark>99@99</mark>", "read from key 3: 0@0 … 98@98"]);
}

#[test]
fn a_fault_that_did_not_run_has_its_reason() {
    let mut history = History::intact();
    let selected = vec!["kill".to_owned(), "pause".to_owned()];
    let lacks = [("power".to_owned(), "root".to_owned())].into();
    history.note(9, &Note::Setup(Setup { selected, lacks, ..Setup::default() }));
    let groups = [
        "raise --time</strong> <span class=\"tag plain\">pause</span></summary>",
        "Need root</strong> <span class=\"tag plain\">power</span></summary>",
        "in --faults</strong> <span class=\"tag plain\">stop</span>",
    ];
    assert_shows(&history.page(), &groups);
}

#[test]
fn a_replaced_node_leads_in_the_lane_of_its_number() {
    let mut history = History::default();
    history.note(0, &Note::Process { node: 2, state: State::Up });
    history.note(1, &Note::Id { node: 2, id: 7 });
    history.note(2, &Note::Leaders { controller: Some(7), leaders: vec![7, 7] });
    history.note(6, &Note::Process { node: 2, state: State::Down });
    history.note(8, &Note::Leaders { controller: None, leaders: Vec::new() });
    history.fault(10, ALL, "healed", false);
    let page = history.page();
    let bars = [
        "2.0 to 6.0 s: leads 2 partitions",
        "2.0 to 6.0 s: the controller",
        "6.0 to 10.0 s: stopping",
    ];
    assert_shows(&page, &bars);
    assert!(page.contains(">Node 2<") && !page.contains(">Node 7<"));
}

#[test]
fn each_wording_of_a_fault_gives_its_nodes() {
    for (what, nodes) in [
        ("a majority: 4, 2, 5", &[4, 2, 5][..]),
        ("pause of the controller: 1", &[1]),
        ("one: 3, with id 6", &[3]),
        ("the node with log.retention.ms=-1: 2, with id 2", &[2]),
        ("nothing reaches node 3", &[3]),
        ("nodes 2, 1 from the others", &[2, 1]),
        ("nodes [1, 3]", &[1, 3]),
        ("node 4, which leads, from the controller, node 2", &[4, 2]),
        ("node 1: 32 reads each of 5.log", &[1]),
        ("all nodes: status 503 in 30 % of the requests for all objects", &[]),
        ("two halves that only node 1 sees", &[]),
        ("1>2 2>1; 5 patterns to go", &[]),
        ("a chore", &[]),
    ] {
        assert_eq!(targets(what), nodes, "{what}");
    }
}

#[test]
fn text_from_a_history_stays_text() {
    const MARKUP: &str = "\"><b>&";
    let mut history = History::intact();
    let setup = Setup {
        command: MARKUP.into(),
        version: MARKUP.into(),
        workloads: vec![MARKUP.into()],
        topics: MARKUP.into(),
        lacks: [("power".into(), MARKUP.into())].into(),
        ..Setup::default()
    };
    history.note(9, &Note::Setup(setup));
    for name in [MARKUP, CAVEAT, DOWN] {
        history.fault(400, name, &format!("{MARKUP}\n{MARKUP}"), true);
    }
    history.0.iter_mut().for_each(|op| op.error = Some(MARKUP.into()));
    let page = history.page();
    assert_shows(&page, &["&quot;&gt;&lt;b&gt;&amp;"]);
    assert!(!page.contains("<b>") && page.matches("</style>").count() == 1);
    assert!(
        !["<script", "<link", "src=", "url(", "@import"].iter().any(|markup| page.contains(markup))
    );
}

#[test]
fn the_page_of_a_long_run_stays_small() {
    let size = |hours: u64| {
        let mut history = History::default();
        for second in (0..hours * 3_600).step_by(10) {
            history.fault(second, "kill", &format!("one: {}", second / 10 % 3 + 1), true);
            history.fault(second + 5, "kill", "", false);
        }
        history.fault(hours * 3_600, DOWN, &"long ".repeat(100_000), true);
        let page = history.page();
        assert!(page.matches("class=\"timeline\"").count() <= 1 + CHART_PARTS_MAX as usize);
        page.len()
    };
    assert!(size(1) < 400_000, "{}", size(1));
    assert!(size(100) < 6_000_000, "{}", size(100));
}
