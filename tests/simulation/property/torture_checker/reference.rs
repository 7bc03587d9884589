//! The definitions once more, as they are written down: every pair is looked at, nothing is sorted or kept.
//! Slow, and of another mind than the judge.

use purlin_torture::Anomaly;
use purlin_torture::history::{Action, Key, Kind, Op, Ownership, Process, Step};
use std::collections::BTreeSet;

#[derive(Debug, Clone, Copy)]
struct Send {
    op: usize,
    process: Process,
    key: Key,
    value: u64,
    offset: Option<i64>,
    kind: Kind,
}

#[derive(Debug, Clone, Copy)]
struct Read {
    op: usize,
    process: Process,
    key: Key,
    offset: i64,
    value: u64,
    kind: Kind,
    /// Whether it is the first of its key in its operation.
    is_first: bool,
}

/// A value of a register is written or read.
struct Touch {
    value: Option<u64>,
    /// The node that was asked, if it may be behind.
    read_from: Option<i32>,
    begun: usize,
    ended: Option<usize>,
}

struct World<'a> {
    ops: &'a [Op],
    sends: Vec<Send>,
    reads: Vec<Read>,
}

/// Every anomaly that a history has.
pub fn check(ops: &[Op]) -> BTreeSet<Anomaly> {
    let world = World { ops, sends: sends(ops), reads: reads(ops) };
    let mut found = BTreeSet::new();
    let mut say = |anomaly: Anomaly, is_there: bool| {
        if is_there {
            found.insert(anomaly);
        }
    };
    let known = world.known();
    let pairs = || known.iter().flat_map(|one| known.iter().map(move |other| (*one, *other)));
    say(
        Anomaly::InconsistentOffsets,
        pairs().any(|(one, other)| one.0 == other.0 && one.1 == other.1 && one.2 != other.2),
    );
    say(
        Anomaly::Duplicate,
        pairs().any(|(one, other)| one.0 == other.0 && one.1 != other.1 && one.2 == other.2),
    );
    let reported = |name: &str, begins: bool| world.reported(name, begins);
    let is_cut_off = reported("run", true) && !reported("run", false);
    let was_all_read = !reported("unread", true) && !reported("unreadable", true) && !is_cut_off;
    let is_lost = |send: &Send| world.is_lost(send, was_all_read);
    say(Anomaly::LostWrite, world.sends.iter().any(is_lost));
    if was_all_read && reported("run", false) {
        say(Anomaly::LostWrite, world.loses_what_was_read());
    }
    let unseen = |send: &Send| {
        send.kind == Kind::Ok && !world.is_read(send) && !is_lost(send) && was_all_read
    };
    say(Anomaly::Unseen, world.sends.iter().any(unseen));
    let aborted = |send: &Send| send.kind == Kind::Fail && world.is_read(send);
    say(Anomaly::AbortedRead, world.sends.iter().any(aborted));
    let nobodys = |read: &Read| {
        !world.sends.iter().any(|send| send.key == read.key && send.value == read.value)
    };
    say(Anomaly::PhantomRead, world.reads.iter().any(nobodys));
    let own = |read: &Read| {
        let mut sends = world.sends.iter();
        sends.any(|send| send.op == read.op && send.key == read.key && send.value == read.value)
    };
    say(Anomaly::PrecommittedRead, world.reads.iter().any(own));
    for anomaly in [
        Anomaly::IntPollSkip,
        Anomaly::IntNonmonotonicPoll,
        Anomaly::PollSkip,
        Anomaly::NonmonotonicPoll,
    ] {
        say(anomaly, (0..world.reads.len()).any(|read| world.step_of(read) == Some(anomaly)));
    }
    let stands = |send: &Send| {
        let mut positions = known.iter().filter(|one| one.0 == send.key && one.2 == send.value);
        send.offset.or_else(|| {
            let first = positions.next()?.1;
            Some(positions.map(|one| one.1).fold(first, i64::min))
        })
    };
    let acknowledged: Vec<Send> = world
        .sends
        .iter()
        .filter(|send| match ops[send.op].kind {
            Kind::Ok => true,
            Kind::Info => world.is_atomic(send),
            _ => false,
        })
        .filter_map(|send| Some(Send { offset: Some(stands(send)?), ..*send }))
        .collect();
    let turned = |is_same_op: bool| {
        acknowledged.iter().enumerate().any(|(index, later)| {
            let mut before = acknowledged[..index].iter().rev();
            let last = before.find(|one| one.process == later.process && one.key == later.key);
            last.is_some_and(|last| {
                last.offset >= later.offset && (last.op == later.op) == is_same_op
            })
        })
    };
    say(Anomaly::IntNonmonotonicSend, turned(true));
    say(Anomaly::NonmonotonicSend, turned(false));
    found.extend(world.circles());
    found.extend(world.groups());
    found.extend(world.registers());
    found.extend(world.service());
    found
}

