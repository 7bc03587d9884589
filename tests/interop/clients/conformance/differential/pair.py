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
    *("ErrorMessage", "BatchIndexErrorMessage", "AcknowledgeErrorMessage", "Documentation", "ThrottleTimeMs", "StatusDetail"),
    *("Port", "ClusterId", "LastTimestamp", "TransactionStartTimeMs"),
}
#: Fields whose values each broker draws for itself, by the kind of id.
IDS = {"TopicId": "topic", "ProducerId": "producer", "MemberId": "member", "Leader": "member", "SessionId": "session"}
GROUP_EPOCHS = {"MemberEpoch", "GroupEpoch", "AssignmentEpoch", "GenerationIdOrMemberEpoch", "GenerationId"}
#: Lists have no order. These fields identify an entry.
KEYS = (
    *("Name", "Topic", "ResourceType", "ResourceName", "GroupId", "TransactionalId", "PartitionIndex", "Partition"),
    *("ClientId", "Key", "PatternType", "Principal", "Host", "Operation", "PermissionType", "TopicName"),
    *("SubtopologyId", "StatusCode"),
)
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
    #: All of Kafka's response.
    response: Message

    def __str__(self) -> str:
        values = f"Kafka {self.kafka!r:.300}, Purlin {self.purlin!r:.300}"
        return f"{self.api} v{self.version} {self.path}: {values}\n    request: {self.request!r:.700}"


#: A connection to Kafka, and one to Purlin.
Clients = tuple[Client, Client]


@dataclasses.dataclass(frozen=True)
class Sent:
    """A request whose responses have not been read."""

    clients: Clients
    api: str
    version: int
    request: Message

    def receive(self) -> list[Message]:
        try:
            return [normalise(client.receive(self.api, self.version)) for client in self.clients]
        except TimeoutError as error:
            raise Diverged(f"no response to {self.api} v{self.version} {self.request}") from error


class Diverged(Exception):
    """The brokers differ in a way that is not documented, so their states may differ too."""


class Parted(Exception):
    """A documented difference has left the brokers in different states, which ends the sequence."""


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


def normalise(response: Message) -> Message:
    return drop_unacquired(response) if "AcquisitionLockTimeoutMs" in response else merge_topics(response)


def drop_unacquired(response: Message) -> Message:
    """Removes what a member ignores: batches without an acquired record, boundaries between
    acquired ranges, and partitions with nothing to report."""

    def is_acquired(batch: Message, ranges: list[Message]) -> bool:
        first, last = batch["BaseOffset"], batch["BaseOffset"] + batch["LastOffsetDelta"]
        return any(one["FirstOffset"] <= last and first <= one["LastOffset"] for one in ranges)

    def join(ranges: list[Message]) -> list[Message]:
        joined = ranges[:1]
        for one in ranges[1:]:
            if (joined[-1]["LastOffset"] + 1, joined[-1]["DeliveryCount"]) == (one["FirstOffset"], one["DeliveryCount"]):
                joined[-1]["LastOffset"] = one["LastOffset"]
            else:
                joined.append(one)
        return joined

    for topic in response["Responses"]:
        for row in topic["Partitions"]:
            if "Records" in row:
                row["AcquiredRecords"] = join(row["AcquiredRecords"])
                row["Records"] = [batch for batch in row["Records"] or [] if is_acquired(batch, row["AcquiredRecords"])]
        topic["Partitions"] = [row for row in topic["Partitions"] if row.get("AcquiredRecords") != [] or not succeeded(row)]
    return response | {"Responses": [topic for topic in response["Responses"] if topic["Partitions"]]}


def merge_topics(response: Message) -> Message:
    """A Fetch response lists a topic again if its session serves other partitions in between."""
    if "SessionId" not in response:
        return response
    topics: dict[Any, Message] = {}
    for topic in response["Responses"]:
        merged = topics.setdefault(topic.get("Topic") or topic.get("TopicId"), topic | {"Partitions": []})
        merged["Partitions"] += topic["Partitions"]
    return response | {"Responses": list(topics.values())}


