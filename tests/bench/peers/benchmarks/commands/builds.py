"""The cold build of the working tree beside that of a commit, in CPU seconds; 20 minutes to an hour.

The two builds run side by side with one job each, so that a machine whose speed varies slows both alike.
"""

import os
import shlex
import subprocess
from collections import defaultdict
from pathlib import Path

from .. import options
from ..machine import ROOT
from ..session import Session

# As in the README. Naming the package leaves out the features of the tests, as `cargo install` does.
PROFILES = {"dev": [], "release": ["--release", "-p", "purlin"]}
# A package has its own row if it takes this share of the time, or if only one build has it.
ROW_SHARE_MIN = 0.01
# Cargo's RUSTC_WRAPPER. It logs the package, and the compiler's user and system time.
WRAPPER = """#!/usr/bin/env bash
TIMEFORMAT="${{CARGO_PKG_NAME:-cargo}} %U %S" LC_NUMERIC=C
{{ time "$@" 2>&99; }} 99>&2 2>>{log}
"""


class Build:
    """A running build, with all of its files in a new folder."""

    def __init__(self, source: Path, folder: Path, profile: str) -> None:
        folder.mkdir()
        self._times = folder / "times"
        wrapper = folder / "rustc"
        wrapper.write_text(WRAPPER.format(log=shlex.quote(str(self._times))))
        wrapper.chmod(0o755)
        self._cargo = subprocess.Popen(
            ["cargo", "build", "--frozen", "--quiet", "--jobs=1", *PROFILES[profile]],
            cwd=source,
            env={**os.environ, "RUSTC_WRAPPER": str(wrapper), "CARGO_TARGET_DIR": str(folder / "target")},
        )

    def finish(self) -> dict[str, float] | None:
        """Returns the CPU seconds of each package, or None if the build failed."""
        _, status, usage = os.wait4(self._cargo.pid, 0)
        if status != 0:
            return None
        seconds: dict[str, float] = defaultdict(float)
        for package, user, system in map(str.split, self._times.read_text().splitlines()):
            seconds[package] += float(user) + float(system)
        seconds["build scripts"] = usage.ru_utime + usage.ru_stime - sum(seconds.values())
        return dict(seconds)


def by_package(before: dict[str, float], after: dict[str, float]) -> dict[str, dict[str, float]]:
    total = sum(before.values())
    packages = before.keys() | after.keys()
    large = {name for side in (before, after) for name in side if side[name] >= ROW_SHARE_MIN * total}
    listed = (before.keys() ^ after.keys()) | large
    rows = [(name, {name}) for name in sorted(listed)] + [("the others", packages - listed), ("total", packages)]
    outcomes = {}
    for label, names in rows:
        old, new = (sum(side.get(name, 0) for name in names) for side in (before, after))
        outcomes[label] = {"before, s": old, "after, s": new, "growth of the total, %": 100 * (new - old) / total}
    return outcomes


def run(session: Session) -> None:
    given = session.given
    folder = (given.dir or session.scratch).resolve()
    earlier = folder / "source"
    earlier.mkdir(parents=True)
    archive = subprocess.check_output(["git", "archive", given.commit], cwd=ROOT)
    subprocess.run(["tar", "-x", "-C", earlier], input=archive, check=True)
    # Cargo refuses a package that lies below a workspace and is no member of it.
    if "[workspace]" not in (manifest := earlier / "Cargo.toml").read_text().splitlines():
        manifest.write_text(manifest.read_text() + "\n[workspace]\n")
    sources = {"before": earlier, "after": ROOT}
    for source in sources.values():
        subprocess.run(["cargo", "fetch", "--locked", "--quiet"], cwd=source, check=True)
    builds = [Build(source, folder / side, given.profile) for side, source in sources.items()]
    before, after = (build.finish() for build in builds)
    if before is None or after is None:
        raise RuntimeError("a build failed")
    session.report.figures(f"The CPU time of a {given.profile} build", by_package(before, after))


COMMAND = options.Command(
    {"builds": run},
    [options.Option("commit", "the commit to compare with"), options.Option("--profile", "the profile", choices=PROFILES, default="dev"),
     options.Option("--dir", "keep the builds in this new directory", type=Path)],
    smoke=[],
    not_smoked="it compiles Purlin twice",
)
