"""Checks the API against its description with schemathesis. `tests/system/panel/openapi.rs` runs it.

First every operation must succeed once, with the examples below. Then each gets generated
requests, valid and invalid. Most of them carry real ids, so that they get past the 404.

HOLDFAST_SEED changes the requests, and HOLDFAST_FUZZ their number for each operation and mode.
"""

import collections
import datetime
import json
import os
import random
import sys
import time

import hypothesis
import requests
import schemathesis
import urllib3
from schemathesis.checks import not_a_server_error
from schemathesis.specs.openapi import checks

SETUP = json.loads(sys.argv[1])
SEED = int(os.environ.get("HOLDFAST_SEED") or os.environ.get("HOLDFAST_SUITE_SEED", 1))
REQUESTS = int(os.environ.get("HOLDFAST_FUZZ", 8))
PATIENCE_S = 60
CHECKS = [not_a_server_error, checks.status_code_conformance, checks.content_type_conformance,
          checks.response_headers_conformance, checks.response_schema_conformance]

urllib3.disable_warnings()
session = requests.Session()
session.trust_env = session.verify = False
session.headers["Authorization"] = "Bearer " + SETUP["key"]
statuses = collections.Counter()
chance = random.Random(SEED)


def example_body(operation, domain):
    """Returns a valid body, chosen by the last segment of the path."""
    role = "support" if "/staff/" in operation.path else "technician" if "{reseller}" in operation.path else "customer_admin"
    return {
        "resellers": {"name": "New", "administrator": f"partner.{domain}@people.example"},
        "customers": {"name": "New", "domain": "new." + domain, "administrator": "new@people.example"},
        "{customer}": {"name": "Renamed"},
        "domains": {"name": "second." + domain},
        "{domain}": {"locked_down": True},
        "mailboxes": {"addresses": ["sales@" + domain, "support@" + domain]},
        "route": {"hosts": [f"relay.example:{SETUP['relay_port']}"], "tls": "opportunistic"},
        "preview": {"tls_partners": ["lab.example"]},
        "test-mail": {"to": "sales@" + domain},
        "filter": {"refuse_at": 20} if "{mailbox}" in operation.path else {"dmarc": "follow"},
        "senders": {"sender": "pest.example", "action": "block"},
        "reports": {"label": "spam", "message": "From: a@pest.example\n\nBuy now"},
        "quarantine-acts": {"act": "delete", "ids": ["none"]},
        "notices": {"addresses": ["oncall@people.example"]},
        "directories": {**SETUP["directory"], "domains": [domain]},
        "sso": SETUP["sso"],
        "retention": {"days": 3000},
        "pause": {"hours": 4},
        "login-links": {"address": "slow@ward.example"},
        "sending": {"require_tls": True},
        "sending-limits": {"customer_per_day": 30000},
        "credentials": {"name": "Scanner"},
        "keys": {"name": "Reader", "permissions": ["domain_view"]},
        "people": {"address": f"{role}.{domain}@people.example", "role": role},
        "{person}": {"role": role},
        "planned": {"address": "192.0.2.9", "from": str(datetime.date.today() + datetime.timedelta(60))},
    }.get(operation.path.rsplit("/", 1)[1], {})


def needs_outage(operation):
    """True if only a customer's own key can call it, or only for waiting or rejected mail."""
    return "/queue/{message}" in operation.path or operation.path.endswith(("/login-links", "/return"))


def order(operation):
    """Sorts writes before reads and parents before children. Deletions come last, children first."""
    method, depth = operation.method.upper(), operation.path.count("/")
    depth += operation.path.endswith("/retry")  # It needs the pause to be over.
    depth += operation.path.endswith("/filter")  # It needs the route.
    return {"GET": (1, depth), "DELETE": (2, -depth)}.get(method, (0, depth))


def send(case, key=SETUP["key"]):
    """Sends a request, and checks the answer against the description."""
    session.headers["Authorization"] = "Bearer " + key
    deadline = time.monotonic() + PATIENCE_S
    # A busy machine can cause an election.
    while (response := case.call(session=session, verify=False, timeout=PATIENCE_S)).status_code == 503:
        assert time.monotonic() < deadline, response.text
        time.sleep(0.5)
    case.validate_response(response, checks=CHECKS)
    statuses[response.status_code] += 1
    return response


