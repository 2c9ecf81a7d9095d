"""The client over TLS in processes that fork, or that gevent patches, after its first call.

These tests start interpreters, so the file's name keeps them out of the discovered unit tests.
"""

import os
import socket
import subprocess
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
from support import PATIENCE
from test_network import Server, self_signed

PATCH_WITHOUT_FORK = """
import ssl, unittest
from holdfast import Holdfast, InvalidArgumentError
from shop import CA, NODE, OPTIONS, clients, place

class CustomContext(ssl.SSLContext): ...

custom = Holdfast(NODE, ca=CustomContext(ssl.PROTOCOL_TLS_CLIENT), **OPTIONS)
context = ssl.create_default_context(cafile=CA)

import gevent.monkey, gevent.pool
gevent.monkey.patch_all()

for client in *clients.values(), Holdfast(NODE, ca=context, **OPTIONS):
    assert all(gevent.pool.Pool().map(lambda user: place(client, user), ["meet", "meet"]))
with unittest.TestCase().assertRaisesRegex(InvalidArgumentError, "patch_all"):
    place(custom, "ada")
"""


class ServersTest(unittest.TestCase):
    def setUp(self):
        tls, cert = self_signed(self)
        self.node = Server(tls)
        self.addCleanup(self.node.stop)
        self.env = {**os.environ, "NODE": self.node.url, "SSL_CERT_FILE": str(cert)}

    def python(self, *args, **options):
        here = Path(__file__).parent
        process = subprocess.Popen([sys.executable, *args], cwd=here, env=self.env, **options)
        self.addCleanup(process.wait)
        self.addCleanup(process.terminate)
        return process

    def check_gunicorn(self, flags):
        with socket.create_server(("127.0.0.1", 0)) as listener:
            fd, url = listener.fileno(), f"http://127.0.0.1:{listener.getsockname()[1]}"
            common = f"--preload --bind fd://{fd} --timeout 0 --no-control-socket"
            self.python("-m", "gunicorn", *common.split(), *flags.split(), pass_fds=[fd])
        browser = httpx.Client(base_url=url, timeout=3 * PATIENCE, trust_env=False)
        with browser, ThreadPoolExecutor(2) as threads:
            for ca in "system", "file", "context":
                # The node responds only when it has both orders, so neither may block the other.
                users = ["meet", "meet_too"]
                responses = threads.map(browser.get, [f"/{ca}/{user}" for user in users])
                for user, response in zip(users, responses, strict=True):
                    self.assertEqual(response.status_code, 200, ca)
                    self.assertEqual(response.json(), {"user": user, "inherited": False}, ca)

    def test_sync_workers(self):
        self.check_gunicorn("--workers 2 shop:wsgi")

    def test_a_gthread_worker(self):
        self.check_gunicorn("--worker-class gthread --threads 2 shop:wsgi")

    def test_a_gevent_worker(self):
        self.check_gunicorn("--worker-class gevent shop:wsgi")

    def test_a_uvicorn_worker(self):
        self.check_gunicorn("--worker-class uvicorn_worker.UvicornWorker shop:asgi")

    def test_gevent_patches_without_a_fork(self):
        self.assertEqual(self.python("-c", PATCH_WITHOUT_FORK).wait(), 0)


if __name__ == "__main__":
    unittest.main()
