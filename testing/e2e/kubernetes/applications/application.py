"""An application with redis-py. See ../harness/applications.rs."""

import sys
import threading
import time

import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry

client = redis.Redis(
    host=sys.argv[1],
    port=int(sys.argv[2]),
    socket_connect_timeout=0.2,
    socket_timeout=1,
    retry=Retry(ConstantBackoff(0.01), 20),
    decode_responses=True,
)


def check(number: int) -> None:
    found = client.get(f"python:{number}")
    if found != str(number):
        print(f"wrong: {number} is {found}", flush=True)


until_end = threading.Thread(target=sys.stdin.read)
until_end.start()
written = 0
while until_end.is_alive():
    try:
        client.set(f"python:{written}", written)
        check(written)
        written += 1
        print("ok", flush=True)
    except redis.RedisError as error:
        print(f"error: {error}", flush=True)
    time.sleep(0.02)
for each in range(written):
    check(each)
