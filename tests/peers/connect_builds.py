"""Compares the connectors of two builds of Purlin, on one broker."""

import statistics

import report


def compare(bench, trial, against, repeat):
    """A table of the medians of `trial(name)`. The builds take turns, so that a slow phase of the machine hits both."""
    builds = {"new": bench.binary, "old": against}
    results = {build: [] for build in builds}
    for turn in range(repeat):
        for build in sorted(builds, reverse=turn % 2 == 1):
            bench.binary = builds[build]
            results[build].append(trial(f"{build}{turn}"))
    rows = []
    for metric in results["new"][0]:
        new, old = (statistics.median(result[metric] for result in results[build]) for build in builds)
        rows.append([metric, f"{new:,.1f}", f"{old:,.1f}", f"{new / old:.2f}"])
    return report.table(["metric", "--binary", "--against", "ratio"], rows)
