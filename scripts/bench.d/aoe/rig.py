"""Two network namespaces with cables, what serves in one of them, and what drives it from the
other or on the spot. Every AoE target has a cable of its own, eth1 and so on: on one cable all of
them would look at the frames of each."""
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import tempfile
import time

BIN = pathlib.Path(os.environ["BIN"])
RELEASE = pathlib.Path(os.environ["RELEASE"])
# A private pair for NBD; AoE needs no addresses.
SERVER, CLIENT = "169.254.77.1", "169.254.77.2"


def run(*command, **options):
    return subprocess.run([str(word) for word in command], check=True, capture_output=True, text=True, **options).stdout


class Rig:
    def __init__(self, mib, cables):
        self.mib, self.running, self.mounted = mib, [], []
        self.a, self.b = f"fnb{os.getpid()}-a", f"fnb{os.getpid()}-b"
        # On a disk: a RAM file system makes every write durable at once.
        self.work = pathlib.Path(tempfile.mkdtemp(prefix="fivenines-bench.", dir=os.environ.get("BENCH_DIR", "/var/tmp")))
        for name in (self.a, self.b):
            run("ip", "netns", "add", name)
        self.cables = [f"eth{number}" for number in range(1, cables + 1)]
        for cable in self.cables:
            run("ip", "link", "add", "name", cable, "netns", self.a, "type", "veth", "peer", "name", cable, "netns", self.b)
        for name, address in ((self.a, SERVER), (self.b, CLIENT)):
            run("ip", "-n", name, "addr", "add", f"{address}/30", "dev", "eth1")

    def mtu(self, mtu):
        for name in (self.a, self.b):
            for cable in self.cables:
                run("ip", "-n", name, "link", "set", cable, "mtu", mtu, "up")

    def file(self, name):
        """Allocated and written: nobody pays for blocks that others have found."""
        path = self.work / name
        if not path.exists():
            with open(path, "wb") as file:
                for _ in range(self.mib):
                    file.write(bytes(1 << 20))
                os.fsync(file.fileno())
        return path

    def warm(self):
        """What a busy machine has dropped from memory is read again."""
        for path in self.work.glob("*.disk"):
            with open(path, "rb") as file:
                while file.read(1 << 20):
                    pass

    def settle(self):
        """What is left in memory is not the next one's to wait for."""
        for path in self.work.glob("*.disk"):
            with open(path, "r+b") as file:
                os.fsync(file.fileno())

    def slow_store(self):
        """A file whose every read and write takes a millisecond, however many are under way."""
        path = self.work / "slow"
        path.touch()
        words = [BIN / "examples/slow-file", path, self.mib, 1000]
        process = subprocess.Popen([str(word) for word in words], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
        self.running.append(process)
        self.mounted.append(path)
        if not process.stdout.readline():
            raise SystemExit("scripts/bench.d/aoe: slow-file did not start")
        return path

    def serve(self, name, *command):
        """Starts a server; it serves when it has printed a line, or taken a connection."""
        out, err = open(self.work / f"{name}.out", "w+b"), open(self.work / f"{name}.err", "w+b")
        words = ["ip", "netns", "exec", self.a, *map(str, command)]
        process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=out, stderr=err)
        self.running.append(process)
        port = next((word for word in words if re.fullmatch(r"108\d\d", word)), None)
        deadline = time.monotonic() + 10
        while not (self.connects(port) if port else out.seek(0) == 0 and out.read(1)):
            if process.poll() is not None or time.monotonic() > deadline:
                err.seek(0)
                raise SystemExit(f"scripts/bench.d/aoe: {name} did not start: {err.read().decode().strip()}")
            time.sleep(0.02)
        return process.pid

    def connects(self, port):
        probe = ["ip", "netns", "exec", self.b, "python3", "-c"]
        code = f"import socket; socket.create_connection(('{SERVER}', {port}), 1)"
        return subprocess.run([*probe, code], stderr=subprocess.DEVNULL).returncode == 0

    def stop(self):
        # In reverse order: a process that uses a file ends before the process that serves the file.
        for process in reversed(self.running):
            process.send_signal(signal.SIGTERM)
            process.wait()
        for path in self.mounted:
            subprocess.run(["umount", path], capture_output=True)
        self.running, self.mounted = [], []

    def close(self):
        self.stop()
        for name in (self.a, self.b):
            subprocess.run(["ip", "netns", "del", name], capture_output=True)
        shutil.rmtree(self.work, ignore_errors=True)

    def aoe(self, pid, cable, shelf, slot, cell, seconds, seed):
        """Our load generator against a target."""
        words = ["--depth", cell.depth, "--size", cell.size, "--writes", cell.writes]
        words += ["--seconds", seconds, "--seed", seed, "--pid", pid, cable, shelf, slot]
        out = run("ip", "netns", "exec", self.b, BIN / "examples/aoe-load", *words)
        found = json.loads(out)
        return {key: found[key] for key in ("iops", "p50_us", "p99_us", "cpu_us", "retransmissions")}

    def fio(self, cell, seconds, seed, *how, away=False):
        """fio on a file, or over NBD from the other namespace."""
        kind = {0: "randread", 100: "randwrite"}.get(cell.writes, "randrw")
        words = ["fio", "--name=bench", "--thread", "--output-format=json", "--norandommap", "--time_based"]
        # Latency counts from before the request is given to the kernel, as for the client of a target.
        words += ["--clat_percentiles=0", "--lat_percentiles=1"]
        words += [f"--rw={kind}", f"--bs={cell.size}", f"--size={self.mib}M", f"--randseed={seed}"]
        words += [f"--runtime={seconds * 1000:.0f}ms", f"--ramp_time={seconds * 100:.0f}ms"]
        if kind == "randrw":
            words.append(f"--rwmixwrite={cell.writes}")
        away = ["ip", "netns", "exec", self.b] if away else []
        out = run(*away, *words, *how)
        # fio prints notes of its own before the JSON.
        found = json.loads(out[out.index("{\n") :])["jobs"][0]
        parts = [found[side] for side in ("read", "write") if found[side]["total_ios"]]
        # For a mixture of reads and writes, the slower side counts.
        at = lambda share: max(part["lat_ns"].get("percentile", {}).get(share, 0) for part in parts) / 1000
        return {"iops": sum(part["iops"] for part in parts), "p50_us": at("50.000000"), "p99_us": at("99.000000")}
