"""Short runs of `purlin torture`, whose HTTP clients are behind a proxy with its defaults."""

import re
import subprocess
from pathlib import Path

import pytest
from marks import soak
from purlin_cluster import BINARY

RARE_STATES = ["HTTP request abandoned", "partitions added", "read slowly", "v2 poll abandoned"]


def torture(folder: Path, flags: str) -> str:
    command = [BINARY, "torture", "--unprivileged", "--http", "--workload", "queue", "--rate", "200", "--seed", "1", "--dir", folder / "run"]
    result = subprocess.run(command + flags.split(), capture_output=True, text=True, timeout=400, check=False)
    assert result.returncode == 0 and "nothing wrong was found" in result.stdout, result.stdout + result.stderr
    return result.stdout


def test_behind_haproxy_no_abandoned_request_loses_a_record(tmp_path: Path) -> None:
    said = torture(tmp_path, "--proxy haproxy --nodes 1 --faults none --time 10")
    for state in RARE_STATES:
        assert re.search(rf"^ *[1-9]\d*  {state}$", said, re.MULTILINE), said
    assert not re.search("^not checked.*unhandled", said, re.MULTILINE), said


@pytest.mark.parametrize("program", [soak("nginx"), pytest.param("haproxy", marks=pytest.mark.full)])
def test_behind_a_proxy_no_kill_loses_a_record(tmp_path: Path, program: str) -> None:
    torture(tmp_path, f"--proxy {program} --nodes 3 --faults kill --time 6 --interval 2")
