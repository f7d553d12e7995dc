"""RQ, Celery and Dramatiq add many jobs in one call. Only RQ sends them together."""

import os

import dramatiq
from celery import Celery, group
from dramatiq.brokers.redis import RedisBroker
from redis import Redis
from rq import Queue

URL = os.environ["RINGKV_URL"]
JOBS = 10_000

redis = Redis.from_url(URL)


def test_rq() -> None:
    queue = Queue("bulk", connection=redis)
    jobs = queue.enqueue_many([Queue.prepare_data(abs, (number,)) for number in range(JOBS)])
    assert queue.job_ids == [job.id for job in jobs]
    assert queue.fetch_job(jobs[-1].id).args == (JOBS - 1,)


def test_celery() -> None:
    app = Celery(broker=URL, backend=URL)
    results = group(app.signature("job", (number,)) for number in range(JOBS)).delay()
    assert len(results) == redis.llen("celery") == JOBS


def test_dramatiq() -> None:
    broker = RedisBroker(url=URL)
    actor = dramatiq.actor(abs, broker=broker)
    dramatiq.group([actor.message(number) for number in range(JOBS)], broker=broker).run()
    assert redis.llen("dramatiq:default") == redis.hlen("dramatiq:default.msgs") == JOBS
