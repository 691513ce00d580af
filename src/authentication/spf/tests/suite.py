"""Prints the RFC 7208 suite of python3-spf as scenarios for pyspf.rs."""

import gzip
import ipaddress
import json

import yaml

SUITE = "/usr/share/doc/python3-spf/rfc7208-tests.yml.gz"


def plain(name):
    return name.lower().removesuffix(".")


def values(entries, *types):
    return [entry[key] for entry in entries if entry != "TIMEOUT" for key in entry if key in types]


def address_of(name):
    labels = name.split(".")[-3::-1]
    if name.endswith(".in-addr.arpa"):
        return ".".join(labels)
    return str(ipaddress.IPv6Address(int("".join(labels), 16)))


def scenario(document):
    data = {plain(name): entries for name, entries in document["zonedata"].items()}
    zone = {"TXT": {}, "A": {}, "MX": {}, "PTR": {}, "silent": [], "cases": []}
    for name, entries in data.items():
        for alias in values(entries, "CNAME"):
            entries = data[plain(alias)]
        # Records of the type SPF stand for TXT records, unless the name lists that type too.
        texts = values(entries, "TXT") or values(entries, "SPF")
        zone["TXT"][name] = ["".join(text) for text in texts if text != "NONE"]
        zone["A"][name] = values(entries, "A", "AAAA")
        zone["MX"][name] = [plain(host) for _, host in values(entries, "MX")]
        if name.endswith(".arpa"):
            zone["PTR"][address_of(name)] = [plain(host) for host in values(entries, "PTR")]
        # A second alias is a loop in this suite, and a resolver fails on it.
        if values(entries, "CNAME") or "TIMEOUT" in entries and not zone["TXT"][name]:
            zone["silent"].append(name)
    for name, test in document["tests"].items():
        results = test["result"] if isinstance(test["result"], list) else [test["result"]]
        zone["cases"].append(
            dict(name=name, client=test["host"], helo=test["helo"], sender=test["mailfrom"], results=results)
        )
    return zone


with gzip.open(SUITE) as file:
    print(json.dumps([scenario(document) for document in yaml.safe_load_all(file)]))
