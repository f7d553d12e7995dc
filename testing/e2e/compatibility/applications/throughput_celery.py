"""Sends empty tasks through Celery for `cargo xtask bench order`, and prints a line for each
completed one. The broker is the first of REDIS_URLS, and the result backend the last."""

import os
import sys
import threading
import warnings

from celery import Celery, signals
from celery.exceptions import SecurityWarning

URLS = os.environ["REDIS_URLS"].split()
# The producer takes a ticket for each task, and the worker returns it.
tickets = threading.Semaphore(8)

app = Celery("throughput", broker=URLS[0], backend=URLS[-1])
app.conf.worker_redirect_stdouts = False
# A worker that reaches its prefetch limit waits for a timer.
app.conf.worker_prefetch_multiplier = 0


@app.task(name="empty")
def empty() -> None:
    pass


@signals.task_success.connect
def report(**_details: object) -> None:
    os.write(sys.stdout.fileno(), b"completed\n")
    tickets.release()


def produce() -> None:
    while tickets.acquire():
        empty.delay()


def fail(failure: threading.ExceptHookArgs) -> None:
    threading.__excepthook__(failure)
    os._exit(1)


warnings.simplefilter("ignore", SecurityWarning)
threading.excepthook = fail
threading.Thread(target=produce, daemon=True).start()
app.worker_main(["--quiet", "worker", "--pool=solo", "--without-mingle", "--without-gossip"])
