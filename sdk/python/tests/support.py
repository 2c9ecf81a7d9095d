"""Networks without sockets, and the responses of a node."""

import asyncio
import json
import time
from unittest import mock

import httpx

import holdfast
from holdfast._network import Response
from holdfast._reply import Failure, timed_out

NODES = ["http://a:1", "http://b:1", "http://c:1"]
LAMP = {"sku": "lamp", "user": "ada"}
LOST = Failure("connection_lost", "The connection broke.", maybe_executed=True)
# A timeout that only a broken test reaches, however slow the machine is.
PATIENCE = 60


def ok(body, status=200, **headers):
    fields = {name.replace("_", "-"): value for name, value in headers.items()}
    return Response(status, httpx.Headers(fields), json.dumps(body).encode())


def order(state="held", **fields):
    return {"id": "hmmk7m2q111", "state": state, **fields}


def problem_body(status, code, **fields):
    return {"type": f"urn:holdfast:problem:{code}", "status": status, "code": code, **fields}


def problem(status, code, retry_after="", **fields):
    return ok(problem_body(status, code, **fields), status, Retry_After=retry_after)


def failed_item(status, code):
    return {"status": status, "problem": problem_body(status, code)}


def body_of(request):
    return json.loads(request.content)


def is_marked(request):
    return request.headers.get("Idempotency-Retry") == "true"


class Script:
    """A blocking network with a virtual clock. It returns the given responses in turn.

    The last response is repeated. None is a node that never responds, and an exception is raised.
    """

    blocks, is_closed = True, False

    def __init__(self, *responses, **options):
        self.responses, self.requests, self.time = list(responses), [], 0.0
        with mock.patch("holdfast._client.BlockingNetwork", return_value=self):
            self.client = holdfast.Holdfast(**{"nodes": NODES, "admin_nodes": NODES, **options})

    def now(self):
        return self.time

    async def sleep(self, seconds):
        self.time += seconds

    async def exchange(self, node, build, attempt):
        self.requests.append(build())
        attempt.sent = True
        response = self.responses.pop(0) if len(self.responses) > 1 else self.responses[0]
        if isinstance(response, BaseException):
            raise response
        if response is None:
            self.time = attempt.deadline
        return response or timed_out(True)

    def close(self):
        self.is_closed = True

    def hosts(self):
        return "".join(request.url.host for request in self.requests)


class Switchboard:
    """An asyncio network on which the test answers each request."""

    blocks, is_closed = False, False

    def __init__(self, **options):
        self.arrivals = asyncio.Queue()
        with mock.patch("holdfast._client.AsyncNetwork", return_value=self):
            self.client = holdfast.AsyncHoldfast(
                NODES, timeout=10 * PATIENCE, attempt_timeout=PATIENCE, **options
            )

    def now(self):
        return time.monotonic()

    async def sleep(self, seconds):
        await asyncio.sleep(0)

    async def exchange(self, node, build, attempt):
        response = asyncio.get_running_loop().create_future()
        attempt.sent = True
        self.arrivals.put_nowait((build(), response))
        return await response

    async def next(self):
        """Returns a request, and the future of its response."""
        return await asyncio.wait_for(self.arrivals.get(), PATIENCE)