class Pair:
    """Requests and responses use Kafka's ids; they are translated for Purlin."""

    def __init__(self, admin: Clients, user: Clients, explain: Callable[[Difference], str | None]) -> None:
        #: Of a super user, and of a user whom ACLs restrict.
        self.clients, self.user = admin, user
        #: The connections that requests use by default.
        self.current = admin
        self.explain = explain
        self.ids: dict[tuple[str, Any], Any] = {}
        self.random = random.Random()
        self.barriers = itertools.count(time.time_ns() // 1000)
        #: Kafka's consumer groups start counting epochs at 1, and Purlin's at 0. None adopts the next lead.
        self.epoch_lead: int | None = 0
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
            return max(message - (self.epoch_lead or 0), 1)
        return self.ids.get((IDS[name], message), message) if name in IDS else message

    def compare(self, kafka: Any, purlin: Any, path: str) -> Iterator[tuple[str, Any, Any]]:
        name = path.rpartition(".")[2]
        if name in IGNORED:
            return
        if isinstance(kafka, dict) and isinstance(purlin, dict):
            # The other fields follow from the error, so one difference is reported once.
            differs = kafka.get("ErrorCode") != purlin.get("ErrorCode")
            for key in ["ErrorCode"] if differs else sorted(kafka.keys() | purlin.keys()):
                yield from self.compare(kafka.get(key), purlin.get(key), f"{path}.{key}")
        elif isinstance(kafka, list) and isinstance(purlin, list):
            ours, theirs = self.keyed(purlin, lambda item: item), self.keyed(kafka, self.translate)
            for key in sorted(ours.keys() | theirs.keys()):
                yield from self.compare(theirs.get(key), ours.get(key), f"{path}[{key}]")
        elif name in GROUP_EPOCHS and self.epoch_lead is None and min(kafka, purlin) > 0:
            self.epoch_lead = kafka - purlin
        elif name in IDS and {kafka, purlin}.isdisjoint({None, 0 if name == "SessionId" else -1, "", NO_ID}):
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

    def version(self, api: str, oldest: int = 0, newest: int = 99) -> int:
        """A random version that both serve."""
        served = self.versions[self.clients[0].schemas[api + "Request"]["apiKey"]]
        return self.random.choice(sorted(one for one in served if oldest <= one <= newest))

    def connect(self, client_id: str) -> Clients:
        """New connections, for requests that block."""
        kafka, purlin = (Client(one.address, one.schemas, client_id, one.login) for one in self.current)
        return kafka, purlin

    def send(self, clients: Clients, api: str, version: int, request: Message) -> Sent:
        self.requests += 1
        clients[0].send(api, version, request)
        clients[1].send(api, version, self.translate(request))
        return Sent(clients, api, version, request)

    def differences(self, sent: Sent, kafka: Message, purlin: Message) -> list[Difference]:
        found = list(self.compare(kafka, purlin, ""))
        return [Difference(sent.api, sent.version, sent.request, *one, kafka) for one in found]

    def judge(self, sent: Sent, kafka: Message, purlin: Message) -> Message:
        """Fails on a difference that is not documented, and returns Kafka's response."""
        found = self.differences(sent, kafka, purlin)
        outcome = [*values(kafka, "ErrorCode"), *values(kafka, "GenerationId"), *values(kafka, "MemberEpoch")]
        self.log.append(f"{sent.clients[0].client_id}: {sent.api} v{sent.version} {sent.request!r:.400} -> {outcome}")
        self.known.update(filter(None, map(self.explain, found)))
        if unexplained := [one for one in found if not self.explain(one)]:
            raise Diverged("\n  ".join(map(str, unexplained[:4])))
        if any(one.path[1:] in GROUP_EPOCHS for one in found):
            raise Parted
        return kafka

    def call(self, api: str, request: Message, oldest: int = 0, newest: int = 99, on: Clients | None = None) -> Message:
        """Uses a random version that both serve, and returns Kafka's response."""
        version = self.version(api, oldest, newest)
        for pause in (0, 0.02, 0.1, 0.5) if api.startswith(READS) and "SessionId" not in request else (0,):
            time.sleep(pause)
            sent = self.send(on or self.current, api, version, request)
            responses = sent.receive()
            if all(map(self.explain, self.differences(sent, *responses))):
                break
        return self.judge(sent, *responses)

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
