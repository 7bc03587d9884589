"""Tables for people, and pictures."""

import statistics

import drawing
import method
from limits import CHECKSUM, COPY, DISK, LOOPBACK, MANY
from workloads import ROWS

#: Title, path in an outcome, digits.
COLUMNS = [
    ("records/s written", "written.records_per_second", 0),
    ("MB/s written", "written.mb_per_second", 1),
    ("MB/s read", "read.mb_per_second", 1),
    ("broker CPU s/GB written", "broker_cpu_seconds_per_gb_written", 2),
    ("broker CPU s/GB read", "broker_cpu_seconds_per_gb_read", 2),
    ("ack p50, ms", "acknowledged.p50_ms", 2),
    ("ack p99, ms", "acknowledged.p99_ms", 2),
    ("ack p99.9, ms", "acknowledged.p999_ms", 2),
    ("end-to-end p99, ms", "arrived.p99_ms", 2),
    ("MB from the disk", "from_disk_mb", 0),
    ("compilers, % of CPU (left out)", method.COMPILING, 0),
    ("machine idle, %", method.IDLE, 0),
]


def number(outcome, path):
    """A number of an outcome, if it has that one."""
    for key in path.split("."):
        outcome = outcome.get(key) if isinstance(outcome, dict) else None
    return outcome


def brief(outcome):
    """An outcome on one line."""
    parts = [f"{title} {number(outcome, path):.{digits}f}"
             for title, path, digits in COLUMNS if number(outcome, path)]
    parts = parts or [f"{key} {value:.2f}" for key, value in outcome.items() if isinstance(value, float)]
    silence = outcome.get("silence_ms_max")
    return ", ".join(parts + ([f"silence {silence:.0f} ms"] if silence else []))


def median(outcomes, path):
    """Of all rounds."""
    values = [value for outcome in outcomes if (value := number(outcome, path)) is not None]
    return statistics.median(values) if values else None


def table(header, rows):
    """Markdown."""
    lines = [header, ["---"] * len(header), *rows]
    return "\n".join("| " + " | ".join(map(str, line)) + " |" for line in lines)


def bound(outcomes):
    """What else than the broker was the limit, in most rounds, and whether a fixed rate was not reached."""
    doubts = [doubt for outcome in outcomes for doubt in outcome.get("doubts", ())]
    names = {"machine": "the machine was the limit", "client": "this client was the limit", "rate not reached": "of "}
    return ", ".join(name for name, words in names.items()
                     if 2 * sum(doubt.startswith(words) for doubt in doubts) > len(outcomes))


def client_cores(outcomes):
    """What `purlin bench` took itself."""
    cores = [one["client_cpu_seconds"] / one["seconds"] for one in outcomes if "client_cpu_seconds" in one]
    return f"{statistics.median(cores):.2f}" if cores else ""


def memory_mb(outcomes):
    """The most that all brokers together had."""
    sums = [sum(broker["resident_mb_max"] for broker in one["brokers"]) for one in outcomes if one.get("brokers")]
    return f"{statistics.median(sums):,.0f}" if sums else ""


def is_comparable(brokers: dict[str, list[method.Outcome]], path: str) -> bool:
    """Latencies are not, if one of several brokers left the machine too little room."""
    idle = [percent for outcomes in brokers.values() if (percent := median(outcomes, method.IDLE)) is not None]
    return len(brokers) < 2 or not method.is_latency(path) or min(idle, default=100) >= method.IDLE_PERCENT_MIN


def figure(brokers: dict[str, list[method.Outcome]], title: str, path: str, digits: int) -> str:
    """One broker's median in a row, with a mark if it cannot be set against Purlin's as it is."""
    value, ours = median(brokers[title], path), median(brokers.get("Purlin", ()), path)
    if value is None:
        return ""
    if not is_comparable(brokers, path):
        return f"{value:,.{digits}f} ({method.BUSY})"
    is_far = value and ours and path not in method.CONDITIONS.values() and method.needs_explaining(ours / value)
    return f"{value:,.{digits}f}" + (f" {method.LARGE}" if is_far else "")


def measured(results):
    """Medians of each row and broker."""
    rows = []
    what = {row.name: row.what for row in ROWS}
    for name in sorted(what, key=lambda name: name.split()[0]):
        for title, outcomes in sorted(results.get(name, {}).items(), reverse=True):
            cells = [figure(results[name], title, path, digits) for _, path, digits in COLUMNS]
            policy = outcomes[0].get("policy", "")
            cells += [memory_mb(outcomes), client_cores(outcomes), bound(outcomes)]
            rows.append([name, what[name], title, policy, len(outcomes), *cells])
    titles = [title for title, _, _ in COLUMNS]
    header = ["row", "what", "broker", "before acks", "trials", *titles, "memory, MB", "client, cores", "limit"]
    return table(header, rows)


#: What the rows with numbers of their own are called.
WORDS = {
    "silence_ms_max": "longest gap of any partition, ms",
    "first_ack_s": "start to first acknowledgement, s",
    "idle_mb": "memory, idle, MB",
    "idle_cpu_percent": "CPU, idle, %",
    "restart_s": "start with a large log, s",
    "create_1000_s": "1,000 partitions, create to first write, s",
    "partitions_1000_mb": "memory with them, MB",
    "create_10000_s": "10,000 partitions, create to first write, s",
    "partitions_10000_mb": "memory with them, MB",
    "write_mb_per_second": "written, MB/s",
    "read_mb_per_second": "read, MB/s",
    "broker_cpu_seconds_per_gb_written": "broker CPU s/GB written",
    "broker_cpu_seconds_per_gb_read": "broker CPU s/GB read",
    method.COMPILING: "compilers, % of CPU (left out)",
}


