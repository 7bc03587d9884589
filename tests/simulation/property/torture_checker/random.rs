//! Judge and witness on random histories: small ones, in which much goes wrong.

use super::{notation, reference};
use purlin_base::env::rng::Seeded;
use purlin_torture::Bounds;
use purlin_torture::check::check;
use std::collections::BTreeSet;
use std::fmt::Write as _;

const HISTORIES: u64 = 4_000;

/// A history in which processes do one thing at a time, and anything may come of it.
fn history(chance: &mut Seeded) -> String {
    let mut text = String::new();
    let mut values = 0;
    let mut writes = 0;
    // Whether it is a transaction, and what it sends.
    let mut open: [Option<(&str, String)>; 3] = Default::default();
    for _ in 0..4 + chance.below(16) {
        let process = chance.below(3) as usize;
        let mut rows = |upto: u64| {
            let rows = (0..1 + chance.below(3)).map(|_| {
                format!(
                    "{}:{}@{}",
                    1 + chance.below(2),
                    1 + chance.below(upto.max(1)),
                    chance.below(6)
                )
            });
            rows.collect::<Vec<_>>().join(" ")
        };
        let seen = rows(values);
        let line = match open[process].take() {
            Some((txn, sent)) => {
                let stored: Vec<String> = sent
                    .split_whitespace()
                    .map(|record| format!("{record}@{}", chance.below(6)))
                    .collect();
                match chance.below(5) {
                    0 => format!("info {txn}send {sent}"),
                    1 => format!("fail {txn}send {sent}"),
                    _ => format!("ok {txn}send {}", stored.join(" ")),
                }
            }
            None => match chance.below(16) {
                0 => {
                    let kind = ["invoke", "info", "ok"][chance.below(3) as usize];
                    let keys = ["", " 1", " 2", " first 1", " first 2"][chance.below(5) as usize];
                    format!("{kind} assign{keys}")
                }
                1 => format!("invoke subscribe 1 2\n{process} ok subscribe 1 2"),
                2 => "invoke crash".to_owned(),
                3 => format!("ok own g m{process} {} 1@{}", chance.below(3), chance.below(6)),
                4 => {
                    let kind = ["ok", "info", "fail"][chance.below(3) as usize];
                    let at = chance.below(6);
                    format!("invoke commit g 1@{at}\n{process} {kind} commit g 1@{at}")
                }
                5 => format!("invoke committed g\n{process} ok committed g 1@{}", chance.below(6)),
                6 => {
                    writes += 1;
                    let kind = ["ok", "info", "fail"][chance.below(3) as usize];
                    format!("invoke write r {writes}\n{process} {kind} write r {writes}")
                }
                7 => {
                    let node = ["", " 1", " 2"][chance.below(3) as usize];
                    format!(
                        "invoke read r -{node}\n{process} ok read r {}{node}",
                        1 + chance.below(4)
                    )
                }
                8 => {
                    let (epoch, offset) = (chance.below(3), chance.below(6));
                    format!("invoke watermark 1\n{process} ok watermark 1 {epoch} {offset}")
                }
                9..=12 => {
                    let sent = (0..1 + chance.below(2)).map(|_| {
                        values += 1;
                        format!("{}:{values}", 1 + chance.below(2))
                    });
                    let sent = sent.collect::<Vec<_>>().join(" ");
                    let txn = ["", "txn "][chance.below(2) as usize];
                    open[process] = Some((txn, sent.clone()));
                    format!("invoke {txn}send {sent}")
                }
                _ => {
                    let kind = ["ok", "ok", "info", "fail"][chance.below(4) as usize];
                    format!("{kind} {}poll {seen}", ["", "txn "][chance.below(2) as usize])
                }
            },
        };
        let _ = writeln!(text, "{process} {line}");
    }
    text
}

#[test]
fn judge_and_witness_agree_on_random_histories() {
    let seed = crate::seed::get(0);
    let mut met = BTreeSet::new();
    for seed in seed..seed + HISTORIES {
        let text = history(&mut Seeded::new(seed));
        let ops = notation::parse(&text);
        let found: BTreeSet<_> = check(&ops, Bounds::default()).counts.into_keys().collect();
        assert_eq!(
            found,
            reference::check(&ops),
            "PURLIN_TEST_SEED={seed}: judge and witness on\n{text}"
        );
        met.extend(found);
    }
    assert!(met.len() > 15, "only {met:?} came up");
}
