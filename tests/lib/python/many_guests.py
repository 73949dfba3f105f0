"""many_guests.py FOLDER NETWORK VERB NUMBER...: fills a cluster of xen-keepers.sh as many guests and years would.

clone GUESTS RUNNING   guest0000 runs on host 1. Gives the cluster more like it, with two raid1 of 256 GiB each.
age                    writes outages, events and maps of changes until nothing more fits.
stale HOST             records the legs of that host as stale, as vg-keeper does.
needed PERCENT         fills the keys to this level with what cannot give way.
"""

import json
import socket
import sys
import time
import uuid
from pathlib import Path

folder, network, verb = Path(sys.argv[1]), sys.argv[2], sys.argv[3]
numbers = [int(word) for word in sys.argv[4:]]
FIRST, HOSTS, GIB, NOW = "guest0000", (1, 2, 3), 256, int(time.time())
streams = {}


def compact(value):
    return json.dumps(value, separators=(",", ":"))


def answers(calls, host=1):
    if host not in streams:
        link = socket.socket(socket.AF_UNIX)
        link.connect(str(folder / f"{host}.sock"))
        streams[host] = link.makefile("rw")
    stream, found = streams[host], []
    for start in range(0, len(calls), 50):
        some = calls[start : start + 50]
        stream.writelines(compact({"id": number, **call}) + "\n" for number, call in enumerate(some, 1))
        stream.flush()
        found += [json.loads(stream.readline()) for _ in some]
    return found


def must(calls, host=1):
    refusals = [answer["error"] for answer in answers(calls, host) if "error" in answer]
    if refusals:
        sys.exit(f"{len(refusals)} calls are refused: {refusals[0]}")


def put(key, value):
    return {"op": "put", "key": key, "value": value if isinstance(value, str) else compact(value)}


def entries(prefix):
    return answers([{"op": "keys", "prefix": prefix}])[0]["ok"]["keys"]["entries"]


def status():
    return answers([{"op": "status"}])[0]["ok"]["status"]


def volume_ids(name):
    return ["g" * 32 + name + disk + "v" * 22 for disk in "ab"]


def legs(name, disk, volume, host):
    def leg(index, home):
        image, meta = (f"{volume[:-2]}{part}{index}" for part in "im")
        place = {"volume": f"vg/{name}{disk}_rimage_{index}", "id": image, "array": volume, "home": f"{network}.{home}"}
        state = {"current": True, "since": NOW, "why": "", "rebuild": False, "rests": False}
        return {"meta": meta, "disk": "", "size": GIB << 30, **place, **state}

    return {"legs": [leg(0, host), leg(1, host % 3 + 1)], "log_is_old": False}


def clone(guests, running):
    model = {entry["key"]: entry["value"] for entry in entries("xen") if entry["key"].endswith(FIRST)}
    first_uuid = json.loads(model[f"xen-domctl/{FIRST}"])["uuid"]
    note = (folder / f"h1/run/{FIRST}.cfg").read_text()
    boots = {member["id"]: member["boot"] for member in status()["members"]}
    for number in range(guests):
        name, host, own_uuid = f"guest{number:04}", HOSTS[number % 3], str(uuid.uuid4())
        keys = {key.replace(FIRST, name): text.replace(FIRST, name).replace(first_uuid, own_uuid) for key, text in model.items()}
        calls = []
        keys[f"xen/outages/{name}"] = {"from": NOW, "place": {"host": f"{network}.{host}", "boot": boots[host]}}
        if number >= running:
            keys[f"xen/domain/{name}"] = json.loads(keys[f"xen/domain/{name}"]) | {"state": "stopped"}
        elif number:
            calls.append({"op": "lock", "resource": f"D_{name}", "mode": "EX", "sticky": True, "note": f"domain {name}"})
            (folder / f"h{host}/run").mkdir(exist_ok=True)
            (folder / f"h{host}/run/{name}.cfg").write_text(note.replace(FIRST, name).replace(first_uuid, own_uuid))
            (folder / f"h{host}/xl/domains/{name}").write_text(f"{9_000_000 + number} {own_uuid}")
            for disk in "ab":
                (folder / f"vg/{name}{disk}.{host}").touch()
        keys = keys if number else {}
        for disk, volume in zip("ab", volume_ids(name), strict=True):
            keys[f"xen/mirrors/{volume}"] = legs(name, disk, volume, host)
        keys[f"xen/scrubs/{name}"] = {"time": NOW, "different": 0, "unexplained": 0}
        times = dict.fromkeys(["time", "nightly", "expected", "verified", "since"], NOW)
        keys[f"xen/backups/{name}"] = {"guest": own_uuid, "volumes": volume_ids(name), **times}
        must(calls + [put(key, value) for key, value in keys.items()], host)


def age():
    began, ledgers = NOW - 3650 * 86400, entries("xen/outages/")

    def past(why, seconds):
        listed = [{"from": NOW - (41 - number) * 86400, "seconds": seconds, "why": why} for number in range(40)]
        reasons = ["planned", "host", "storage", "crash", "migration"] if why == "migration" else [why]
        return {"from": began, "outages": listed, "earlier": [{"from": began, "seconds": 600, "why": it} for it in reasons]}

    event = compact({"time": NOW, "domain": FIRST, "host": "host", "user": "root", "what": "migrate " + "x" * 20})
    calls = [put(f"history/{page:010}", "\n".join([event] * 36)) for page in range(2, 49)]
    changes = {"mark": "5e1f", "sectors": GIB << 21, "area": 32768, "written": "0" * 4096, "closed": 0}
    for number, entry in enumerate(ledgers):
        calls.append(put(entry["key"], json.loads(entry["value"]) | past("migration", 2) | {"one_copy": past("storage", 300)}))
        calls += [put(f"lvm/changes/{volume}", changes) for volume in volume_ids(f"guest{number:04}")]
    answers(calls)
    print(status()["fill"]["bytes"])


def stale(host):
    for entry in entries("xen/mirrors/"):
        mirror = json.loads(entry["value"])
        lost = [leg for leg in mirror["legs"] if leg["home"] == f"{network}.{host}"]
        for leg in lost:
            leg.update(current=False, why="its disk failed")
            must([put(entry["key"], mirror)])


def needed(percent):
    must([{"op": "delete", "key": entry["key"]} for entry in entries("lvm/changes/")])
    missing = (4 << 20) * percent // 100 - status()["fill"]["bytes"]
    must([put(f"test/{percent}/{number}", "x" * 8000) for number in range(missing // 8000 + 1)])


{"clone": clone, "age": age, "stale": stale, "needed": needed}[verb](*numbers)
