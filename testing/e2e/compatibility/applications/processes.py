"""Starts worker processes, and waits for what they do."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

TIMEOUT_SECONDS = 60


@contextmanager
def running(command: str) -> Iterator[subprocess.Popen[bytes]]:
    """Runs `python -m COMMAND`, and kills it and its children at the end of the block."""
    arguments = [sys.executable, "-m", *command.split()]
    with subprocess.Popen(arguments, start_new_session=True) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def eventually[T](condition: Callable[[], T | None]) -> T:
    """Polls until `condition` returns a true value, and returns that value."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (value := condition()):
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.05)
    return value
