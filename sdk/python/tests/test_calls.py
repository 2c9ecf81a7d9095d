"""Retries, routes, batches and arguments, in virtual time. Both clients share these rules."""

import pickle
import unittest
import uuid
from datetime import datetime, timedelta, timezone
from unittest import mock

from support import LAMP, LOST, Script, body_of, failed_item, is_marked, ok, order, problem

from holdfast import (
    Holdfast,
    InvalidArgumentError,
    NotExecutedError,
    OutcomeUnknownError,
    RefusedError,
)
from holdfast._partitions import partition_of_sku

PLACED = ok(order(), 201)
OVERLOADED = problem(503, "overloaded", retry_after="1")


class RetryTest(unittest.TestCase):
    def raised(self, kind, function, *args, **options):
        with self.assertRaises(kind) as caught:
            function(*args, **options)
        return caught.exception

    def test_a_refusal_is_false(self):
        self.assertFalse(Script(problem(409, "sold_out")).client.orders.place(LAMP))
        self.assertTrue(Script(PLACED).client.orders.place(LAMP))

    def test_a_silent_node_costs_one_attempt(self):
        script = Script(None, PLACED)
        script.client.orders.place(LAMP)
        script.client.orders.place(LAMP)
        self.assertEqual(script.hosts(), "abb")
        timeouts = [request.headers["Request-Timeout-Ms"] for request in script.requests]
        self.assertEqual(timeouts[:2], ["4900", "5000"])
        self.assertEqual([is_marked(request) for request in script.requests], [False, True, False])

    def test_overload_until_the_deadline_is_not_executed(self):
        script = Script(OVERLOADED)
        error = self.raised(NotExecutedError, script.client.orders.place, LAMP, timeout=3)
        self.assertEqual((error.code, error.retry_after, script.hosts()), ("overloaded", 1, "aaa"))
        self.assertLessEqual(script.time, 3)

    def test_retry_after_of_a_proxy(self):
        for header, attempts in ("Fri, 01 Jan 2100 00:00:00 GMT", 1), ("9" * 5000, 1), ("soon", 2):
            with self.subTest(header[:20]):
                script = Script(
                    ok("busy", 503, Retry_After=header), problem(401, "unauthenticated")
                )
                self.raised(OutcomeUnknownError, script.client.orders.place, LAMP)
                self.assertEqual(len(script.requests), attempts)

    def test_a_problem_under_another_status_proves_nothing(self):
        script = Script(problem(409, "sold_out")._replace(status=502))
        self.raised(OutcomeUnknownError, script.client.orders.place, LAMP)

    def test_a_call_without_time_sends_nothing(self):
        script = Script(PLACED)
        place = script.client.orders.place
        self.raised(NotExecutedError, place, LAMP, timeout=0)
        self.raised(OutcomeUnknownError, place, LAMP, timeout=0, key="k", retry=True)
        self.assertEqual(script.requests, [])

    def test_running_calls_are_bounded(self):
        with mock.patch("holdfast._retry.MAX_CALLS", 0):
            error = self.raised(NotExecutedError, Script(PLACED).client.orders.place, LAMP)
        self.assertEqual(error.code, "too_many_calls")

    def test_resolve_resends_the_original_order(self):
        script, params = Script(None, PLACED), dict(LAMP)
        error = self.raised(OutcomeUnknownError, script.client.orders.place, params, timeout=1)
        params["user"] = "bob"
        self.assertEqual(error.resolve().key, error.key)
        self.assertEqual(body_of(script.requests[1]), LAMP)

    def test_an_interrupted_order_can_be_settled(self):
        script = Script(KeyboardInterrupt(), ok({"outcome": "fenced"}))
        interrupt = self.raised(KeyboardInterrupt, script.client.orders.place, LAMP)
        unknown = script.client.unknown_outcome(interrupt)
        self.assertEqual(unknown.key, script.requests[0].headers["Idempotency-Key"])
        self.assertEqual(unknown.abandon().code, "fenced")

    def test_errors_survive_pickling_without_the_api_key(self):
        for response in LOST, OVERLOADED:
            client = Script(response, api_key="top-secret").client
            error = self.raised(Exception, client.orders.place, LAMP)
            copy = pickle.loads(pickle.dumps(error))
            self.assertEqual(
                (type(copy), str(copy), copy.key), (type(error), str(error), error.key)
            )
            self.assertNotIn(b"top-secret", pickle.dumps(error))

    def test_a_payment_can_overtake_abandoning(self):
        fence = ok({"outcome": "accepted", "current_state": "held", "order": order()})
        script = Script(fence, problem(409, "invalid_state", state="confirmed"))
        self.assertEqual(script.client.orders.abandon(LAMP, key="k").order["state"], "confirmed")

    def test_resolving_an_abandoned_key_places_nothing(self):
        script = Script(problem(401, "unauthenticated"), ok({"outcome": "fenced"}))
        error = self.raised(OutcomeUnknownError, script.client.orders.abandon, LAMP, key="k")
        self.assertEqual(error.resolve().code, "fenced")

    def test_refusals_that_do_not_cover_an_earlier_attempt(self):
        def update(client):
            return client.orders.update("id", {"qty": 2, "revision": 3})

        def report(client):
            return client.payments.report("id", {"payment_id": "p"})

        def count(client):
            return client.skus.count("lamp", {})

        def configure(client):
            return client.skus.update("lamp", {})

        for call, refusal, kind in (
            (configure, problem(409, "settings_changed"), OutcomeUnknownError),
            (count, problem(409, "stale_count"), OutcomeUnknownError),
            (update, problem(409, "revision_mismatch", revision=4), RefusedError),
            (update, problem(409, "revision_mismatch", revision=5), OutcomeUnknownError),
            (report, problem(423, "frozen"), OutcomeUnknownError),
        ):
            self.raised(kind, call, Script(LOST, refusal).client)
            self.raised(RefusedError, call, Script(refusal).client)

    def test_a_deletion_is_not_repeated(self):
        script = Script(OVERLOADED, LOST, ok({"sku": "lamp"}))
        self.raised(OutcomeUnknownError, script.client.skus.delete, "lamp")

    def test_an_erasure_can_fail_halfway(self):
        self.raised(OutcomeUnknownError, Script(OVERLOADED).client.skus.erase_user, "ada")

    def test_a_read_is_never_unknown(self):
        error = self.raised(NotExecutedError, Script(LOST).client.orders.get, "id")
        self.assertEqual(error.code, "connection_lost")

    def test_an_unready_node_is_not_an_error(self):
        checks = [{"name": "leader", "ok": False}]
        script = Script(problem(503, "no_leader", checks=checks), LOST)
        self.assertEqual(script.client.server.ready(), {"ready": False, "checks": checks})


