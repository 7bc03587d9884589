"""Decides which job starts next. It does no I/O, and time is an input."""

from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field

# A job's load is an average, and jobs rarely peak together.
LOAD_PER_CORE = 1.2
JOBS_PER_CORE = 2


@dataclass(eq=False)
class Job:
    name: str
    command: list[str] = field(default_factory=list)
    #: The command line that repeats it.
    repeat: str = ""
    #: Its expected seconds, and the cores that it keeps busy meanwhile.
    wall: float = 1
    load: float = 1
    limit: float = 900
    #: Jobs that must pass first.
    needs: tuple[str, ...] = ()
    #: Jobs that must end first, if they are part of the run.
    after: tuple[str, ...] = ()
    #: Holds it back while this is false and other jobs are running.
    gate: Callable[[], bool] = lambda: True
    #: The jobs of a group run one at a time.
    group: str = ""
    #: Only idle jobs run beside it.
    alone: bool = False
    #: It gets only the CPU time that other jobs leave.
    idle: bool = False
    root: bool = False
    #: Its output goes to the terminal instead of a log.
    shown: bool = False
    directory: str | None = None
    environment: dict[str, str] = field(default_factory=dict)
    #: Gives the jobs to add once it has passed.
    then: Callable[[], list["Job"]] = list


def longest_first(jobs: list[Job], awaited: set[str]) -> list[Job]:
    """A group counts as one long job. Jobs that others wait for come before all."""
    groups: dict[str, float] = defaultdict(float)
    for job in jobs:
        groups[job.group or job.name] += job.wall
    return sorted(jobs, key=lambda job: (job.name not in awaited, -groups[job.group or job.name], -job.wall, job.name))


def seconds_until_free(load: float, running: dict[Job, float], capacity: float) -> float:
    used, seconds = sum(job.load for job in running), 0.0
    for job in sorted(running, key=running.__getitem__):
        if used + load <= capacity + 1e-6:
            break
        used -= job.load
        # An overdue job still holds its share.
        seconds = max(running[job], 1)
    return seconds


def next_job(waiting: list[Job], running: dict[Job, float], cores: int, jobs_max: int) -> Job | None:
    """`running` has the seconds that each job is still expected to take."""
    unfinished = {job.name for job in [*waiting, *running]}
    groups = {job.group for job in running if job.group}
    awaited = {name for job in waiting if not (job.idle or job.alone) for name in job.needs + job.after}
    ready = [job for job in waiting if unfinished.isdisjoint(job.needs + job.after) and job.group not in groups]
    ready = longest_first(ready, {name for job in waiting for name in job.needs + job.after})
    normal = [job for job in running if not job.idle]
    if len(normal) < jobs_max and not any(job.alone for job in normal):
        # An idle job that holds up others gets its share, or it could starve.
        counted = {job: left for job, left in running.items() if not job.idle or job.name in awaited}
        gap = float("inf")
        for job in ready:
            if job.idle or job.alone or not job.gate():
                continue
            delay = seconds_until_free(job.load, counted, cores * LOAD_PER_CORE)
            if delay == 0 and job.wall <= gap:
                return job
            if gap == float("inf"):
                # Lighter jobs may overtake the first that does not fit, if they will not delay it.
                gap = delay
        if not normal and (lone := next((job for job in ready if job.alone), None)):
            return lone
    if len(running) - len(normal) < min(cores, jobs_max):
        if filler := next((job for job in ready if job.idle and job.gate()), None):
            return filler
    return ready[0] if ready and not running else None
