"""An RQ producer with a worker. See ../harness/applications.rs."""

import multiprocessing
import os
import signal
import sys
import threading
import time

import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry
from rq import Queue, SimpleWorker
from rq.job import Job

BACKLOG = 5
JOB_TIMEOUT_SECONDS = 60


def open_queue() -> Queue:
    connection = redis.Redis(
        host=sys.argv[1],
        port=int(sys.argv[2]),
        db=3,
        socket_connect_timeout=0.2,
        retry=Retry(ConstantBackoff(0.05), 100),
    )
    return Queue(connection=connection)


def exit_with_parent() -> None:
    multiprocessing.parent_process().join()
    os.kill(os.getpid(), signal.SIGKILL)


def work() -> None:
    threading.Thread(target=exit_with_parent, daemon=True).start()
    queue = open_queue()
    SimpleWorker([queue], connection=queue.connection).work(logging_level="ERROR")


def require_result(job: Job) -> None:
    deadline = time.monotonic() + JOB_TIMEOUT_SECONDS
    while job.return_value(refresh=True) != -job.args[0]:
        if time.monotonic() > deadline:
            print(f"wrong: job {job.args[0]} is {job.get_status()}", flush=True)
            sys.exit(1)
        time.sleep(0.02)


def produce() -> None:
    until_end = threading.Thread(target=sys.stdin.read, daemon=True)
    until_end.start()
    queue = open_queue()
    jobs: list[Job] = []
    while until_end.is_alive():
        jobs.append(queue.enqueue("operator.neg", len(jobs), result_ttl=-1))
        if len(jobs) >= BACKLOG:
            require_result(jobs[-BACKLOG])
            print("ok", flush=True)
        time.sleep(0.1)
    for job in jobs:
        require_result(job)


if __name__ == "__main__":
    worker = multiprocessing.Process(target=work)
    worker.start()
    try:
        produce()
    finally:
        worker.kill()
