"""Volumes with data, on a host of machines.sh. It does to the disks and to the cluster's records what an active volume would.

volumes.py make VG/LV DISK...     a copy on each disk; all have the text `newest'
volumes.py spoil VG/LV            the first copy becomes stale, with the text `older'
volumes.py show                   a line for each volume, with the host and the text of each copy
volumes.py accept VG/LV           as lvchange --accept-stale
volumes.py repair VG/LV DISK...   as lvconvert --repair and the resync. It fails while there is a file /run/no-repair
"""

import json
import os
import socket
import subprocess
import sys
import time

MIB = 1 << 20


def vg_tool(*words):
    return subprocess.run([os.environ["BIN"] + "/vg-tool", *words], check=True, stdout=subprocess.PIPE, text=True).stdout


def call(**request):
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect("/run/cluster/cluster-join.sock")
        connection.sendall(json.dumps({"id": 1, **request}).encode() + b"\n")
        return json.loads(connection.makefile().readline())["ok"]


class Volume:
    def __init__(self, name, segments):
        self.name = name
        rows = {f"{it['vg_name']}/{it['lv_name'].strip('[]')}": it for it in segments}
        self.copies = {part: rows[part] for part in sorted(rows) if part == name or part.startswith(name + "_rimage_")}
        self.metas = [rows[part] for part in sorted(rows) if part.startswith(name + "_rmeta_")]
        self.id = id_of(report("lvs", "lv", "vg_uuid,lv_uuid", name)[0])
        self.key = "xen/mirrors/" + self.id

    def stale(self):
        entry = call(op="get", key=self.key)["key"].get("entry")
        return {leg["volume"] for leg in json.loads(entry["value"])["legs"] if not leg["current"]} if entry else set()

    def record(self, stale=()):
        common = {"array": self.id, "since": int(time.time())}
        legs = [
            {"meta": id_of(meta), "volume": part, "id": id_of(row), "current": part not in stale, "home": host_of(row), **common}
            for (part, row), meta in zip(self.copies.items(), self.metas)
        ]
        if legs:
            call(op="put", key=self.key, value=json.dumps({"legs": legs}))

    def readable(self):
        return [part for part, row in self.copies.items() if row["pv_name"].startswith("/")]

    def text(self, part, new=None):
        """A copy has its volume's name and a word at the start of its one extent."""
        row = self.copies[part]
        with open(row["pv_name"], "r+b", buffering=0) as disk:
            place = int(row["pe_start"]) + int(row["pvseg_start"]) * 4 * MIB
            if new:
                os.pwrite(disk.fileno(), f"{self.name} {new}".encode().ljust(512), place)
                os.fsync(disk.fileno())
            os.posix_fadvise(disk.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            return os.pread(disk.fileno(), 512, place).strip(b" \0").decode().removeprefix(self.name + " ")


def id_of(row):
    return (row["vg_uuid"] + row["lv_uuid"]).replace("-", "")


def host_of(row):
    return row["pv_host"] or socket.gethostname()


def report(verb, kind, fields, *words):
    return json.loads(vg_tool(verb, "--reportformat", "json", "--units", "b", "--nosuffix", "-o", fields, *words))["report"][0][kind]


def find(name):
    return Volume(name, report("pvs", "pvseg", "vg_name,vg_uuid,lv_name,lv_uuid,pv_name,pv_host,pe_start,pvseg_start", "--segments"))


def make(name, disks, text="newest"):
    group, own = name.split("/")
    kind = ["--type", "raid1", "-m", "1"] if len(disks) > 1 else []
    vg_tool("lvcreate", "-y", "--driverloaded", "n", "-an", "-Zn", "-l", "1", "-n", own, *kind, group, *disks)
    volume = find(name)
    for part in volume.copies:
        volume.text(part, text)
    volume.record()


def repair(volume, disks):
    if os.path.exists("/run/no-repair"):
        sys.exit("there is no room for it")
    if len(volume.readable()) == len(volume.copies):
        return
    [source] = set(volume.readable()) - volume.stale()
    text = volume.text(source)
    vg_tool("lvremove", "-y", "--driverloaded", "n", volume.name)
    make(volume.name, [volume.copies[source]["pv_name"], disks[0]], text)


verb, *names = sys.argv[1:]
if verb == "make":
    make(names[0], names[1:])
elif verb == "show":
    for volume in (find(row["lv_full_name"]) for row in report("lvs", "lv", "lv_full_name")):
        words = {part: volume.text(part) if part in volume.readable() else "missing" for part in volume.copies}
        words = {part: "stale-" * (part in volume.stale()) + word for part, word in words.items()}
        print(volume.name, *sorted(f"{host_of(volume.copies[part])}:{word}" for part, word in words.items()))
elif verb == "spoil":
    volume = find(names[0])
    volume.text(min(volume.copies), "older")
    volume.record([min(volume.copies)])
elif verb == "accept":
    volume = find(names[0])
    volume.record(set(volume.copies) - set(volume.readable()))
else:
    repair(find(names[0]), names[1:])
