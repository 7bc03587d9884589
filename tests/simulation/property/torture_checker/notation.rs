//! Histories as a few words a line:
//!
//! ```text
//! 0 invoke send 1:5          process 0 begins to send value 5 to key 1
//! 0 ok send 1:5@7            it is at offset 7
//! 1 ok poll 1:5@7 1:6@8      process 1 read two values
//! 1 ok txn poll 1:5@7 send 2:1@0 a transaction
//! 1 ok own g m 3 1@5         member m of group g has key 1 from offset 5, in epoch 3
//! 1 ok commit g 1@5          also `committed`; also `assign 1 2`, `assign first 1`, `subscribe 1`, `crash`
//! 1 ok write r 3             also `read r 3`, `read r -`, and `read r 3 2` of node 2
//! 1 ok watermark 1 4 9       of key 1, in epoch 4; `watermark 1` asks
//! n begin kill               also `n end all`
//! +40000                     that many milliseconds pass
//! ```

use purlin_torture::history::{
    Action, Assign, Fault, Key, Kind, Offsets, Op, Ownership, Process, Register, Step, Watermark,
};
use std::collections::BTreeMap;

/// Reads a history in that form.
pub fn parse(text: &str) -> Vec<Op> {
    let mut ops = Vec::new();
    let mut time_ms = 0;
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        if let Some(more) = line.strip_prefix('+') {
            time_ms += more.parse::<u64>().expect("milliseconds");
            continue;
        }
        time_ms += 1;
        let words: Vec<&str> = line.split_whitespace().collect();
        let (process, kind, action) = match words.as_slice() {
            ["n", when, name] => {
                let (name, what) = ((*name).to_owned(), "something".to_owned());
                let fault = Fault { name, what, begins: *when == "begin" };
                (Process::Nemesis, Kind::Info, Action::Fault(fault))
            }
            [process, kind, rest @ ..] => {
                let kind = match *kind {
                    "invoke" => Kind::Invoke,
                    "ok" => Kind::Ok,
                    "fail" => Kind::Fail,
                    "info" => Kind::Info,
                    other => panic!("no such kind: {other}"),
                };
                (Process::Client(process.parse().expect("a process")), kind, action(rest))
            }
            other => panic!("no such line: {other:?}"),
        };
        let (index, time_ns) = (ops.len() as u64, time_ms * 1_000_000);
        ops.push(Op { index, time_ns, process, kind, action, error: None });
    }
    ops
}

fn number<T: std::str::FromStr>(word: &str) -> T {
    word.parse().unwrap_or_else(|_| panic!("a number expected, not {word}"))
}

fn at(words: &[&str]) -> BTreeMap<Key, i64> {
    let one = |word: &&str| {
        let (key, offset) = word.split_once('@').expect("KEY@OFFSET");
        (Key(number(key)), number(offset))
    };
    words.iter().map(one).collect()
}

fn action(words: &[&str]) -> Action {
    let keys = |words: &[&str]| words.iter().map(|word| Key(number(word))).collect();
    let offsets =
        |group: &str, words: &[&str]| Offsets { group: group.to_owned(), offsets: at(words) };
    match words {
        ["assign", "first", list @ ..] => {
            Action::Assign(Assign { keys: keys(list), from_start: true })
        }
        ["assign", list @ ..] => Action::Assign(Assign { keys: keys(list), from_start: false }),
        ["subscribe", list @ ..] => Action::Subscribe(keys(list)),
        ["crash"] => Action::Crash,
        ["own", group, member, epoch, from @ ..] => Action::Ownership(Ownership {
            group: (*group).to_owned(),
            member: (*member).to_owned(),
            epoch: number(epoch),
            from: at(from),
        }),
        ["commit", group, list @ ..] => Action::Commit(offsets(group, list)),
        ["committed", group, list @ ..] => Action::Committed(offsets(group, list)),
        ["write", name, value] => {
            Action::Write(Register { name: (*name).to_owned(), node: None }, number(value))
        }
        ["read", name, value, node @ ..] => {
            let node = node.first().map(|node| number(node));
            let value = (*value != "-").then(|| number(value));
            Action::Read(Register { name: (*name).to_owned(), node }, value)
        }
        ["watermark", key] => {
            Action::Watermark(Watermark { key: Key(number(key)), reported: None })
        }
        ["watermark", key, epoch, offset] => {
            let reported = Some((number(epoch), number(offset)));
            Action::Watermark(Watermark { key: Key(number(key)), reported })
        }
        ["txn", steps @ ..] => Action::Txn(self::steps(steps)),
        steps => Action::Steps(self::steps(steps)),
    }
}

fn steps(words: &[&str]) -> Vec<Step> {
    let mut steps = Vec::new();
    let mut is_poll = false;
    for word in words {
        match *word {
            "send" => is_poll = false,
            "poll" => {
                is_poll = true;
                steps.push(Step::Poll(BTreeMap::new()));
            }
            record => {
                let (key, rest) = record.split_once(':').expect("KEY:VALUE");
                let (value, offset) = match rest.split_once('@') {
                    Some((value, offset)) => (number(value), Some(number(offset))),
                    None => (number(rest), None),
                };
                let key = Key(number(key));
                match steps.last_mut() {
                    Some(Step::Poll(rows)) if is_poll => {
                        let offset = offset.expect("what is read has an offset");
                        rows.entry(key).or_default().push((offset, value));
                    }
                    _ => steps.push(Step::Send { key, value, offset }),
                }
            }
        }
    }
    steps
}
