"""Applications for Redis as their users run them, unchanged. RINGKV_URL names the server."""

import asyncio
import os

import django
import flask
import pytest
import redis
import redis.asyncio
from django.conf import settings
from django.http import HttpResponse
from django.urls import path

URL = os.environ["RINGKV_URL"]


def count_visits(request):
    request.session["visits"] = request.session.get("visits", 0) + 1
    return HttpResponse(str(request.session["visits"]))


urlpatterns = [path("", count_visits)]

settings.configure(
    SECRET_KEY="secret",
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    INSTALLED_APPS=["django.contrib.sessions"],
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
    CACHES={
        "default": {
            "BACKEND": "django.core.cache.backends.redis.RedisCache",
            "LOCATION": f"{URL}/1",
        },
        "django-redis": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": f"{URL}/2"},
    },
)
django.setup()


@pytest.fixture
def client():
    client = redis.Redis.from_url(URL, decode_responses=True)
    client.flushall()
    return client


def test_redis_py_lock(client):
    lock = client.lock("job", timeout=30)
    assert lock.acquire(blocking=False)
    assert not client.lock("job").acquire(blocking=False)
    lock.extend(10)
    lock.reacquire()
    lock.release()
    with client.lock("job", timeout=30):
        assert client.exists("job")
    assert not client.exists("job")


def test_redis_py_pipelines(client):
    with client.pipeline() as pipeline:
        pipeline.set("a", 1).set("b", 2).expire("a", 60).mget("a", "b")
        assert pipeline.execute() == [True, True, True, ["1", "2"]]

    def double(pipeline):
        value = int(pipeline.get("a"))
        pipeline.multi()
        pipeline.set("a", 2 * value)

    client.transaction(double, "a")
    assert client.get("a") == "2"


def test_redis_py_asyncio():
    async def use():
        async with redis.asyncio.Redis.from_url(URL) as client:
            await client.flushall()
            await asyncio.gather(*(client.incr("n") for _ in range(50)))
            async with client.lock("job", timeout=30):
                async with client.pipeline(transaction=True) as pipeline:
                    return await pipeline.get("n").delete("n").execute()

    assert asyncio.run(use()) == [b"50", 1]


@pytest.mark.parametrize("name", ["default", "django-redis"])
def test_django_cache(client, name):
    from django.core.cache import caches

    client.set("of another database", 1)
    cache = caches[name]
    cache.set_many({"a": [1], "b": 2}, timeout=60)
    assert cache.get_many(["a", "b", "c"]) == {"a": [1], "b": 2}
    assert not cache.add("b", 3)
    assert cache.incr("b") == 3
    assert cache.get_or_set("c", lambda: 4, 60) == 4
    if name == "django-redis":
        assert cache.ttl("a") in range(50, 61)
        with cache.lock("lock", timeout=30):
            assert cache.delete_pattern("[ab]") == 2
    cache.clear()
    assert cache.get("c") is None
    assert client.keys() == ["of another database"]


def test_django_sessions(client):
    from django.test import Client

    browser, other = Client(), Client()
    assert [browser.get("/").content for _ in range(2)] == [b"1", b"2"]
    assert other.get("/").content == b"1"


def test_flask_session(client):
    from flask_session import Session

    app = flask.Flask("sessions")
    app.config.update(SESSION_TYPE="redis", SESSION_REDIS=redis.Redis.from_url(URL))
    Session(app)

    @app.get("/")
    def visits():
        flask.session["visits"] = flask.session.get("visits", 0) + 1
        return str(flask.session["visits"])

    browser = app.test_client()
    assert [browser.get("/").text for _ in range(3)] == ["1", "2", "3"]


@pytest.mark.parametrize("strategy", ["fixed-window", "sliding-window-counter"])
def test_flask_limiter(client, strategy):
    from flask_limiter import Limiter
    from flask_limiter.util import get_remote_address

    app = flask.Flask("limits")
    Limiter(
        get_remote_address,
        app=app,
        storage_uri=URL,
        strategy=strategy,
        default_limits=["2 per hour"],
    )
    app.get("/")(lambda: "in")
    browser = app.test_client()
    assert [browser.get("/").status_code for _ in range(3)] == [200, 200, 429]


def test_dogpile_cache(client):
    from dogpile.cache import make_region

    arguments = {"url": URL, "distributed_lock": True, "lock_timeout": 30}
    region = make_region().configure("dogpile.cache.redis", 60, arguments=arguments)
    made = []

    @region.cache_on_arguments()
    def make(number):
        made.append(number)
        return 2 * number

    assert [make(4), make(4), made] == [8, 8, [4]]
    region.set_multi({"a": 1, "b": 2})
    assert region.get_multi(["a", "b"]) == [1, 2]