class RouteTest(unittest.TestCase):
    def test_a_failed_leader_is_avoided_for_a_while(self):
        hint = ok(order(), 201, Holdfast_Shard="2", Holdfast_Leader="C:1")
        script = Script(hint, LOST, PLACED)
        for pause in 0, 0, 0, 1:
            script.time += pause
            script.client.orders.place(LAMP)
        self.assertEqual(script.hosts(), "acaac")

    def test_partitions_are_those_of_the_server(self):
        name = "ü" + "abcdefghijklmnopqrstuvwxyz" * 5
        partitions = [partition_of_sku(name[:length]) for length in (1, 3, 7, 14, 30, 31, 46, 127)]
        self.assertEqual(partitions, [317, 879, 674, 1005, 632, 967, 315, 900])

    def test_calls_by_id_go_to_the_leader(self):
        hints = {"Holdfast_Shard": "2", "Holdfast_Leader": "c:1"}
        script = Script(ok(order(), 201, Holdfast_Partitions="4" + "0" * 254 + "1", **hints))
        script.client.orders.place({"sku": "sneaker", "user": "ada"})
        for prefix in "hmm", "HMM", "h01", "hzz", "h00", "h02", "h//":
            script.client.orders.cancel(prefix + "k7m2q111")
        self.assertEqual(script.hosts(), "accccaaa")

    def test_addresses(self):
        client = Holdfast("Shop:8080, https://[::1]/holdfast/")
        self.assertIn("['http://shop:8080', 'https://[::1]/holdfast']", repr(client))
        for address in (
            "ftp://a",
            "http://",
            "a:port",
            "http://u:secret@a",
            "a/v1",
            "a?b",
            [7],
            None,
        ):
            with self.subTest(address), self.assertRaises(InvalidArgumentError) as caught:
                Holdfast(address)
            self.assertNotIn("secret", str(caught.exception))


class BatchTest(unittest.TestCase):
    def test_each_order_has_a_separate_outcome(self):
        first = [
            {"status": 201, "order": order(), "replayed": True, "current_state": "expired"},
            failed_item(504, "outcome_unknown"),
            failed_item(503, "no_leader"),
            failed_item(503, "no_leader"),
        ]
        invalid = failed_item(400, "invalid_value")
        second = [invalid, invalid, {"status": 201, "order": order()}]
        script = Script(ok({"results": first}), ok({"results": second}))
        results = script.client.orders.place_batch([{"key": key, **LAMP} for key in "wxyz"])
        outcomes = [result.outcome for result in results]
        self.assertEqual(outcomes, ["refused", "unknown", "not_executed", "accepted"])
        self.assertEqual([o["key"] for o in body_of(script.requests[1])["orders"]], [*"xyz"])
        self.assertEqual([is_marked(request) for request in script.requests], [False, True])

    def test_a_short_list_of_results_is_unknown(self):
        script = Script(ok({"results": [{"status": 201, "order": order()}]}))
        results = script.client.orders.place_batch([{"key": key, **LAMP} for key in "xy"])
        self.assertEqual([result.outcome for result in results], ["unknown", "unknown"])

    def test_upsert_resends_undecided_items(self):
        created, rejected = {"status": 201, "result": "created"}, failed_item(404, "sku_not_found")
        first = ok({"results": [failed_item(503, "no_leader"), rejected]})
        script = Script(first, ok({"results": [created]}))
        items = [{"sku": "x"}, {"sku": "y"}]
        self.assertEqual(script.client.skus.upsert(items), [created, rejected])
        self.assertEqual(body_of(script.requests[1]), {"skus": items[:1]})

    def test_a_partial_upsert_is_unknown(self):
        results = [failed_item(503, "no_leader"), {"status": 201, "result": "created"}]
        with self.assertRaises(OutcomeUnknownError):
            Script(ok({"results": results}), OVERLOADED).client.skus.upsert([{"sku": "x"}] * 2)


