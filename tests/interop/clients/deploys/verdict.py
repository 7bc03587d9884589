"""Measures what each application saw in a recorded run, and compares two runs."""

import collections
import dataclasses
import statistics

from applications import GROUPS, INTERVAL_MS, PARTITIONS, PRODUCERS

PHASES = ("deploy", "restart")
#: The end of a step, by when its groups should have settled.
LOAD_WINDOW_MS = 3 * PARTITIONS * INTERVAL_MS
#: Exceptions of one kind and instance that follow each other so closely have one cause.
INCIDENT_MS = 1000

# Noise. Whether a change meets a request in flight, or just misses a heartbeat or a commit, is a matter of chance.
HEARTBEAT_S = 5
#: A producer has no heartbeat to miss.
PRODUCER_NOISE_S = 1.5
#: The records of one auto-commit interval.
REPEATS_NOISE = 5000 // INTERVAL_MS
#: One partition of an instance's two or three.
LOAD_NOISE = 0.6
OVERLOAD_S = 1


@dataclasses.dataclass
class Seen:
    """What one application saw in one phase."""

    #: Incidents by kind, and a text for each kind.
    exceptions: collections.Counter
    texts: dict
    #: For each step, the longest time from sending a record to handling it.
    stalls_s: list
    repeats: int
    missing: int
    #: For each step, the records of the idlest instance in any stage, as a fraction of an even share.
    loads: dict


def sent_ms(value):
    return int(value.split(":")[1])


def incidents(events):
    counts, texts, last_ms = collections.Counter(), {}, {}
    for event in events:
        kind, _, text = event.detail.partition(" ")
        counts[kind] += event.time_ms - last_ms.get((event.instance, kind), 0) > INCIDENT_MS
        last_ms[event.instance, kind] = event.time_ms
        texts.setdefault(kind, text)
    return counts, texts


def load(events, step, stages):
    recent = [it for it in events if step["end_ms"] - LOAD_WINDOW_MS <= it.time_ms < step["end_ms"]]
    shares = []
    for stage in stages:
        counts = [sum(it.what == stage and it.instance == name for it in recent) for name in step["instances"]]
        shares.append(min(counts) * len(counts) / max(sum(counts), 1))
    return min(shares)


def measure(run, application, phase):
    name, source = application.name, application.producer.name
    events = [it for it in run["events"] if it.application == name]
    steps = [it for it in run["steps"] if it["phase"] == phase]
    start_ms = 0 if phase == PHASES[0] else steps[0]["start_ms"]
    later = [it["start_ms"] for it in run["steps"] if it["start_ms"] > steps[-1]["start_ms"]]
    end_ms = min(later, default=float("inf"))

    handled = [it for it in events if it.what == "handled"]
    first_ms = {it.detail: it.time_ms for it in reversed(handled)}
    results = run["outputs"].get(application.output, [it.detail for it in handled])
    own = collections.Counter(it for it in results if start_ms <= sent_ms(it) < end_ms)
    # What a producer without idempotence wrote twice is its repeat, and not its consumers'.
    due = collections.Counter(set(own) if application.kind == "producer" else run["outputs"][application.topic])
    acknowledged = {it.detail for it in run["events"] if it.application == source and it.what == "handled"}

    def stall_s(step):
        # A record that is in flight when a step ends waits because of the next step, so it counts where it is handled.
        until_ms = min((it["start_ms"] for it in run["steps"] if it["start_ms"] > step["start_ms"]), default=float("inf"))
        delays = (at - sent_ms(value) for value, at in first_ms.items() if step["start_ms"] <= at < until_ms)
        return max(delays, default=step["end_ms"] - step["start_ms"]) / 1000

    stages = ("read", "handled") if application.kind == "streams" else ("handled",)
    # Between two restarts, a group has had no time to settle.
    settled = [] if application.kind == "producer" else steps if phase == "deploy" else steps[-1:]
    return Seen(
        *incidents(it for it in events if it.what == "failed" and start_ms <= it.time_ms < end_ms),
        stalls_s=[stall_s(it) for it in steps],
        repeats=(own - due).total(),
        missing=sum(start_ms <= sent_ms(it) < end_ms and it not in own for it in acknowledged),
        loads={it["name"]: load(events, it, stages) for it in settled},
    )


def shortfalls(application, ours, theirs):
    """How Purlin is worse than Kafka, beyond noise."""
    for kind, count in ours.exceptions.items():
        allowed = 2 * theirs.exceptions[kind] + 3 if theirs.exceptions[kind] else 1
        if count > allowed:
            yield f"{kind} {count} times, against {theirs.exceptions[kind]}: {ours.texts[kind][:160]}"
    longest_s = PRODUCER_NOISE_S if application.kind == "producer" else HEARTBEAT_S
    for name, summary, noise_s in ("longest", max, longest_s), ("mean", statistics.mean, longest_s / 2):
        if summary(ours.stalls_s) > summary(theirs.stalls_s) + noise_s:
            yield f"{name} stall {summary(ours.stalls_s):.1f} s, against {summary(theirs.stalls_s):.1f} s"
    if ours.repeats > (0 if application.kind == "transactional" else 2 * theirs.repeats + REPEATS_NOISE):
        yield f"{ours.repeats} repeats, against {theirs.repeats}"
    if ours.missing:
        yield f"{ours.missing} acknowledged records were never handled, against {theirs.missing}"
    for step, share in ours.loads.items():
        if share < theirs.loads[step] - LOAD_NOISE:
            yield f"after '{step}' an instance had {share:.0%} of its share, against {theirs.loads[step]:.0%}"


COLUMNS = {
    "EXCEPTIONS": lambda it: it.exceptions.total(),
    "LONGEST STALL": lambda it: f"{max(it.stalls_s):.1f}",
    "MEAN STALL": lambda it: f"{statistics.mean(it.stalls_s):.1f}",
    "REPEATS": lambda it: it.repeats,
    "MISSING": lambda it: it.missing,
    "LEAST LOAD": lambda it: f"{min(it.loads.values()):.0%}" if it.loads else "-",
}


def is_overloaded(run):
    """A producer has no part in a deploy, so only a lack of CPU or disk delays it then."""
    return any(statistics.median(measure(run, it, "deploy").stalls_s) > OVERLOAD_S for it in PRODUCERS)


def compare(kafka, purlin):
    """Prints a table for each phase, and returns where Purlin is worse."""
    worse = []
    print("Each cell is Kafka / Purlin. Stalls are in seconds.")
    for phase in PHASES:
        print(f"\n{phase.upper():34}" + "".join(f"{it:>15}" for it in COLUMNS))
        for application in PRODUCERS + GROUPS:
            theirs, ours = (measure(run, application, phase) for run in (kafka, purlin))
            found = [f"{application.name}, {phase}: {it}" for it in shortfalls(application, ours, theirs)]
            cells = "".join(f"{f'{cell(theirs)} / {cell(ours)}':>15}" for cell in COLUMNS.values())
            print(f"{application.name:34}{cells}{'  worse' if found else ''}")
            worse += found
    return worse
