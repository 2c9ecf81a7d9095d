"""Compares the package with api/openapi.yaml. With REFRESH_DOCS=1, it rewrites types.py."""

import contextlib
import json
import os
import re
import textwrap
import unittest
from pathlib import Path

import yaml
from support import LAMP, NODES, Script, problem

import holdfast

PROJECT = Path(__file__).resolve().parents[1]
ROOT = Path(os.environ.get("TEST_ROOT") or PROJECT.parents[1])
CONTRACT = yaml.load((ROOT / "api/openapi.yaml").read_bytes(), yaml.CSafeLoader)
SCHEMAS = CONTRACT["components"]["schemas"]

HEADER = '''\
"""The requests, responses and events of the API, as plain dicts. Times are strings in RFC 3339.

A later server can send further fields, codes and event types. The client passes them on.
"""

# Generated from api/openapi.yaml by: REFRESH_DOCS=1 go test ./sdk/python -run TestUnits

from datetime import datetime
from typing import Literal, TypeAlias

from typing_extensions import NotRequired, TypedDict
'''


def operations():
    """Yields the method, the path and the operation, for all that the package must cover."""
    on_both_listeners = ("/livez", "/readyz", "/version", "/openapi.json")
    for path, item in CONTRACT["paths"].items():
        for method, operation in item.items():
            if method in ("servers", "parameters"):
                continue
            listed = path in (*on_both_listeners, "/v1/feed")
            if listed or "servers" in item or "skus" in operation["tags"]:
                yield method.upper(), path, operation


class Types:
    """Renders the schemas that are reachable from some parts of the contract."""

    def __init__(self):
        self.definitions = {}  # in an order in which each follows the names that it uses

    def visit(self, part):
        if isinstance(part, dict) and "$ref" in part:
            section, name = part["$ref"].split("/")[-2:]
            if section == "schemas":
                self.type_of(part)
            elif section in ("responses", "requestBodies"):
                self.visit(CONTRACT["components"][section][name])
        elif isinstance(part, dict):
            for key, child in part.items():
                if not key.startswith("x-"):
                    self.visit(child)

    def type_of(self, schema):
        if "$ref" in schema:
            return self.define(schema["$ref"].split("/")[-1])
        if "oneOf" in schema or "anyOf" in schema:
            return " | ".join(map(self.type_of, schema.get("oneOf") or schema["anyOf"]))
        if "const" in schema or "enum" in schema:
            values = schema.get("enum") or [schema["const"]]
            texts = [json.dumps(v) if isinstance(v, str) else repr(v) for v in values]
            return f"Literal[{', '.join(texts)}]"
        kinds = schema["type"] if isinstance(schema["type"], list) else [schema["type"]]
        return " | ".join(self.plain_type(kind, schema) for kind in kinds)

    def plain_type(self, kind, schema):
        if kind == "array":
            return f"list[{self.type_of(schema['items'])}]"
        if kind == "object":
            return f"dict[str, {self.type_of(schema['additionalProperties'])}]"
        if kind == "string" and schema.get("format") == "date-time" and "+" in schema["pattern"]:
            return "datetime | str"  # Only requests can have an offset.
        return {"string": "str", "integer": "int", "boolean": "bool", "null": "None"}[kind]

    def define(self, name):
        """Returns the type of a named schema. Strings, numbers and lists get no name."""
        schema = SCHEMAS[name]
        if name in self.definitions:
            return name
        if "allOf" in schema:
            base, own = schema["allOf"]
            self.definitions[name] = self.typed_dict(name, self.type_of(base), schema, own)
        elif schema.get("type") == "object":
            self.definitions[name] = self.typed_dict(name, "TypedDict", schema, schema)
        elif "enum" in schema or "oneOf" in schema:
            value = self.type_of(schema)
            if len(name + value) > 85:
                value = "(\n" + textwrap.indent(textwrap.fill(value, 96), "    ") + "\n)"
            self.definitions[name] = f"{name}: TypeAlias = {value}\n" + docstring(schema, "")
        else:
            return self.type_of(schema)
        return name

    def typed_dict(self, name, base, schema, own):
        body = docstring(schema, "    ")
        body += "\n" if body and own.get("properties") else ""
        for field, value in own.get("properties", {}).items():
            kind = self.type_of(value)
            kind = kind if field in own.get("required", ()) else f"NotRequired[{kind}]"
            body += f"    {field}: {kind}\n" + docstring(value, "    ")
        return f"class {name}({base}):\n" + (body or "    pass\n")


def docstring(schema, indent):
    text = " ".join(schema.get("description", "").split())
    quoted = textwrap.fill(f'"""{text}"""', 100, initial_indent=indent, subsequent_indent=indent)
    return quoted + "\n" if text else ""


