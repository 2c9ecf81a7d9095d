"""Grouping and cancellation in asyncio."""

import asyncio
import unittest
from unittest import mock

from support import LOST, PATIENCE, Switchboard, body_of, is_marked, ok, order, problem

from holdfast import AsyncOutcomeUnknownError, NotExecutedError

# A node has issued this ID for an order of the SKU sneaker.
ID = order()["id"]
PAYMENT = {"result": "confirmed", "order": order()}


def users_of(request):
    body = body_of(request)
    return [item["user"] for item in body.get("orders", [body])]


def accept(request, response):
    orders = [order(user=user) for user in users_of(request)]
    results = {"results": [{"status": 201, "order": placed} for placed in orders]}
    response.set_result(ok(results if request.url.path.endswith(":batch") else orders[0]))


class GroupTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.network = Switchboard()
        self.client = self.network.client
        patch = mock.patch("holdfast._group.MAX_WAIT", 10 * PATIENCE)
        patch.start()
        self.addCleanup(patch.stop)

    def start(self, user, sku="lamp", qty=1, **options):
        """Returns a task whose result is that of the order, or its exception."""

        async def place():
            try:
                params = {"sku": sku, "user": user, "qty": qty}
                return await self.client.orders.place(params, **options)
            except (Exception, asyncio.CancelledError) as error:
                return error

        return asyncio.create_task(place())

    async def accept_next(self, count=1):
        """Accepts some requests, and returns the users of each."""
        groups = []
        for _ in range(count):
            request, response = await self.network.next()
            accept(request, response)
            groups.append("".join(users_of(request)))
        return groups

    async def assert_accepted(self, users, tasks):
        results = await asyncio.gather(*tasks)
        self.assertEqual("".join(result.order["user"] for result in results), users)

    async def test_orders_wait_for_the_request_in_flight(self):
        tasks = [self.start("a")]
        first = await self.network.next()
        for user in "bc":
            tasks.append(self.start(user))
            await asyncio.sleep(0)
        accept(*first)
        self.assertEqual(await self.accept_next(), ["bc"])
        await self.assert_accepted("abc", tasks)

    async def test_answered_callers_join_the_next_group(self):
        async def order_twice(user):
            for _ in range(2):
                await self.client.orders.place({"sku": "lamp", "user": user})

        callers = asyncio.gather(order_twice("a"), order_twice("b"))
        first = await self.network.next()
        late = self.start("c")
        await asyncio.sleep(0)
        accept(*first)
        self.assertEqual(await self.accept_next(), ["cab"])
        await asyncio.gather(callers, late)

    async def test_a_stalled_request_does_not_hold_up_its_lane(self):
        with mock.patch("holdfast._group.MAX_WAIT", 0.001):
            stalled = self.start("a")
            first = await self.network.next()
            later = self.start("b")
            self.assertEqual(await self.accept_next(), ["b"])
        accept(*first)
        await self.assert_accepted("ab", [stalled, later])

    async def test_a_group_is_bounded(self):
        with mock.patch("holdfast._group.MAX_GROUP", 2):
            tasks = [self.start(user) for user in "abcde"]
            self.assertEqual(sorted(await self.accept_next(3)), ["ab", "cd", "e"])
        await self.assert_accepted("abcde", tasks)

    async def test_orders_that_travel_apart(self):
        tasks = [
            self.start("a"),
            self.start("b", qty=True),
            self.start("c", qty=2**64),
            self.start("d", priority=True),
            self.start("e", key="k", retry=True),
            self.start("f", sku="other"),
            self.start("g", timeout=PATIENCE / 2),
            self.start("h"),
        ]
        self.assertEqual(sorted(await self.accept_next(7)), ["ah", *"bcdefg"])
        await self.assert_accepted("abcdefgh", tasks)

    async def test_payments_and_each_set_of_shards_have_separate_groups(self):
        orders, payments = self.client.orders, self.client.payments

        def cart(key, sku):
            return orders.place({"user": "u", "lines": [{"sku": "sneaker"}, {"sku": sku}]}, key=key)

        calls = asyncio.gather(
            payments.report(ID, {"payment_id": "p"}),
            payments.confirm(ID, {"payment_id": "p"}),
            orders.cancel(ID),
            orders.update(ID, {"qty": 2}),
            orders.return_(ID),
            *map(cart, "bcde", ("sneaker", "x", "x", "y")),
            orders.cancel(ID, {"id": "another"}),
            orders.cancel(ID, {"reason": "r" * 5000}),
        )
        groups = []
        for request, response in [await self.network.next() for _ in range(6)]:
            names = [item.get("op") or item["key"] for item in body_of(request).get("orders", ())]
            results = [{"payment": PAYMENT} if n == "pay" else {"order": order()} for n in names]
            response.set_result(ok({"results": results} if names else order()))
            groups.append(" ".join(names))
        self.assertEqual(sorted(groups)[3:], ["c d", "cancel change return b", "pay confirm"])
        self.assertEqual((await calls)[:5], [PAYMENT] + [order()] * 4)

    async def test_payments_of_a_failed_group_are_sent_alone(self):
        limit = problem(503, "overloaded", retry_after="3600", bound="max-batch-wait")
        for failure, marked in (limit, False), (ok({"results": [{"order": order()}] * 2}), True):
            reports = [self.client.payments.report(ID, {"payment_id": p}) for p in "pq"]
            calls = asyncio.gather(*reports)
            _, response = await self.network.next()
            response.set_result(failure)
            for _ in reports:
                request, response = await self.network.next()
                self.assertEqual(is_marked(request), marked)
                response.set_result(ok(PAYMENT))
            self.assertEqual(await calls, [PAYMENT] * 2)

    async def test_the_server_times_out_before_every_caller(self):
        tasks = [self.start("a"), self.start("b", timeout=PATIENCE - 1)]
        request, response = await self.network.next()
        self.assertEqual(users_of(request), ["a", "b"])
        self.assertLess(int(request.headers["Request-Timeout-Ms"]), 1000 * (PATIENCE - 1))
        accept(request, response)
        await self.assert_accepted("ab", tasks)

    async def test_a_rejected_group_is_sent_one_by_one(self):
        tasks = [self.start(user) for user in "ab"]
        _, response = await self.network.next()
        response.set_result(problem(413, "batch_too_large"))
        self.assertEqual(await self.accept_next(2), ["a", "b"])
        await self.assert_accepted("ab", tasks)

    async def test_a_lost_group_is_retried_with_the_mark(self):
        tasks = [self.start(user) for user in "ab"]
        group, response = await self.network.next()
        response.set_result(LOST)
        for item in body_of(group)["orders"]:
            request, response = await self.network.next()
            self.assertTrue(is_marked(request))
            self.assertEqual(request.headers["Idempotency-Key"], item["key"])
            accept(request, response)
        await self.assert_accepted("ab", tasks)

    async def test_only_the_last_caller_withdraws_a_group(self):
        for leaving in 1, 2:
            tasks = [self.start(user, key=user) for user in "ab"]
            request, response = await self.network.next()
            for user, task in zip("ab", tasks[:leaving]):
                task.cancel()
                self.assertIs(type(await task), asyncio.CancelledError)
                self.assertEqual(self.client.unknown_outcome(await task).key, user)
            self.assertEqual(response.cancelled(), leaving == 2)
            if leaving == 1:
                accept(request, response)
                await self.assert_accepted("b", tasks[1:])

    async def test_an_order_that_leaves_its_lane_is_never_sent(self):
        in_flight = self.start("a")
        first = await self.network.next()
        cancelled, impatient = self.start("b"), self.start("c", timeout=0.01)
        patient = self.start("d")
        self.assertIsInstance(await impatient, NotExecutedError)
        cancelled.cancel()
        self.assertIsNone(self.client.unknown_outcome(await cancelled))
        accept(*first)
        self.assertEqual(await self.accept_next(), ["d"])
        await self.assert_accepted("ad", [in_flight, patient])

    async def test_a_cancellation_that_overtakes_the_response_is_unknown(self):
        task = self.start("a")
        accept(*await self.network.next())
        await asyncio.sleep(0)  # The group passes the response on, but the caller has not run yet.
        task.cancel()
        self.assertIsNotNone(self.client.unknown_outcome(await task))

    async def test_timeouts_of_asyncio_keep_the_key(self):
        async def wait_for(task):
            await asyncio.wait_for(task, 0)

        async def timeout(task):
            async with asyncio.timeout(0):
                await task

        for expire in [wait_for, timeout] if hasattr(asyncio, "timeout") else [wait_for]:
            task = asyncio.create_task(self.client.orders.place({"sku": "lamp", "user": "a"}))
            request, _ = await self.network.next()
            try:
                await expire(task)
            except asyncio.TimeoutError as error:
                unknown = self.client.unknown_outcome(error)
            self.assertIsInstance(unknown, AsyncOutcomeUnknownError)
            self.assertEqual(unknown.key, request.headers["Idempotency-Key"])
            resolving = asyncio.create_task(unknown.resolve())
            await self.accept_next()
            await self.assert_accepted("a", [resolving])
