"""Runs one test, and tells how each of its units has ended."""

import os
import select
import shlex
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from units import TOP, Unit, path_of

LOGS = TOP / os.environ.get("TEST_LOGS", "target/test-logs")
EVIDENCE = TOP / "target/test-evidence"
SKIPPED = 77
# See last_check in tests/lib/base.sh.
LAST_CHECK_FAILED = 78
# See tests/lib/lab.sh.
MACHINE_FAILED = 79
# The test is a process group of timeout's, which passes a signal on to all of it. It gets one if the runner is killed,
# too, and then has three minutes to clean up.
GUARD = ["setpriv", "--pdeathsig", "TERM", "timeout", "--kill-after", "180", "0"]

# The variables that choose what a test runs on.
SETTINGS = ["BIN", "EXAMPLES", "ORIGINAL", "LAB_PROGRAMS", "LAB_DEBIAN", "LAB_KERNEL", "TRANSPORT", "FENCING", "VOTES"]

# This becomes readable when the runner is to end.
INTERRUPTED = os.eventfd(0)


class Result(NamedTuple):
    unit: str
    verdict: str
    seconds: int = 0
    reason: str = ""
    # The end of the log, and where the rest is.
    details: tuple[str, ...] = ()
    # For tests/faults.tsv.
    whose: str = "unknown"
    cause: str = ""


def is_interrupted() -> bool:
    return bool(select.select([INTERRUPTED], [], [], 0)[0])


def patience(test: str) -> int:
    """The seconds after which a unit counts as hung."""
    return int(os.environ.get("TEST_TIMEOUT", "2400" if test.startswith("lab/") else "1200"))


def command_for(unit: str) -> str:
    """The command that runs this unit as it runs now."""
    settings = [f"{name}={shlex.quote(os.environ[name])}" for name in SETTINGS if os.environ.get(name)]
    return " ".join([*settings, "tests/run", unit])


def run(batch: list[Unit], until: float | None) -> Iterator[Result]:
    """Runs units of one test on the same hosts, up to the first that fails. No step begins after the time `until`."""
    test = batch[0].test
    log = LOGS / f"{test.replace('/', '-')}.log"
    evidence = EVIDENCE / f"{log.stem}-{time.strftime('%Y%m%d-%H%M%S')}-{os.getpid()}"
    LOGS.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="fivenines-run.") as folder, log.open("wb") as output:
        pipe = Path(folder, "steps")
        os.mkfifo(pipe)
        settings = {
            # A test that is not known to be in steps passes or fails as a whole.
            "TEST_STEPS": str(pipe) if batch[0].step else "",
            "TEST_EVIDENCE": str(evidence),
            "TEST_UNTIL": f"{until:.0f}" if until and batch[0].step else "",
        }
        with open(pipe, "r+b", buffering=0) as steps:
            process = subprocess.Popen(
                [*GUARD, str(path_of(test)), *(unit.step for unit in batch if unit.step)],
                cwd=TOP,
                env=os.environ | settings,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
            ended = os.pidfd_open(process.pid)
            unit, began = batch[0].needs[0], time.monotonic()
            passed: list[Result] = []
            # A test names each step when it begins, which shows that the one before has passed.
            events = [steps.fileno(), ended, INTERRUPTED]
            while steps.fileno() in (ready := select.select(events, [], [], patience(test))[0]):
                name = f"{test}:{steps.readline().decode().strip()}"
                if name != unit:
                    passed.append(Result(unit, "passed", round(time.monotonic() - began)))
                    yield passed[-1]
                    unit, began = name, time.monotonic()
            process.terminate()
            status = process.wait()
            os.close(ended)
    seconds = round(time.monotonic() - began)
    lines = log.read_text(errors="replace").splitlines()
    if INTERRUPTED in ready:
        shutil.rmtree(evidence, ignore_errors=True)
    elif ready and status == 0 and (unit == batch[-1].needs[-1] or until and time.time() > until):
        yield Result(unit, "passed", seconds)
    elif ready and status == SKIPPED:
        yield Result(unit, "skipped", seconds, "".join(lines[-1:]).removeprefix("skipped: "))
    else:
        evidence.mkdir(parents=True, exist_ok=True)
        shutil.copy(log, evidence / "test.log")
        reason = f"status {status}" if status else "it has left steps out"
        if not ready:
            reason = f"not done after {patience(test)} s"
        # The clues that follow it can be longer than what is shown.
        said = [line for line in lines if line.startswith("FAIL: ")][-1:]
        details = (
            *lines[-60:],
            *(line for line in said if line not in lines[-60:]),
            f"The evidence is in {evidence}",
            f"To run it again: {command_for(unit)}",
        )
        whose = "machine" if status == MACHINE_FAILED else "unknown"
        yield Result(unit, "failed", seconds, reason, details, whose, "".join(said).removeprefix("FAIL: ")[:160])
        # It checks the data that the steps before it have left. Alone it would pass the next time.
        if unit.endswith(":finish") or status == LAST_CHECK_FAILED:
            yield from (step._replace(verdict="failed", reason=f"by {unit}") for step in passed[1:])
