"""Both Redis layers of Django Channels. Daphne imports this file, and the worker runs it."""

import asyncio
import os
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import django
import pytest
from channels.consumer import AsyncConsumer
from channels.exceptions import ChannelFull
from channels.generic.websocket import AsyncWebsocketConsumer
from channels.layers import get_channel_layer
from channels.routing import ChannelNameRouter, ProtocolTypeRouter, URLRouter
from django.conf import settings
from django.core.management import call_command
from django.urls import path
from websockets.sync.client import unix_connect

from processes import TIMEOUT_SECONDS, eventually, running

# The default read timeout of redis-py 8 is too short for the core layer's BZPOPMIN, on any server.
HOST = {"address": os.environ["RINGKV_URL"], "socket_timeout": TIMEOUT_SECONDS}
LAYERS = {
    "core": {
        "BACKEND": "channels_redis.core.RedisChannelLayer",
        "CONFIG": {"hosts": [HOST]},
    },
    "pubsub": {
        "BACKEND": "channels_redis.pubsub.RedisPubSubChannelLayer",
        "CONFIG": {"hosts": [os.environ["RINGKV_URL"]]},
    },
}

settings.configure(
    INSTALLED_APPS=["channels"], ASGI_APPLICATION=f"{__name__}.application", CHANNEL_LAYERS=LAYERS
)
django.setup()


class Chat(AsyncWebsocketConsumer):
    """Sends each message to everybody in the room."""

    def __init__(self, layer: str) -> None:
        self.channel_layer_alias = layer
        self.groups = ["room"]

    async def receive(self, text_data: str) -> None:
        await self.channel_layer.group_send("room", {"type": "said", "text": text_data})

    async def said(self, event: dict[str, str]) -> None:
        await self.send(event["text"])


class Shout(AsyncConsumer):
    """A background task that answers to the room, through the layer that the event names."""

    channel_layer_alias = "core"

    async def shout(self, event: dict[str, str]) -> None:
        message = {"type": "said", "text": event["text"].upper()}
        await get_channel_layer(event["layer"]).group_send("room", message)


application = ProtocolTypeRouter(
    {
        "websocket": URLRouter([path(layer, Chat.as_asgi(layer=layer)) for layer in LAYERS]),
        "channel": ChannelNameRouter({"shout": Shout.as_asgi()}),
    }
)


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Path]]:
    """Starts a worker and two web servers, and returns the sockets of the servers."""
    sockets = [tmp_path_factory.mktemp("daphne") / "socket" for _ in range(2)]
    with ExitStack() as stack:
        stack.enter_context(running(__name__))
        for socket in sockets:
            stack.enter_context(running(f"daphne --unix-socket {socket} {__name__}:application"))
        eventually(lambda: all(socket.exists() for socket in sockets))
        yield sockets


@pytest.mark.parametrize("layer", LAYERS)
def test_groups(servers: list[Path], layer: str) -> None:
    with ExitStack() as stack:
        url = f"ws://localhost/{layer}"
        clients = [stack.enter_context(unix_connect(str(socket), url)) for socket in servers * 2]

        def received() -> set[str | bytes]:
            return {client.recv(TIMEOUT_SECONDS) for client in clients}

        for number in range(20):
            clients[number % len(clients)].send(str(number))
            assert received() == {str(number)}
        event = {"type": "shout", "layer": layer, "text": "hello"}
        asyncio.run(get_channel_layer("core").send("shout", event))
        assert received() == {"HELLO"}


def test_capacity() -> None:
    async def fill() -> None:
        layer = get_channel_layer("core")
        for number in range(layer.capacity):
            await layer.send("full", {"number": number})
        with pytest.raises(ChannelFull):
            await layer.send("full", {})
        assert await layer.receive("full") == {"number": 0}
        await layer.send("full", {})

    asyncio.run(fill())


def test_flush() -> None:
    async def flush() -> None:
        layer = get_channel_layer("core")
        await layer.send("flushed", {"before": "flush"})
        await layer.flush()
        await layer.send("flushed", {"after": "flush"})
        assert await layer.receive("flushed") == {"after": "flush"}

    asyncio.run(flush())


if __name__ == "__main__":
    call_command("runworker", "shout", layer="core")
