"""How a subcommand describes itself, and the options that several of them share."""

import argparse
import dataclasses
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any

from .report import COMPILING_PERCENT_MAX
from .session import Session


class Option:
    """Holds the arguments of `add_argument`."""

    def __init__(self, flag: str, help: str, **settings: Any) -> None:
        self._flag = flag
        self._settings: dict[str, Any] = settings | {"help": help + (" (default: %(default)s)" if settings.get("default") else "")}

    def add_to(self, parser: argparse.ArgumentParser) -> None:
        parser.add_argument(self._flag, **self._settings)


@dataclasses.dataclass(frozen=True)
class Command:
    """A subcommand. Its help is the docstring of its module."""

    #: `--only` chooses among several parts.
    parts: Mapping[str, Callable[[Session], None]]
    options: Sequence[Option]
    #: The arguments of each of its runs under `smoke`.
    smoke: Sequence[str]
    #: What those runs leave out, and why.
    not_smoked: str = ""
    #: The parts that run only if `--only` names them.
    on_request: Collection[str] = ()


def at_least(least: float, kind: Callable[[str], float] = int) -> Callable[[str], float]:
    def number(word: str) -> float:
        if not least <= kind(word) < float("inf"):
            raise argparse.ArgumentTypeError(f"{word} is not a number of at least {least}")
        return kind(word)

    return number


def some_of(known: Collection[str]) -> Callable[[str], list[str]]:
    def names(words: str) -> list[str]:
        if unknown := [word for word in words.split(",") if word not in known]:
            raise argparse.ArgumentTypeError(f"there is no {unknown[0]!r}; choose from {', '.join(known)}")
        return list(dict.fromkeys(words.split(",")))

    return names


def whole(flag: str, default: int | None, help: str, least: int = 1) -> Option:
    return Option(flag, help, type=at_least(least), default=default, metavar="N")


def seconds(flag: str, default: float, help: str) -> Option:
    return Option(flag, help, type=at_least(0, float), default=default, metavar="SECONDS")


def switch(flag: str, help: str) -> Option:
    return Option(flag, help, action="store_true")


def only(known: Collection[str], default: Collection[str]) -> Option:
    return Option("--only", f"some of {', '.join(known)}", type=some_of(known), default=",".join(default), metavar="NAME,…")


def repeat(default: int) -> Option:
    return whole("--repeat", default, "trials of each load on each system")


def time(default: float) -> Option:
    return seconds("--time", default, "the length of a trial")


BASELINE = Option("--baseline", "an earlier purlin to measure too, built with the same profile", metavar="BINARY")
NO_PEER = switch("--no-peer", "leave out Apache Kafka and the other peers on a JVM")
PEERS = (
    NO_PEER,
    seconds("--jvm-warm-up", 120, f"the longest time that each JVM gets to warm up on a load, until compiling takes under {COMPILING_PERCENT_MAX} %% of its CPU"),
)
