"""The two networks, against servers that misbehave."""

import asyncio
import contextlib
import json
import os
import queue
import socket
import socketserver
import ssl
import subprocess
import tempfile
import threading
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from unittest import mock

from support import LAMP, PATIENCE, order

from holdfast import AsyncHoldfast, Holdfast, NotExecutedError, OutcomeUnknownError


class Handler(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def setup(self):
        super().setup()
        self.id = str(uuid.uuid4())

    def do_POST(self):
        self.user = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["user"]
        self.server.arrivals.put(self.user)
        getattr(self, self.user, self.accept)()

    def accept(self):
        body = json.dumps(order(user=self.user, connection=self.id)).encode()
        self.wfile.write(
            b"HTTP/1.1 201 Created\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)
        )

    def hang(self):
        self.server.ending.wait()
        self.accept()

    def meet(self):
        self.server.pair.wait(PATIENCE)
        self.accept()

    meet_too = meet

    def drip(self):
        self.wfile.write(b"HTTP/1.1 201 Created\r\nX-Slow: ")
        while not self.server.ending.wait(0.05):
            self.wfile.write(b"x")

    def echo(self):
        self.wfile.write(self.headers["Authorization"].encode() + b"\r\n\r\n")


class Server(socketserver.ThreadingTCPServer):
    """The user of an order selects a method of Handler."""

    daemon_threads, request_queue_size = True, 128

    def __init__(self, tls=None):
        super().__init__(("127.0.0.1", 0), Handler)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_address[1]}"
        self.arrivals, self.ending = queue.Queue(), threading.Event()
        self.pair = threading.Barrier(2)
        threading.Thread(target=self.serve_forever, args=[0.005]).start()

    def handle_error(self, request, client_address):
        """Clients of these tests close their connections at any time."""

    def stop(self):
        self.ending.set()
        self.shutdown()
        self.server_close()