/// Each send with what became of it: the last word of its process on that value.
fn sends(ops: &[Op]) -> Vec<Send> {
    let mut sends: Vec<Send> = Vec::new();
    for (index, op) in ops.iter().enumerate() {
        for (key, value, offset) in op.steps().iter().filter_map(Step::sent) {
            let new = Send { op: index, process: op.process, key, value, offset, kind: op.kind };
            let known = sends.iter().position(|one| one.key == key && one.value == value);
            match known {
                Some(known) => {
                    // In the order in which they ended.
                    sends.remove(known);
                    sends.push(new);
                }
                None => sends.push(new),
            }
        }
    }
    for send in &mut sends {
        if send.kind == Kind::Invoke {
            send.kind = Kind::Info;
        }
    }
    sends
}

fn reads(ops: &[Op]) -> Vec<Read> {
    let mut reads: Vec<Read> = Vec::new();
    for (op, entry) in ops.iter().enumerate() {
        let mut seen = BTreeSet::new();
        for step in entry.steps() {
            let Step::Poll(rows) = step else { continue };
            for (key, rows) in rows {
                for (index, (offset, value)) in rows.iter().enumerate() {
                    reads.push(Read {
                        op,
                        process: entry.process,
                        key: *key,
                        offset: *offset,
                        value: *value,
                        kind: entry.kind,
                        is_first: index == 0 && !seen.contains(key),
                    });
                }
                seen.insert(*key);
            }
        }
    }
    reads
}

