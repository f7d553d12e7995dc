"""A plugin of pytest: one line for each test, with what came of it, in the file RINGKV_REPORT."""

import os
import socket
import tracemalloc
from typing import Any
from urllib.parse import urlparse

import pytest

outcomes = {}


@pytest.fixture(autouse=True)
def no_tracemalloc():
    """The suite traces every allocation, which makes it several times slower."""
    tracemalloc.stop()
    yield


@pytest.fixture(autouse=True)
def no_other_servers(pytestconfig: pytest.Config, monkeypatch: pytest.MonkeyPatch) -> None:
    """Skips the tests that ignore --redis-url, as they would reach whatever listens on a fixed port."""
    url, resolve = urlparse(pytestconfig.getoption("--redis-url")), socket.getaddrinfo

    def resolve_ringkv(host: str, port: int, *args: Any, **options: Any) -> Any:
        if (host, port) != (url.hostname, url.port):
            pytest.skip(f"needs a server at {host}:{port}")
        return resolve(host, port, *args, **options)

    monkeypatch.setattr(socket, "getaddrinfo", resolve_ringkv)


def pytest_runtest_logreport(report):
    outcome = report.outcome
    if report.when != "call" and outcome == "passed":
        return
    known = outcomes.get(report.nodeid)
    if known != "failed":
        outcomes[report.nodeid] = outcome


def pytest_sessionfinish():
    with open(os.environ["RINGKV_REPORT"], "w", encoding="utf-8") as file:
        for name in sorted(outcomes):
            print(outcomes[name], name, file=file)
