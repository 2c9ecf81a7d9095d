"""Connects a client to the conformance suite. docs/design/conformance.md defines the protocol.

The argument `asyncio` selects AsyncHoldfast. With `sync`, each call of Holdfast runs in a thread.
"""

import asyncio
import json
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor

import holdfast

BLOCKING = {"sync": True, "asyncio": False}[sys.argv[1]]
THREADS = ThreadPoolExecutor(max_workers=256)

clients = {}  # by name
running = {}  # the task of each call
unknowns = {}  # the OutcomeUnknownError of each call

# Each operation gets the client and the line, and returns a method, its arguments and its options.
PLACEMENTS = {
    "place": lambda h, c: (
        h.orders.place,
        [c["body"]],
        {"key": c.get("key"), "retry": bool(c.get("retry"))},
    ),
    "resolve": lambda h, c: (unknowns[c["call"]].resolve, [], {}),
    "abandon": lambda h, c: (unknowns[c["call"]].abandon, [], {}),
    "abandon_key": lambda h, c: (h.orders.abandon, [c["body"]], {"key": c["key"]}),
}
REQUESTS = {
    "quote": lambda h, c: (h.quotes.create, [c["body"]], {}),
    "get_order": lambda h, c: (h.orders.get, [c["order_id"]], {}),
    "change_order": lambda h, c: (h.orders.update, [c["order_id"], c["body"]], {}),
    "confirm": lambda h, c: (h.payments.confirm, [c["order_id"], c["body"]], {}),
    "report_payment": lambda h, c: (h.payments.report, [c["order_id"], c["body"]], {}),
    "mark_refunded": lambda h, c: (h.payments.mark_refunded, [c["order_id"], c["body"]], {}),
    "cancel_order": lambda h, c: (h.orders.cancel, [c["order_id"]], {}),
    "return_order": lambda h, c: (h.orders.return_, [c["order_id"], c["body"]], {"key": c["key"]}),
    "get_outcome": lambda h, c: (h.orders.outcome, [c["sku"], c["key"]], {}),
    "fence": lambda h, c: (h.orders.fence, [c["sku"], c["key"]], {}),
    "availability": lambda h, c: (h.skus.availability, [c["sku"]], {}),
    "availabilities": lambda h, c: (h.skus.availabilities, [c["body"]["skus"]], {}),
    "variant_availability": lambda h, c: (h.skus.variant_availability, [c["sku"]], {}),
    "join_queue": lambda h, c: (h.queues.join, [c["sku"], {"user": c["user"]}], {}),
    "queue_position": lambda h, c: (h.queues.position, [c["sku"], c["ticket"]], {}),
    "create_sku": lambda h, c: (h.skus.create, [c["sku"], c["body"]], {}),
    "update_sku": lambda h, c: (h.skus.update, [c["sku"], c["body"]], {}),
    "get_sku": lambda h, c: (h.skus.get, [c["sku"]], {}),
    "delete_sku": lambda h, c: (h.skus.delete, [c["sku"]], {"if_id": c.get("if_id")}),
    "upsert_skus": lambda h, c: (h.skus.upsert, [c["body"]["skus"]], {}),
    "add_variants": lambda h, c: (h.skus.add_variants, [c["sku"], c["body"]], {}),
    "adjust": lambda h, c: (h.skus.adjust, [c["sku"], c["body"]], {"key": c["key"]}),
    "count": lambda h, c: (h.skus.count, [c["sku"], c["body"]], {}),
    "shortfall": lambda h, c: (h.skus.shortfall, [c["sku"]], {"variant": c.get("variant")}),
    "get_draw": lambda h, c: (
        h.draws.get,
        [c["sku"]],
        {"cursor": c.get("cursor"), "limit": c.get("limit")},
    ),
    "submit_draw": lambda h, c: (h.draws.submit, [c["sku"], c["body"]], {}),
    "export_draw": lambda h, c: (h.draws.export, [c["sku"]], {}),
    "freeze": lambda h, c: (h.skus.freeze, [c["sku"]], {}),
    "unfreeze": lambda h, c: (h.skus.unfreeze, [c["sku"]], {}),
}
LISTS = {
    "list_orders": lambda h, c: (
        h.orders.list,
        [],
        {k: c[k] for k in ("user", "sku", "state", "payment_id", "client_ref", "source") if k in c},
    ),
    "list_refunds": lambda h, c: (h.payments.list_refunds, [], {}),
    "list_variants": lambda h, c: (h.skus.list_variants, [c["sku"]], {"limit": c.get("limit")}),
    "list_skus": lambda h, c: (h.skus.list, [], {"prefix": c["prefix"]}),
}


