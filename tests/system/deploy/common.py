"""Shared by the deployment checks. PURLIN_TEST_BINARY names the binary."""

import contextlib
import http.client
import pathlib
import shlex
import subprocess
import sys
import tempfile

from purlin_cluster import BINARY, ROOT

DEPLOY = ROOT / "deploy"


def purlin(*words, given=None, fails=False):
    if "--connect-timeout" not in words:
        words += ("--connect-timeout", "30")
    done = subprocess.run([BINARY, *words], input=given, capture_output=True, text=True, timeout=120)
    if done.returncode != 0 and not fails:
        sys.exit(f"purlin {shlex.join(words)} ended with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def until_healthy(bootstrap, *login):
    return purlin("cluster", "health", "--until-healthy", "--interval", "0.2", "-b", bootstrap, *login)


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
