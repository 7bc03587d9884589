"""Sends each request to Kafka and to Purlin, and compares the responses."""

import dataclasses
import itertools
import random
import time
from collections.abc import Callable, Iterator
from typing import Any

from wire import NO_ID, Client, Message

#: Wording, addresses and clocks.
IGNORED = {
    *("ErrorMessage", "BatchIndexErrorMessage", "Documentation", "ThrottleTimeMs"),
    *("Port", "ClusterId", "LastTimestamp", "TransactionStartTimeMs"),
}
#: Fields whose values each broker draws for itself, by the kind of id.
IDS = {"TopicId": "topic", "ProducerId": "producer", "MemberId": "member", "Leader": "member"}
GROUP_EPOCHS = {"MemberEpoch", "GroupEpoch", "AssignmentEpoch", "GenerationIdOrMemberEpoch"}
#: Lists have no order. These fields identify an entry.
KEYS = ("Name", "Topic", "ResourceType", "ResourceName", "GroupId", "TransactionalId", "PartitionIndex", "Partition")
#: Requests that change nothing, and so can be repeated until both brokers have caught up.
READS = ("Describe", "List", "Fetch", "Metadata", "OffsetFetch", "OffsetForLeaderEpoch")
#: COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR.
LOADING = {14, 15, 16}
WAIT_S = 60


@dataclasses.dataclass(frozen=True)
class Difference:
    api: str
    version: int
    request: Message
    path: str
    kafka: Any
    purlin: Any

    def __str__(self) -> str:
        values = f"Kafka {self.kafka!r:.300}, Purlin {self.purlin!r:.300}"
        return f"{self.api} v{self.version} {self.path}: {values}\n    request: {self.request!r:.700}"


class Diverged(Exception):
    """The brokers differ in a way that is not documented, so their states may differ too."""


