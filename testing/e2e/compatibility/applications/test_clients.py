"""redis-py in its cluster and Sentinel modes, and with its cache. RINGKV_URL names the server."""

import asyncio
import os
import time
from collections.abc import Iterator
from urllib.parse import urlparse

import pytest
import redis
import redis.asyncio
from redis.cache import CacheConfig

URL = os.environ["RINGKV_URL"]
ADDRESS = (urlparse(URL).hostname, urlparse(URL).port)


@pytest.fixture(autouse=True)
def plain() -> Iterator[redis.Redis]:
    with redis.Redis.from_url(URL, decode_responses=True) as client:
        client.flushall()
        yield client


@pytest.mark.parametrize("protocol", [2, 3])
def test_cluster_mode(protocol: int) -> None:
    with redis.RedisCluster.from_url(URL, protocol=protocol, decode_responses=True) as cluster:
        assert [(node.host, node.port) for node in cluster.get_nodes()] == [ADDRESS]
        assert cluster.cluster_info()["cluster_state"] == "ok"
        assert len(cluster.cluster_nodes()) == len(cluster.cluster_shards()) == 1
        assert cluster.cluster_keyslot("{user}:name") == cluster.keyslot("user")

        cluster.mset_nonatomic({"a": 1, "b": 2})
        assert cluster.pipeline().incr("a").incr("b").execute() == [2, 3]
        assert cluster.pipeline(transaction=True).incr("a").incr("a").execute() == [3, 4]
        assert sorted(cluster.scan_iter()) == ["a", "b"]
        assert cluster.register_script("return redis.call('GET', KEYS[1])")(["b"]) == "3"

        # The client finds the keys of these commands with the help of COMMAND.
        cluster.zadd("{z}1", {"member": 1})
        assert cluster.zunionstore("{z}2", ["{z}1"]) == 1
        assert cluster.zintercard(2, ["{z}1", "{z}2"]) == 1
        assert cluster.sort("{z}1", alpha=True, store="{z}3") == 1
        cluster.xadd("stream", {"field": "value"})
        assert len(cluster.xread({"stream": 0})) == 1
        assert cluster.xinfo_stream("stream")["length"] == 1
        assert cluster.memory_usage("a") > 0

        with cluster.pubsub() as subscriber:
            subscriber.ssubscribe("news")
            assert subscriber.get_sharded_message(timeout=30)["type"] == "ssubscribe"
            assert cluster.spublish("news", "hello") == 1
            assert subscriber.get_sharded_message(timeout=30)["data"] == "hello"


def test_cluster_mode_with_asyncio() -> None:
    async def count() -> list[int]:
        async with redis.asyncio.RedisCluster.from_url(URL) as cluster:
            return await cluster.pipeline().incr("a").incr("b").incr("a").execute()

    assert asyncio.run(count()) == [1, 1, 2]


@pytest.mark.parametrize("protocol", [2, 3])
def test_sentinel_mode(protocol: int) -> None:
    sentinel = redis.Sentinel([ADDRESS], sentinel_kwargs={"protocol": protocol}, db=3)
    assert sentinel.discover_master("mymaster") == ADDRESS
    assert sentinel.master_for("mymaster").mset({"a": 1, "b": 2})
    # Without replicas, the client reads from the primary.
    assert sentinel.slave_for("mymaster").mget("a", "b") == [b"1", b"2"]


def test_client_side_cache(plain: redis.Redis) -> None:
    plain.set("price", 1)
    with redis.Redis.from_url(URL, protocol=3, cache_config=CacheConfig()) as cached:
        assert cached.get("price") == b"1"
        assert cached.get_cache().size == 1
        plain.set("price", 2)
        while cached.get("price") != b"2":
            time.sleep(0.01)
