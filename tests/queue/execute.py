"""Runs jobs, each under supervise.py, and reports them as they end."""

import os
import re
import subprocess
import sys
import time
from pathlib import Path

import supervise
import timings
from schedule import Job, next_job
from timings import Timing

LOG_LINES_SHOWN = 400
CAUSE = re.compile(r"^(?:thread .* panicked at .*(?:\n(?!stack backtrace|note: ).+){0,3}|FAILED \S+::.*)", re.M)
CAUSES_SHOWN, CAUSE_CHARS_MAX = 5, 400
SUDO_REFRESH_SECONDS = 60


class Queue:
    def __init__(self, jobs: list[Job], logs: Path, cores: int, jobs_max: int) -> None:
        self.waiting = list(jobs)
        self.logs, self.cores, self.jobs_max = logs, cores, jobs_max
        self.running: dict[Job, tuple[subprocess.Popen[bytes], float]] = {}
        self.passed: list[Job] = []
        self.failed: list[Job] = []
        self.times: dict[str, Timing] = {}
        self.began = time.monotonic()
        self.sudo_due = self.began

    def run(self) -> None:
        try:
            while self.waiting or self.running:
                self.refresh_sudo()
                while job := next_job(self.waiting, self.seconds_left(), self.cores, self.jobs_max):
                    self.start(job)
                assert self.running, f"these jobs wait for each other: {[job.name for job in self.waiting]}"
                for job in self.wait():
                    self.finish(job)
        finally:
            self.stop()

    def refresh_sudo(self) -> None:
        """Asks for the password once, and keeps it from expiring during a long run."""
        if os.geteuid() != 0 and time.monotonic() >= self.sudo_due and any(job.root for job in self.waiting):
            is_allowed = subprocess.run("sudo true", shell=True).returncode == 0
            self.sudo_due = time.monotonic() + SUDO_REFRESH_SECONDS if is_allowed else float("inf")

    def seconds_left(self) -> dict[Job, float]:
        return {job: began + job.wall - time.monotonic() for job, (_, began) in self.running.items()}

    def file(self, job: Job, extension: str) -> Path:
        return self.logs / (re.sub(r"[^\w-]+", ".", job.name) + extension)

    def say(self, text: str) -> None:
        minutes, seconds = divmod(int(time.monotonic() - self.began), 60)
        print(f"[{minutes:02}:{seconds:02}] {text}", flush=True)

    def start(self, job: Job) -> None:
        self.waiting.remove(job)
        sudo = ["env", "sudo", "--non-interactive", "--preserve-env"] if job.root and os.geteuid() != 0 else []
        supervisor = [sys.executable, "-IS", supervise.__file__, "job", str(self.file(job, ".tsv")), str(job.limit)]
        if job.shown:
            self.say(f"start  {job.name}")
        with self.file(job, ".log").open("wb") as log:
            output = None if job.shown else log
            process = subprocess.Popen(
                [*sudo, *supervisor, "idle" if job.idle else "normal", *job.command],
                stdin=subprocess.PIPE, stdout=output, stderr=output, cwd=job.directory,
                env=os.environ | job.environment | {"JOB_LOG": log.name},
            )
        self.running[job] = (process, time.monotonic())

    def wait(self) -> list[Job]:
        """Returns the jobs that have ended, or none after a second, when a gate may have opened."""
        for _ in range(20):
            time.sleep(0.05)
            if ended := [job for job, (process, _) in self.running.items() if process.poll() is not None]:
                return ended
        return []

    def finish(self, job: Job) -> None:
        process, began = self.running.pop(job)
        process.communicate()
        timing = timings.read(self.file(job, ".tsv")).get("job", Timing(time.monotonic() - began, 0))
        self.times[job.name] = timing
        cost = f"{timing.wall:.1f} s, {timing.cpu:.1f} s of CPU"
        if process.returncode != 0:
            return self.fail(job, f"exit {process.returncode} after {cost}")
        try:
            self.waiting += job.then()
        except (OSError, LookupError, subprocess.SubprocessError) as error:
            return self.fail(job, str(error))
        self.passed.append(job)
        self.say(f"ok     {job.name}: {cost}")

    def fail(self, job: Job, reason: str) -> None:
        self.failed.append(job)
        self.say(f"FAILED {job.name}: {reason}")
        log = self.file(job, ".log")
        if lines := log.read_text(errors="replace").splitlines() if log.exists() and not job.shown else []:
            # A panic's message comes before the logs of its nodes, so both ends matter.
            if len(lines) > LOG_LINES_SHOWN:
                lines[LOG_LINES_SHOWN // 2 : -LOG_LINES_SHOWN // 2] = ["…"]
            print(*(f"  | {line}" for line in lines), f"  log: {log}", sep="\n")
        print(f"  repeat: {job.repeat}", flush=True)
        while dependant := next((other for other in self.waiting if job.name in other.needs), None):
            self.waiting.remove(dependant)
            self.fail(dependant, f"not run, because it needs {job.name}")

    def causes(self, job: Job) -> list[str]:
        """The failed tests in a job's log, each with the start of its message."""
        log = self.file(job, ".log")
        text = log.read_text(errors="replace") if log.exists() else ""
        # Cargo prints only the panics of failed tests under this heading.
        found = CAUSE.findall(text[max(text.find("\nfailures:\n"), 0) :])
        return [line[:CAUSE_CHARS_MAX] for cause in found[:CAUSES_SHOWN] for line in cause.splitlines()]

    def stop(self) -> None:
        for process, _ in self.running.values():
            assert process.stdin
            process.stdin.close()
        for job, (process, _) in self.running.items():
            process.wait(supervise.KILL_SECONDS + 10)
            self.failed.append(job)
            self.say(f"FAILED {job.name}: interrupted; log: {self.file(job, '.log')}")
