"""Runs what the Compose files in deploy/ would run, on loopback addresses and in temporary directories.

The commands are taken from the files, word for word. Only places are changed: the host name of a
compose service (and 0.0.0.0 in it) becomes a loopback address of its own, and the data directory a
temporary one.
"""

import contextlib
import json
import os
import re
import select
import shlex
import shutil
import socket
import socketserver
import threading

from common import DEPLOY, get, purlin, scratch, until_healthy
from purlin_cluster import BINARY, Process
from ruamel.yaml import YAML

HOST = "127.0.9.10"


def compose(work, secure=False):
    """The three services, records from a container and from the host, and a restart: a full one if `secure`, or else a rolling one."""
    services = YAML(typ="safe").load(DEPLOY / "compose.yaml")["services"]
    overrides = YAML(typ="safe").load(DEPLOY / "compose.secure.yaml")["services"]
    registry = YAML(typ="safe").load(DEPLOY / "compose.registry.yaml")["services"]
    http = YAML(typ="safe").load(DEPLOY / "compose.http.yaml")["services"]
    address = {name: f"127.0.9.{place}" for place, name in enumerate(services, start=11)}
    login = ["--command-config", f"{work}/node2/admin.properties"] if secure else []

    def published(name, port):
        """Where the host reaches a container's port. HOST stands for the host's 127.0.0.1."""
        (found,) = [entry.split(":")[1] for entry in services[name]["ports"] if entry.endswith(f":{port}")]
        return f"{HOST}:{found}"

    def words(name):
        command = services[name]["command"].replace("/var/lib/purlin", f"{work}/{name}")
        command = command.replace("0.0.0.0", address[name]).replace("127.0.0.1", HOST)
        for other, its in address.items():
            command = command.replace(f"{other}:", f"{its}:")
        return shlex.split(command)

    def environment(name):
        given = (services[name]["environment"] | (overrides if secure else registry)[name]["environment"] | http[name]["environment"]).items()
        return {key: re.sub(r"\$\{(\w+).*\}", r"the value of \1", value).replace("/var/lib/purlin", f"{work}/{name}")
                .replace("0.0.0.0", address[name]) for key, value in given}

    def launch(name):
        return Process([BINARY, *words(name)], work / f"{name}.log", env={"PATH": os.environ["PATH"]} | environment(name))

    def up(*names):
        """Starts the services together, as `compose up` does without health conditions."""
        started = {name: launch(name) for name in names}
        for node in started.values():
            node.wait_until_ready()
        return started

    for name, service in services.items():
        assert "service_healthy" not in str(service.get("depends_on")), f"{name} would block a full restart"
        assert service["pull_policy"] == "never", f"{name} would look for the local image in a registry"
    builders = [name for name, service in services.items() if "build" in service]
    assert len(builders) == len({service["image"] for service in services.values()}) == 1, f"{builders} build the same tag"
    nodes = up(*services)
    bootstrap = ",".join(f"{its}:9092" for its in address.values())
    print(until_healthy(bootstrap, *login).strip())
    purlin("topic", "create", "orders", "-p", "12", "-r", "3", "-b", f"{address['node2']}:9092", *login)
    purlin("produce", "orders", "-b", f"{address['node1']}:9092", *login, given="one\ntwo\n")
    if not secure:
        assert [get(f"{its}:8081", "/schemas/types")[0] for its in address.values()] == [200] * len(address)
        assert [get(f"{its}:8082", "/v1/topics/orders/records")[0] for its in address.values()] == [200] * len(address)
    with contextlib.ExitStack() as relays:
        for name in services:
            relays.enter_context(relay(published(name, 9094), f"{address[name]}:9094"))
        from_host = ["-b", published("node1", 9094), *login]
        purlin("produce", "orders", *from_host, given="three\n")
        told = {row["address"] for row in json.loads(purlin("node", "list", "-o", "json", *from_host))}
        assert told == {published(name, 9094) for name in services}, told
    told = {row["address"] for row in json.loads(purlin("node", "list", "-o", "json", "-b", bootstrap, *login))}
    assert told == set(bootstrap.split(",")), told
    # An upgrade restarts one container after the other, and `compose restart` all together.
    for restarted in [services] if secure else [[name] for name in services]:
        for name in restarted:
            nodes[name].stop()
        nodes |= up(*restarted)
        until_healthy(bootstrap, *login)
    read = purlin("consume", "orders", "--from-beginning", "--exit-at-end", "-b", f"{address['node3']}:9092", *login)
    assert sorted(read.split()) == ["one", "three", "two"], read
    print(f"compose, {secure=}: records from a container and from the host survive a restart")
    # The first node loses its volume: it founds no second cluster beside the others.
    nodes.pop("node1").stop()
    shutil.rmtree(work / "node1")
    with launch("node1") as empty:
        assert empty.wait(60) == 2 and "purlin node join --seed" in empty.output, empty.output
    print("compose: a first node without its volume is told to join")
    for node in nodes.values():
        node.stop()


@contextlib.contextmanager
def relay(outside, inside):
    """Forwards a published port, as Docker does."""

    def split(address):
        host, port = address.split(":")
        return host, int(port)

    class Forward(socketserver.BaseRequestHandler):
        def handle(self):
            with contextlib.suppress(OSError), socket.create_connection(split(inside)) as inner:
                other = {self.request: inner, inner: self.request}
                while data := (source := select.select(list(other), [], [])[0][0]).recv(65536):
                    other[source].sendall(data)

    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address = daemon_threads = True

    with Server(split(outside), Forward) as server:
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        yield
        server.shutdown()


with scratch() as directory:
    compose(directory)
with scratch() as directory:
    compose(directory, secure=True)
