"""The application of servers.py. It creates and uses its clients while it is imported."""

import asyncio
import json
import os
import ssl

from holdfast import AsyncHoldfast, Holdfast

NODE, CA = os.environ["NODE"], os.environ["SSL_CERT_FILE"]
OPTIONS = {"timeout": 60, "attempt_timeout": 60}

cas = {"system": None, "file": CA, "context": ssl.create_default_context(cafile=CA)}
clients = {name: Holdfast(NODE, ca=ca, **OPTIONS) for name, ca in cas.items()}
async_clients = {name: AsyncHoldfast(NODE, ca=ca, **OPTIONS) for name, ca in cas.items()}


def place(client, user):
    return client.orders.place({"sku": user, "user": user})


first_orders = [place(client, "ada") for client in clients.values()]
first_orders += [asyncio.run(place(client, "ada")) for client in async_clients.values()]


def describe(result):
    inherited = result.order["connection"] in [first.order["connection"] for first in first_orders]
    return json.dumps({"user": result.order["user"], "inherited": inherited}).encode()


def wsgi(environ, start_response):
    _, ca, user = environ["PATH_INFO"].split("/")
    body = describe(place(clients[ca], user))
    start_response("200 OK", [])
    return [body]


async def asgi(scope, receive, send):
    if scope["type"] == "http":
        _, ca, user = scope["path"].split("/")
        body = describe(await place(async_clients[ca], user))
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": body})