def self_signed(test):
    """Returns a server's context, and the file of its certificate."""
    directory = tempfile.TemporaryDirectory()
    test.addCleanup(directory.cleanup)
    cert, key = Path(directory.name, "cert.pem"), Path(directory.name, "key.pem")
    command = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
    names = "-subj /CN=node -addext subjectAltName=IP:127.0.0.1"
    args = [*command.split(), *names.split(), "-out", cert, "-keyout", key]
    subprocess.run(args, check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(cert, key)
    return tls, cert


class NetworkTests:
    """A subclass provides `open`, and `place`, which any thread may call."""

    def setUp(self):
        self.server = self.serve()
        for patch in (
            # One failure ends a call, so that no test needs a short timeout to see it.
            mock.patch("holdfast._retry._MIN_ATTEMPT", 10 * PATIENCE),
            # A stall of the machine must not replace a connection.
            mock.patch("holdfast._network._ONE_CONNECTION.keepalive_expiry", PATIENCE),
        ):
            patch.start()
            self.addCleanup(patch.stop)

    def serve(self, tls=None):
        server = Server(tls)
        self.addCleanup(server.stop)
        return server

    def connect(self, url=None, **options):
        return self.open(url or self.server.url, timeout=PATIENCE, attempt_timeout=60, **options)

    def test_concurrent_calls_share_few_connections(self):
        client, users = self.connect(max_connections=2), [f"user-{i}" for i in range(24)]
        with ThreadPoolExecutor(8) as threads:
            orders = [r.order for r in threads.map(lambda user: self.place(client, user), users)]
        self.assertEqual([placed["user"] for placed in orders], users)
        self.assertLessEqual(len({placed["connection"] for placed in orders}), 2)

    def test_a_dripping_response_ends_at_the_deadline(self):
        client, timeout = self.connect(max_connections=1), 0.2
        with self.assertRaisesRegex(OutcomeUnknownError, "No node responded in time"):
            while True:  # A stall of the machine can use up the time before anything is sent.
                with contextlib.suppress(NotExecutedError):
                    self.place(client, "drip", timeout=timeout)
                timeout *= 2
        self.assertTrue(self.place(client, "ada"), "The connection's slot is free again.")

    def test_waiting_for_a_connection_is_not_sending(self):
        client = self.connect(max_connections=1)
        with ThreadPoolExecutor(1) as threads:
            hanging = threads.submit(self.place, client, "hang")
            self.server.arrivals.get(timeout=PATIENCE)
            with self.assertRaises(NotExecutedError):
                self.place(client, "ada", timeout=0.05)
            self.server.ending.set()
            self.assertTrue(hanging.result())
        self.assertTrue(self.place(client, "bob"))
        self.assertEqual(list(self.server.arrivals.queue), ["bob"])

    def test_an_unreachable_node_has_executed_nothing(self):
        with socket.socket() as unused:
            unused.bind(("127.0.0.1", 0))
            client = self.connect(f"127.0.0.1:{unused.getsockname()[1]}")
            with self.assertRaisesRegex(NotExecutedError, "that the node is running"):
                self.place(client, "ada")

    def test_a_response_is_bounded(self):
        with mock.patch("holdfast._network.MAX_RESPONSE_BYTES", 10):
            with self.assertRaisesRegex(OutcomeUnknownError, "exceeds 10 bytes"):
                self.place(self.connect(), "ada")

    def test_a_broken_response_is_not_quoted(self):
        with self.assertRaises(OutcomeUnknownError) as caught:
            self.place(self.connect(api_key="top-secret"), "echo")
        self.assertNotIn("top-secret", repr(caught.exception))
        self.assertIsNone(caught.exception.__context__)

    def test_proxies_of_the_environment_are_ignored(self):
        proxy = self.serve()
        with mock.patch.dict(os.environ, http_proxy=proxy.url, ALL_PROXY=proxy.url, no_proxy=""):
            self.place(self.connect(), "ada")
        self.assertTrue(proxy.arrivals.empty())

    def test_a_private_ca(self):
        tls, cert = self_signed(self)
        url = self.serve(tls).url
        for ca in cert, cert.read_text():
            self.assertTrue(self.place(self.connect(url, ca=ca), "ada"))
        with self.assertRaisesRegex(NotExecutedError, "the option ca"):
            self.place(self.connect(url), "ada")


class BlockingTest(NetworkTests, unittest.TestCase):
    def open(self, url, **options):
        client = Holdfast(url, **options)
        self.addCleanup(client.close)
        return client

    def place(self, client, user, **options):
        return client.orders.place({**LAMP, "user": user}, **options)

    def test_a_forked_process_connects_again(self):
        client = self.connect()
        first = self.place(client, "ada").order["connection"]
        inherited = client._network._state().pools  # The parent keeps its sockets open.
        # A real fork could deadlock on a lock that one of the server's threads holds.
        with mock.patch("os.getpid", return_value=os.getpid() + 1):
            self.assertNotEqual(self.place(client, "ada").order["connection"], first)
            client.close()
        for pool in inherited.values():
            pool.get().transport.close()


class AsyncTest(NetworkTests, unittest.TestCase):
    def setUp(self):
        super().setUp()
        self.loop = asyncio.new_event_loop()
        thread = threading.Thread(target=self.loop.run_forever)
        thread.start()
        self.addCleanup(self.loop.close)
        self.addCleanup(thread.join)
        self.addCleanup(self.loop.call_soon_threadsafe, self.loop.stop)

    def wait(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop).result()

    def open(self, url, **options):
        client = AsyncHoldfast(url, grouping=False, **options)
        self.addCleanup(lambda: self.wait(client.aclose()))
        return client

    def place(self, client, user, **options):
        return self.wait(client.orders.place({**LAMP, "user": user}, **options))

    def test_closing_makes_a_sent_order_unknown(self):
        client = self.connect()
        with ThreadPoolExecutor(1) as threads:
            hanging = threads.submit(self.place, client, "hang")
            self.server.arrivals.get(timeout=PATIENCE)
            self.wait(client.aclose())
            self.assertIsInstance(hanging.exception(), OutcomeUnknownError)
        with self.assertRaisesRegex(NotExecutedError, "closed"):
            self.place(client, "ada")

    def test_each_event_loop_has_separate_connections(self):
        client = self.connect()
        first = self.place(client, "ada").order["connection"]

        async def elsewhere():
            async with client:
                return await client.orders.place(LAMP)

        self.assertNotEqual(asyncio.run(elsewhere()).order["connection"], first)

    def test_a_cancellation_at_any_step_is_reported_truly(self):
        async def cancel_after(client, steps):
            """Returns the user and whether the order may have been sent, unless it was accepted."""
            user, reports = f"user-{steps}", []

            async def place():
                try:
                    await client.orders.place({**LAMP, "user": user})
                except asyncio.CancelledError as error:
                    reports.append((user, client.unknown_outcome(error) is not None))

            task = asyncio.create_task(place())
            for _ in range(steps):
                await asyncio.sleep(0)
            task.cancel()
            await task
            return reports

        for grouping in False, True:
            server, reports = self.serve(), []
            timeouts = {"timeout": PATIENCE, "attempt_timeout": 60}
            client = AsyncHoldfast(server.url, grouping=grouping, max_connections=1, **timeouts)
            for steps in range(1, 60):
                reports += self.wait(cancel_after(client, steps))
            self.assertTrue(self.place(client, "ada"), "No cancellation has lost the connection.")
            self.wait(client.aclose())
            unsent = {user for user, maybe_sent in reports if not maybe_sent}
            self.assertTrue(unsent)
            self.assertFalse(unsent & set(server.arrivals.queue))