class ListTest(unittest.TestCase):
    def test_a_list_continues_after_an_empty_page(self):
        script = Script(ok({"skus": [], "next_cursor": "c+1"}), ok({"skus": ["x", "y"]}))
        self.assertEqual(list(script.client.skus.list(prefix="a&b")), ["x", "y"])
        self.assertEqual(script.requests[1].url.query, b"prefix=a%26b&cursor=c%2B1")

    def test_following_outlasts_an_outage_and_ends_with_the_client(self):
        pages = [ok({"next_cursor": cursor, "events": []}) for cursor in ("c1", "c1", "c2")]
        script = Script(*[LOST] * 30, *pages)
        cursors = []
        with self.assertLogs("holdfast") as log:
            for page in script.client.feed.follow("now", types="order"):
                cursors.append(page["next_cursor"])
                script.is_closed = len(cursors) == 2
        self.assertEqual((cursors, len(log.output)), (["c1", "c2"], 1))
        queries = [dict(request.url.params) for request in script.requests[-3:-1]]
        self.assertEqual(queries[0], {"cursor": "now", "wait_ms": "0", "types": "order"})
        self.assertEqual(queries[1], {"cursor": "c1", "wait_ms": "20000", "types": "order"})


class ArgumentTest(unittest.TestCase):
    def test_nothing_is_sent_for_an_invalid_argument(self):
        for name, call in {
            "surrogate in a body": lambda h: h.orders.place({"sku": "lamp", "user": "\ud800"}),
            "surrogate in a path": lambda h: h.skus.get("\udc80"),
            "surrogate in a query": lambda h: next(h.skus.list(prefix="\udc80")),
            "dot segment": lambda h: h.orders.cancel(".."),
            "empty segment": lambda h: h.skus.get(""),
            "UUID as user": lambda h: h.orders.place({"sku": "lamp", "user": uuid.uuid4()}),
            "NaN": lambda h: h.orders.place({**LAMP, "qty": float("nan")}),
            "naive time": lambda h: h.orders.update("id", {"expires_at": datetime(2030, 1, 1)}),
            "key with a newline": lambda h: h.orders.place(LAMP, key="k\n"),
            "empty key": lambda h: h.orders.place(LAMP, key=""),
            "retry without a key": lambda h: h.orders.place(LAMP, retry=True),
            "bool as timeout": lambda h: h.orders.place(LAMP, timeout=True),
            "bool in a batch": lambda h: h.orders.place_batch([{"key": "k", **LAMP, "qty": True}]),
            "oversized batch": lambda h: h.orders.place_batch([{"key": "k", **LAMP}] * 8193),
            "string as list": lambda h: h.skus.availabilities("lamp"),
            "number as params": lambda h: h.orders.return_("id", 0),
            "abandon without a SKU": lambda h: h.orders.abandon({"user": "ada"}, key="k"),
            "lost cursor": lambda h: next(h.feed.follow(None)),
            "ticket with a newline": lambda h: h.queues.position("lamp", "t\r\nX: y"),
        }.items():
            script = Script(problem(400, "invalid_value"))
            with self.subTest(name), self.assertRaises(InvalidArgumentError):
                call(script.client)
            self.assertEqual(script.requests, [])

    def test_a_time_is_sent_in_milliseconds(self):
        script = Script(ok(order()))
        time = datetime(2030, 1, 1, 12, 0, 0, 123456, timezone(timedelta(hours=2)))
        script.client.orders.update("id", {"expires_at": time})
        self.assertEqual(body_of(script.requests[0])["expires_at"], "2030-01-01T10:00:00.123+00:00")

    def test_each_listener_gets_its_key(self):
        script = Script(ok(order(sku="lamp")), api_key=b"shop\n", admin_api_key="ops\n")
        script.client.orders.get("id")
        script.client.skus.get("lamp")
        keys = [request.headers["Authorization"] for request in script.requests]
        self.assertEqual(keys, ["Bearer shop", "Bearer ops"])

    def test_only_a_recovery_client_marks_its_requests(self):
        for recovery, header in (True, "true"), (False, None):
            script = Script(ok(order()), recovery=recovery)
            script.client.orders.get("id")
            self.assertEqual(script.requests[0].headers.get("Holdfast-Recovery"), header)

    def test_a_missing_listener_is_named(self):
        with self.assertRaisesRegex(InvalidArgumentError, "admin_nodes"):
            Holdfast("a:1").skus.get("lamp")
