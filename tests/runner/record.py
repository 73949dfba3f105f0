"""tests/record.tsv: how each long test has ended the last time, and whether it has ever failed."""

import fcntl
import os
import subprocess
import time
from typing import NamedTuple

from units import TOP, Mistake, Unit

FILE = TOP / "tests/record.tsv"
# In this order they run again. Within `passed' and `skipped', the oldest is the first.
URGENCY = {"failed": 0, "never": 1, "passed": 2, "skipped": 2}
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
    failures: int = 0
    last_failure: str = "-"


HEAD = "# scripts/test --all writes this file, and scripts/test --state shows it.\n# " + "\t".join(Line._fields) + "\n"


def this_commit() -> str:
    def git(*words: str) -> str:
        return subprocess.run(["git", "-C", TOP, *words], capture_output=True, text=True, check=False).stdout.strip()

    changes = git("status", "--porcelain", "--", ".", f":!{FILE.relative_to(TOP)}")
    return (git("rev-parse", "--short=8", "HEAD") or "unknown") + ("+" if changes else "")


class Record:
    def __init__(self, units: list[Unit]) -> None:
        """`units` are all long tests. Lines of others are dropped."""
        self.lines = {unit.name: Line(unit.name) for unit in units}
        self.commit = this_commit()
        self.read()

    def read(self) -> None:
        for number, text in enumerate(FILE.read_text().splitlines() if FILE.exists() else [], 1):
            if not text.strip() or text.startswith("#"):
                continue
            try:
                unit, verdict, commit, when, seconds, runs, failures, last = text.split("\t")
                line = Line(unit, verdict, commit, when, int(seconds), int(runs), int(failures), last)
                if verdict not in URGENCY:
                    raise ValueError(verdict)
            except ValueError:
                raise Mistake(f"{FILE}:{number}: not a line of the record. Take the file from git again") from None
            if unit in self.lines:
                self.lines[unit] = line

    def note(self, unit: str, verdict: str, seconds: int) -> None:
        """Keeps what another run has noted meanwhile. The lock is on the folder, because the file is replaced."""
        folder = os.open(FILE.parent, os.O_RDONLY)
        try:
            fcntl.flock(folder, fcntl.LOCK_EX)
            self.read()
            self.write(unit, verdict, seconds)
        finally:
            os.close(folder)

    def write(self, unit: str, verdict: str, seconds: int) -> None:
        """Replaces the file at once, so that a run which is killed keeps all that has ended."""
        old, now = self.lines[unit], time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        new = Line(unit, verdict, self.commit, now, seconds, old.runs + 1, old.failures, old.last_failure)
        if verdict == "failed":
            new = new._replace(failures=old.failures + 1, last_failure=f"{self.commit} {now[:10]}")
        self.lines[unit] = new
        with open(FILE.with_suffix(".new"), "w") as file:
            file.write(HEAD + "".join("\t".join(map(str, line)) + "\n" for line in self.lines.values()))
            file.flush()
            os.fsync(file.fileno())
        os.replace(file.name, FILE)

    def by_urgency(self, units: list[Unit]) -> list[Unit]:
        return sorted(units, key=lambda unit: (URGENCY[self.lines[unit.name].verdict], self.lines[unit.name].when))

    def show(self, units: list[Unit]) -> None:
        lines = [self.lines[unit.name] for unit in self.by_urgency(units)]
        width = max(len(line.unit) for line in lines)
        for line in lines:
            text = f"{line.unit:{width}}  {line.verdict:7}"
            if line.runs:
                text += f"  {line.commit:9}  {line.when[:10]}  {line.seconds:4} s"
            if line.failures:
                text += f"  failed {line.failures} of {line.runs} times, last at {line.last_failure}"
            if line.seconds > LONGEST:
                text += f"  over {LONGEST // 60} minutes: split it into steps"
            print(text.rstrip())
        print(self.summary(units))

    def summary(self, units: list[Unit]) -> str:
        lines = [self.lines[unit.name] for unit in units]
        counts = ", ".join(f"{sum(line.verdict == verdict for line in lines)} {verdict}" for verdict in URGENCY)
        earlier = sum(line.verdict != "failed" and line.failures > 0 for line in lines)
        return f"Of {len(lines)} long tests: {counts}; {earlier} failed earlier."
