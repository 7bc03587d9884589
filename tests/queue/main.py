#!/usr/bin/env python3
"""Runs CI's steps and the tiers' tests in one weighted queue. `.ci/run` and `tests/tier` start it.

    tests/queue/main.py [STEP...] [-- FILTER...]
    tests/queue/main.py --record [RESULTS]      updates timings.tsv with the jobs that passed in the last run
"""

import os
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path

import timings
from execute import Queue
from plan import Plan
from schedule import JOBS_PER_CORE

RUNS_KEPT = 10


def summarise(queue: Queue, runner_report: Path) -> None:
    suites = timings.totals((name.split("::")[0], timing) for name, timing in queue.times.items())
    binaries = {f"test: {name}": timing for name, timing in timings.read(runner_report).items()}
    print(f"\n{'wall s':>8} {'CPU s':>8}  step or suite")
    for name, (wall, cpu) in sorted((suites | binaries).items()):
        if wall >= 0.1:
            print(f"{wall:8.1f} {cpu:8.1f}  {name}")
    wall, cpu = time.monotonic() - queue.began, sum(timing.cpu for timing in suites.values())
    print(f"{wall:8.1f} {cpu:8.1f}  the whole run, which used {cpu / wall / queue.cores:.0%} of {queue.cores} cores")
    print(f"\nlogs: {queue.logs}")
    for job in queue.failed:
        print(f"FAILED: {job.repeat}", *(f"  | {line}" for line in queue.causes(job)), sep="\n")
    not_run = f", {len(queue.waiting)} not run" if queue.waiting else ""
    print(f"{len(queue.passed)} passed, {len(queue.failed)} failed{not_run}")


def new_logs(home: Path) -> Path:
    home.mkdir(parents=True, exist_ok=True)
    for old in sorted(home.glob("run-*"))[:-RUNS_KEPT]:
        shutil.rmtree(old, ignore_errors=True)
    return Path(tempfile.mkdtemp(prefix=time.strftime("run-%Y%m%d-%H%M%S-"), dir=home))


def record(results: Path) -> None:
    if not results.exists():
        sys.exit(f"error: {results} is missing; run .ci/run or a tier first")
    timings.write(timings.TABLE, timings.read(timings.TABLE) | timings.read(results))


def main(words: list[str]) -> int:
    root = Path(__file__).resolve().parents[2]
    home = root / os.environ.get("CARGO_TARGET_DIR", "target") / "queue"
    if words[:1] == ["--record"]:
        record(Path(words[1]) if words[1:] else home / "results.tsv")
        return 0
    os.chdir(root)
    split = words.index("--") if "--" in words else len(words)
    logs = new_logs(home)
    plan = Plan(home, logs, words[split + 1 :])
    try:
        jobs = plan.select(words[:split])
    except KeyError as name:
        print(f"error: there is no step {name}; the steps are:", *(job.name for job in plan.steps()), file=sys.stderr)
        return 2
    cores = len(os.sched_getaffinity(0))
    queue = Queue(jobs, logs, cores, max(int(os.environ.get("RUST_TEST_THREADS", cores * JOBS_PER_CORE)), 1))
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        queue.run()
    except KeyboardInterrupt:
        return 130
    finally:
        for folder in (home, logs):
            timings.write(folder / "results.tsv", {job.name: queue.times[job.name] for job in queue.passed})
        summarise(queue, plan.runner_report)
    return 1 if queue.failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
