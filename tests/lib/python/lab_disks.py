"""Reads the disks of the lab's hosts, and LVM2's metadata on them. It uses no code of the programs under test."""

import errno
import json
import os
import re
import struct
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

SECTOR = 512
MD_MAGIC = 0xA92B4EFC
Section = dict[str, Any]
# The first byte, and the byte after the last.
Span = tuple[int, int]


class Unknown(Exception):
    """Something that the comparison needs cannot be found out."""


class Image:
    """A raw or qcow2 file on this machine. `host` is empty if no host has it as its own disk."""

    def __init__(self, path: Path, host: str = "") -> None:
        self.path, self.host, self.device = path, host, f"/dev/{path.stem}"
        self.name = f"{host}:{path.stem}" if host else path.name
        self.file = os.open(path, os.O_RDONLY)
        self.is_qcow2 = os.pread(self.file, 4, 0) == b"QFI\xfb"

    def clusters(self, start: int, end: int) -> list[Section]:
        command = ["qemu-img", "map", "-U", "--output=json", f"--start-offset={start}", f"--max-length={end - start}"]
        return [it for it in json.loads(subprocess.check_output([*command, self.path])) if it["data"] and not it["zero"]]

    def allocated(self, start: int, end: int) -> Iterator[Span]:
        """All other bytes are zeros."""
        if self.is_qcow2:
            yield from ((it["start"], it["start"] + it["length"]) for it in self.clusters(start, end))
            return
        try:
            while (data := os.lseek(self.file, start, os.SEEK_DATA)) < end:
                start = os.lseek(self.file, data, os.SEEK_HOLE)
                yield data, min(start, end)
        except OSError as error:
            if error.errno != errno.ENXIO:
                raise

    def read(self, start: int, length: int) -> bytes:
        if not self.is_qcow2:
            return os.pread(self.file, length, start)
        data = bytearray(length)
        for it in self.clusters(start, start + length):
            part, at = os.pread(self.file, it["length"], it["offset"]), it["start"] - start
            data[at : at + len(part)] = part
        return bytes(data)


class Device:
    """A loop device or an array, which only its host can read. `on` runs a command there."""

    def __init__(self, host: str, device: str, on: Callable[[str, str], bytes]) -> None:
        self.host, self.device, self.name, self.on = host, device, f"{host}:{device}", on

    def allocated(self, start: int, end: int) -> Iterator[Span]:
        yield start, end

    def read(self, start: int, length: int) -> bytes:
        block = 64 << 10
        skip, lead = divmod(start, block)
        count = (lead + length + block - 1) // block
        data = self.on(self.host, f"dd if={self.device} bs={block} skip={skip} count={count} iflag=direct status=none")
        return data[lead : lead + length]


Disk = Image | Device


class Pv(NamedTuple):
    disk: Disk
    # Where the physical volume begins on the disk.
    base: int
    id: str
    # Empty if this disk has no metadata.
    group: Section


def id_of(section: Section) -> str:
    return str(section["id"]).replace("-", "")


def parse(text: str) -> Section:
    words = (word for word in re.findall(r'"(?:\\.|[^"\\])*"|#.*|[][{}=]|[^][{}=,\s\0]+', text) if word[0] != "#")

    def value(word: str) -> Any:
        if word == "[":
            return [value(item) for item in iter(lambda: next(words), "]")]
        return int(word) if word.isdigit() else word.strip('"')

    def section() -> Section:
        names = iter(lambda: next(words, "}"), "}")
        return {name: section() if next(words) == "{" else value(next(words)) for name in names}

    return section()


def pv_on(disk: Disk) -> Pv | None:
    """The layouts are those of LVM2's lib/format_text/layout.h, and of version 1.2 in Linux's md_p.h."""
    magic, level, data_offset = struct.unpack("<I68xi52xQ", disk.read(4096, 136).ljust(136, b"\0"))
    base = data_offset * SECTOR if (magic, level) == (MD_MAGIC, 1) else 0
    head = disk.read(base, 4 * SECTOR)
    if (label := head.find(b"LABELONE")) % SECTOR:
        return None
    header = label + struct.unpack_from("<I", head, label + 20)[0]
    pv = Pv(disk, base, head[header : header + 32].decode(), {})
    # One data area and the end of that list come before the first metadata area.
    area, area_size = struct.unpack_from("<QQ", head, header + 72)
    start, size = struct.unpack("<QQ", disk.read(base + area + 40, 16)) if area else (0, 0)
    if not size:
        return pv
    text = disk.read(base + area + start, min(size, area_size - start))
    if len(text) < size:
        text += disk.read(base + area + SECTOR, size - len(text))
    name, group = next(it for it in parse(text.decode(errors="replace")).items() if isinstance(it[1], dict))
    return pv._replace(group=group | {"name": name})


class Segment(NamedTuple):
    start: int
    end: int
    disk: Disk
    # A byte's place on the disk, less its place in the leg.
    shift: int


class Leg:
    def __init__(self, pvs: list[Pv], group: Section, name: str) -> None:
        self.segments: list[Segment] = []
        extent, volume = group["extent_size"] * SECTOR, group["logical_volumes"][name]
        for number in range(volume["segment_count"]):
            segment = volume[f"segment{number + 1}"]
            if segment.get("stripe_count") != 1 or segment["stripes"][0] not in group["physical_volumes"]:
                raise Unknown(f"{name} is not linear on a disk")
            member = group["physical_volumes"][segment["stripes"][0]]
            if not (found := [pv for pv in pvs if pv.id == id_of(member)]):
                raise Unknown(f"{name} is on the PV {member['id']}, which no disk has")
            # A replaced disk has the id of its successor, but older metadata.
            pv = max(found, key=lambda pv: pv.group.get("seqno", 0))
            start = segment["start_extent"] * extent
            place = pv.base + member["pe_start"] * SECTOR + segment["stripes"][1] * extent
            self.segments.append(Segment(start, start + segment["extent_count"] * extent, pv.disk, place - start))
        self.size = self.segments[-1].end
        self.place = "+".join(dict.fromkeys(segment.disk.name for segment in self.segments))

    def within(self, start: int, end: int) -> list[Segment]:
        clipped = (it._replace(start=max(it.start, start), end=min(it.end, end)) for it in self.segments)
        return [it for it in clipped if it.start < it.end]

    def allocated(self, start: int, end: int) -> Iterator[Span]:
        for it in self.within(start, end):
            spans = it.disk.allocated(it.start + it.shift, it.end + it.shift)
            yield from ((first - it.shift, last - it.shift) for first, last in spans)

    def read(self, start: int, end: int) -> bytes:
        data = b"".join(it.disk.read(it.start + it.shift, it.end - it.start) for it in self.within(start, end))
        if len(data) != end - start:
            raise Unknown(f"the leg on {self.place} ends before byte {end}")
        return data
