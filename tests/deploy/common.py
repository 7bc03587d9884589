"""Shared by the deployment checks. Each takes the purlin binary as its first argument."""

import atexit
import contextlib
import http.client
import os
import pathlib
import shlex
import signal
import subprocess
import sys
import tempfile
import time

PURLIN = sys.argv[1]
DEPLOY = pathlib.Path(__file__).resolve().parents[2] / "deploy"
READY_SECONDS = 60
STOP_SECONDS = 60


class Node:
    """A node process, started with words of a deployment file."""

    def __init__(self, name, words, log, environment=None, within=()):
        self.name = name
        self.log = open(log, "ab")
        self.process = subprocess.Popen(
            [*within, PURLIN, *words], stdout=subprocess.PIPE, stderr=self.log, text=True,
            env={**os.environ, **(environment or {})},
        )
        atexit.register(self.process.kill)
        line = self.process.stdout.readline()
        if not line.startswith("ready "):
            self.process.wait(READY_SECONDS)
            sys.exit(f"{name} said {line!r} and not that it is ready:\n{pathlib.Path(log).read_text()}")
        self.ready = dict(word.split("=", 1) for word in line.split()[1:])
        print(f"{name}: {line.strip()}")

    def stop(self):
        self.process.send_signal(signal.SIGTERM)
        status = self.process.wait(STOP_SECONDS)
        if status != 0:
            sys.exit(f"{self.name} ended with {status} after SIGTERM")


def purlin(*words, given=None, fails=False):
    if "--connect-timeout" not in words:
        words += ("--connect-timeout", "30")
    done = subprocess.run([PURLIN, *words], input=given, capture_output=True, text=True, timeout=120)
    if done.returncode != 0 and not fails:
        sys.exit(f"purlin {shlex.join(words)} ended with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def until_healthy(bootstrap, *login):
    return purlin("cluster", "health", "--until-healthy", "--interval", "0.2", "-b", bootstrap, *login)


def eventually(what, probe):
    """Polls until the result is true, and returns it."""
    deadline = time.monotonic() + READY_SECONDS
    while not (result := probe()):
        if time.monotonic() > deadline:
            sys.exit(f"timed out: {what}")
        time.sleep(0.2)
    return result


def get(address, path, tls=None, headers=None):
    """Status and body of a GET; status 0 if nothing responds."""
    connection = http.client.HTTPSConnection(address, timeout=10, context=tls) if tls else http.client.HTTPConnection(address, timeout=10)
    try:
        connection.request("GET", path, headers=headers or {})
        response = connection.getresponse()
        return response.status, response.read().decode()
    except (OSError, http.client.HTTPException) as error:
        return 0, str(error)
    finally:
        connection.close()


@contextlib.contextmanager
def scratch():
    """A temporary directory. After a failure, the ends of its logs are shown."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        try:
            yield pathlib.Path(directory)
        except BaseException:
            for log in sorted(pathlib.Path(directory).glob("*.log")):
                print(f"-- {log.name}", *log.read_text().splitlines()[-15:], sep="\n", file=sys.stderr)
            raise
