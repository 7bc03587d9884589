"""What the scripts share that measure Purlin beside Apache Kafka and an earlier Purlin: options, turns and the table."""

import argparse
import pathlib
import statistics
from collections.abc import Iterable, Sequence

import machine
import report
from brokers import purlin
from cluster import Cluster

#: Of a table: its first cells, and each broker's figures in the order of the trials.
Line = tuple[Sequence[str], Sequence[Sequence[float]]]


def parser(description: str) -> argparse.ArgumentParser:
    """With the options that choose the brokers."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", help="the purlin to measure; by default a dist build of this checkout")
    parser.add_argument("--baseline", help="an earlier purlin to measure too, built with the same profile")
    parser.add_argument("--no-kafka", action="store_true", help="leave Apache Kafka out")
    parser.add_argument("--json", type=pathlib.Path, metavar="FILE", help="also write every trial there")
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


def table(header: Sequence[str], titles: Sequence[str], lines: Iterable[Line]) -> str:
    """Medians, and the median and range of the ratios between neighbouring trials."""
    def ratio(mine: Sequence[float], others: Sequence[float]) -> str:
        ratios = [one / other for one, other in zip(mine, others) if other > 0]
        spread = f" ({min(ratios):.2f} to {max(ratios):.2f})" if len(ratios) > 1 else ""
        return f"{statistics.median(ratios):.2f}{spread}" if ratios else ""

    rows = [[*cells, *(f"{statistics.median(own):,.2f}" if own else "" for own in figures),
             *(ratio(figures[0], others) for others in figures[1:])] for cells, figures in lines]
    return report.table([*header, *titles, *(f"ratio to {title}" for title in titles[1:])], rows)
