"""tests/faults.tsv: each failure of a long test, and whose fault it was."""

import os
from typing import NamedTuple

from units import TOP, Mistake

FILE = TOP / "tests/faults.tsv"
WHOSE = ("product", "test", "machine", "unknown")


class Fault(NamedTuple):
    unit: str
    commit: str
    when: str
    whose: str
    cause: str

    def __str__(self) -> str:
        whose = "nobody knows whose fault" if self.whose == "unknown" else f"the {self.whose}'s fault"
        return f"failed at {self.commit}, {whose}: {self.cause}"


HEAD = f"""# scripts/test --all adds a line for each failure. Whoever finds its cause corrects the last two columns.
# `whose' is one of: {", ".join(WHOSE)}.
# """ + "\t".join(Fault._fields)


def read() -> list[Fault]:
    faults = []
    for number, text in enumerate(FILE.read_text().splitlines() if FILE.exists() else [], 1):
        if not text.strip() or text.startswith("#"):
            continue
        words = text.split("\t")
        if len(words) != len(Fault._fields) or Fault(*words).whose not in WHOSE:
            raise Mistake(f"{FILE}:{number}: needs five columns with tabs, and in the fourth one of: {', '.join(WHOSE)}")
        faults.append(Fault(*words))
    return faults


def add(fault: Fault) -> None:
    with FILE.open("a") as file:
        if not file.tell():
            print(HEAD, file=file)
        print(*(" ".join(column.split()) for column in fault), sep="\t", file=file, flush=True)
        os.fsync(file.fileno())
