"""The manual's pages print what they show."""

import json
import os
import re
import signal
import subprocess
from collections.abc import Iterator

import pytest
from confluent_kafka import KafkaError
from pages import section
from purlin_cluster import BINARY, Cluster, eventually

Step = tuple[str, str]


@pytest.fixture(scope="module")
def own(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("manual")) as cluster:
        (cluster.folder / "purlin").symlink_to(BINARY)
        cluster.environment["PATH"] = f"{cluster.folder}:{os.environ['PATH']}"
        cluster.create_topic("visits")
        yield cluster


@pytest.fixture
def cluster(own: Cluster) -> Iterator[Cluster]:
    topics = [own.create_topic(name) for name in ("orders", "sales")]
    yield own
    for topic in topics:
        own.run("topic", "delete", topic, "--yes")


def text_of(cluster: Cluster, page: str) -> str:
    return re.sub(r"(localhost|0\.0\.0\.0):8082", cluster.node(1).http, section(page))


def steps_of(cluster: Cluster, page: str) -> list[Step]:
    # Other tests run the last two sections of the page on HTTP.
    text = text_of(cluster, page).partition("\n## Queues\n")[0]
    return re.findall(r"^\$ (.*)\n((?:(?!\$ |```).*\n)*)", text, re.MULTILINE)


def steady(text: str) -> str:
    return re.sub(r'("timestamp":"?|"after":"|"cluster_id":"|^id: )[\w:.-]+', r"\1", text, flags=re.MULTILINE).strip()


def follow(cluster: Cluster, steps: list[Step]) -> None:
    """Runs the commands in one shell, and compares what each prints."""
    assert steps
    script = "".join(f"{command}\nprintf '\\0'\n" for command, _ in steps)
    said = subprocess.check_output(["bash", "-ec", script], env=cluster.environment, cwd=cluster.folder, text=True, timeout=180)
    for (command, shown), printed in zip(steps, said.split("\0")[:-1], strict=True):
        assert steady(printed) == steady(shown), f"{command}\n{printed}"


@pytest.mark.parametrize("page", ["docs/using/HTTP.md", "docs/reference/HTTP_CONFLUENT.md"])
def test_a_page_shows_what_its_commands_print(cluster: Cluster, page: str) -> None:
    steps = steps_of(cluster, page)
    assert len(steps) > 6
    follow(cluster, steps)


def test_the_loop_follows_a_topic(cluster: Cluster) -> None:
    [loop] = re.findall(r"```sh\n(.*?)```", text_of(cluster, "docs/using/HTTP.md#reading"), re.DOTALL)
    words = ["timeout", "90", "bash", "-c", loop]
    with subprocess.Popen(words, env=cluster.environment, stdout=subprocess.PIPE, start_new_session=True) as shell:
        try:
            for value in ("tea", "cups"):
                cluster.produce("sales", [{"value": value}])
                assert json.loads(shell.stdout.readline())["value"] == value
        finally:
            os.killpg(shell.pid, signal.SIGKILL)


def test_the_page_of_the_port_opens_it(cluster: Cluster) -> None:
    node, [(start, _), *steps] = cluster.node(1), steps_of(cluster, "docs/using/HTTP.md#open-the-port")
    node.stop()
    saved = node.data.rename(cluster.folder / "d1") / "node.toml"
    saved.write_text("".join(line for line in saved.read_text().splitlines(keepends=True) if node.http not in line))
    node.process = cluster.spawn(*start.split()[1:])
    node.process.wait_until_ready()
    eventually(lambda: cluster.run("cluster", "health"))
    follow(cluster, steps)


def test_librdkafkas_text_for_an_error_finds_its_row() -> None:
    page = section("docs/reference/ERRORS.md")
    rows = re.findall(r"^\| `\w+` \((-?\d+)\) (.*)", page, re.MULTILINE)
    assert len(rows) > 50
    for number, row in rows:
        text = KafkaError(int(number)).str()
        assert text.startswith("Err-") or f"`{text}`" in row, text
    local = {KafkaError(number).str() for number in range(-199, -100)}
    assert set(re.findall(r"`(Local: [^`]+)`", page)) <= local
