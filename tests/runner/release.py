"""tests/release.txt: the long tests that a release must pass, and how far that has come."""

import re

from plan import cost
from record import Record, output
from units import TOP, Mistake, Unit, named

NAME = "release"
FILE = TOP / "tests/release.txt"
PRODUCT = [
    *("Cargo.toml", "Cargo.lock", "crates", "scripts/dist", "scripts/install", "scripts/package", "scripts/sbin"),
    ":(glob,exclude)crates/*/tests/**",
]


def changed_lines(*commits: str) -> int:
    """The added and the removed lines of the product between two commits, or between one and the checkout."""
    files = [line.split("\t") for line in output("git", "diff", "--numstat", *commits, "--", *PRODUCT).splitlines()]
    return sum(int(count) for file in files for count in file[:2] if count.isdigit())


class Release:
    def __init__(self, record: Record) -> None:
        if not FILE.is_file():
            raise Mistake(f"{FILE}: is missing. Take it from git again")
        text = re.sub("#.*", "", FILE.read_text())
        if not (found := re.search(r"^frozen (\S+)", text, re.MULTILINE)):
            raise Mistake(f"{FILE}: lacks the line 'frozen COMMIT', or 'frozen -'")
        self.record, self.frozen = record, "" if found[1] == "-" else found[1][:8]
        if self.frozen and self.frozen not in record.commits:
            raise Mistake(f"{FILE}: {self.frozen}: no such commit")
        later = output("git", "rev-list", "--ancestry-path", f"{self.frozen}..HEAD") if self.frozen else ""
        self.since = {self.frozen, *(commit[:8] for commit in later.split())}
        self.units = named([name for unit in named(text.replace(found[0], "").split()) for name in unit.needs])

    def has_passed(self, unit: Unit) -> bool:
        """At the frozen commit or a later one. Before the freeze, any pass counts."""
        line = self.record.lines[unit.name]
        return self.record.state(line) == "passed" and (not self.frozen or line.commit in self.since)

    def missing(self) -> list[Unit]:
        return [unit for unit in self.units if not self.has_passed(unit)]

    def hours(self, units: list[Unit]) -> str:
        return f"{cost(self.record, {name for unit in units for name in unit.needs}) / 3600:.1f} hours"

    def report(self) -> bool:
        """Whether the list has passed."""
        missing = self.missing()
        print(f"The release list has {len(self.units)} tests, of {self.hours(self.units)}.")
        if not self.frozen:
            print(f"The product is not frozen yet. {len(missing)} have no pass, of {self.hours(missing)}.")
            return False
        if missing:
            print(f"It has not passed at {self.frozen}: {len(missing)} are left, of {self.hours(missing)}.")
        else:
            print(f"It has passed at {self.frozen}.")
        print(f"Lines of the product that have changed since: {changed_lines(self.frozen)}.")
        self.report_reruns()
        return not missing

    def report_reruns(self) -> None:
        passed: dict[str, list[str]] = {}
        for unit in self.units:
            line = self.record.lines[unit.name]
            for fault in self.record.faults_of(unit.name):
                if fault.commit in self.since:
                    again = f"; run again, and passed at {line.commit}" if self.has_passed(unit) else ""
                    print(f"{unit.name} {fault}{again}")
            if self.has_passed(unit):
                passed.setdefault(line.commit, []).append(unit.name)
        for commit, names in passed.items():
            if lines := changed_lines(self.frozen, commit):
                print(f"Passed at {commit}, after a change of {lines} lines:", *names)
