"""tests/record.tsv: how each long test has ended the last time."""

import fcntl
import os
import shutil
import subprocess
import time
from typing import NamedTuple

import faults
from running import Result
from units import TOP, Mistake, Unit

FILE = TOP / "tests/record.tsv"
# In this order they run again. Within `passed' and `skipped', the oldest is the first.
# `unproven' is a pass that does not count: see Record.doubt.
URGENCY = {"failed": 0, "unproven": 1, "never": 2, "passed": 3, "skipped": 3}
# The package that tests/lab/install-deps installs.
EMULATOR = "qemu-system-x86"
# A longer unit should be split into steps.
LONGEST = 20 * 60


class Line(NamedTuple):
    unit: str
    verdict: str = "never"
    # With a + if the checkout had changes.
    commit: str = "-"
    when: str = "-"
    seconds: int = 0
    runs: int = 0
    # That package and its version, `none' if no emulator was there, or anything else for another one.
    emulator: str = "-"


HEAD = "# scripts/test --all writes this file, and scripts/test --state shows it.\n# " + "\t".join(Line._fields) + "\n"


def output(*words: str) -> str:
    try:
        return subprocess.run(words, cwd=TOP, capture_output=True, text=True, check=False).stdout.strip()
    except OSError:
        return ""


def has_changes(commit: str) -> bool:
    """Whether the checkout differs from the commit in more than the record."""
    paths = ["--", ".", ":!tests/record.tsv", ":!tests/record.new", ":!tests/faults.tsv"]
    return bool(output("git", "status", "--porcelain", *paths) or output("git", "diff", "--name-only", commit, *paths))


def this_emulator() -> str:
    if not (found := shutil.which("qemu-system-x86_64")):
        return "none"
    path, version = os.path.realpath(found), output("dpkg-query", "-W", "-f", "${Version}", EMULATOR)
    is_packaged = path in output("dpkg-query", "-L", EMULATOR).split()
    if is_packaged and path not in output("dpkg", "--verify", EMULATOR).split():
        return f"{EMULATOR} {version}"
    return " ".join(["other:", *output(found, "--version").partition("\n")[0].split()])


class Record:
    def __init__(self, units: list[Unit]) -> None:
        """`units` are all long tests. Lines of others are dropped."""
        self.lines = {unit.name: Line(unit.name) for unit in units}
        self.commit = output("git", "rev-parse", "HEAD")[:8] or "unknown"
        self.is_changed = has_changes(self.commit)
        self.commits = {commit[:8] for commit in output("git", "rev-list", "--all").split()}
        self.emulator = this_emulator()
        self.read()

    def read(self) -> None:
        self.faults = faults.read()
        for number, text in enumerate(FILE.read_text().splitlines() if FILE.exists() else [], 1):
            if not text.strip() or text.startswith("#"):
                continue
            try:
                unit, verdict, commit, when, seconds, runs, emulator = text.split("\t")
                line = Line(unit, verdict, commit, when, int(seconds), int(runs), emulator)
                if verdict not in URGENCY:
                    raise ValueError(verdict)
            except ValueError:
                raise Mistake(f"{FILE}:{number}: not a line of the record. Take the file from git again") from None
            if unit in self.lines:
                self.lines[unit] = line

    def note(self, result: Result) -> None:
        """Keeps what another run has noted meanwhile. The lock is on the folder, because the file is replaced."""
        folder = os.open(FILE.parent, os.O_RDONLY)
        try:
            fcntl.flock(folder, fcntl.LOCK_EX)
            self.read()
            self.write(result)
        finally:
            os.close(folder)

    def write(self, result: Result) -> None:
        """Replaces the file at once, so that a run which is killed keeps all that has ended."""
        unit, now = result.unit, time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        # The programs were built before the run, but each test is read when it begins.
        self.is_changed |= has_changes(self.commit)
        commit = self.commit + ("+" if self.is_changed else "")
        if result.verdict == "failed":
            self.faults.append(faults.Fault(unit, commit, now, result.whose, result.cause or result.reason))
            faults.add(self.faults[-1])
        self.lines[unit] = Line(unit, result.verdict, commit, now, result.seconds, self.lines[unit].runs + 1, self.emulator)
        with open(FILE.with_suffix(".new"), "w") as file:
            file.write(HEAD + "".join("\t".join(map(str, line)) + "\n" for line in self.lines.values()))
            file.flush()
            os.fsync(file.fileno())
        os.replace(file.name, FILE)

    def doubt(self, line: Line) -> str:
        """Why nobody can repeat this pass. A failure always counts."""
        if line.verdict != "passed":
            return ""
        if line.emulator.partition(" ")[0] not in (EMULATOR, "none"):
            return f"not on the lab's emulator ({line.emulator})"
        if line.commit.endswith("+"):
            return "not from a committed tree"
        return "" if line.commit in self.commits else "no such commit"

    def state(self, line: Line) -> str:
        return "unproven" if self.doubt(line) else line.verdict

    def faults_of(self, unit: str) -> list[faults.Fault]:
        return [fault for fault in self.faults if fault.unit == unit]

    def by_urgency(self, units: list[Unit]) -> list[Unit]:
        return sorted(units, key=lambda unit: (URGENCY[self.state(self.lines[unit.name])], self.lines[unit.name].when))

    def show(self, units: list[Unit]) -> None:
        lines = [self.lines[unit.name] for unit in self.by_urgency(units)]
        width = max(len(line.unit) for line in lines)
        for line in lines:
            text = f"{line.unit:{width}}  {self.state(line):8}"
            if line.verdict != "never":
                text += f"  {line.commit:9}  {line.when[:10]}  {line.seconds:4} s"
            if doubt := self.doubt(line):
                text += f"  {doubt}"
            if failures := self.faults_of(line.unit):
                text += f"  failed {len(failures)} of {line.runs} times, last at {failures[-1].commit} ({failures[-1].whose})"
            if line.seconds > LONGEST:
                text += f"  over {LONGEST // 60} minutes: split it into steps"
            print(text.rstrip())
        print(self.summary(units))

    def summary(self, units: list[Unit]) -> str:
        lines = [self.lines[unit.name] for unit in units]
        counts = ", ".join(f"{sum(self.state(line) == verdict for line in lines)} {verdict}" for verdict in URGENCY)
        earlier = sum(line.verdict != "failed" and bool(self.faults_of(line.unit)) for line in lines)
        return f"Of {len(lines)} long tests: {counts}; {earlier} failed earlier."