def names_of(results):
    """The brokers that were measured, in the order of all tables and pictures."""
    return sorted({title for brokers in results.values() for title in brokers}, reverse=True)


def peculiar(results):
    """Those with numbers of their own."""
    known = {row.name for row in ROWS}
    return {name: brokers for name, brokers in results.items() if name not in known}


def values_of(results, titles):
    """Of those: name, what it is, and the values of each of these brokers."""
    rows = []
    for name, brokers in results.items():
        for key, what in WORDS.items():
            if name.startswith("W9") and key != "silence_ms_max":
                continue
            values = [[value for one in brokers.get(title, ()) if (value := one.get(key)) is not None]
                      for title in titles]
            if any(values):
                rows.append((name, what, values))
    return rows


def others(results):
    """The same as a table: median, and range."""
    def cell(values, first):
        if not values:
            return ""
        spread = f" ({min(values):,.2f} to {max(values):,.2f})" if len(values) > 1 else ""
        value, ours = statistics.median(values), statistics.median(first or [0])
        return f"{value:,.2f}{spread}" + (f" {method.LARGE}" if value and ours and method.needs_explaining(ours / value) else "")

    results = peculiar(results)
    titles = names_of(results)
    rows = [[name, what, *(cell(own, values[0]) for own in values)] for name, what, values in values_of(results, titles)]
    # All of these are measured with the defaults of each broker.
    policies = {title: outcomes[0]["policy"] for brokers in results.values() for title, outcomes in brokers.items()}
    return table(["row", "what", *(f"{title} (before acks: {policies[title]})" for title in titles)], rows) if rows else ""


def distances(machine, results, mine="Purlin"):
    """How near it comes to what the machine can do at all."""
    rows = []
    written, read = "written.mb_per_second", "read.mb_per_second"
    for row, path, times, limit in (("W1", written, 1, DISK), ("W1", written, 1, CHECKSUM), ("W3", written, 3, MANY),
                                    ("W5 4", read, 1, LOOPBACK), ("W6", read, 1, LOOPBACK), ("W6", read, 1, COPY)):
        value = median(results.get(row, {}).get(mine, []), path)
        if value and machine.get(limit):
            what = path.split(".", maxsplit=1)[0] + (f", {times} times" if times > 1 else "")
            rows.append([row, what, limit, f"{value * times / machine[limit]:.2f}"])
    return table(["row", "MB/s", "of", "share"], rows) if rows else ""


def failed(failures):
    """What could not be measured."""
    rows = [[failure["round"], failure["row"], failure["broker"], failure["why"]] for failure in failures]
    return table(["round", "row", "broker", "FAILED"], rows) if rows else ""


def all_tables(machine, results, failures):
    """Those that have something to say, one by one."""
    parts = (table(["this machine", ""], machine.items()), distances(machine, results), measured(results),
             others(results), failed(failures))
    marks = method.marks_in("".join(parts))
    return [part for part in (*parts, marks and table(["mark", "meaning"], marks)) if part]


#: File, heading, path in an outcome.
PICTURES = [
    ("records", "Records written each second", "written.records_per_second"),
    ("broker-cpu", "CPU seconds of the brokers for each GB written", "broker_cpu_seconds_per_gb_written"),
    ("acks-99", "Ack latency p99, ms", "acknowledged.p99_ms"),
]


def pictures(results, folder):
    """One bar for each broker and row."""
    titles, known = names_of(results), [row.name for row in ROWS]
    for file, heading, path in PICTURES:
        rows = [(name, [median(results[name].get(title, []), path) for title in titles])
                for name in known if name in results and is_comparable(results[name], path)]
        rows = [(name, values) for name, values in rows if any(values)]
        if rows:
            drawing.keep(folder, file, bars(heading, titles, rows))
    # All brokers again, so that they keep their colours.
    rows = [(f"{name} {what}", [statistics.median(one) if one else None for one in values])
            for name, what, values in values_of(peculiar(results), titles)]
    if rows:
        drawing.keep(folder, "others", bars("Failover and footprint", titles, rows, left=350))


def bars(heading, titles, rows, left=130):
    """Horizontal bars; the longest one of a row fills it, since rows differ by orders of magnitude."""
    colours, step, width = ("#2a6f97", "#e07a5f", "#8a8a8a", "#6a994e"), 14, 420
    height = 44 + sum(step * sum(value is not None for value in values) + 8 for _, values in rows)
    parts = [f'<svg xmlns="http://www.w3.org/2000/svg" width="{left + width + 110}" height="{height}" '
             f'font-family="sans-serif" font-size="11"><text x="4" y="14" font-size="13">{heading}</text>']
    for place, title in enumerate(titles):
        parts.append(f'<text x="{left + 140 * place}" y="30" fill="{colours[place % 4]}">{title}</text>')
    top = 40
    for name, values in rows:
        parts.append(f'<text x="4" y="{top + 10}">{name}</text>')
        longest = max(value or 0 for value in values) or 1
        for place, value in enumerate(values):
            if value is None:
                continue
            length = width * value / longest
            parts.append(f'<rect x="{left}" y="{top}" width="{length:.1f}" height="{step - 2}" '
                         f'fill="{colours[place % 4]}"/>'
                         f'<text x="{left + length + 4:.1f}" y="{top + 10}">{value:,.2f}</text>')
            top += step
        top += 8
    return "".join(parts) + "</svg>\n"
