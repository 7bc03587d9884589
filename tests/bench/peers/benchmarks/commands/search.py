"""Finding one record among ten million, beside a plain `purlin consume` of the same topic; about twenty minutes.

The records are JSON orders of about 130 bytes with a key and a header, in six partitions of one node. Every row reads
all of them from the page cache. Memory is the peak of anonymous memory, for a tenth of the topic and for all of it: of
the command, or of the node, with their jq processes.

Fails if a search runs at less than half the speed of consume, or if memory grows with the range. A filter that has to
run in the jq process for every record is exempt from the speed.
"""

import functools
import json
import subprocess
import time
from collections.abc import Callable

from .. import machine, options
from ..brokers.base import http
from ..brokers.purlin import Purlin
from ..meter import Peak, memory_mb
from ..report import Outcome, against_first, median
from ..session import Session

PARTITIONS = 6
SPEED_RATIO_MIN = 0.5
#: A full range may take this much more than a tenth of it, because buffers fill to their bounds only in a longer run.
GROWTH_MB_MAX = 48
#: Memory is steady after so many seconds without a drop, and is waited for at most so often.
STEADY_S, STEADY_ROUNDS_MAX = 20, 6
#: The key, the header and the customer of the one record.
NEEDLE = "needle-7f3a"
LOOK_UP = f'.value.customer == "{NEEDLE}"'
GENERAL = '.value.customer | startswith("needle")'
IN_PROCESS = '.value.customer | split("-")[0] == "needle"'
PLAIN, SLOW = "consume", "consume --filter: in the jq process"

#: Reads up to an offset, or else to the end. Returns the keys that it found, and its peak memory.
Reader = Callable[[int | None], tuple[list[str], float]]


def line(number: int, key: str, customer: str) -> bytes:
    return (f'{key}\t{{"order":{number},"customer":"{customer}","total":{number * 37 % 20000 / 100},'
            f'"items":[{{"sku":"A-{number % 977}","quantity":{1 + number % 3}}}],"gift":false,"note":"leave at the door"}}\n').encode()


def fill(cluster: Purlin, records: int) -> None:
    """The needle is the last record."""
    cluster.create("orders", PARTITIONS)
    with cluster.feed("orders", "-K", "\\t", "-H", "source=web") as producer:
        producer.writelines(line(number, f"order-{number}", f"customer-{number % 99991}") for number in range(records - 1))
    with cluster.feed("orders", "-K", "\\t", "-H", f"source={NEEDLE}") as producer:
        producer.write(line(records, NEEDLE, NEEDLE))


def consume(cluster: Purlin, jq: str, until: int | None) -> tuple[list[str], float]:
    words = ["consume", "orders", "-q", *(["--until", until] if until else ["-e"]), *(["--filter", jq, "-f", "%k\\n"] if jq else [])]
    with cluster.spawn(*words, stdout=subprocess.PIPE if jq else subprocess.DEVNULL) as process, Peak(process.pid) as peak:
        printed = process.communicate()[0] or b""
        machine.finish(process)
    return printed.decode().split(), peak.mb


def console(cluster: Purlin, query: dict[str, str], until: int | None) -> tuple[list[str], float]:
    keys = []
    after = None
    with Peak(cluster.pids[0]) as peak:
        while True:
            page = http(f"{cluster.nodes[0].admin_url}/api/v1/topics/orders/search", {**query, "until_offset": until, "after": after})
            lines = [json.loads(text) for text in page.splitlines()]
            if lines[-1]["end"] == "failed" or lines[-1]["progress"]["failed"]:
                raise RuntimeError(f"a search failed: {lines[-1]}")
            keys += [found["record"]["key"]["data"] for found in lines if "record" in found]
            if not (after := lines[-1]["progress"]["after"]):
                return keys, peak.mb


def run(session: Session) -> None:
    def trial(title: str) -> Outcome:
        began = time.monotonic()
        keys, peak_mb = readers[title](None)
        if keys != ([] if title == PLAIN else [NEEDLE]):
            raise RuntimeError(f"{title} found {keys}")
        return {"records/s": records / (time.monotonic() - began), "MB for a tenth": tenth_mb[title], "MB for all": peak_mb}

    records = session.given.records
    session.need_disk(200 * records)
    cluster = session.start(Purlin)
    fill(cluster, records)
    # This warms the page cache, and the node's buffers for any consumer.
    consume(cluster, "", None)
    # A node frees the memory of recent writes after a while, which would hide a search's growth.
    for _ in range(STEADY_ROUNDS_MAX):
        before_mb = memory_mb(cluster.pids)
        session.rest(STEADY_S)
        if memory_mb(cluster.pids) > before_mb - 1:
            break
    filters = {PLAIN: "", "consume --filter: look-up": LOOK_UP, "consume --filter: other jq": GENERAL}
    filters |= {} if session.given.no_process else {SLOW: IN_PROCESS}
    queries = {"text": {"text": NEEDLE}, "key": {"key": NEEDLE}, "header": {"header": f"source={NEEDLE}"},
               "jq look-up": {"filter": LOOK_UP}, "other jq": {"filter": GENERAL}}
    readers: dict[str, Reader] = {title: functools.partial(consume, cluster, jq) for title, jq in filters.items()}
    readers |= {f"console: {title}": functools.partial(console, cluster, query) for title, query in queries.items()}
    tenth_mb = {title: read(max(1, records // PARTITIONS // 10))[1] for title, read in readers.items()}
    trials = {title: functools.partial(trial, title) for title in readers}
    results = session.compare(f"One of {records:,} records", trials, against_first(trials), warm=False)
    for title, outcomes in results.items():
        ratio = median(outcomes, "records/s") / median(results[PLAIN], "records/s")
        session.require(title == SLOW or ratio >= SPEED_RATIO_MIN, f"{title} runs at {ratio:.2f} of the speed of consume")
        growth_mb = median(outcomes, "MB for all") - tenth_mb[title]
        session.require(growth_mb <= GROWTH_MB_MAX, f"{title} takes {growth_mb:.0f} MB more for the whole topic")


COMMAND = options.Command(
    {"search": run},
    [options.repeat(3), options.whole("--records", 10_000_000, "the records in the topic"),
     options.switch("--no-process", "leave out the filter that needs the jq process, which takes most of the time")],
    smoke=["--repeat 1 --records 100"],
)
