"""The payment helper, webhooks and identity tokens."""

import asyncio
import base64
import hmac
import json
import unittest
from unittest import mock

from support import Script, Switchboard, body_of, ok, order, problem

from holdfast import (
    HoldfastError,
    InvalidArgumentError,
    WebhookVerificationError,
    sign_identity_token,
    verify_webhook,
)

MARKED = ok({"reason": "changed", "refunded_at": "2030-01-01T00:00:00.000Z"})


def refund_due(reason, **order_fields):
    return ok({"result": "refund_due", "reason": reason, "order": order(**order_fields)})


class CodesTest(unittest.TestCase):
    def test_a_broken_code_does_not_fail_the_order(self):
        script = Script(ok(order()))
        script.client.orders.place({"sku": "a", "user": "b", "unit_price": 1, "codes": ["x\ud83d"]})
        self.assertEqual(body_of(script.requests[0])["codes"], ["x\ufffd"])


class SettleTest(unittest.TestCase):
    def settle(self, *responses, order_id="id", amount=0, **options):
        self.script, self.refunds, self.cases = Script(*responses), [], []
        options = {"refund": self.refunds.append, "review": self.cases.append, **options}
        return self.script.client.payments.settle(order_id, "session-1", amount=amount, **options)

    def test_a_payment_for_an_old_revision_is_refunded(self):
        settlement = self.settle(refund_due("changed"), MARKED, revision="2")
        self.assertEqual((settlement.result, self.refunds), ("refunded", ["session-1"]))
        self.assertEqual(body_of(self.script.requests[0])["revision"], 2)

    def test_the_only_charge_is_never_refunded(self):
        def charge_of(payment_id):
            return "charge-" + payment_id[-1]

        for first, result in ("intent-1", "review"), (None, "review"), ("intent-2", "refunded"):
            due = refund_due("duplicate", payment_id=first)
            self.assertEqual(self.settle(due, MARKED, charge_of=charge_of).result, result)
            self.assertEqual(self.refunds, ["charge-1"] if result == "refunded" else [])
            self.assertEqual(len(self.cases), result == "review")

    def test_orders_that_cannot_be_reported(self):
        self.assertEqual(self.settle(MARKED, order_id=None).result, "ignored")
        self.assertEqual(self.settle(MARKED, order_id="..").result, "review")

    def test_a_numeric_payment_id_is_an_error_and_not_a_review(self):
        with self.assertRaises(InvalidArgumentError):
            self.settle(problem(400, "invalid_value"), charge_of=lambda _: 5)
        self.assertEqual((self.script.requests, self.cases), ([], []))

    def test_a_payment_needs_an_amount_in_minor_units(self):
        for amount in None, 25.0, "2500", True:
            with self.assertRaises(InvalidArgumentError):
                self.settle(MARKED, amount=amount)
            self.assertEqual((self.script.requests, self.cases), ([], []))
        self.assertEqual(self.settle(MARKED, amount=None, refunded=True).result, "refunded")

    def test_nothing_is_refunded_without_a_decision(self):
        for response in problem(423, "frozen"), ok({"result": "postponed", "order": order()}):
            with self.assertRaises(HoldfastError):
                self.settle(response)
            self.assertEqual((self.refunds, self.cases), ([], []))

    def test_a_refund_that_cannot_be_awaited_is_not_marked(self):
        with self.assertRaises(InvalidArgumentError):
            self.settle(refund_due("cancelled"), MARKED, refund=mock.AsyncMock())
        self.assertEqual(len(self.script.requests), 1)

    def test_asyncio_awaits_the_refund_before_marking_it(self):
        async def scenario():
            network, refund = Switchboard(), mock.AsyncMock()
            settle = network.client.payments.settle(
                "id", "p", amount=5, refund=refund, review=self.fail
            )
            task = asyncio.create_task(settle)
            (await network.next())[1].set_result(refund_due("cancelled"))
            _, marking = await network.next()
            refund.assert_awaited_once_with("p")
            marking.set_result(MARKED)
            self.assertEqual((await task).result, "refunded")

        asyncio.run(scenario())


NOW = 1_900_000_000
KEY, OTHER_KEY = b"k" * 32, b"o" * 32
EVENT = json.dumps({"type": "later.type", "sku": "Zoë"}, ensure_ascii=False).encode()


def secret_of(*keys):
    return b"".join(b"whsec_" + base64.b64encode(key) + b"\n" for key in keys)


def signed(timestamp=NOW):
    digest = hmac.digest(KEY, f"id.{timestamp}.".encode() + EVENT, "sha256")
    signatures = "v1,other v1," + base64.b64encode(digest).decode()
    return {
        "Webhook-Id": "id",
        "Webhook-Timestamp": f"{timestamp}",
        "Webhook-Signature": signatures,
    }


@mock.patch("time.time", lambda: NOW)
class SignatureTest(unittest.TestCase):
    def test_a_single_event_during_a_rotation(self):
        for body in EVENT, EVENT.decode():
            webhook = verify_webhook(body, signed(NOW - 300), secret_of(OTHER_KEY, KEY))
            self.assertEqual(webhook, {"events": [json.loads(EVENT)]})

    def test_invalid_webhooks(self):
        for name, headers in {
            "too old": signed(NOW - 301),
            "too new": signed(NOW + 301),
            "time is no number": signed("nan"),
            "another ID": {**signed(), "Webhook-Id": "other"},
            "signature is not ASCII": {**signed(), "Webhook-Signature": "v1,é\udc80"},
            "empty signature": {**signed(), "Webhook-Signature": ""},
            "no headers": {},
        }.items():
            with self.subTest(name), self.assertRaises(WebhookVerificationError):
                verify_webhook(EVENT, headers, secret_of(KEY))

    def test_mistakes_of_the_receiver_are_not_forgeries(self):
        for body, secret in (EVENT, "hook.secret"), (EVENT, "whsec_"), ({}, secret_of(KEY)):
            with self.assertRaises(InvalidArgumentError):
                verify_webhook(body, signed(), secret)

    def test_the_claims_of_an_identity_token(self):
        token = sign_identity_token(user="Zoë", sku="lamp", ttl=60, key=KEY + b"\n")
        claims = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))
        self.assertEqual(claims, {"sub": "Zoë", "aud": "lamp", "iat": NOW, "exp": NOW + 60})
        token = sign_identity_token(user="ada", key=KEY, skip_captcha=True)
        self.assertIn(b'"skip_captcha":true', base64.urlsafe_b64decode(token.split(".")[1] + "=="))
        for mistake in {"user": 7}, {"key": "identity.key"}, {"ttl": 0}:
            with self.assertRaises(InvalidArgumentError):
                sign_identity_token(**{"user": "ada", "key": KEY, **mistake})
