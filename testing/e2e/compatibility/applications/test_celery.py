"""Celery, with ringkv as broker and result backend. The worker imports this file."""

import os
import queue
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack

import pytest
from celery import Celery, Task, chain, chord, group
from celery.exceptions import TaskRevokedError

from processes import TIMEOUT_SECONDS, eventually, running

URL = os.environ["RINGKV_URL"]
WORKER = f"celery --app {__name__} worker --concurrency 2 --task-events"

app = Celery(__name__, broker=URL, backend=URL)


@app.task
def add(left: int, right: int) -> int:
    return left + right


@app.task
def total(numbers: list[int]) -> int:
    return sum(numbers)


@app.task
def now() -> float:
    return time.time()


@app.task(bind=True, max_retries=2, default_retry_delay=0.1)
def flaky(task: Task, failures: int) -> int:
    if task.request.retries < failures:
        raise task.retry(exc=ValueError("not yet"))
    return task.request.retries


@pytest.fixture(scope="module", autouse=True)
def worker() -> Iterator[None]:
    with running(f"{WORKER} --hostname first@test"):
        eventually(app.control.ping)
        yield


def test_results() -> None:
    results = [add.delay(number, 1) for number in range(200)]
    assert [result.get(TIMEOUT_SECONDS) for result in results] == list(range(1, 201))
    results[0].forget()
    assert app.AsyncResult(results[0].id).state == "PENDING"


def test_retries() -> None:
    assert flaky.delay(2).get(TIMEOUT_SECONDS) == 2
    with pytest.raises(ValueError, match="not yet"):
        flaky.delay(3).get(TIMEOUT_SECONDS)


def test_countdown() -> None:
    due = time.time() + 1
    assert now.apply_async(countdown=1).get(TIMEOUT_SECONDS) >= due


def test_workflows() -> None:
    assert chain(add.s(1, 2), add.s(3), add.s(4))().get(TIMEOUT_SECONDS) == 10
    doubles = group(add.s(number, number) for number in range(50))
    assert chord(doubles)(total.s()).get(TIMEOUT_SECONDS) == 2450


def test_priorities_and_purging() -> None:
    add.apply_async((1, 1), queue="later")
    with app.connection() as connection:
        assert connection.default_channel.queue_purge("later") == 1
    results = [now.apply_async(queue="later", priority=priority) for priority in (9, 0)]
    with running(f"{WORKER} --hostname second@test --queues later --pool solo") as second:
        low, high = (result.get(TIMEOUT_SECONDS) for result in results)
        assert high < low
        app.control.shutdown(destination=["second@test"])
        assert second.wait(TIMEOUT_SECONDS) == 0


def test_inspecting_and_revoking() -> None:
    inspect = app.control.inspect(["first@test"], timeout=TIMEOUT_SECONDS)
    result = now.apply_async(countdown=3600)
    scheduled = eventually(lambda: inspect.scheduled()["first@test"])
    assert [entry["request"]["id"] for entry in scheduled] == [result.id]
    assert add.name in inspect.registered()["first@test"]
    assert inspect.stats()["first@test"]["broker"]["transport"] == "redis"
    result.revoke()
    with pytest.raises(TaskRevokedError):
        result.get(TIMEOUT_SECONDS)


def test_events() -> None:
    """Flower and other monitors are built on these events."""
    events: queue.Queue[dict[str, object]] = queue.Queue()
    with ExitStack() as stack:
        receiver = app.events.Receiver(stack.enter_context(app.connection()), {"*": events.put})
        monitor = threading.Thread(target=receiver.capture)
        monitor.start()
        stack.callback(monitor.join)
        stack.callback(setattr, receiver, "should_stop", True)
        # The first heartbeat shows that the receiver has subscribed.
        events.get(timeout=TIMEOUT_SECONDS)
        task = add.delay(20, 22).id
        received = iter(lambda: events.get(timeout=TIMEOUT_SECONDS), None)
        succeeded = (event for event in received if event["type"] == "task-succeeded")
        assert next(event for event in succeeded if event["uuid"] == task)["result"] == "42"
