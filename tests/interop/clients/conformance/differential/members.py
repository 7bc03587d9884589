"""Groups of several members, static and dynamic, of either protocol or of both.

A classic rebalance blocks its requests. Each one is completed within a step, by requests whose
order does not matter, so the outcome does not depend on timing."""

import dataclasses
import itertools
import struct
from collections.abc import Callable
from typing import Any

from pair import Clients, Sent, succeeded, until
from sequences import Sequence
from wire import Client, Message

MEMBERS_MAX = 4
PARTITIONS = 3
LONG_MS = 600_000
REBALANCE_IN_PROGRESS, MEMBER_ID_REQUIRED = 27, 79
JOIN, LEAVE, AWAY = 0, -1, -2


def pack_text(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def pack_data(data: bytes | None) -> bytes:
    return struct.pack(">i", -1) if data is None else struct.pack(">i", len(data)) + data


def pack_list(items: list[bytes]) -> bytes:
    return struct.pack(">i", len(items)) + b"".join(items)


def pack_partitions(topics: list[str]) -> bytes:
    indexes = pack_list([struct.pack(">i", index) for index in range(PARTITIONS)])
    return pack_list([pack_text(topic) + indexes for topic in topics])


@dataclasses.dataclass(eq=False)
class Member:
    clients: Clients
    is_classic: bool
    instance: str | None
    topics: list[str]
    id: str = ""
    epoch: int = JOIN
    protocols: tuple[str, ...] = ("range",)
    user_data: bytes | None = None
    #: The last assignment of the consumer protocol.
    owned: list[Message] = dataclasses.field(default_factory=list)


class Members(Sequence):
    #: For each newcomer, one of these says whether it is classic.
    classic: tuple[bool, ...]

    def steps(self) -> list[Callable[[], Any]]:
        self.topics = [self.name, *(f"{self.name}-{index}" for index in range(1, self.topic_count()))]
        for topic in self.topics:
            self.create(topic, PARTITIONS, {})
        self.members: list[Member] = []
        self.everyone: list[Member] = []
        self.serials = itertools.count()
        return [self.arrive, self.arrive, *[self.stay] * 5, self.leave, self.remove, self.commit, self.describe]

    def close(self) -> None:
        for member in getattr(self, "everyone", []):
            for client in member.clients:
                client.close()

    def topic_count(self) -> int:
        return 2

    def subscription(self, member: Member | None) -> list[str]:
        return self.pick(self.topics, self.topics, self.topics[:1])

    def state(self, client: Client) -> str:
        """The state of a classic group. Any other group is dead to this API."""
        return client.call("DescribeGroups", 5, {"Groups": [self.name]})["Groups"][0]["GroupState"]

    def identity(self, member: Member, epoch_field: str) -> Message:
        return {
            "GroupId": self.name,
            "MemberId": member.id,
            "GroupInstanceId": member.instance,
            epoch_field: member.epoch,
        }

    def anyone(self) -> Member | None:
        """Usually a current member, and sometimes one that has left or was replaced."""
        former = [member for member in self.everyone if member.id and member not in self.members]
        return self.pick(*self.mostly(self.members, former) or [None])

    def admit(self, member: Member) -> None:
        self.members = [
            one for one in self.members if one is not member and (not one.instance or one.instance != member.instance)
        ]
        self.members.append(member)

    def arrive(self) -> None:
        if len(self.members) >= MEMBERS_MAX:
            return
        instance = self.pick(None, None, "one", "two")
        namesake = next((one for one in self.members if instance and one.instance == instance), None)
        name = f"member-{next(self.serials)}"
        member = Member(self.pair.connect(name), self.pick(*self.classic), instance, self.subscription(namesake))
        if namesake and self.pick(True, True, False):
            member.topics = namesake.topics
        self.everyone.append(member)
        if not self.members:
            # Purlin's epochs go on when an empty group changes its protocol.
            self.pair.epoch_lead = None
        if member.is_classic:
            member.protocols = self.pick(("range",), ("sticky", "range"), self.mostly(("range",), ("other",)))
            if namesake and not namesake.is_classic:
                # Kafka would name the member's first protocol, and not the group's.
                member.protocols = ("range",)
            self.join(member)
        else:
            member.id = name
            self.heartbeat(member, JOIN)

    def stay(self) -> None:
        if not (member := self.anyone()):
            return
        is_changed = member in self.members and self.pick(False, False, False, True)
        if is_changed:
            member.topics = self.subscription(member)
        if not member.is_classic:
            self.heartbeat(member, max(member.epoch, JOIN) if member in self.members else max(member.epoch, 1))
        elif is_changed or self.beat(member) == REBALANCE_IN_PROGRESS or self.mostly(False, True):
            member.user_data = self.mostly(member.user_data, b"", b"state")
            self.join(member)

    def beat(self, member: Member) -> int:
        return self.call("Heartbeat", self.identity(member, "GenerationId"), 3 if member.instance else 0)["ErrorCode"]

    def heartbeat(self, member: Member, epoch: int) -> None:
        request = {"GroupId": self.name, "MemberId": member.id, "MemberEpoch": epoch, "InstanceId": member.instance}
        if epoch >= JOIN:
            owned = [] if epoch == JOIN else self.pick(member.owned, member.owned, None)
            request |= {"SubscribedTopicNames": member.topics, "TopicPartitions": owned}
        if epoch == JOIN:
            request |= {"RebalanceTimeoutMs": LONG_MS, "ServerAssignor": "range"}
        response = self.call("ConsumerGroupHeartbeat", request, on=member.clients)
        if not succeeded(response):
            return
        if epoch == LEAVE:
            self.members.remove(member)
        else:
            member.epoch = response["MemberEpoch"]
            member.owned = response["Assignment"]["TopicPartitions"] if response["Assignment"] else member.owned
            self.admit(member)
            # A KIP-848 group has no leader. If it becomes classic again, any member may be the first.
            self.leader = None
        self.finish_rebalance({})

    def send_join(self, member: Member) -> Sent:
        metadata = b"\0\0" + pack_list(list(map(pack_text, member.topics))) + pack_data(member.user_data)
        request = {
            "GroupId": self.name,
            "SessionTimeoutMs": LONG_MS,
            "RebalanceTimeoutMs": LONG_MS,
            "MemberId": member.id,
            "GroupInstanceId": member.instance,
            "ProtocolType": "consumer",
            "Protocols": [{"Name": name, "Metadata": metadata} for name in member.protocols],
        }
        return self.pair.send(
            member.clients, "JoinGroup", self.pair.version("JoinGroup", 5 if member.instance else 1), request
        )

    def join(self, member: Member) -> None:
        sent = self.send_join(member)
        for own, admin in zip(member.clients, self.pair.clients):
            until(
                "a join's effect",
                lambda own=own, admin=admin: own.has_response() or self.state(admin) == "PreparingRebalance",
            )
        others = [
            one for one in self.members if one is not member and (not one.instance or one.instance != member.instance)
        ]
        if others and self.state(self.pair.clients[0]) == "PreparingRebalance" and not member.clients[0].has_response():
            self.admit(member)
            self.finish_rebalance({member: sent})
            return
        [code] = self.collect({member: sent})
        if code == MEMBER_ID_REQUIRED:
            self.join(member)
        self.finish_rebalance({})

    def finish_rebalance(self, joins: dict[Member, Sent]) -> None:
        """If the classic group is waiting for members, each of them joins again or leaves."""
        if not self.members or self.state(self.pair.clients[0]) != "PreparingRebalance":
            return
        self.describe()
        for member in [one for one in self.members if one not in joins]:
            if self.pick(False, True):
                self.beat(member)
                self.commit(member)
            if self.mostly(False, True):
                self.dismiss([member])
        # The last of these completes the rebalance.
        self.collect(joins | {member: self.send_join(member) for member in self.members if member not in joins})

    def collect(self, joins: dict[Member, Sent]) -> list[int]:
        """Compares the responses to joins, and has the members fetch their assignments."""
        responses = {member: sent.receive() for member, sent in joins.items()}
        for member, (kafka, purlin) in responses.items():
            if not member.id and kafka["ErrorCode"] == purlin["ErrorCode"] in (0, MEMBER_ID_REQUIRED):
                member.id = kafka["MemberId"]
                self.pair.ids["member", member.id] = purlin["MemberId"]
        leaders = [
            (kafka["Leader"], purlin["Leader"]) for kafka, purlin in responses.values() if not kafka["ErrorCode"]
        ]
        is_same = all(self.pair.ids.get(("member", kafka), purlin) == purlin for kafka, purlin in leaders)
        # Any member may succeed a leader that has left, and the brokers then act differently.
        if not is_same and self.leader not in self.members:
            self.pair.known.add("The successor of a classic group's leader")
            self.dismiss(self.members)
            return [0] * len(joins)
        codes = [self.pair.judge(joins[member], *both)["ErrorCode"] for member, both in responses.items()]
        joined = [member for member, code in zip(joins, codes) if code == 0]
        for member in joined:
            member.epoch = responses[member][0]["GenerationId"]
            self.admit(member)
        if leaders:
            self.leader = next((one for one in self.members if one.id == leaders[0][0]), None)
        self.sync(joined)
        return codes

    leader: Member | None = None

    def sync(self, members: list[Member]) -> None:
        user_data = self.mostly(None, b"", b"tasks")
        assignments = [
            {"MemberId": one.id, "Assignment": b"\0\0" + pack_partitions(one.topics) + pack_data(user_data)}
            for one in self.members
        ]
        syncs = []
        for member in members:
            request = self.identity(member, "GenerationId") | {
                "Assignments": assignments if member is self.leader else []
            }
            version = self.pair.version("SyncGroup", 3 if member.instance else 0, 4)
            syncs.append(self.pair.send(member.clients, "SyncGroup", version, request))
        for sent in syncs:
            self.pair.judge(sent, *sent.receive())

    def dismiss(self, members: list[Member], by_instance: bool = False) -> None:
        rows = [
            {"MemberId": "" if by_instance and one.instance else one.id, "GroupInstanceId": one.instance}
            for one in members
        ]
        response = self.call("LeaveGroup", {"GroupId": self.name, "Members": rows}, 3)
        for row in (row for row in response["Members"] if not row["ErrorCode"]):
            instance = row["GroupInstanceId"]
            self.members = [
                one for one in self.members if (one.instance != instance if instance else one.id != row["MemberId"])
            ]

    def leave(self) -> None:
        if not (member := self.anyone()):
            return
        if member.is_classic:
            self.dismiss([member])
            self.finish_rebalance({})
        else:
            self.heartbeat(member, self.pick(LEAVE, AWAY) if member.instance else LEAVE)

    def remove(self) -> None:
        """As `Admin.removeMembersFromConsumerGroup` does it."""
        if self.members and self.pick(False, True):
            self.dismiss(self.random.sample(self.members, self.pick(1, 1, len(self.members))), by_instance=True)
            self.finish_rebalance({})
        if not self.members and self.pick(False, True):
            self.call("DeleteGroups", {"GroupsNames": [self.name]})

    def commit(self, member: Member | None = None) -> None:
        if member := member or self.anyone():
            request = self.identity(member, "GenerationIdOrMemberEpoch") | {"Topics": self.offsets()}
            self.call("OffsetCommit", request, 7 if member.is_classic else 9)

    def describe(self) -> None:
        self.call("DescribeGroups", {"Groups": [self.name]})
        self.call("ConsumerGroupDescribe", {"GroupIds": [self.name]})


class ClassicMembers(Members):
    classic = (True,)


class ConsumerMembers(Members):
    """They ask for the range assignor, whose result follows from their names."""

    classic = (False,)


class MixedMembers(Members):
    """Classic members have random ids, so each topic has one subscriber: every assignor then agrees."""

    classic = (True, False)

    def topic_count(self) -> int:
        return MEMBERS_MAX + 1

    def subscription(self, member: Member | None) -> list[str]:
        taken = {topic for one in self.members if one is not member for topic in one.topics}
        return [self.pick(*(topic for topic in self.topics if topic not in taken))]
