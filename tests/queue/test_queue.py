"""Tests of the queue itself: `.ci/run queue`."""

import contextlib
import io
import os
import sys
import tempfile
import time
import unittest
from pathlib import Path

import dependencies
import timings
from execute import Queue
from schedule import Job, next_job
from timings import Timing


def starts(*jobs: Job) -> dict[str, float]:
    """When each job starts on two cores, if all take as long as expected."""
    waiting, now = list(jobs), 0.0
    ends: dict[Job, float] = {}
    while waiting:
        running = {job: end - now for job, end in ends.items() if end > now}
        if job := next_job(waiting, running, 2, 4):
            waiting.remove(job)
            ends[job] = now + job.wall
        else:
            now += min(running.values())
    return {job.name: end - job.wall for job, end in ends.items()}


class Scheduling(unittest.TestCase):
    def test_the_longest_jobs_start_first_within_the_capacity(self) -> None:
        self.assertEqual(starts(Job("a", wall=2), Job("b", wall=5), Job("c", wall=9)), {"c": 0, "b": 0, "a": 5})

    def test_a_group_takes_turns(self) -> None:
        self.assertEqual(starts(Job("a", group="g"), Job("b", group="g"), Job("c")), {"a": 0, "b": 1, "c": 0})

    def test_only_idle_jobs_run_beside_one_that_is_alone(self) -> None:
        jobs = Job("a", wall=9, load=0, alone=True), Job("b"), Job("idle", wall=3, idle=True), Job("c", after=("idle",))
        self.assertEqual(starts(*jobs), {"b": 0, "idle": 0, "a": 1, "c": 10})

    def test_light_jobs_do_not_delay_a_heavy_one(self) -> None:
        jobs = Job("a", wall=10), Job("heavy", wall=9, load=5), Job("b", wall=8), Job("c", wall=7)
        self.assertEqual(starts(*jobs), {"a": 0, "b": 0, "heavy": 10, "c": 19})

    def test_a_closed_gate_holds_a_job_until_nothing_else_runs(self) -> None:
        self.assertEqual(starts(Job("a", idle=True, gate=lambda: False), Job("b", alone=True)), {"b": 0, "a": 1})

    def test_an_unknown_job_gets_the_closest_estimate(self) -> None:
        table = {"a*": Timing(1, 1), "ab*": Timing(2, 2), "abc": Timing(3, 3)}
        self.assertEqual([timings.expected(table, name).wall for name in ("ax", "abcd", "abc", "x")], [1, 2, 3, 30])

    def test_a_measurement_can_raise_the_estimated_load_but_not_lower_it(self) -> None:
        table = {"a*": Timing(2, 1), "ab": Timing(10, 1), "ac": Timing(1, 1)}
        self.assertEqual([timings.load(table, name) for name in ("ab", "ac")], [0.5, 1])


class Running(unittest.TestCase):
    def setUp(self) -> None:
        self.output = io.StringIO()
        stack = contextlib.ExitStack()
        self.addCleanup(stack.close)
        stack.enter_context(contextlib.redirect_stdout(self.output))
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))

    def run_jobs(self, *jobs: Job) -> Queue:
        queue = Queue(list(jobs), self.folder, 2, 4)
        queue.run()
        return queue

    def test_a_failure_is_shown_and_stops_only_the_jobs_that_need_it(self) -> None:
        queue = self.run_jobs(
            Job("bad", ["sh", "-c", "echo evidence; kill -9 $$"], "again"),
            Job("needs", ["true"], needs=("bad",)),
            Job("after", ["true"], after=("bad",), then=lambda: [Job("added", ["true"])]),
        )
        self.assertEqual([job.name for job in queue.failed], ["bad", "needs"])
        self.assertEqual([job.name for job in queue.passed], ["after", "added"])
        self.assertRegex(self.output.getvalue(), r"(?s)exit 137.*\| evidence.*repeat: again")

    def test_the_summary_has_the_cause_of_a_failed_test(self) -> None:
        text = "thread 'a' panicked at x.rs:1:\nexpected\n\nfailures:\n\nthread 'b' panicked at y.rs:2:\nthe cause\nstack backtrace:\n"
        job = Job("bad", ["sh", "-c", 'printf %s "$0" >>"$JOB_LOG"; false', text], shown=True)
        self.assertEqual(self.run_jobs(job).causes(job), ["thread 'b' panicked at y.rs:2:", "the cause"])

    def test_a_job_fails_at_its_time_limit(self) -> None:
        self.assertEqual(len(self.run_jobs(Job("slow", ["sleep", "60"], limit=0.1)).failed), 1)
        self.assertIn("time limit", self.output.getvalue())

    def test_a_daemon_is_counted_and_killed(self) -> None:
        daemon = "import os, time\nwhile time.process_time() < 0.3: pass\nprint(os.getpid(), flush=True)\ntime.sleep(60)"
        queue = self.run_jobs(Job("a", ["sh", "-c", 'setsid --fork "$@" | head -1', "sh", sys.executable, "-c", daemon]))
        self.assertGreater(queue.times["a"].cpu, 0.25)
        self.assertRaises(ProcessLookupError, os.kill, int((self.folder / "a.log").read_text()), 0)

    def test_an_interrupt_kills_the_running_jobs(self) -> None:
        log = self.folder / "a.log"

        def interrupt() -> list[Job]:
            deadline = time.monotonic() + 60
            while not log.read_text() and time.monotonic() < deadline:
                time.sleep(0.02)
            raise KeyboardInterrupt

        with self.assertRaises(KeyboardInterrupt):
            self.run_jobs(Job("a", ["sh", "-c", "sleep 120 & echo $!; wait"]), Job("b", ["true"], then=interrupt))
        self.assertRaises(ProcessLookupError, os.kill, int(log.read_text()), 0)

    def test_the_cache_keeps_times_and_leaves_out_workspace_crates(self) -> None:
        lock_file = 'name = "md-5"\nversion = "1"\nsource = "r"\nchecksum = "c"\n\nname = "purlin"\nversion = "1"\n'
        theirs = ["build/md-5/aa/fingerprint/lib", "build/md-5/aa/out/libmd5-aa.rlib"]
        old, new = self.folder / "old", self.folder / "new"
        for name in [*theirs, "build/purlin/bb/fingerprint/test", "build/purlin/bb/out/cluster-bb", "purlin"]:
            (old / name).parent.mkdir(parents=True, exist_ok=True)
            (old / name).touch()
        dependencies.save(old, self.folder, "rust", lock_file)
        dependencies.restore(new, self.folder, "other")
        self.assertFalse(new.exists())
        dependencies.restore(new, self.folder, "rust")
        found = {str(file.relative_to(new)): file.stat().st_mtime_ns for file in new.rglob("*") if file.is_file()}
        self.assertEqual(found, {name: (old / name).stat().st_mtime_ns for name in theirs})


if __name__ == "__main__":
    unittest.main()
