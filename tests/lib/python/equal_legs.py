"""Compares the legs that the cluster counts as in sync: see tests/lib/equal-legs.sh."""

import argparse
import json
import os
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from pathlib import Path

from lab_disks import SECTOR, Device, Image, Leg, Section, Span, Unknown, id_of, pv_on

CHUNK = 4 << 20
MIRRORS = "xen/mirrors/"
# Prints a host's devices whose bytes are not at the start of an image: loop devices, arrays, and exported LUKS devices and volumes.
STACKED = """awk '$4 ~ /^(loop|md)/ { print "/dev/" $4 }' /proc/partitions; grep -os '/dev/disk/by-id/dm-[^ ]*' /etc/cluster/exports || :"""
# The ids of the legs in sync, by the id of the group followed by that of the volume.
Record = dict[str, list[str]]


def say(text: str) -> None:
    print(f"    legs: {text}", flush=True)


def merged(spans: Iterable[Span]) -> list[Span]:
    joined: list[Span] = []
    for start, end in sorted(spans):
        if joined and start <= joined[-1][1]:
            joined[-1] = joined[-1][0], max(end, joined[-1][1])
        else:
            joined.append((start, end))
    return joined


def different_sectors(legs: list[Leg], ranges: list[Span]) -> Iterator[Span]:
    for start, end in merged(span for leg in legs for counted in ranges for span in leg.allocated(*counted)):
        for chunk in range(start, end, CHUNK):
            first, *others = (leg.read(chunk, min(chunk + CHUNK, end)) for leg in legs)
            for other in (other for other in others if other != first):
                for at in range(0, len(first), SECTOR):
                    if first[at : at + SECTOR] != other[at : at + SECTOR]:
                        yield chunk + at, min(chunk + at + SECTOR, end)


def shown(spans: list[Span]) -> str:
    return " ".join(f"{start}+{end - start}" for start, end in spans[:8]) + (" ..." if spans[8:] else "")


def span_of(text: str) -> Span:
    start, length = (int(it.rstrip("KMGT")) << 10 * ("KMGT".find(it[-1]) + 1) for it in text.split("+"))
    return start, start + length


class Lab:
    def __init__(self, program: str, more_images: list[Path]) -> None:
        self.program = program
        images = [Image(path, path.parent.name) for path in sorted(Path(os.environ["LAB_DIR"]).glob("node*/vd[b-z].img"))]
        if not images:
            raise Unknown("the lab has no disks any more")
        self.pvs = [pv for image in [*images, *map(Image, more_images)] if (pv := pv_on(image))]
        status = subprocess.check_output([program, "status"], text=True)
        self.hosts = [words[0] for words in map(str.split, status.splitlines()) if words[1] == "on"]

    def on(self, host: str, command: str) -> bytes:
        words = [self.program, "exec", "-n", "--timeout", "120", host, "sh", "-c", f"PATH=/opt/fivenines:$PATH; {command}"]
        ended = subprocess.run(words, capture_output=True, check=False)
        if ended.returncode:
            raise Unknown(f"{host}: {command}: status {ended.returncode}: {ended.stderr.decode().strip()}")
        return ended.stdout

    def record(self) -> Record | None:
        """That of a host with a quorum, or else the newest. None if no host tells it."""
        answers = []
        for host in self.hosts:
            try:
                said = self.on(host, f"cluster-stat keys {MIRRORS} --json || exit; cluster-stat --json || :")
            except Unknown:
                continue
            lines = [json.loads(line) for line in said.splitlines()]
            answers.append([line for line in lines if "key" in line])
            if any(line.get("quorate") for line in lines):
                del answers[:-1]
                break
        else:
            if not answers:
                return None
            say("no host has a quorum, so the newest record counts")
        keys = max(answers, key=lambda keys: max((key["revision"] for key in keys), default=0))
        return {
            key["key"].removeprefix(MIRRORS): [leg["id"][-32:] for leg in json.loads(key["value"])["legs"] if leg["current"]]
            for key in keys
        }

    def groups(self) -> dict[str, Section]:
        """The newest metadata of each."""
        return {id_of(it): it for it in sorted((pv.group for pv in self.pvs if pv.group), key=lambda it: it["seqno"])}

    def lacks_a_disk(self) -> bool:
        named = {id_of(pv) for group in self.groups().values() for pv in group["physical_volumes"].values()}
        return bool(named - {pv.id for pv in self.pvs})

    def add_devices(self) -> None:
        for host in self.hosts:
            for path in self.on(host, STACKED).decode().split():
                if pv := pv_on(Device(host, path, self.on)):
                    self.pvs.append(pv)

    def flush(self, legs: list[Leg]) -> None:
        for disk in {segment.disk for leg in legs for segment in leg.segments if segment.disk.host}:
            try:
                self.on(disk.host, f"sync {disk.device}")
            except Unknown as error:
                say(f"{disk.name} is compared without a flush: {error}")

    def differences(self, name: str, legs: list[Leg], ranges: list[Span]) -> list[Span]:
        self.flush(legs)
        if not (found := merged(different_sectors(legs, ranges))):
            return []
        # A write may have reached only one leg so far. Suspending the device in front of the mirror waits for such writes.
        device = "-".join(part.replace("-", "--") for part in name.split("/"))
        with ExitStack() as afterwards:
            for host in self.hosts:
                if b"ACTIVE" in self.on(host, f"dmsetup info {device} | grep ^State || :"):
                    afterwards.callback(self.on, host, f"dmsetup resume --noudevsync {device}")
                    self.on(host, f"dmsetup suspend --nolockfs --noflush {device}")
                    say(f"{name}: suspended on {host} for a second look")
            self.flush(legs)
            return merged(different_sectors(legs, found))


