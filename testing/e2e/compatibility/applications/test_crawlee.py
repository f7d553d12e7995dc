"""Crawlee's Redis storage, which keeps its datasets and all its metadata in JSON documents."""

import asyncio
import os

from crawlee.storage_clients import RedisStorageClient
from crawlee.storages import Dataset, KeyValueStore, RequestQueue

URL = os.environ["RINGKV_URL"]


async def open_storage[Storage: (Dataset, KeyValueStore, RequestQueue)](
    kind: type[Storage],
) -> Storage:
    return await kind.open(name="shop", storage_client=RedisStorageClient(connection_string=URL))


def test_dataset() -> None:
    async def scenario() -> None:
        dataset = await open_storage(Dataset)
        items = [{"id": n, "price": n + 0.5, "tags": ["thé", None, True]} for n in range(250)]
        await dataset.push_data(items[0])
        await dataset.push_data(items[1:])
        assert (await dataset.get_metadata()).item_count == len(items)
        assert (await dataset.get_data()).items == items
        assert (await dataset.get_data(offset=10, limit=5)).items == items[10:15]
        assert (await dataset.get_data(desc=True, limit=2)).items == items[:-3:-1]
        assert [item async for item in dataset.iterate_items()] == items
        await dataset.purge()
        assert (await dataset.get_data()).items == []
        await dataset.drop()

    asyncio.run(scenario())


def test_key_value_store() -> None:
    async def scenario() -> None:
        store = await open_storage(KeyValueStore)
        values = {"state": {"page": 3}, "text": "thé", "image": bytes(range(256))}
        for key, value in values.items():
            await store.set_value(key, value)
        keys = [record.key async for record in store.iterate_keys()]
        assert {key: await store.get_value(key) for key in keys} == values
        await store.delete_value("state")
        assert await store.get_value("state") is None
        await store.drop()

    asyncio.run(scenario())


def test_request_queue() -> None:
    async def scenario() -> None:
        queue = await open_storage(RequestQueue)
        urls = [f"https://shop.example/{number}" for number in range(50)]
        await queue.add_requests(urls, wait_for_all_requests_to_be_added=True)
        assert (await queue.add_request(urls[0])).was_already_present
        await queue.reclaim_request(await queue.fetch_next_request())
        handled = []
        while request := await queue.fetch_next_request():
            handled.append(request.url)
            await queue.mark_request_as_handled(request)
        assert sorted(handled) == sorted(urls)
        assert (await queue.add_request(urls[0])).was_already_handled
        assert await queue.get_handled_count() == await queue.get_total_count() == len(urls)
        assert await queue.is_finished()
        await queue.drop()

    asyncio.run(scenario())
