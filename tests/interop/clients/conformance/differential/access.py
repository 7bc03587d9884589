"""The other sequences, sent by a user whose ACLs keep changing."""

import hashlib
from collections.abc import Callable
from typing import Any

import sequences
from pair import Pair, succeeded
from sequences import Sequence
from sessions import FetchSessions
from wire import Message

USER, PASSWORD = "alice", "correct-horse"

TOPIC, GROUP, CLUSTER, TRANSACTIONAL_ID = 2, 3, 4, 5
ANY, MATCH, LITERAL, PREFIXED = 1, 2, 3, 4
DENY, ALLOW = 2, 3
ALL = 2
#: Read, Write, Create, Delete, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite.
OPERATIONS = range(3, 13)

RESTRICTED: list[type[Sequence]] = [
    *(sequences.Topics, sequences.Configs, sequences.Records, sequences.ClassicGroups, sequences.ConsumerGroups),
    *(sequences.Transactions, sequences.TransactionsV2, FetchSessions),
]


def create_user(pair: Pair) -> None:
    """Purlin checks PLAIN against the SCRAM users."""
    salted = hashlib.pbkdf2_hmac("sha256", PASSWORD.encode(), b"salt", 4096)
    user = {"Name": USER, "Mechanism": 1, "Iterations": 4096, "Salt": b"salt", "SaltedPassword": salted}
    assert succeeded(pair.call("AlterUserScramCredentials", {"Upsertions": [user]}))


class Acls(Sequence):
    def steps(self) -> list[Callable[[], Any]]:
        self.change("DeleteAcls", {"Filters": [self.filter(everything=True)]})
        inner = self.pick(*RESTRICTED)(self.pair, self.name)
        steps = inner.steps()
        self.grant(self.pick(2, 6, 12))
        self.pair.current = self.pair.user
        return [*steps, *steps, lambda: self.grant(2), self.revoke, self.describe, self.operations]

    def change(self, api: str, request: Message) -> None:
        self.call(api, request, on=self.pair.clients)
        self.pair.settle_metadata()

    def acl(self) -> Message:
        resource = self.pick(TOPIC, TOPIC, TOPIC, GROUP, GROUP, TRANSACTIONAL_ID, CLUSTER)
        name, pattern = self.pick(
            (self.name, LITERAL), (self.name, PREFIXED), (self.name[:-2], PREFIXED), ("*", LITERAL)
        )
        if resource == CLUSTER:
            name, pattern = "kafka-cluster", LITERAL
        return {
            "ResourceType": resource,
            "ResourceName": name,
            "ResourcePatternType": pattern,
            "Principal": self.mostly(f"User:{USER}", "User:*", "User:other"),
            "Host": self.mostly("*", "127.0.0.1", "127.0.0.0/8", "192.0.2.1"),
            "Operation": self.pick(ALL, self.pick(3, 4), self.pick(*OPERATIONS)),
            "PermissionType": self.mostly(ALLOW, DENY),
        }

    def filter(self, everything: bool = False) -> Message:
        acl = self.acl()

        def field(key: str, unspecified: int | None) -> Any:
            return unspecified if everything else self.pick(acl[key], unspecified, unspecified)

        return {
            "ResourceTypeFilter": ANY if everything else acl["ResourceType"],
            "ResourceNameFilter": field("ResourceName", None),
            "PatternTypeFilter": field("ResourcePatternType", ANY if everything else self.pick(ANY, MATCH)),
            "PrincipalFilter": field("Principal", None),
            "HostFilter": field("Host", None),
            "Operation": field("Operation", ANY),
            "PermissionType": field("PermissionType", ANY),
        }

    def grant(self, count: int) -> None:
        self.change("CreateAcls", {"Creations": [self.acl() for _ in range(count)]})

    def revoke(self) -> None:
        self.change("DeleteAcls", {"Filters": [self.filter()]})

    def describe(self) -> None:
        self.call("DescribeAcls", self.filter(), on=self.pick(self.pair.clients, self.pair.user))

    def operations(self) -> None:
        """The responses that list what the caller may do."""
        topics = {"Topics": [{"Name": self.name}], "AllowAutoTopicCreation": False}
        self.call("Metadata", topics | {"IncludeTopicAuthorizedOperations": True}, 8)
        self.call("DescribeGroups", {"Groups": [self.name], "IncludeAuthorizedOperations": True}, 3)
        self.call("DescribeCluster", {"IncludeClusterAuthorizedOperations": True, "EndpointType": 1})
        self.call("FindCoordinator", {"KeyType": self.pick(0, 1), "CoordinatorKeys": [self.name]}, 4)
        self.call("InitProducerId", {"TransactionalId": None})
