"""RQ with worker processes. The workers import this file."""

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from datetime import timedelta

import pytest
from redis import Redis
from rq import Queue, Repeat, Retry, Worker, get_current_job
from rq.command import send_shutdown_command, send_stop_job_command
from rq.job import Job, JobStatus
from rq.results import Result

from processes import TIMEOUT_SECONDS, eventually, running

URL = os.environ["RINGKV_URL"]
WORKER = f"rq.cli worker --url {URL}"

redis = Redis.from_url(URL, socket_timeout=TIMEOUT_SECONDS)
high, default, single = (Queue(name, connection=redis) for name in ("high", "default", "single"))


def add(left: int, right: int) -> int:
    return left + right


def flaky(failures: int) -> int:
    job = get_current_job()
    job.meta["attempts"] = job.meta.get("attempts", 0) + 1
    job.save_meta()
    if job.meta["attempts"] <= failures:
        raise ValueError("not yet")
    return job.meta["attempts"]


def wait_for(job: Job, status: JobStatus) -> None:
    eventually(lambda: job.get_status() == status)


def result_of(job: Job) -> object:
    wait_for(job, JobStatus.FINISHED)
    return job.return_value(refresh=True)


@pytest.fixture(scope="module", autouse=True)
def worker() -> Iterator[None]:
    with running(f"{WORKER} --name first --with-scheduler high default"):
        yield


def test_results() -> None:
    jobs = default.enqueue_many([Queue.prepare_data(add, (number, 1)) for number in range(10)])
    assert jobs[-1].latest_result(timeout=TIMEOUT_SECONDS).return_value == 10
    assert [result_of(job) for job in jobs] == list(range(1, 11))
    assert {job.id for job in jobs} <= set(default.finished_job_registry.get_job_ids())


def test_retries() -> None:
    assert result_of(high.enqueue(flaky, 2, retry=Retry(max=2, interval=[0, 1]))) == 3


def test_requeueing_a_failed_job() -> None:
    job = high.enqueue(flaky, 1)
    wait_for(job, JobStatus.FAILED)
    assert "not yet" in job.latest_result().exc_string
    high.failed_job_registry.requeue(job)
    assert result_of(job) == 2
    assert [result.type for result in job.results()] == [Result.Type.SUCCESSFUL, Result.Type.FAILED]


def test_scheduling() -> None:
    later = default.enqueue_in(timedelta(hours=1), add, 0, 0)
    assert result_of(default.enqueue_in(timedelta(seconds=1), add, 1, 2)) == 3
    assert default.scheduled_job_registry.get_job_ids() == [later.id]
    later.cancel()
    assert default.canceled_job_registry.get_job_ids() == [later.id]
    repeated = default.enqueue(add, 1, 1, repeat=Repeat(times=2, interval=1))
    eventually(lambda: len(repeated.results()) == 3)


def test_dependencies() -> None:
    first = default.enqueue_in(timedelta(hours=1), add, 1, 2)
    second = high.enqueue(add, 3, 4, depends_on=first)
    assert high.deferred_job_registry.get_job_ids() == [second.id]
    default.scheduled_job_registry.requeue(first)
    assert result_of(second) == 7


def test_stopping_a_job() -> None:
    job = default.enqueue(time.sleep, TIMEOUT_SECONDS)
    wait_for(job, JobStatus.STARTED)
    send_stop_job_command(redis, job.id)
    wait_for(job, JobStatus.STOPPED)


def test_monitoring_and_shutdown() -> None:
    """A worker with a single queue dequeues with BLMOVE instead of BLPOP."""
    with running(f"{WORKER} --name second single") as second:
        assert result_of(single.enqueue(add, 1, 2)) == 3
        assert {worker.name for worker in Worker.all(redis)} == {"first", "second"}
        eventually(lambda: Worker.all(queue=single)[0].successful_job_count == 1)
        info = subprocess.check_output([sys.executable, "-m", "rq.cli", "info", "--url", URL])
        assert b"2 workers, 3 queues" in info
        send_shutdown_command(redis, "second")
        assert second.wait(TIMEOUT_SECONDS) == 0
    assert [worker.name for worker in Worker.all(redis)] == ["first"]


def test_emptying_a_queue() -> None:
    idle = Queue("idle", connection=redis)
    jobs = idle.enqueue_many([Queue.prepare_data(add, (1, 1)) for _ in range(500)])
    assert idle.get_job_position(jobs[321]) == 321
    idle.delete()
    assert (idle.count, idle.fetch_job(jobs[0].id)) == (0, None)