impl World<'_> {
    /// Key, offset and value of all that is known to be stored.
    fn known(&self) -> Vec<(Key, i64, u64)> {
        let sent = self.sends.iter().filter(|send| send.kind == Kind::Ok);
        let sent = sent.filter_map(|send| Some((send.key, send.offset?, send.value)));
        sent.chain(self.reads.iter().map(|read| (read.key, read.offset, read.value))).collect()
    }

    /// Whether all that was sent with it shares its fate.
    fn is_atomic(&self, send: &Send) -> bool {
        matches!(self.ops[send.op].action, Action::Txn(_))
    }

    fn is_read(&self, send: &Send) -> bool {
        self.reads.iter().any(|read| read.key == send.key && read.value == send.value)
    }

    /// Whether the last process that began with the first records was not shown what somebody else was.
    fn loses_what_was_read(&self) -> bool {
        let last = self.ops.iter().rfind(|op| {
            op.kind == Kind::Ok && matches!(&op.action, Action::Assign(assign) if assign.from_start)
        });
        let Some((process, Action::Assign(assign))) = last.map(|op| (op.process, &op.action))
        else {
            return false;
        };
        self.reads.iter().filter(|read| assign.keys.contains(&read.key)).any(|read| {
            let mut own = self.reads.iter().filter(|own| own.process == process);
            !own.any(|own| own.key == read.key && own.value == read.value)
        })
    }

    fn reported(&self, name: &str, begins: bool) -> bool {
        let is_it = |op: &Op| matches!(&op.action, Action::Fault(fault) if fault.name == name && fault.begins == begins);
        self.ops.iter().any(is_it)
    }

    fn is_lost(&self, send: &Send, was_all_read: bool) -> bool {
        if self.is_read(send) {
            return false;
        }
        match (send.kind, send.offset) {
            (Kind::Ok, Some(offset)) => self.reads.iter().any(|read| {
                let known = self.known();
                let positions = known.iter().filter(|one| one.0 == read.key && one.2 == read.value);
                read.key == send.key && positions.map(|one| one.1).min() >= Some(offset)
            }),
            (Kind::Info, _) if was_all_read && self.is_atomic(send) => {
                let invoked = |of: &Send| {
                    let is_it = |op: &Op| {
                        let mut sent = op.steps().iter().filter_map(Step::sent);
                        op.kind == Kind::Invoke
                            && sent.any(|(key, value, _)| key == of.key && value == of.value)
                    };
                    self.ops.iter().position(is_it).unwrap_or(of.op)
                };
                self.sends.iter().any(|other| {
                    other.kind == Kind::Info
                        && self.is_read(other)
                        && invoked(other) == invoked(send)
                })
            }
            _ => false,
        }
    }

    /// What is wrong with the step that a reader took to this read, if anything.
    fn step_of(&self, index: usize) -> Option<Anomaly> {
        let read = self.reads[index];
        let from = if read.is_first {
            self.stands_at(read.process, read.key, read.op)
        } else {
            let before = self.reads[..index].iter().rev();
            before.clone().find(|one| one.key == read.key).map(|one| one.offset + 1)
        };
        let from = from?;
        let known = self.known();
        let skipped =
            |one: &(Key, i64, u64)| one.0 == read.key && one.1 >= from && one.1 < read.offset;
        match (read.offset < from, known.iter().any(skipped), read.is_first) {
            (true, _, true) => Some(Anomaly::NonmonotonicPoll),
            (true, _, false) => Some(Anomaly::IntNonmonotonicPoll),
            (false, true, true) => Some(Anomaly::PollSkip),
            (false, true, false) => Some(Anomaly::IntPollSkip),
            (false, false, _) => None,
        }
    }

    /// The offset from which a process should read on in a key, before an entry.
    fn stands_at(&self, process: Process, key: Key, until: usize) -> Option<i64> {
        let mut at = None;
        let mut is_vague = false;
        for (index, op) in self.ops[..until].iter().enumerate() {
            if op.process != process {
                continue;
            }
            match (&op.action, op.kind) {
                (Action::Assign(assign), Kind::Ok | Kind::Info) => {
                    is_vague = false;
                    at = match (assign.from_start, assign.keys.contains(&key)) {
                        (false, true) => at,
                        (true, true) if op.kind == Kind::Ok => Some(0),
                        _ => None,
                    };
                }
                (Action::Assign(_), _) => {}
                (Action::Crash, _) => (at, is_vague) = (None, false),
                (Action::Subscribe(_), _) => (at, is_vague) = (None, true),
                (Action::Ownership(own), _) => {
                    (at, is_vague) = (own.from.get(&key).copied(), false)
                }
                (_, Kind::Ok) => {
                    let mut own =
                        self.reads.iter().rev().filter(|one| one.op == index && one.key == key);
                    at = own.next().map(|one| one.offset + 1).or(at);
                }
                _ => {}
            }
        }
        at.filter(|_| !is_vague)
    }

    fn circles(&self) -> BTreeSet<Anomaly> {
        // Operations: where they begin, and where they end well.
        let mut all: Vec<(usize, Option<usize>, bool)> = Vec::new();
        let mut of = vec![usize::MAX; self.ops.len()];
        for (index, op) in self.ops.iter().enumerate() {
            let is_one = |op: &Op| matches!(op.action, Action::Steps(_) | Action::Txn(_));
            if !is_one(op) {
                continue;
            }
            let earlier = (0..index)
                .rev()
                .find(|one| self.ops[*one].process == op.process && is_one(&self.ops[*one]));
            let opened = earlier
                .filter(|one| op.kind != Kind::Invoke && self.ops[*one].kind == Kind::Invoke);
            of[index] = match opened {
                Some(opened) => of[opened],
                None => {
                    all.push((index, None, matches!(op.action, Action::Txn(_))));
                    all.len() - 1
                }
            };
            if op.kind == Kind::Ok {
                all[of[index]].1 = Some(index);
            }
        }
        let writer = |key: Key, value: u64| {
            let is_it = |op: &Op| {
                op.steps()
                    .iter()
                    .filter_map(Step::sent)
                    .any(|sent| sent.0 == key && sent.1 == value)
            };
            self.ops.iter().position(is_it).map(|index| of[index])
        };
        let known = self.known();
        let mut writes = Vec::new();
        for one in &known {
            for other in known.iter().filter(|other| other.0 == one.0) {
                let is_before = (one.1, one.2) < (other.1, other.2);
                if let (true, Some(from), Some(to)) =
                    (is_before, writer(one.0, one.2), writer(other.0, other.2))
                {
                    writes.push((from, to));
                }
            }
        }
        let reads: Vec<(usize, usize)> = self
            .reads
            .iter()
            .filter(|read| read.kind != Kind::Fail)
            .filter_map(|read| Some((writer(read.key, read.value)?, of[read.op])))
            .collect();
        let mut times = Vec::new();
        for (from, (_, end, _)) in all.iter().enumerate() {
            for (to, (begin, _, _)) in all.iter().enumerate() {
                if end.is_some_and(|end| end < *begin) {
                    times.push((from, to));
                }
            }
        }
        writes.retain(|(from, to)| all[*from].2 && all[*to].2);
        let has_circle = |edges: &[&[(usize, usize)]]| {
            let edges: Vec<(usize, usize)> = edges
                .iter()
                .flat_map(|edges| edges.iter().copied())
                .filter(|(a, b)| a != b)
                .collect();
            (0..all.len()).any(|start| {
                let mut reached = BTreeSet::from([start]);
                loop {
                    let more: BTreeSet<usize> = edges
                        .iter()
                        .filter(|(from, _)| reached.contains(from))
                        .map(|(_, to)| *to)
                        .collect();
                    if edges.iter().any(|(from, to)| reached.contains(from) && *to == start) {
                        return true;
                    }
                    let before = reached.len();
                    reached.extend(more);
                    if reached.len() == before {
                        return false;
                    }
                }
            })
        };
        let mut found = BTreeSet::new();
        let has_transactions = all.iter().any(|one| one.2);
        for (anomaly, is_there) in [
            (Anomaly::G1c, has_circle(&[&reads])),
            (Anomaly::G0, has_transactions && has_circle(&[&writes])),
            (Anomaly::G1cWithWrites, has_transactions && has_circle(&[&writes, &reads])),
            (Anomaly::G1cRealtime, has_circle(&[&reads, &times]) || self.stands_against_time()),
        ] {
            if is_there {
                found.insert(anomaly);
            }
        }
        found
    }

    /// Whether a record that was sent later stands before one that was known to be stored.
    fn stands_against_time(&self) -> bool {
        let known = self.known();
        let first = |key: Key, value: u64| {
            let is_it = |op: &Op| {
                op.steps().iter().filter_map(Step::sent).any(|one| one.0 == key && one.1 == value)
            };
            self.ops.iter().position(is_it)
        };
        let is_stored_before = |key: Key, value: u64, then: usize| {
            let is_read = |read: &Read| read.key == key && read.value == value && read.op < then;
            let is_acknowledged = |send: &Send| {
                send.key == key && send.value == value && send.kind == Kind::Ok && send.op < then
            };
            self.reads.iter().any(is_read) || self.sends.iter().any(is_acknowledged)
        };
        known.iter().any(|(key, offset, value)| {
            let mut before = known.iter().filter(|one| one.0 == *key && one.1 < *offset);
            before.any(|one| {
                first(*key, one.2).is_some_and(|sent| is_stored_before(*key, *value, sent))
            })
        })
    }

    /// Where the operation of an entry was invoked.
    fn invoked(&self, index: usize) -> usize {
        let process = self.ops[index].process;
        let mut before = (0..index).rev().filter(|one| self.ops[*one].process == process);
        before.find(|one| self.ops[*one].kind == Kind::Invoke).unwrap_or(index)
    }

    /// What an entry says that a member has, if it says so.
    fn own(&self, index: usize) -> Option<&Ownership> {
        match &self.ops[index].action {
            Action::Ownership(own) => Some(own),
            _ => None,
        }
    }

    /// The last entry before that one by which its process joined or was told what it has.
    fn joined(&self, index: usize) -> Option<usize> {
        let process = self.ops[index].process;
        let mut before = (0..index).rev().filter(|one| self.ops[*one].process == process);
        before.find(|one| match self.ops[*one].action {
            Action::Subscribe(_) => self.ops[*one].kind == Kind::Invoke,
            Action::Ownership(_) => true,
            _ => false,
        })
    }

    /// Keys that a member got by an entry, each with where it begins.
    fn got(&self, index: usize) -> Vec<(Key, i64)> {
        let had = self.joined(index).and_then(|joined| self.own(joined));
        let is_new = |key: &Key| had.is_none_or(|had| !had.from.contains_key(key));
        let now = self.own(index).into_iter().flat_map(|own| &own.from);
        now.filter(|(key, _)| is_new(key)).map(|(key, from)| (*key, *from)).collect()
    }

    /// Whether a member reads a key that it did not have from before what had been committed: when it joined
    /// or was last told what it has, or by an owner of an earlier epoch.
    fn begins_too_early(&self, index: usize) -> bool {
        let Some(own) = self.own(index) else { return false };
        let joined = self.joined(index);
        let is_binding = |at: usize, key: Key| {
            let had = matches!(self.ops[at].action, Action::Commit(_))
                .then(|| self.joined(at).and_then(|joined| self.own(joined)))
                .flatten();
            let is_earlier = had.is_some_and(|had| {
                had.group == own.group && had.epoch < own.epoch && had.from.contains_key(&key)
            });
            is_earlier || joined.is_some_and(|joined| at < joined)
        };
        self.ops[..index].iter().enumerate().filter(|(_, op)| op.kind == Kind::Ok).any(
            |(at, op)| {
                let (Action::Commit(of) | Action::Committed(of)) = &op.action else { return false };
                of.group == own.group
                    && self.got(index).into_iter().any(|(key, from)| {
                        of.offsets.get(&key).is_some_and(|least| from < *least)
                            && is_binding(at, key)
                            && !self.may_come_late(index, &own.group, key, from)
                    })
            },
        )
    }

    /// Whether a member reads a key that it did not have from behind a record, and nobody ever tried to
    /// commit that one.
    fn begins_too_late(&self, index: usize) -> bool {
        let Some(own) = self.own(index) else { return false };
        self.got(index).into_iter().any(|(key, from)| {
            let is_tried = |offset: i64| {
                self.ops[..index].iter().any(|op| match &op.action {
                    Action::Commit(of) if of.group == own.group => {
                        of.offsets.get(&key).is_some_and(|tried| *tried > offset)
                    }
                    _ => false,
                })
            };
            let mut known = self.known().into_iter();
            known.any(|(of, offset, _)| of == key && offset < from && !is_tried(offset))
        })
    }

    /// Whether a commit was accepted of a member that another had followed in a key.
    fn commits_anothers(&self, index: usize) -> bool {
        let op = &self.ops[index];
        let Action::Commit(of) = &op.action else { return false };
        let mut before = (0..index).rev().filter(|one| self.ops[*one].process == op.process);
        let begun = before.find(|one| matches!(self.ops[*one].action, Action::Commit(_)));
        let begun = begun.filter(|one| self.ops[*one].kind == Kind::Invoke);
        let (Some(begun), Kind::Ok) = (begun, op.kind) else { return false };
        of.offsets.keys().any(|key| {
            let owners = (0..begun).filter_map(|at| {
                let own = self.own(at)?;
                let is_it = own.group == of.group && own.from.contains_key(key);
                is_it.then_some((own.epoch, at))
            });
            owners.max().is_some_and(|(_, at)| self.ops[at].process != op.process)
        })
    }

    /// Whether a commit of unknown fate may have taken effect after later ones: unless it was there before
    /// any greater was tried.
    fn may_come_late(&self, index: usize, group: &str, key: Key, offset: i64) -> bool {
        let of = |op: &Op| match &op.action {
            Action::Commit(of) | Action::Committed(of) if of.group == group => {
                of.offsets.get(&key).copied()
            }
            _ => None,
        };
        let is_commit = |op: &Op| matches!(op.action, Action::Commit(_));
        let before = || self.ops[..index].iter().enumerate();
        let is_unknown = before().any(|(at, op)| {
            let mut later = self.ops[at + 1..index].iter();
            is_commit(op)
                && of(op) == Some(offset)
                && match op.kind {
                    Kind::Info => true,
                    Kind::Invoke => {
                        !later.any(|other| other.process == op.process && is_commit(other))
                    }
                    _ => false,
                }
        });
        let reported = before()
            .find(|(_, op)| !is_commit(op) && op.kind == Kind::Ok && of(op) == Some(offset));
        let above = before().find(|(_, op)| is_commit(op) && of(op) > Some(offset));
        let was_before =
            reported.is_some_and(|(reported, _)| above.is_none_or(|(above, _)| reported < above));
        is_unknown && !was_before
    }

    fn groups(&self) -> BTreeSet<Anomaly> {
        let mut found = BTreeSet::new();
        for (index, op) in self.ops.iter().enumerate() {
            match &op.action {
                Action::Ownership(own) => {
                    for other in self.ops {
                        let Action::Ownership(other) = &other.action else { continue };
                        let shares = own.from.keys().any(|key| other.from.contains_key(key));
                        let is_same = (&own.group, own.epoch) == (&other.group, other.epoch);
                        if is_same && shares && own.member != other.member {
                            found.insert(Anomaly::OwnedTwice);
                        }
                    }
                }
                Action::Committed(now) if op.kind == Kind::Ok && self.invoked(index) != index => {
                    for earlier in &self.ops[..self.invoked(index)] {
                        let (Action::Commit(of) | Action::Committed(of)) = &earlier.action else {
                            continue;
                        };
                        let is_less = |(key, least): (&Key, &i64)| {
                            now.offsets.get(key).is_none_or(|reported| {
                                reported < least
                                    && !self.may_come_late(index, &of.group, *key, *reported)
                            })
                        };
                        if earlier.kind == Kind::Ok
                            && of.group == now.group
                            && of.offsets.iter().any(is_less)
                        {
                            found.insert(Anomaly::CommitRegress);
                        }
                    }
                }
                _ => {}
            }
            if self.begins_too_early(index) {
                found.insert(Anomaly::CommitRegress);
            }
            if self.begins_too_late(index) {
                found.insert(Anomaly::PollSkip);
            }
            if self.commits_anothers(index) {
                found.insert(Anomaly::OwnedTwice);
            }
            let (Action::Commit(of) | Action::Committed(of)) = &op.action else { continue };
            if op.kind != Kind::Ok {
                continue;
            }
            let is_member = |process: Process| {
                let mut ops = self.ops.iter().filter(|op| op.process == process);
                ops.any(|op| matches!(&op.action, Action::Ownership(own) if own.group == of.group))
            };
            // A group of which nobody told who is in it cannot be held to anything.
            let has_members = self.ops.iter().any(|op| is_member(op.process));
            for (key, offset, value) in self.known() {
                let is_passed = of.offsets.get(&key).is_some_and(|committed| offset < *committed);
                let mut handled = self.reads.iter().filter(|read| is_member(read.process));
                if has_members
                    && is_passed
                    && !handled.any(|read| read.key == key && read.value == value)
                {
                    found.insert(Anomaly::Unhandled);
                }
            }
        }
        found
    }

    /// What became of a write in the end, if it had begun before an entry.
    fn fate(&self, name: &str, value: u64, before: usize) -> Option<Kind> {
        let is_it = |op: &&Op| matches!(&op.action, Action::Write(to, written) if to.name == name && *written == value);
        let begun = self.ops[..before].iter().any(|op| is_it(&op));
        begun.then(|| self.ops.iter().rfind(is_it).map(|op| op.kind)).flatten()
    }

    /// Whether no order of a register's values explains what was read: one is taken after the other that no
    /// other has to come before.
    fn is_out_of_order(&self, name: &str) -> bool {
        let mut times: Vec<Touch> = Vec::new();
        for (index, op) in self.ops.iter().enumerate() {
            match &op.action {
                Action::Write(to, value) if to.name == name && op.kind == Kind::Invoke => {
                    let mut later = self.ops.iter().enumerate().skip(index);
                    let ended = later.find(|(_, op)| {
                        op.kind == Kind::Ok
                            && matches!(&op.action, Action::Write(to, one) if to.name == name && one == value)
                    });
                    times.push(Touch {
                        value: Some(*value),
                        read_from: None,
                        begun: index,
                        ended: ended.map(|(at, _)| at),
                    });
                }
                Action::Read(from, value) if from.name == name && op.kind == Kind::Ok => {
                    let is_known = value.is_none_or(|value| {
                        !matches!(self.fate(name, value, index), None | Some(Kind::Fail))
                    });
                    if is_known {
                        times.push(Touch {
                            value: *value,
                            read_from: from.node,
                            begun: self.invoked(index),
                            ended: Some(index),
                        });
                    }
                }
                _ => {}
            }
        }
        let is_before = |first: &Touch, second: &Touch| {
            // What one node shows may be old, but for what it showed before.
            let is_held = second.read_from.is_none() || second.read_from == first.read_from;
            is_held && first.ended.is_some_and(|ended| ended < second.begun)
        };
        let of = |value: Option<u64>| times.iter().filter(move |time| time.value == value);
        let comes_before = |one: Option<u64>, other: Option<u64>| {
            one.is_none() || of(one).any(|first| of(other).any(|second| is_before(first, second)))
        };
        let mut left: BTreeSet<Option<u64>> = times.iter().map(|time| time.value).collect();
        left.insert(None);
        while !left.is_empty() {
            let is_next = |one: &&Option<u64>| {
                !left.iter().any(|other| other != *one && comes_before(*other, **one))
            };
            let Some(next) = left.iter().find(is_next).copied() else { return true };
            left.remove(&next);
        }
        false
    }

    fn registers(&self) -> BTreeSet<Anomaly> {
        let mut found = BTreeSet::new();
        for (index, op) in self.ops.iter().enumerate().filter(|(_, op)| op.kind == Kind::Ok) {
            let before = &self.ops[..self.invoked(index)];
            match &op.action {
                Action::Read(register, value) => {
                    if let Some(value) = value
                        && matches!(
                            self.fate(&register.name, *value, index),
                            None | Some(Kind::Fail)
                        )
                    {
                        found.insert(Anomaly::PhantomRead);
                    }
                    if self.is_out_of_order(&register.name) {
                        found.insert(Anomaly::StaleRead);
                    }
                }
                Action::Watermark(mark) => {
                    let Some((epoch, offset)) = mark.reported else { continue };
                    for earlier in before {
                        let Action::Watermark(earlier) = earlier.action else { continue };
                        if earlier.key == mark.key
                            && earlier.reported.is_some_and(|(before, reported)| {
                                before <= epoch && reported > offset
                            })
                        {
                            found.insert(Anomaly::WatermarkBack);
                        }
                    }
                }
                _ => {}
            }
        }
        found
    }

    fn service(&self) -> BTreeSet<Anomaly> {
        let mut found = BTreeSet::new();
        let is_end = |op: &Op| matches!(&op.action, Action::Fault(fault) if fault.name == "all" && !fault.begins);
        for (name, anomaly) in [
            ("down", Anomaly::NodeDown),
            ("unreadable", Anomaly::Unavailable),
            ("unsynced", Anomaly::Unavailable),
            ("stranded", Anomaly::Unavailable),
            ("reset", Anomaly::NonmonotonicPoll),
            ("unfenced", Anomaly::LostWrite),
        ] {
            let is_it = |op: &Op| matches!(&op.action, Action::Fault(fault) if fault.name == name);
            if self.ops.iter().any(is_it) {
                found.insert(anomaly);
            }
        }
        let Some(end) = self.ops.iter().rposition(is_end) else { return found };
        let limit_ns = self.ops[end].time_ns + 30_000_000_000;
        // Of what was cut off before the time is up, nothing can be said.
        let last_ns = self.ops.last().map_or(0, |op| op.time_ns);
        let is_over =
            self.reported("run", false) || !self.reported("run", true) || last_ns > limit_ns;
        for send in &self.sends {
            let serves = |op: &Op| {
                let mut sent = op.steps().iter().filter_map(Step::sent);
                op.kind == Kind::Ok
                    && op.time_ns <= limit_ns + 999_999
                    && sent.any(|sent| sent.0 == send.key)
            };
            if is_over && !self.ops[end..].iter().any(serves) {
                found.insert(Anomaly::Unavailable);
            }
        }
        found
    }
}