def is_equal(lab: Lab, group: Section, volume: str, record: Record | None, ranges: list[Span]) -> bool:
    name, volumes = f"{group['name']}/{volume}", group["logical_volumes"]
    key = id_of(group) + id_of(volumes[volume])
    if record is None and "CLUSTERED" in group["status"]:
        raise Unknown(f"{name}: no host tells which legs are in sync")
    if not record or key not in record:
        say(f"{name}: not compared: the cluster has no record of its legs")
        return True
    if len(record[key]) < 2:
        say(f"{name}: not compared: {len(record[key])} in sync")
        return True
    legs = [Leg(lab.pvs, group, part) for part in volumes if id_of(volumes[part]) in record[key]]
    if len(legs) != len(record[key]):
        raise Unknown(f"{name}: a leg counts as in sync, and is not in the group's metadata")
    size = min(leg.size for leg in legs)
    if not all(start < end <= size for start, end in ranges):
        raise Unknown(f"{name}: has {size} bytes, and not {shown(ranges)}")
    places = " and ".join(leg.place for leg in legs)
    if not (found := lab.differences(name, legs, ranges or [(0, size)])):
        say(f"{name}: equal on {places}, " + (f"but only {shown(ranges)} count" if ranges else f"all {size} bytes"))
        return True
    if (later := lab.record()) and key in later and set(later[key]) < set(record[key]):
        say(f"{name}: differs at {shown(found)}, and a leg has become stale during the comparison")
        return is_equal(lab, group, volume, later, ranges)
    say(f"{name}: DIFFERENT on {places}, in {sum(end - start for start, end in found)} bytes: {shown(found)}")
    return False


def are_equal(lab: Lab, names: list[str], ranges: dict[str, list[Span]]) -> bool:
    record = lab.record()
    needed = {key[:32] for key, legs in (record or {}).items() if len(legs) > 1}
    if needed - set(lab.groups()) or needed and lab.lacks_a_disk():
        lab.add_devices()
    if (lost := needed - set(lab.groups())) and not names:
        raise Unknown(f"legs of the group {min(lost)} count as in sync, and no disk has that group")
    results, unseen, unused = [], set(names), set(record or {})
    for group in lab.groups().values():
        for volume, section in group.get("logical_volumes", {}).items():
            name = f"{group['name']}/{volume}"
            unseen.discard(name)
            unused.discard(id_of(group) + id_of(section))
            if name in names or not names and section["segment1"]["type"] in ("raid1", "mirror"):
                results.append(is_equal(lab, group, volume, record, ranges.get(name, [])))
    if unseen:
        raise Unknown(f"{min(unseen)}: no disk has that volume")
    if unused and not names:
        say(f"not compared: {len(unused)} records whose volumes are gone")
    if not results:
        say(f"no mirror is on the {len(lab.pvs)} physical volumes")
    return all(results)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--lab", required=True)
    parser.add_argument("--ranges", required=True, type=Path)
    parser.add_argument("--images", nargs="*", type=Path, default=[])
    parser.add_argument("names", nargs="*")
    args = parser.parse_args()
    lines = args.ranges.read_text().splitlines() if args.ranges.exists() else []
    ranges = {name: list(map(span_of, spans)) for name, *spans in map(str.split, lines)}
    try:
        return 0 if are_equal(Lab(args.lab, args.images), args.names, ranges) else 1
    except Unknown as error:
        say(f"cannot be compared: {error}")
        return 2


if __name__ == "__main__":
    sys.exit(main())
