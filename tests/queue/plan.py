"""The jobs of CI and of the tiers, and which of them may run together."""

import json
import os
import subprocess
from functools import partial
from pathlib import Path
from typing import Any

import timings
from schedule import Job

# Each list holds the beginnings of job names.

# These assert a time of 10 s or less, or that no election, rebalance or failed write happens.
ALONE = (
    "clients external_tools::a_clock_",
    "clients groups::a_rolling_restart_",
    "privileged namespaces::no_two_epochs_",
    "privileged power_loss::slow_quorum::",
    "privileged torture::a_secure_cluster_",
    "privileged torture::a_short_run_finds_",
    "privileged torture::tiered_",
)

# These need more in bursts than their average shows. Each gets BUSY_LOAD cores at least, and they take turns.
BUSY = (
    "clients conformance::differential::",
    "clients conformance::every_client_",
    "clients groups::every_client_",
    "clients groups::the_tools_",
    "clients many_members::",
    "clients many_topics::",
    "privileged links::",
    "privileged torture::",
)
BUSY_LOAD = 1.2

# Within each of these suites, tests take turns: each has three nodes, with JVMs, FUSE disks or fixed ports.
SERIAL = ("clients transactions::", "privileged power_loss::", "long cluster fixture::")

# These only compute, on a simulated clock, so that no delay can fail them.
IDLE = ("long simulation ", "long property ")

# Even a test that mostly waits needs the CPU to start its nodes.
LOAD_MIN = 0.3

# For builds and idle jobs.
LONG_LIMIT = 5400

BEFORE_A_RELEASE = ("release",)


