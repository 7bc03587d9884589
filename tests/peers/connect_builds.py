"""Compares the connectors of two builds of Purlin, on one broker."""

import statistics

import comparison


def compare(bench, trial, against, repeat):
    """A table of the medians of `trial(name)`. The builds take turns, so that a slow phase of the machine hits both."""
    builds = {"new": bench.binary, "old": against}
    results = {build: [] for build in builds}
    for turn in range(repeat):
        for build in sorted(builds, reverse=turn % 2 == 1):
            bench.binary = builds[build]
            results[build].append(trial(f"{build}{turn}"))
    medians = [{key: statistics.median(it[key] for it in own) for key in own[0]} for own in results.values()]
    return comparison.table_of(["--binary", "--against"], {"a backlog": medians})
