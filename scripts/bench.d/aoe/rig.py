"""Two network namespaces with cables, what serves in one of them, and what drives it from the
other or on the spot. Every AoE target has a cable of its own, eth1 and so on: on one cable all of
them would look at the frames of each."""

import json
import os
import pathlib
import shutil
import signal
import subprocess
import tempfile
import time
from typing import NamedTuple

BIN = pathlib.Path(os.environ["BIN"])
RELEASE = pathlib.Path(os.environ["RELEASE"])
# A private pair for NBD; AoE needs no addresses.
SERVER, CLIENT = "169.254.77.1", "169.254.77.2"

Figures = dict[str, float]


class Load(NamedTuple):
    """Random requests. `writes` is a percentage."""

    writes: int
    size: int = 4096
    depth: int = 32


def run(*command: object) -> str:
    return subprocess.run([str(word) for word in command], check=True, capture_output=True, text=True).stdout


class Rig:
    def __init__(self, mib: int, seconds: float, cables: int) -> None:
        self.mib, self.seconds = mib, seconds
        self.running: list[subprocess.Popen[bytes]] = []
        self.mounted: list[pathlib.Path] = []
        self.a, self.b = f"fnb{os.getpid()}-a", f"fnb{os.getpid()}-b"
        # On a disk: a RAM file system makes every write durable at once.
        self.work = pathlib.Path(
            tempfile.mkdtemp(prefix="fivenines-bench.", dir=os.environ.get("BENCH_DIR", "/var/tmp"))
        )
        for name in (self.a, self.b):
            run("ip", "netns", "add", name)
        self.cables = [f"eth{number}" for number in range(1, cables + 1)]
        for cable in self.cables:
            run(
                "ip",
                "link",
                "add",
                "name",
                cable,
                "netns",
                self.a,
                "type",
                "veth",
                "peer",
                "name",
                cable,
                "netns",
                self.b,
            )
        for name, address in ((self.a, SERVER), (self.b, CLIENT)):
            run("ip", "-n", name, "addr", "add", f"{address}/30", "dev", "eth1")

    def mtu(self, mtu: int) -> None:
        for name in (self.a, self.b):
            for cable in self.cables:
                run("ip", "-n", name, "link", "set", cable, "mtu", mtu, "up")

    def file(self, name: str) -> pathlib.Path:
        """Allocated and written: nobody pays for blocks that others have found."""
        path = self.work / f"{name}.disk"
        if not path.exists():
            with open(path, "wb") as file:
                file.writelines(bytes(1 << 20) for _ in range(self.mib))
                os.fsync(file.fileno())
        return path

    def warm(self) -> None:
        """What a busy machine has dropped from memory is read again."""
        for path in self.work.glob("*.disk"):
            with open(path, "rb") as file:
                while file.read(1 << 20):
                    pass

    def settle(self) -> None:
        """What is left in memory is not the next one's to wait for."""
        for path in self.work.glob("*.disk"):
            with open(path, "r+b") as file:
                os.fsync(file.fileno())

    def slow_store(self) -> pathlib.Path:
        """A file whose every read and write takes a millisecond, however many are under way."""
        path = self.work / "slow"
        path.touch()
        words = [BIN / "examples/slow-file", path, self.mib, 1000]
        process = subprocess.Popen([str(word) for word in words], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
        self.running.append(process)
        self.mounted.append(path)
        if not process.stdout or not process.stdout.readline():
            raise SystemExit("scripts/bench.d/aoe: slow-file did not start")
        return path

    def serve(self, name: str, *command: object, port: int | None = None) -> int:
        """Starts a server; it serves when it has printed a line, or taken a connection."""
        out, err = self.work / f"{name}.out", self.work / f"{name}.err"
        words = ["ip", "netns", "exec", self.a, *map(str, command)]
        with out.open("wb") as stdout, err.open("wb") as stderr:
            process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr)
        self.running.append(process)
        deadline = time.monotonic() + 10
        while not (self.connects(port) if port else out.stat().st_size):
            if process.poll() is not None or time.monotonic() > deadline:
                raise SystemExit(f"scripts/bench.d/aoe: {name} did not start: {err.read_text().strip()}")
            time.sleep(0.02)
        return process.pid

    def connects(self, port: int) -> bool:
        probe = ["ip", "netns", "exec", self.b, "python3", "-c"]
        code = f"import socket; socket.create_connection(('{SERVER}', {port}), 1)"
        return subprocess.run([*probe, code], check=False, stderr=subprocess.DEVNULL).returncode == 0

    def stop(self) -> None:
        # In reverse order: a process that uses a file ends before the process that serves the file.
        for process in reversed(self.running):
            process.send_signal(signal.SIGTERM)
            process.wait()
        for path in self.mounted:
            subprocess.run(["umount", path], check=False, capture_output=True)
        self.running, self.mounted = [], []

    def close(self) -> None:
        self.stop()
        for name in (self.a, self.b):
            subprocess.run(["ip", "netns", "del", name], check=False, capture_output=True)
        shutil.rmtree(self.work, ignore_errors=True)

    def aoe(self, pid: int, cable: str, load: Load, seed: int) -> Figures:
        """Our load generator against the target e1.0 of a cable."""
        words = ["--depth", load.depth, "--size", load.size, "--writes", load.writes]
        words += ["--seconds", self.seconds, "--seed", seed, "--pid", pid, cable, 1, 0]
        found = json.loads(run("ip", "netns", "exec", self.b, BIN / "examples/aoe-load", *words))
        return {key: found[key] for key in ("iops", "p50_us", "p99_us", "cpu_us", "retransmissions")}

    def fio(self, how: list[str], load: Load, seed: int) -> Figures:
        """fio on a file or over NBD. It only reads, or only writes."""
        side = {0: "read", 100: "write"}[load.writes]
        words = ["fio", "--name=bench", "--thread", "--output-format=json", "--norandommap", "--time_based"]
        # Latency counts from before the request is given to the kernel, as for the client of a target.
        words += ["--clat_percentiles=0", "--lat_percentiles=1", f"--iodepth={load.depth}"]
        words += [f"--rw=rand{side}", f"--bs={load.size}", f"--size={self.mib}M", f"--randseed={seed}"]
        words += [f"--runtime={self.seconds * 1000:.0f}ms", f"--ramp_time={self.seconds * 100:.0f}ms"]
        out = run("ip", "netns", "exec", self.b, *words, *how)
        # fio prints notes of its own before the JSON.
        found = json.loads(out[out.index("{\n") :])["jobs"][0][side]
        times = found["lat_ns"].get("percentile", {})
        return {"iops": found["iops"], **{f"p{share}_us": times.get(f"{share}.000000", 0) / 1000 for share in (50, 99)}}
