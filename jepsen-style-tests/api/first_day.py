"""A customer's first day through a generated client. `tests/system/panel/clients.rs` runs it.

The client is generated from the node's description. Every request is built from its models, and
every answer is read into them. After the day, each operation that reads is called once.
"""

import builtins
import importlib
import json
import re
import ssl
import subprocess
import sys
import time
import typing
import urllib.request
from pathlib import Path

SETUP = json.loads(sys.stdin.readline())
DOMAIN = "clinic.example"
AUTHORITY = "pki/ca.crt"
PATIENCE_S = 60

with urllib.request.build_opener(
    urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=AUTHORITY))
).open(SETUP["url"] + "/api/v1/openapi.json") as answer:
    Path("openapi.json").write_bytes(answer.read())
OPERATIONS = {operation["operationId"]: {**operation, "method": method}
              for item in json.loads(Path("openapi.json").read_text())["paths"].values()
              for method, operation in item.items()}


def ask(*words):
    """Has the test do something outside the API, and returns its answer."""
    print(json.dumps(words), flush=True)
    return json.loads(sys.stdin.readline())


def generate(*command):
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    sys.path.insert(0, ".")


def area(name):
    return OPERATIONS[name]["tags"][0].lower().replace(" ", "_")


def plain(model):
    return model.to_dict() if hasattr(model, "to_dict") else model


class OpenapiPythonClient:
    def __init__(self):
        Path("generator.yml").write_text("post_hooks: []")
        generate(sys.executable, "-m", "openapi_python_client", "generate", "--path", "openapi.json",
                 "--output-path", "generated", "--meta", "none", "--config", "generator.yml")

    def function(self, name):
        # The generator renames a package that would hide a builtin of Python.
        package = area(name) + "_" * hasattr(builtins, area(name))
        return importlib.import_module(f"generated.api.{package}.{name}").sync_detailed

    def send(self, key, name, body, arguments):
        function, context = self.function(name), ssl.create_default_context(cafile=AUTHORITY)
        client = importlib.import_module("generated").AuthenticatedClient(
            SETUP["url"], key, verify_ssl=context, timeout=PATIENCE_S, raise_on_unexpected_status=True,
            httpx_args={"trust_env": False})
        if body is not None:
            model = typing.get_type_hints(function)["body"]
            arguments["body"] = (typing.get_args(model) or [model])[0].from_dict(body)
        answer = function(client=client, **arguments)
        return answer.status_code, answer.headers.get("etag"), plain(answer.parsed)


class OpenapiGenerator:
    def __init__(self):
        jar = Path(importlib.import_module("openapi_generator_cli").__file__).with_name("openapi-generator.jar")
        generate("java", "-XX:TieredStopAtLevel=1", "-jar", jar, "generate", "-g", "python", "-i", "openapi.json",
                 "--additional-properties", "generateSourceCodeOnly=true",
                 "--global-property", "apiTests=false,modelTests=false,apiDocs=false,modelDocs=false")
        self.package = importlib.import_module("openapi_client")

    def function(self, name, key=""):
        configuration = self.package.Configuration(SETUP["url"], access_token=key, ssl_ca_cert=AUTHORITY)
        configuration.proxy = None
        api = next(it for title, it in vars(self.package).items() if title.lower() == area(name).replace("_", "") + "api")
        return getattr(api(self.package.ApiClient(configuration)), name + "_with_http_info")

    def send(self, key, name, body, arguments):
        function = self.function(name, key)
        if body is not None:
            hints = typing.get_type_hints(function)
            parameter = next(it for it in hints if it.endswith("_request"))
            arguments[parameter] = hints[parameter].from_dict(body)
        try:
            answer = function(**arguments)
        except self.package.ApiException as refusal:
            return refusal.status, None, plain(refusal.data)
        return answer.status_code, answer.headers.get("etag"), plain(answer.data)


