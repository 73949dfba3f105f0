"""Chooses the long tests that run next."""

from record import LONGEST, Record
from units import Unit


def expected(record: Record, name: str) -> int:
    """The seconds of a unit. They are guessed unless it has passed: a failure may come early, or after a hang."""
    line = record.lines[name]
    if line.verdict == "passed":
        return line.seconds
    return min(max(line.seconds, 120 if ":" in name else 300), LONGEST)


def cost(record: Record, names: set[str]) -> int:
    return sum(expected(record, name) for name in names)


def next_batch(record: Record, waiting: list[Unit], seconds: float) -> list[Unit]:
    """The most urgent unit that fits into the time, and the other steps of its test that get their turn in that time."""
    chosen: list[Unit] = []
    names: set[str] = set()
    for unit in record.by_urgency(waiting):
        if cost(record, names | set(unit.needs)) <= seconds:
            chosen.append(unit)
            names |= set(unit.needs)

    batch = [unit for unit in waiting if unit in chosen and unit.test == chosen[0].test]
    failed = [unit for unit in chosen if record.lines[unit.name].verdict == "failed"]
    own = [unit for unit in batch if unit in failed]
    if all(unit.step == "setup" for unit in own):
        return batch
    # What has failed does not wait for other steps. Those that delay nothing of it follow on the same hosts.
    needed = {name for unit in own for name in unit.needs}
    before = batch[: batch.index(own[-1])]
    return batch if len(own) == len(failed) and all(unit.name in needed for unit in before) else own
