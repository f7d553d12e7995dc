"""Django's cache, Celery and BullMQ at once, as three users. Celery's worker imports this file."""

import os
from itertools import permutations
from pathlib import Path
from subprocess import PIPE, Popen
from urllib.parse import urlsplit

import pytest
from celery import Celery
from django.core.cache.backends.redis import RedisCache
from redis import Redis
from redis.exceptions import NoPermissionError

from processes import TIMEOUT_SECONDS, eventually, running

DJANGO_URL = os.environ["DJANGO_URL"]
CELERY_URL = os.environ["CELERY_URL"]
BULLMQ_URL = os.environ["BULLMQ_URL"]
NODE = Path(os.environ["RINGKV_NODE_APPLICATIONS"])
JOBS = 20

app = Celery(__name__, broker=CELERY_URL, backend=CELERY_URL)


@app.task
def double(number: int) -> int:
    return 2 * number


def test_clearing_the_cache_loses_no_job() -> None:
    cache = RedisCache(DJANGO_URL, {})
    command = [NODE / "node/bin/node", "bullmq_producer.mjs"]
    environment = {"RINGKV_URL": BULLMQ_URL}
    with (
        running(f"celery --app {__name__} worker --concurrency 2 --task-events"),
        Popen(command, cwd=NODE, env=environment, stdin=PIPE, stdout=PIPE, text=True) as bullmq,
    ):
        eventually(app.control.ping)
        tasks = []
        for number in range(JOBS):
            tasks.append(double.delay(number))
            print(number, file=bullmq.stdin, flush=True)
            assert bullmq.stdout.readline() == "added\n"
            assert cache.add("page", number)
            assert cache.get("page") == number
            cache.clear()
            assert cache.get("page") is None
        expected = [2 * number for number in range(JOBS)]
        assert [task.get(TIMEOUT_SECONDS) for task in tasks] == expected
        # Results also arrive as messages, so this checks that they are still stored.
        assert all(app.backend.get(app.backend.get_key_for_task(task.id)) for task in tasks)
        output, _ = bullmq.communicate(timeout=TIMEOUT_SECONDS)
        assert [int(result) for result in output.split()] == expected
        assert bullmq.returncode == 0


def test_a_url_with_the_database_of_another_application_is_refused() -> None:
    for own, other in permutations(map(urlsplit, [DJANGO_URL, CELERY_URL, BULLMQ_URL]), 2):
        with pytest.raises(NoPermissionError):
            Redis.from_url(own._replace(path=other.path).geturl()).flushdb()
