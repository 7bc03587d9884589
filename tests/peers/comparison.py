"""What the scripts share that measure Purlin beside Apache Kafka and an earlier Purlin: options, turns and the table."""

import argparse
import functools
import pathlib
import statistics
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence

import machine
import method
import report
from brokers import purlin
from cluster import Cluster

#: Its name; the paths of its metrics in an outcome, by title; and each system's outcomes in the order of the trials.
Load = tuple[str, Mapping[str, str], Mapping[str, Sequence[method.Outcome]]]


def parser(description: str) -> argparse.ArgumentParser:
    """With the options that choose the brokers."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", help="the purlin to measure; by default a dist build of this checkout")
    parser.add_argument("--baseline", help="an earlier purlin to measure too, built with the same profile")
    parser.add_argument("--no-kafka", action="store_true", help="leave Apache Kafka out")
    parser.add_argument("--json", type=pathlib.Path, metavar="FILE", help="also write every trial there")
    method.add_option(parser)
    return parser


def brokers(given: argparse.Namespace, ours: type[purlin.Broker], kafka: type[Cluster]) -> list[type[Cluster]]:
    """Purlin, and then those that it is compared with. Builds it if `given.binary` is unset."""
    baseline = given.baseline and machine.purlin(given.baseline)
    given.binary = purlin.Broker.binary = machine.purlin(given.binary)

    class Baseline(ours):
        title = "baseline"
        binary = baseline

    return [ours] + [kafka] * (not given.no_kafka) + [Baseline] * bool(baseline)


def in_turn(clusters: Sequence[Cluster], turn: int) -> list[Cluster]:
    """Alternates the order, so that drift favours nobody. Purlin is in the middle, next to both others."""
    order = [*clusters[2:], *clusters[:2]]
    return order[::-1] if turn % 2 else order


def log_trial(what: str, outcome: method.Outcome) -> None:
    """So that a run that fails later has not lost it."""
    figures = {key: round(value, 2) for key, value in outcome.items() if isinstance(value, int | float)}
    print(f"{what}: {figures}", file=sys.stderr, flush=True)


def measure(name: str, trial: Callable[[Cluster], method.Outcome], clusters: Sequence[Cluster],
            given: argparse.Namespace) -> dict[str, list[method.Outcome]]:
    """Warms each cluster up on one load, and then has them take turns. Returns the outcomes by title."""
    for cluster in clusters:
        method.warm_up(f"{cluster.title}, {name}", functools.partial(trial, cluster), given.jvm_warm_up)
    outcomes: dict[str, list[method.Outcome]] = {cluster.title: [] for cluster in clusters}
    for turn in range(given.repeat):
        for cluster in in_turn(clusters, turn):
            outcomes[cluster.title].append(outcome := trial(cluster))
            log_trial(f"{name}, {cluster.title}", outcome)
    return outcomes


def ratio(path: str, mine: Sequence[method.Outcome], others: Sequence[method.Outcome]) -> str:
    """The median and range of the ratios between neighbouring trials."""
    pairs = [(one, other) for one, other in zip(mine, others)
             if report.number(one, path) is not None and (report.number(other, path) or 0) > 0]
    if not pairs or path in method.CONDITIONS.values():
        return ""
    ratios = [report.number(one, path) / report.number(other, path) for one, other in pairs
              if not method.is_latency(path) or min(one[method.IDLE], other[method.IDLE]) >= method.IDLE_PERCENT_MIN]
    if not ratios:
        return method.BUSY
    median = statistics.median(ratios)
    spread = f" ({min(ratios):.2f} to {max(ratios):.2f})" if len(ratios) > 1 else ""
    is_cold = (report.median(others, method.COMPILING) or 0) >= method.COMPILING_PERCENT_MAX
    return f"{median:.2f}{spread}" + f" {method.COLD}" * is_cold + f" {method.LARGE}" * method.needs_explaining(median)


def table(titles: Sequence[str], loads: Iterable[Load]) -> str:
    """Medians, the ratios of the first system to the others, and the conditions of each load."""
    rows = []
    for name, metrics, trials in loads:
        outcomes = [trials.get(title, ()) for title in titles]
        for metric, path in {**metrics, **method.CONDITIONS}.items():
            medians = [report.median(own, path) for own in outcomes]
            if any(median is not None for median in medians):
                rows.append([name, metric, *("" if median is None else f"{median:,.2f}" for median in medians),
                             *(ratio(path, outcomes[0], others) for others in outcomes[1:])])
    text = report.table(["load", "metric", *titles, *(f"ratio to {title}" for title in titles[1:])], rows)
    return "\n\n".join([text, *(f"{mark}: {note}" for mark, note in method.marks_in(text))])


def table_of(titles: Sequence[str], loads: Mapping[str, Sequence[method.Outcome]]) -> str:
    """The same for one outcome per system, whose keys are the metrics' titles. Later systems may lack a load."""
    return table(titles, [(name, {key: key for key in outcomes[0] if key not in method.CONDITIONS.values()},
                           {title: [outcome] for title, outcome in zip(titles, outcomes)})
                          for name, outcomes in loads.items()])