def until(what: str, is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_S
    while not is_done():
        if time.monotonic() > deadline:
            raise TimeoutError(f"{what} did not happen in {WAIT_S} s")
        time.sleep(0.005)


def values(message: Any, name: str) -> Iterator[Any]:
    """The values of all fields whose name ends with `name`."""
    if isinstance(message, dict):
        for key, value in message.items():
            yield from [value] if key.endswith(name) else values(value, name)
    elif isinstance(message, list):
        for item in message:
            yield from values(item, name)


def succeeded(response: Message) -> bool:
    return not any(values(response, "ErrorCode")) and "Closed" not in response


class Pair:
    """Requests and responses use Kafka's ids; they are translated for Purlin."""

    def __init__(self, kafka: Client, purlin: Client, explain: Callable[[Difference], str | None]) -> None:
        self.clients, self.explain = (kafka, purlin), explain
        self.ids: dict[tuple[str, Any], Any] = {}
        self.random = random.Random()
        self.barriers = itertools.count(time.time_ns() // 1000)
        #: Kafka's consumer groups start counting epochs at 1, and Purlin's at 0.
        self.epoch_lead = 0
        self.requests = 0
        self.known: set[str] = set()
        self.log: list[str] = []
        ranges = [client.call("ApiVersions", 2, {})["ApiKeys"] for client in self.clients]
        served = [{api["ApiKey"]: set(range(api["MinVersion"], api["MaxVersion"] + 1)) for api in one} for one in ranges]
        self.versions = {key: served[0][key] & served[1].get(key, set()) for key in served[0]}

    def translate(self, message: Any, name: str = "") -> Any:
        if isinstance(message, dict):
            return {key: self.translate(value, key.removeprefix("V3AndBelow")) for key, value in message.items()}
        if isinstance(message, list):
            return [self.translate(item) for item in message]
        if name in GROUP_EPOCHS and message > 0:
            return message - self.epoch_lead
        return self.ids.get((IDS[name], message), message) if name in IDS else message

    def compare(self, kafka: Any, purlin: Any, path: str) -> Iterator[tuple[str, Any, Any]]:
        name = path.rpartition(".")[2]
        if name in IGNORED:
            return
        if isinstance(kafka, dict) and isinstance(purlin, dict):
            # The other fields of a failed entry mean nothing.
            failed = kafka.get("ErrorCode") or purlin.get("ErrorCode")
            for key in ["ErrorCode"] if failed else sorted(kafka.keys() | purlin.keys()):
                yield from self.compare(kafka.get(key), purlin.get(key), f"{path}.{key}")
        elif isinstance(kafka, list) and isinstance(purlin, list):
            ours, theirs = self.keyed(purlin, lambda item: item), self.keyed(kafka, self.translate)
            for key in sorted(ours.keys() | theirs.keys()):
                yield from self.compare(theirs.get(key), ours.get(key), f"{path}[{key}]")
        elif name in IDS and {kafka, purlin}.isdisjoint({None, -1, "", NO_ID}):
            if self.ids.setdefault((IDS[name], kafka), purlin) != purlin:
                yield path, kafka, purlin
        elif self.translate(kafka, name) != purlin and not (name == "LogAppendTimeMs" and min(kafka, purlin) > 0):
            yield path, kafka, purlin

    @staticmethod
    def keyed(items: list[Any], translate: Callable[[Any], Any]) -> dict[str, Any]:
        entries: dict[str, Any] = {}
        for item in items:
            key = str(item)
            if isinstance(item, dict):
                names = [name for name in KEYS if name in item] or [n for n in ("TopicId", "MemberId") if n in item]
                key = ",".join(str(translate(item)[name]) for name in names)
            while key in entries:
                key += "+"
            entries[key] = item
        return entries

    def call(self, api: str, request: Message, oldest: int = 0, newest: int = 99) -> Message:
        """Uses a random version that both serve, and returns Kafka's response."""
        served = self.versions[self.clients[0].schemas[api + "Request"]["apiKey"]]
        version = self.random.choice(sorted(one for one in served if oldest <= one <= newest))
        self.requests += 1
        for pause in (0, 0.02, 0.1, 0.5) if api.startswith(READS) else (0,):
            time.sleep(pause)
            kafka = self.clients[0].call(api, version, request)
            purlin = self.clients[1].call(api, version, self.translate(request))
            found = [Difference(api, version, request, *one) for one in self.compare(kafka, purlin, "")]
            unexplained = [one for one in found if not self.explain(one)]
            if not unexplained:
                break
        self.log.append(f"{api} v{version} {request!r:.400} -> {list(values(kafka, 'ErrorCode'))}")
        self.known.update(filter(None, map(self.explain, found)))
        if unexplained:
            raise Diverged("\n  ".join(map(str, unexplained[:4])))
        return kafka

    def settle_metadata(self) -> None:
        """Kafka responds before its broker has applied a change. Once a second, later change is
        visible, all that preceded the first has taken effect."""
        kafka = self.clients[0]
        resource = {"ResourceType": 16, "ResourceName": "barrier"}
        for value in (str(next(self.barriers)), str(next(self.barriers))):
            change = {"Resources": [resource | {"Configs": [{"Name": "metrics", "Value": value}]}]}
            kafka.call("IncrementalAlterConfigs", 1, change)
            ask = {"Resources": [resource | {"ConfigurationKeys": None}]}
            until("a metadata change", lambda: value in values(kafka.call("DescribeConfigs", 4, ask), "Value"))

    def settle_transaction(self, name: str) -> None:
        """Waits until the markers of an ended transaction are written."""
        for client in self.clients:

            def is_settled() -> bool:
                response = client.call("DescribeTransactions", 0, {"TransactionalIds": [name]})
                return not response["TransactionStates"][0]["TransactionState"].startswith("Prepare")

            until("the end of a transaction", is_settled)

    def await_coordinators(self, key_type: int, list_api: str) -> None:
        """Has an internal topic created, and waits until its one partition is loaded."""
        for client in self.clients:
            find = {"Key": "x", "KeyType": key_type}
            until("a producer id", lambda: succeeded(client.call("InitProducerId", 1, {"TransactionalId": None})))
            until("a coordinator's election", lambda: succeeded(client.call("FindCoordinator", 3, find)))
            probe = {"TransactionalIds": ["x"]} if key_type else {"Groups": ["x"]}
            until("a coordinator's load", lambda: LOADING.isdisjoint(values(client.call(list_api, 0, probe), "ErrorCode")))