class Customer:
    """A customer's real ids, and those of the objects that the examples have made."""

    def __init__(self, ids):
        self.ids = {**ids, "mailbox": "billing", "ip": "192.0.2.9", "sender": "pest.example"}
        self.ids["message"] = ids["item"].split("-")[0]
        self.members = {}

    def path_parameters(self, operation):
        def member(name):
            return self.members.get(operation.path.split("/{" + name)[0], "none")
        # An act that uses its item up has one of its own.
        ids = {**self.ids, "item": self.ids.get(operation.path.rsplit("/", 1)[1], self.ids["item"])}
        if operation.path.endswith("{directory}/certificate"):
            ids.update(SETUP["microsoft"])
        if needs_outage(operation):
            ids.update(SETUP["outage"]["ids"])
        if operation.path.endswith("/confirmation"):
            ids["person"] = ids["resellers_owner" if "{reseller}" in operation.path else "administrator"]
        return {p.name: ids.get(p.name) or member(p.name) for p in operation.path_parameters}

    def send_example(self, operation):
        parts = {"path_parameters": self.path_parameters(operation), "headers": {"If-Match": "*"}}
        # Only a reseller makes its keys.
        key = self.ids["resellers_key"] if operation.path.endswith("{reseller}/keys") else SETUP["key"]
        if needs_outage(operation):
            key = SETUP["outage"]["key"]
        if any(parameter.name == "force" for parameter in operation.query):
            parts["query"] = {"force": "true"}
        if list(operation.body):
            parts.update(body=example_body(operation, self.ids["domain"]), media_type="application/json")
        deadline = time.monotonic() + PATIENCE_S
        while (response := send(operation.Case(**parts), key)).status_code >= 300:
            # A domain stays until its test mail has been delivered.
            may_wait = response.status_code == 409 and operation.path.endswith("{domain}")
            assert may_wait and time.monotonic() < deadline, f"{operation.label}: {response.text}"
            time.sleep(0.2)
        if response.text.startswith("{") and not operation.path.endswith("/feed"):
            answer = response.json()
            member = (answer.get("items") or [answer.get("person", answer)])[0]
            if isinstance(member, dict) and "id" in member:
                self.members.setdefault(operation.path, member["id"])

    def send_generated(self, operation, mode):
        for case in generate(operation, mode):
            for name, value in self.path_parameters(operation).items():
                if chance.random() < (0.9 if name in ("customer", "domain") else 0.6):
                    case.path_parameters[name] = value
            if chance.random() < 0.7:
                case.headers["If-Match"] = "*"
            if isinstance(case.body, dict) and case.body and chance.random() < 0.5:
                # One generated field among valid ones reaches the later checks.
                name = chance.choice(sorted(case.body))
                case.body = {**example_body(operation, self.ids["domain"]), name: case.body[name]}
            send(case)


def generate(operation, mode):
    cases = []

    @hypothesis.seed(chance.getrandbits(32))
    @hypothesis.settings(max_examples=REQUESTS, database=None, deadline=None, phases=["generate"],
                         suppress_health_check=list(hypothesis.HealthCheck))
    @hypothesis.given(operation.as_strategy(generation_mode=mode))
    def collect(case):
        cases.append(case)

    collect()
    return cases


def main():
    schema = schemathesis.openapi.from_dict(session.get(SETUP["url"] + "/api/v1/openapi.json").json())
    schema.validate()
    schema.config.update(base_url=SETUP["url"])
    schema.config.generation.update(with_security_parameters=False)
    operations = sorted((result.ok() for result in schema.get_all_operations()), key=order)
    first, second = map(Customer, SETUP["customers"])
    for operation in operations:
        first.send_example(operation)
    for operation in operations:
        if operation.method.upper() != "DELETE":
            second.send_example(operation)
    for operation in operations:
        second.send_generated(operation, schemathesis.GenerationMode.POSITIVE)
        if list(operation.body) or any(p.definition["schema"].get("type") != "string" for p in operation.query):
            second.send_generated(operation, schemathesis.GenerationMode.NEGATIVE)
    print(f"seed {SEED}: {len(operations)} operations, {statuses.total()} requests:", dict(sorted(statuses.items())))
    assert statuses[401] == 0 and statuses[404] < statuses.total() / 3, "too few requests reached a handler"


main()
