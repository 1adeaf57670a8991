"""Writes the sections of archive.md. Each part of `bench/archive` replaces only its own."""

import re
import statistics
import textwrap

from .markdown import header, number, table, write_page

TITLE = "# The archive\n"


def section(part, about, args, figures):
    title, how, rows = {"cost": cost, "kills": kills, "restore": restore}[part](args, figures)
    head = header(about, textwrap.fill(how, 118, subsequent_indent="  "))
    return f"## {title}\n\n{head}\n\n{table(['figure', 'value'], rows, right=[1])}\n"


def replace_section(page, new):
    """Replaces the section with the same title, or appends the new one."""
    sections = re.split(r"(?m)^(?=## )", page.read_text() if page.exists() else TITLE)
    by_title = {one.splitlines()[0]: one.strip() for one in [*sections, new]}
    write_page(page, "\n\n".join(by_title.values()) + "\n")


def cost(args, rounds):
    def spread(values):
        return f"{number(statistics.median(values))} ({number(min(values))}..{number(max(values))})"

    def of(way, name):
        return [one[way][name] for one in rounds]

    extra = [100 * (one["with"]["member"] / one["without"]["member"] - 1) for one in rounds]
    how = (
        f"Three members get {args.rate:,} puts per second of 256 bytes, in {args.rounds} rounds of {args.seconds} s"
        f" with an archiver and {args.seconds} s without. A follower feeds the archiver. The first snapshot is not"
        " measured. A figure is the median of the rounds, with the least and the greatest behind it."
    )
    return "Age and processor time", how, [
        ["puts per second with the archiver", spread([puts / args.seconds for puts in of("with", "puts")])],
        ["member without an archiver, µs per put", spread(of("without", "member"))],
        ["member with an archiver, µs per put", spread(of("with", "member"))],
        ["more processor time of the member, %", spread(extra)],
        ["archiver, µs per put", spread(of("with", "archiver"))],
        ["median age of the archive, s", spread(of("with", "age_median"))],
        ["greatest age in all rounds, s", number(max(of("with", "age_max")))],
    ]


def kills(args, figures):
    disk = "unsynced writes are kept" if args.no_power_cuts else "their common disk loses its unsynced writes"
    how = (
        f"For {args.minutes:g} minutes, four clients put and delete keys in a cluster of three members. Every few"
        f" seconds, the archiver, a member or the machine is killed. With the machine, all four processes die, and"
        f" {disk}. Afterwards `archive check --deep` must pass, and clusters are restored to random revisions and to"
        " the last one."
    )
    names = {
        "archiver": "kills of the archiver",
        "member": "kills of a member",
        "machine": "kills of the machine",
        "lost_bytes": "unsynced bytes that were lost",
        "lost_names": "unsynced changes of file names that were lost",
        "writes": "acknowledged writes",
        "unanswered": "writes without an answer",
        "gaps": "gaps, all recorded by the archiver",
        "in_gaps": "acknowledged writes in these gaps",
        "restores": "restores, all equal to what the clients were told",
    }
    return "Kills and power cuts", how, [[words, f"{figures[name]:,}"] for name, words in names.items()]


def restore(args, figures):
    how = (
        f"The archive has a snapshot of {args.keys:,} keys with values of 256 bytes, and then {args.changes:,} puts"
        f" of random keys: a day at {number(args.changes / 86_400)} puts per second. No later snapshot shortens the"
        " replay. 64 clients write the puts as fast as they can, so they are in fewer log entries and files than"
        " those of a real day. Then all keys are deleted in the running cluster of one member, and `oarlock restore`"
        " brings them back from its history. Both results are compared with the original keys."
    )
    return "Restore", how, [
        ["size of the archive, MiB", number(figures["bytes"] / 2**20)],
        ["`oarlock snapshot restore`, s", number(figures["cluster"]["seconds"])],
        ["`oarlock snapshot restore`, MiB of memory", number(figures["cluster"]["mib"])],
        ["`oarlock restore`, s", number(figures["prefix"]["seconds"])],
        ["`oarlock restore`, MiB of memory", number(figures["prefix"]["mib"])],
    ]
