"""The systems of a comparison. Two that differ only in a topic's config share their cluster, and so its warm-up."""

import dataclasses
import enum
import functools
import sys

from ..brokers.base import Cluster
from ..brokers.kafka import Kafka
from ..brokers.outside import Outside
from ..report import Pair
from ..session import Kind, Session
from .rows import Row, Shape


class Group(enum.Flag):
    """Selects the systems of a row."""

    #: Purlin and the baseline, with their defaults.
    OWN = enum.auto()
    KAFKA = enum.auto()
    #: Kafka with a sync, and Purlin without one.
    LIKE_WITH_LIKE = enum.auto()
    OUTSIDE = enum.auto()


@dataclasses.dataclass(frozen=True)
class System:
    title: str
    kind: Kind[Cluster]
    #: A row needs all of these to have the system.
    groups: Group
    syncs: bool
    topic_configs: tuple[str, ...] = ()
    #: Only for an outside broker: whether its command can start several nodes.
    can_replicate: bool = False

    def starts_anew(self, row: Row) -> bool:
        """Two replicated clusters of one binary can differ by a tenth, so each trial gets its own. A JVM would be cold."""
        return row.nodes > 1 and self.kind is not Kafka and Group.OUTSIDE != self.groups

    def takes_part(self, row: Row, groups: Group) -> bool:
        if row.disk == "one-slow" and self.kind is Kafka:
            return False
        is_basic = not row.has_tls and not row.groups and (row.nodes == 1 or (self.can_replicate and row.place == (row.nodes, "own", 0)))
        # Reading a backlog does not depend on how it was synced.
        differs = not (self.topic_configs and row.shape is Shape.BACKLOG)
        return self.groups in groups and differs and (is_basic or self.groups != Group.OUTSIDE)


def all_systems(session: Session) -> list[System]:
    """Purlin is first, and Purlin without a sync is the first that does not sync."""
    given = session.given
    systems = [System(title, kind, Group.OWN, True) for title, kind in session.builds.items()]
    for title, kind in session.builds.items():
        groups = Group.LIKE_WITH_LIKE if title == "Purlin" else Group.LIKE_WITH_LIKE | Group.OUTSIDE
        systems.append(System(f"{title}, write.caching", kind, groups, False, ("write.caching=true",)))
    if not given.no_peer:
        systems.append(System("Kafka", Kafka, Group.KAFKA, False))
        systems.append(System("Kafka, flush.messages=1", Kafka, Group.KAFKA | Group.LIKE_WITH_LIKE, True, ("flush.messages=1",)))
    for syncs, brokers in ((True, given.outside), (False, given.outside_unsynced)):
        for title, template in brokers:
            if title in (system.title for system in systems) or "{port}" not in template:
                sys.exit(f"the outside broker {title!r} needs a title of its own, and a command with {{port}}")
            outside = functools.partial(Outside, title=title, template=template)
            systems.append(System(title, outside, Group.OUTSIDE, syncs, can_replicate="{index}" in template))
    return systems


def pairs(systems: list[System]) -> list[Pair]:
    """Compares each of Purlin's two modes with the systems that sync as it does, and Purlin with Kafka's defaults."""
    purlin = systems[0]
    caching = next((system for system in systems if system.kind is purlin.kind and not system.syncs), None)
    found = [(purlin, other) for other in systems[1:] if other.syncs or other.kind is Kafka or not caching]
    if caching:
        found += [(caching, other) for other in systems if not other.syncs and other is not caching]
    return [(above.title, below.title) for above, below in found]
