"""Sends empty jobs through RQ for `cargo xtask bench transactions`, and prints a line for each
completed one. Producers and workers have connections of their own, spread over REDIS_URLS."""

import os
import sys
import threading

from redis import Redis
from rq import Queue, SimpleWorker
from rq.timeouts import TimerDeathPenalty

WORKERS = 12
URLS = os.environ["REDIS_URLS"].split()
# A producer takes a ticket for each job, and the worker returns it.
tickets = threading.Semaphore(4 * WORKERS)


class ThreadWorker(SimpleWorker):
    """Does without signals, which only the main thread can handle."""

    death_penalty_class = TimerDeathPenalty

    def _install_signal_handlers(self) -> None:
        pass

    def handle_job_success(self, *arguments: object, **options: object) -> None:
        super().handle_job_success(*arguments, **options)
        os.write(sys.stdout.fileno(), b"completed\n")
        tickets.release()


def produce(queue: Queue) -> None:
    while tickets.acquire():
        queue.enqueue("os.getpid")


def work(queue: Queue) -> None:
    ThreadWorker([queue], connection=queue.connection).work(logging_level="ERROR")
    raise RuntimeError("a worker has stopped")


def fail(failure: threading.ExceptHookArgs) -> None:
    threading.__excepthook__(failure)
    os._exit(1)


threading.excepthook = fail
for number in range(WORKERS):
    for role in (produce, work):
        connection = Redis.from_url(URLS[number % len(URLS)])
        threading.Thread(target=role, args=[Queue(connection=connection)]).start()
# Workers start timer threads, which Python forbids once the main thread has ended.
threading.Event().wait()