ID = "hmmk7m2q111"
CALLS = {
    "placeOrder": lambda h: h.orders.place(LAMP),
    "listOrders": lambda h: next(
        h.orders.list(
            sku="lamp",
            user="ada",
            state="held",
            payment_id="pay-1",
            client_ref="cart-1",
            order_id="hmmk7m2q111",
            source="memory",
            limit=1,
        )
    ),
    "placeBatch": lambda h: h.orders.place_batch([{"key": "k", **LAMP}]),
    "createQuote": lambda h: h.quotes.create(
        {"user": "ada", "lines": [{"sku": "lamp", "unit_price": 1}]}
    ),
    "getOrder": lambda h: h.orders.get(ID),
    "updateOrder": lambda h: h.orders.update(ID, {"qty": 1}),
    "confirmOrder": lambda h: h.payments.confirm(ID, {"payment_id": "p"}),
    "reportPayment": lambda h: h.payments.report(ID, {"payment_id": "p"}),
    "markRefunded": lambda h: h.payments.mark_refunded(ID, {"payment_id": "p"}),
    "cancelOrder": lambda h: h.orders.cancel(ID),
    "returnOrder": lambda h: h.orders.return_(ID),
    "getOutcome": lambda h: h.orders.outcome("lamp", "k"),
    "fenceKey": lambda h: h.orders.fence("lamp", "k"),
    "getAvailability": lambda h: h.skus.availability("lamp"),
    "getAvailabilities": lambda h: h.skus.availabilities(["lamp"]),
    "listRefunds": lambda h: next(h.payments.list_refunds(order="o", limit=1)),
    "joinQueue": lambda h: h.queues.join("lamp", {"user": "ada"}),
    "getPosition": lambda h: h.queues.position("lamp", "ticket"),
    "listSkus": lambda h: next(h.skus.list(prefix="l", shortfall=True, limit=1)),
    "upsertSkus": lambda h: h.skus.upsert([{"sku": "lamp"}], dry_run=True),
    "createSku": lambda h: h.skus.create("lamp", {"stock": 1}),
    "updateSku": lambda h: h.skus.update("lamp", {"hot": True}, if_id="s1"),
    "deleteSku": lambda h: h.skus.delete("lamp", purge=True, if_id="s1"),
    "getSku": lambda h: h.skus.get("lamp"),
    "addVariants": lambda h: h.skus.add_variants("lamp", {"variants": []}, if_id="s1"),
    "listVariants": lambda h: next(h.skus.list_variants("lamp", limit=1)),
    "getVariantAvailability": lambda h: h.skus.variant_availability("lamp"),
    "adjustSku": lambda h: h.skus.adjust("lamp", {"delta": 1, "reason": "found"}, if_id="s1"),
    "countSku": lambda h: h.skus.count("lamp", {}),
    "getShortfall": lambda h: h.skus.shortfall("lamp", variant="red"),
    "getDraw": lambda h: h.draws.get("lamp", limit=1),
    "submitDraw": lambda h: h.draws.submit("lamp", {"public_value": "7"}, if_id="s1"),
    "freezeSku": lambda h: h.skus.freeze("lamp", if_id="s1"),
    "unfreezeSku": lambda h: h.skus.unfreeze("lamp", if_id="s1"),
    "eraseUser": lambda h: h.skus.erase_user("ada"),
    "readFeed": lambda h: h.feed.read("now", limit=1, sku="lamp", types=["order"], latest=True),
    "getLive": lambda h: h.server.live(),
    "getReady": lambda h: h.server.ready(),
    "getVersion": lambda h: h.server.version(),
    "getContract": lambda h: h.server.contract(),
}


def query_names(operation):
    shared = CONTRACT["components"]["parameters"]
    listed = operation.get("parameters", ())
    parameters = [shared[p["$ref"].split("/")[-1]] if "$ref" in p else p for p in listed]
    return {parameter["name"] for parameter in parameters if parameter["in"] == "query"}


class ContractTest(unittest.TestCase):
    def test_types_are_those_of_the_contract(self):
        types = Types()
        for _, _, operation in operations():
            types.visit(operation)
        types.visit(CONTRACT["webhooks"])
        want = "\n\n".join([HEADER, *types.definitions.values()])
        file = ROOT / "sdk/python/src/holdfast/types.py"
        if os.environ.get("REFRESH_DOCS") == "1":
            file.write_text(want, "utf-8")
        advice = "types.py is outdated. Its first comment has the command that rewrites it."
        self.assertEqual(file.read_text("utf-8").splitlines(), want.splitlines(), advice)

    def test_every_operation_has_a_method(self):
        self.assertEqual(CALLS.keys(), {o["operationId"] for _, _, o in operations()})
        for method, path, operation in operations():
            with self.subTest(operation["operationId"]):
                script = Script(problem(401, "unauthenticated"), admin_nodes="admin:1")
                with contextlib.suppress(holdfast.NotExecutedError):
                    CALLS[operation["operationId"]](script.client)
                (request,) = script.requests
                self.assertEqual(request.method, method)
                self.assertRegex(request.url.path, "^" + re.sub(r"{\w+}", "[^/]+", path) + "$")
                self.assertEqual(
                    {*request.url.params} - {"cursor"}, query_names(operation) - {"cursor"}
                )
                is_admin = path.startswith("/v1/") and "servers" not in CONTRACT["paths"][path]
                self.assertEqual(request.url.host == "admin", is_admin)

    def test_both_clients_have_the_same_methods(self):
        def methods(client):
            resources = {name: r for name, r in vars(client).items() if name[0] != "_"}
            return {(name, m) for name, r in resources.items() for m in dir(r) if m[0] != "_"}

        self.assertEqual(methods(holdfast.Holdfast(NODES)), methods(holdfast.AsyncHoldfast(NODES)))