class Program:
    """Calls operations with one key. It fills in the ids of the path, and keeps the last `ETag`."""

    def __init__(self, client, key, **ids):
        self.client, self.key, self.ids, self.etag = client, key, ids, None

    def __call__(self, name, body=None, status=None, **arguments):
        ids = {it["name"]: self.ids[it["name"]] for it in OPERATIONS[name]["parameters"] if it["in"] == "path"}
        deadline = time.monotonic() + PATIENCE_S
        # A busy machine can cause an election.
        while (sent := self.client.send(self.key, name, body, {**ids, **arguments}))[0] == 503:
            assert time.monotonic() < deadline, sent
            time.sleep(0.5)
        code, self.etag, answer = sent
        assert code == status if status else code < 300, f"{name}: {code} {answer}"
        return answer


def first_day(staff):
    created = staff("create_customer", {"name": "Example Clinic", "domain": DOMAIN, "administrator": "it@people.example"})
    staff.ids.update(customer=created["id"], domain=DOMAIN)
    permissions = ["domain_view", "domain_change", "route_view", "route_change", "mailboxes_view", "mailboxes_change"]
    key = staff("create_key", {"name": "Setup", "permissions": permissions})
    call = Program(staff.client, key["secret"], **staff.ids)

    assert "detail" in call("prove_domain", status=409)
    record = call("get_domain")["proof_record"]
    ask("publish", record["name"], "TXT", record["value"])
    assert call("prove_domain")["status"]["state"] == "setup"

    assert call("set_route", {"hosts": ["localhost"]}, status=422)["errors"][0]["field"] == "hosts"
    assert call("set_route", {"hosts": [SETUP["relay"]], "tls": "opportunistic"})["tls"] == "opportunistic"
    assert call("check_route")["good"]

    mailboxes = {"addresses": ["reception", "billing"]}
    assert not call("replace_all_mailboxes", mailboxes, dry_run=True)["applied"]
    assert call("replace_all_mailboxes", mailboxes, if_match=call.etag)["after"] == 2

    call.ids["mail"] = call("send_test_mail", {"to": "billing"})["id"]
    deadline = time.monotonic() + PATIENCE_S
    while (mail := call("get_test_mail"))["state"] != "delivered":
        assert time.monotonic() < deadline, mail
        time.sleep(0.2)

    ask("publish", DOMAIN, "MX", *[f"10 {it['value']}" for it in call("check_setup_of_domain")["mx_records"]])
    call("get_domain")
    changed = call("change_domain", {"locked_down": True, "subaddress_delimiter": "+-"}, if_match=call.etag)
    assert changed["subaddress_delimiter"] == "+-"
    assert call("check_setup_of_domain")["done"] == 5
    assert ask("send mail", "1", "reception@" + DOMAIN)
    ask("read mail", "reception@" + DOMAIN)
    staff.ids.update(call.ids, mailbox="billing")


def read_everything(staff):
    directory = {"kind": "ldap", "server": "ldaps://relay.example", "bind_dn": "cn=reader", "password": "secret"}
    staff.ids["directory"] = staff("add_directory", {**directory, "base_dn": "o=clinic", "domains": [DOMAIN]})["id"]
    staff.ids["reseller"] = staff("create_reseller", {"name": "Example IT", "administrator": "owner@people.example"})["id"]
    sender = Program(staff.client, staff.key, **SETUP["sender"])
    sender.ids["message"] = sender.ids["item"].split("-")[0]
    reader = Program(staff.client, SETUP["outage"]["key"], **SETUP["outage"]["ids"])
    for name, operation in OPERATIONS.items():
        staff.client.function(name)
        # Only a reseller makes its keys.
        if operation["method"] == "get" and name != "get_reseller_key":
            if member := re.fullmatch(r"get_(staff_|reseller_)?(key|person|member)", name):
                kind, plural = ("key", "keys") if member[2] == "key" else ("person", "people")
                listing = f"list_{member[1] or ''}{plural}".replace("staff_people", "staff")
                staff.ids[kind] = staff(listing)["items"][0]["id"]
            call = sender if re.search("credential|suspension|quarantine|message", name) else staff
            if re.search("waiting_message|attachment", name):
                call = reader
            assert call(name), name


CLIENTS = {"openapi-python-client": OpenapiPythonClient, "openapi-generator": OpenapiGenerator}
program = Program(CLIENTS[SETUP["generator"]](), SETUP["key"])
first_day(program)
read_everything(program)