class Plan:
    def __init__(self, builds: Path, logs: Path, filters: list[str]) -> None:
        self.builds, self.filters = builds, filters
        self.runner_report = logs / "test-binaries.tsv"
        self.table = timings.read(timings.TABLE)

    def job(self, name: str, command: list[str], repeat: str, **options: Any) -> Job:
        wall = timings.expected(self.table, name).wall
        options.setdefault("load", min(max(timings.load(self.table, name), LOAD_MIN), 2))
        return Job(name, command, repeat, wall, **options)

    def step(self, name: str, **options: Any) -> Job:
        return self.job(name, [".ci/step", name], f".ci/run {name}", **options)

    def steps(self) -> list[Job]:
        """Cargo locks the target directory, so the steps that compile form one chain."""
        step = self.step
        build = partial(step, limit=LONG_LIMIT, load=1.5)
        # These run beside the first builds, which no delay can fail. At idle priority, downloads would time out.
        install = partial(step, group="install", load=LOAD_MIN, limit=1800)
        # A script with fixed ports gets its own network if that is permitted, and else runs alone.
        is_isolated = subprocess.run([".ci/step", "can-isolate"], capture_output=True).returncode == 0
        script = partial(step, after=("test",), alone=not is_isolated, limit=1200)
        compilers = ("build", "first-command", "build-tests", "test", "library", "tiers", "clippy", "rustdoc")

        def before(name: str) -> tuple[str, ...]:
            return compilers[: compilers.index(name)]

        return [
            step("fmt", load=LOAD_MIN),
            install("compilers"),
            install("clients-tools"),
            install("privileged-tools"),
            install("deploy-tools"),
            install("box-tools"),
            install("console-tools"),
            install("downloads", needs=("clients-tools",)),
            install("http-tools"),
            install("tables-tools"),
            install("lint"),
            install("deny"),
            install("queue"),
            build("build", shown=True),
            step("first-command", needs=("build",), load=LOAD_MIN),
            build("build-tests", shown=True, after=before("build-tests")),
            step(
                "test", needs=("build-tests",), alone=True, shown=True, limit=2700,
                environment={"TEST_RUNNER_REPORT": str(self.runner_report)},
            ),
            # Cargo has released its lock once the first test binary runs.
            build("library", needs=("compilers",), after=before("test"), idle=True, gate=self.runner_report.exists),
            build("tiers", needs=("compilers",), after=before("tiers")),
            build("clippy", needs=("compilers",), after=before("clippy"), idle=True),
            build("rustdoc", needs=("compilers",), after=before("rustdoc"), idle=True),
            self.tier("long", "build-tests"),
            self.tier("clients", "tiers", "clients-tools"),
            self.tier("privileged", "tiers", "privileged-tools"),
            script("tour", needs=("build",)),
            script("deploy", needs=("build", "deploy-tools")),
            # Kubernetes takes both cores, and starved pods would lose their controller.
            step("box", needs=("build", "box-tools"), after=("test",), root=True, alone=True, limit=1200),
            script("console", needs=("build", "console-tools"), load=BUSY_LOAD, group="busy"),
            script("http", needs=("build", "http-tools"), limit=1800),
            script("tables", needs=("build", "tables-tools"), limit=3600),
            step("runbooks", needs=("build",), after=("test",), root=True, limit=1200),
            step("footprint", needs=("build",), after=("test",)),
            step("peers", needs=("build", "clients-tools"), after=("test", "downloads"), load=BUSY_LOAD, group="busy", limit=1200),
            # It writes gigabytes, which would slow the syncs of tests.
            step("cache", after=compilers, alone=True),
            build("release", after=compilers, alone=True, shown=True),
        ]

    def select(self, names: list[str]) -> list[Job]:
        """The named steps and those that they need, or a full run. Raises KeyError for an unknown name."""
        steps = {job.name: job for job in self.steps()}
        wanted = list(names or (name for name in steps if name not in BEFORE_A_RELEASE))
        for name in wanted:
            wanted.extend(steps[name].needs)
            if len(names) == 1:
                steps[name].shown = True
        return [job for name, job in steps.items() if name in wanted]

    def tier(self, tier: str, build: str, *tools: str) -> Job:
        """A job that adds a tier's tests, which are known only after the build."""
        return Job(
            tier, ["true"], f"tests/tier {tier}", load=0, needs=(build, *tools), after=("downloads",) if tools else (),
            root=tier == "privileged", then=lambda: self.tests(tier, self.builds / build),
        )

    def tests(self, tier: str, build: Path) -> list[Job]:
        jobs = []
        for line in (build / "cargo.json").read_text().splitlines():
            artifact = json.loads(line) if line.startswith("{") else {}
            if not (artifact.get("executable") and artifact["profile"]["test"]):
                continue
            target, package = artifact["target"]["name"], os.path.dirname(artifact["manifest_path"])
            if tier not in ("long", target):
                continue
            binary = [artifact["executable"], "--ignored" if tier == "long" else "--include-ignored"]
            listing = subprocess.check_output([*binary, "--list", *self.filters], text=True, timeout=120).splitlines()
            for test in (row.removesuffix(": test") for row in listing if row.endswith(": test")):
                job = self.job(
                    f"long {target} {test}" if tier == "long" else f"{tier} {test}",
                    # Captured output would be lost at the time limit.
                    [*binary, "--nocapture", "--exact", test],
                    f"tests/tier {tier} {test}",
                    root=tier == "privileged",
                    directory=package,
                    environment={"CARGO_BIN_EXE_purlin": str(build / "purlin"), "CARGO_MANIFEST_DIR": package},
                )
                constrain(job)
                jobs.append(job)
        if not jobs:
            raise LookupError(" ".join(["no test matches", *self.filters]))
        return jobs


def constrain(test: Job) -> None:
    test.after = ("test",)
    test.shown = os.environ.get("RUST_TEST_NOCAPTURE", "0") != "0"
    if test.shown or test.name.startswith(ALONE):
        test.alone = True
    elif test.name.startswith(IDLE):
        test.idle, test.after, test.limit = True, ("library",), LONG_LIMIT
    elif test.name.startswith(BUSY):
        test.group, test.load = "busy", max(test.load, BUSY_LOAD)
    else:
        test.group = next((suite for suite in SERIAL if test.name.startswith(suite)), "")
    test.limit = float(os.environ.get("PURLIN_TEST_TIME_LIMIT", test.limit))
