"""Keeps requests from disturbing each other, and drops the failures that the contract permits."""

import os
import re
import uuid

import requests
import schemathesis
from schemathesis.core.failures import AcceptedNegativeData, ServerError
from schemathesis.openapi.checks import RejectedPositiveData, UnsupportedMethodResponse

# The reasons of invalid_value for what a schema can state: a type, a range, a size or an enum.
SCHEMA_REASONS = [
    r"must be (a string|an array|an object|an integer without quotes|true or false|a single)",
    r"must be (an integer from )?-?\d+ to \d+$",
    r"must not be (empty|null|0)",
    r"must have (at most|1 to) \d+ (entries|lines|names)",
    r"must be \w+(, \w+)* or \w+$",
]


@schemathesis.hook
def before_call(context, case, kwargs):
    # Most generated keys are "0", so most orders would be refused for reusing a key.
    if case.headers and case.headers.get("Idempotency-Key") == "0":
        case.headers["Idempotency-Key"] = str(uuid.uuid4())
    # Most generated IDs are this one, which no SKU can have.
    if case.query and case.query.get("if_id") == "s0000000000000000":
        case.query["if_id"] = "s0000000000000001"
    # With enabled, the node would push its metrics to a generated address.
    if isinstance(case.body, dict) and case.body.get("report_url") and case.body.get("enabled") is True:
        case.body["enabled"] = False


@schemathesis.hook
def after_call(context, case, response):
    # Under generated limits, the node would rightly answer other requests with 503.
    if case.operation.label == "PATCH /v1/cluster/limits" and response.status_code == 200:
        normal = {"enabled": False, "degradation": "none", "report_url": ""}
        key = {"Authorization": "Bearer " + os.environ["API_KEY"]}
        requests.patch(response.request.url, json=normal, headers=key, timeout=60).raise_for_status()


@schemathesis.hook
def filter_failure(context, failure, case, response):
    """Returns False if the response is right."""
    if isinstance(failure, RejectedPositiveData):
        return not breaks_rule_in_words(response)
    if isinstance(failure, AcceptedNegativeData):
        return not rejects_item(case, response)
    if isinstance(failure, ServerError):
        return not misses_short_timeout(response)
    if isinstance(failure, UnsupportedMethodResponse):
        return not belongs_to_other_listener(response)
    return True


def breaks_rule_in_words(response):
    """The contract states some rules only in words, such as that codes needs unit_price.

    Others depend on the SKU, or limit bytes instead of characters.
    """
    if response.status_code != 400:
        return False
    problem = response.json()
    if problem["code"] == "missing_field":
        return problem["detail"].startswith("The field is required")  # and then names the condition
    if problem["code"] == "invalid_value":
        return not any(re.match(reason, problem["reason"]) for reason in SCHEMA_REASONS)
    return False


def rejects_item(case, response):
    """A batch has the status 200 even if it rejects an invalid item."""
    if not case.operation.path.endswith(":batch") or response.status_code != 200:
        return False
    return any(result["status"] >= 400 for result in response.json()["results"])


def misses_short_timeout(response):
    """A generated Request-Timeout-Ms can be too short for any answer."""
    timeout = response.request.headers.get("Request-Timeout-Ms", "")
    return response.status_code in (503, 504) and timeout.isdigit() and int(timeout) < 5000


def belongs_to_other_listener(response):
    """Instead of 405, a method of the other listener gets a 404 that names that listener."""
    return response.status_code == 404 and b"which has another port" in response.content
