"""Adds two items to each of 600 carts, for 64 users at once. The arguments are the URLs of the workers."""

import sys
from concurrent.futures import ThreadPoolExecutor

from clients.carts import CartsClient

PORTS = [CartsClient([url], timeout=60.0) for url in sys.argv[1:]]


def fill(number: int) -> None:
    user = f"zoë-{number}"
    PORTS[number % len(PORTS)].add(user=user, item="tea")
    PORTS[(number + 1) % len(PORTS)].add_once(user=user, item="milk")


with ThreadPoolExecutor(max_workers=64) as pool:
    list(pool.map(fill, range(600)))
