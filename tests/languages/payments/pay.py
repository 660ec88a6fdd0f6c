"""Pays the orders on stdin with the generated client. The program `check-payments` describes the lines."""

import sys
from concurrent.futures import ThreadPoolExecutor
from functools import cache

from clients import rpcnet
from clients.payments import PaymentsClient


@cache
def client_for(nodes: tuple[str, ...]) -> PaymentsClient:
    return PaymentsClient(list(nodes), timeout=60.0)


def pay(client: PaymentsClient, order: int) -> None:
    try:
        outcome = f"paid {client.pay(order=order)}"
    except rpcnet.OutcomeUnknown:
        outcome = "unknown"
    except Exception as error:  # noqa: BLE001 - the pool would hide it
        outcome = f"failed {error!r}"

    sys.stdout.write(f"{order} {outcome}\n")
    sys.stdout.flush()


with ThreadPoolExecutor(max_workers=16) as pool:
    for line in sys.stdin:
        order, *nodes = line.split()
        pool.submit(pay, client_for(tuple(nodes)), int(order))