def test_requests_cache(client):
    from requests_cache import CachedResponse, RedisCache

    cache = RedisCache("pages", connection=redis.Redis.from_url(URL))
    cache.responses["page"] = CachedResponse(status_code=200)
    assert cache.responses["page"].status_code == 200
    assert len(cache.responses) == 1


def test_flask_caching(client):
    from flask_caching import Cache

    app = flask.Flask("caching")
    cache = Cache(app, config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": URL})
    made = []

    @app.get("/")
    @cache.cached(timeout=60)
    def page():
        made.append("page")
        return str(len(made))

    @cache.memoize(60)
    def double(number):
        made.append(number)
        return 2 * number

    browser = app.test_client()
    assert [browser.get("/").text for _ in range(2)] == ["1", "1"]
    with app.app_context():
        assert [double(4), double(4), made] == [8, 8, ["page", 4]]
        cache.delete_memoized(double)
        assert [double(4), made] == [8, ["page", 4, 4]]
        cache.set_many({"a": [1], "b": 2}, timeout=60)
        assert cache.get_many("a", "b", "c") == [[1], 2, None]
        assert not cache.add("b", 3)
        cache.clear()
    assert client.keys() == []


def test_aiocache(client):
    from aiocache import Cache
    from aiocache.lock import OptimisticLock, OptimisticLockError, RedLock

    async def read(cache):
        async with RedLock(cache, "made", lease=30):
            return await cache.get("made")

    async def use():
        async with Cache.from_url(URL) as cache:
            await cache.multi_set([("a", [1]), ("b", 2)], ttl=60)
            assert await cache.multi_get(["a", "b", "c"]) == [[1], 2, None]
            assert client.ttl("a") in range(50, 61)
            # RedLock lets a rival in if it reads its refusal before the holder has read its OK, so
            # the holder goes first.
            async with RedLock(cache, "made", lease=30):
                rivals = [asyncio.create_task(read(cache)) for _ in range(4)]
                finished, _ = await asyncio.wait(rivals, timeout=0.5)
                assert not finished
                await cache.set("made", "by the holder", ttl=60)
            assert await asyncio.gather(*rivals) == ["by the holder"] * 4
            async with OptimisticLock(cache, "b") as lock:
                await lock.cas(3)
                with pytest.raises(OptimisticLockError):
                    await lock.cas(4)

    asyncio.run(use())
    assert sorted(client.keys()) == ["a", "b", "made"]


def test_cashews(client):
    from cashews import Cache, LockedError, RateLimitError

    cache = Cache()
    cache.setup(URL)
    made = []

    @cache(ttl="10m", key="double:{number}")
    async def double(number):
        made.append(number)
        return 2 * number

    @cache.rate_limit(limit=2, period="10m")
    async def enter():
        return "in"

    async def use():
        assert [await double(4), await double(4), made] == [8, 8, [4]]
        await cache.delete_match("double:*")
        assert [await double(4), made] == [8, [4, 4]]
        assert [await enter(), await enter()] == ["in", "in"]
        with pytest.raises(RateLimitError):
            await enter()
        async with cache.lock("job", expire=30):
            with pytest.raises(LockedError):
                async with cache.lock("job", expire=30, wait=False):
                    pass
        async with cache.lock("job", expire=30, wait=False):
            pass
        await cache.close()

    asyncio.run(use())


def test_redlock_py(client):
    from redlock import Redlock

    locks = Redlock([URL], retry_count=1)
    lock = locks.lock("job", 30_000)
    assert lock
    assert not locks.lock("job", 30_000)
    locks.unlock(lock)
    assert locks.lock("job", 30_000)


def test_sherlock(client):
    from sherlock import RedisLock

    lock, other = [RedisLock("job", client=client, expire=30) for _ in range(2)]
    assert lock.acquire()
    assert not other.acquire(blocking=False)
    assert lock.renew()
    lock.release()
    with other:
        assert lock.locked()
    assert not lock.locked()


def test_pottery_locks(client):
    from pottery import NextID, Redlock

    lock, other = [Redlock(key="job", masters={client}) for _ in range(2)]
    assert lock.acquire()
    assert not other.acquire(blocking=False)
    lock.extend()
    lock.release()
    with other:
        assert other.locked()
    assert not other.locked()
    ids, others = [NextID(key="ids", masters={client}) for _ in range(2)]
    assert [next(ids), next(others), next(ids)] == [1, 2, 3]


def test_pottery_caches(client):
    from pottery import RedisDict, redis_cache

    users = RedisDict({"a": 1}, redis=client, key="users")
    users["b"] = [2]
    users.update({"a": 3})
    assert users.to_dict() == RedisDict(redis=client, key="users") == {"a": 3, "b": [2]}
    del users["a"]
    assert ["a" in users, len(users), list(users)] == [False, 1, ["b"]]
    made = []

    @redis_cache(redis=client, key="double", timeout=60)
    def double(number):
        made.append(number)
        return 2 * number

    assert [double(4), double(4), made] == [8, 8, [4]]
