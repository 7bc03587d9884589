"""Incremental fetches (KIP-227), while topics get records, are deleted, and are created again."""

from collections.abc import Callable
from typing import Any

from pair import succeeded
from sequences import UNKNOWN_ID, Sequence
from wire import Message

#: The first version with sessions, and the first that names topics by id.
SESSIONS, TOPIC_IDS = 7, 13


class FetchSessions(Sequence):
    def steps(self) -> list[Callable[[], Any]]:
        self.names = [self.name, self.name + "-b"]
        for name in self.names:
            self.create(name, 2, {})
        self.existing = set(self.names)
        self.known = list(self.topic_ids.items())
        self.session, self.epoch = 0, 0
        self.by_id = self.pick(False, True, True)
        return [
            self.next,
            self.next,
            self.next,
            self.next,
            self.next,
            self.produce,
            self.produce,
            self.delete_or_create,
        ]

    def topics(self, count: int) -> list[tuple[str, bytes]]:
        """Ids stay in use after their topic is deleted, but one request has one id for a name."""
        known = [*self.random.sample(self.known, len(self.known)), *self.mostly([], [("missing", UNKNOWN_ID)])]
        return list(dict(known).items())[-count:] if count else []

    def next(self) -> None:
        def wanted(index: int) -> Message:
            return {"Partition": index, "FetchOffset": self.pick(0, 0, 1, 2), "PartitionMaxBytes": 1 << 20}

        epoch = self.mostly(self.epoch, self.epoch + 1, 0, -1)
        added = self.topics(self.pick(0, 0, 1) if epoch > 0 else self.pick(1, 2, 3))
        forgotten = self.topics(self.mostly(0, 1))
        request = {
            "SessionId": self.mostly(self.session, self.session, 12345),
            "SessionEpoch": epoch,
            "Topics": [
                {
                    "Topic": name,
                    "TopicId": topic_id,
                    "Partitions": list(map(wanted, self.pick([0], [1], [0, 1], [1, 7]))),
                }
                for name, topic_id in added
            ],
            "ForgottenTopicsData": [
                {"Topic": name, "TopicId": topic_id, "Partitions": [self.pick(0, 1)]} for name, topic_id in forgotten
            ],
        }
        by_id = self.by_id if epoch <= 0 else self.mostly(self.by_id, self.by_id, not self.by_id)
        response = self.call("Fetch", request, *((TOPIC_IDS, 99) if by_id else (SESSIONS, TOPIC_IDS - 1)))
        if response["ErrorCode"] == 0:
            self.session = response["SessionId"]
        self.epoch = epoch + 1 if self.session and response["ErrorCode"] == 0 else 0

    def produce(self) -> None:
        name = self.pick(*self.names)
        self.send({"Rows": [(self.now, b"key", b"value")]}, (name, self.topic_ids[name], self.pick(0, 1)))

    def delete_or_create(self) -> None:
        name = self.pick(*self.names)
        caller, self.pair.current = self.pair.current, self.pair.clients
        if name in self.existing:
            assert succeeded(self.call("DeleteTopics", {"TopicNames": [name], "TimeoutMs": 60_000}, 1, 5))
            self.pair.settle_metadata()
        else:
            self.create(name, self.pick(1, 2), {})
            self.known.append((name, self.topic_ids[name]))
        self.existing ^= {name}
        self.pair.current = caller