async def invoke(method, *args, **options):
    if not BLOCKING:
        return await method(*args, **options)
    loop = asyncio.get_running_loop()
    return await loop.run_in_executor(THREADS, lambda: method(*args, **options))


async def iterate(items):
    while (item := await invoke(next if BLOCKING else anext, items, None)) is not None:
        yield item


def open_client(call):
    client = (holdfast.Holdfast if BLOCKING else holdfast.AsyncHoldfast)(
        nodes=call["nodes"],
        admin_nodes=call.get("admin_nodes"),
        api_key=call.get("api_key"),
        attempt_timeout=call["attempt_timeout_ms"] / 1000,
    )
    clients[call["client"]] = client
    return f"{client!r} {vars(client)}"


async def settle(client, call, timeout):
    refunds = []

    def refund(charge):
        if call.get("refund_fails"):
            raise RuntimeError("the provider is down")
        refunds.append(charge)

    settlement = await invoke(
        client.payments.settle,
        call["order_id"],
        call["payment_id"],
        amount=call.get("amount"),
        revision=call.get("revision"),
        refunded=bool(call.get("refunded")),
        refund=refund,
        review=lambda case: None,
        timeout=timeout,
    )
    return {"result": settlement.result, "refunds": refunds}


async def follow(client, call):
    events = []
    pages = client.feed.follow(call["cursor"], sku=call.get("sku"), limit=call.get("limit"))
    async for page in iterate(pages):
        events += page["events"]
        if any(event["type"] == call["until"] for event in page["events"]):
            return {"events": events, "cursor": page["next_cursor"]}
    raise RuntimeError("the feed ended")


def fields_of(result):
    fields = dict(vars(result))
    error = fields.pop("error", None)
    return {"problem": getattr(error, "problem", None), **fields}


async def value_of(client, call, timeout):
    match call["op"]:
        case "open":
            return open_client(call)
        case "interrupt":
            return call["call"] in running and running[call["call"]].cancel()
        case "settle":
            return await settle(client, call, timeout)
        case "follow":
            return await follow(client, call)
        case "verify_webhook":
            body = call["payload"].encode()
            return holdfast.verify_webhook(body, call["headers"], call["secret"])["events"]
        case "verify_draw":
            return holdfast.verify_draw(call["draw"], commitment=call.get("commitment"))
        case "identity_token":
            user, sku = call["user"], call.get("sku")
            return holdfast.sign_identity_token(user=user, sku=sku, key=call["secret"])
        case "place_batch":
            orders = call["body"]["orders"]
            results = await invoke(client.orders.place_batch, orders, timeout=timeout)
            return [fields_of(result) for result in results]
        case op if op in LISTS:
            method, args, options = LISTS[op](client, call)
            return [item async for item in iterate(method(*args, **options, timeout=timeout))]
        case op:
            method, args, options = REQUESTS[op](client, call)
            return await invoke(method, *args, **options, timeout=timeout)


async def execute(call):
    client = clients.get(call.get("client"))
    timeout = call["timeout_ms"] / 1000 if "timeout_ms" in call else None
    try:
        if call["op"] not in PLACEMENTS:
            return {"outcome": "ok", "value": await value_of(client, call, timeout)}
        method, args, options = PLACEMENTS[call["op"]](client, call)
        return fields_of(await invoke(method, *args, **options, timeout=timeout))
    except (Exception, asyncio.CancelledError) as error:
        message = traceback.format_exc() + repr(vars(error))
        unknown = client and client.unknown_outcome(error)
        if unknown:
            unknowns[call["id"]] = unknown
            return {"outcome": "unknown", "key": unknown.key, "message": message}
        if isinstance(error, holdfast.NotExecutedError):
            code = error.problem and error.code
            facts = {"code": code, "quote": getattr(error, "quote", None), "key": error.key}
            return {"outcome": "not_executed", **facts, "message": message}
        return {"outcome": "error", "message": message}


async def respond(call):
    print(json.dumps({"id": call["id"], **await execute(call)}), flush=True)
    del running[call["id"]]


async def main():
    lines = asyncio.StreamReader(limit=16 << 20)
    protocol = asyncio.StreamReaderProtocol(lines)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)
    async for line in lines:
        call = json.loads(line)
        running[call["id"]] = asyncio.create_task(respond(call))
    for client in clients.values():
        await invoke(client.close if BLOCKING else client.aclose)


asyncio.run(main())
