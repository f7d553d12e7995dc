"""A Celery worker or producer with default settings, for failovers.rs."""

import os
import sys

from celery import Celery

URL = os.environ["RINGKV_URL"]

app = Celery("failover", broker=URL, backend=URL)


@app.task(name="record")
def record(number: int) -> None:
    with open(os.environ["RINGKV_JOBS"], "a") as jobs:
        jobs.write(f"{number}\n")


if __name__ == "__main__":
    if sys.argv[1] == "work":
        app.worker_main(["worker", "--concurrency=2"])
    else:
        for line in sys.stdin:
            record.delay(int(line))
