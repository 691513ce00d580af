"""Prints random zones with pyspf's verdicts for pyspf.rs. The last argument is the seed."""

import ipaddress
import json
import random
import sys

import spf

ZONES = 600
DOMAINS = [f"d{number}.example" for number in range(6)]
HOSTS = DOMAINS + ["mail.d0.example", "mail.d1.example", "ann.d0.example", "1.2.0.192.d1.example"]
CLIENTS = ["192.0.2.1", "192.0.2.130", "198.51.100.7", "2001:db8::1", "2001:db8:1::2"]
MACROS = ["%{d}", "%{o}", "%{h}", "mail.%{d2}", "%{l1r-}.%{o}", "%{ir}.d1.example", "%{L}.%{v}.example"]
MALFORMED = ["a/33", "mx//129", "ip4:192.0.2", "ip6:1", "a:x", "all:x", "include", "b", "a:%x.example", "exp="]
rng = random.Random(int(sys.argv[-1]))


def target():
    return rng.choice(rng.choices([HOSTS, MACROS, ["absent.example", "silent.example"]], [12, 5, 1])[0])


def term(domain):
    prefixes = rng.choice(["", "", "/24", "//48", "/25//32", "/0"])
    optional = rng.choice(["", ":" + target()])
    weights = {
        "a" + optional + prefixes: 20,
        "MX" + optional + prefixes: 12,
        "ptr" + optional: 5,
        "exists:" + target(): 3,
        "include:" + rng.choice([it for it in DOMAINS if it != domain or rng.random() < 0.1]): 15,
        "ip4:" + rng.choice(CLIENTS[:3]) + rng.choice(["", "/24", "/25"]): 10,
        "ip6:" + rng.choice(CLIENTS[3:]) + rng.choice(["", "/32", "/48"]): 10,
        rng.choice(MALFORMED): 1,
    }
    return rng.choice(["", "", "", "+", "-", "~", "?"]) + rng.choices(list(weights), weights.values())[0]


def record(domain):
    end = rng.choice(["", "-all", "~all", "?all", "-all exp=" + target(), "x=%{d}", "redirect=" + target()])
    return " ".join(["v=spf1"] + [term(domain) for _ in range(rng.randrange(7))] + [end])


def make_zone():
    counts = [1] * 30 + [0, 2]
    return {
        "TXT": {name: [record(name) for _ in range(rng.choice(counts))] + ["other"] for name in DOMAINS},
        "A": {name: rng.sample(CLIENTS + ["203.0.113.9", "3fff::9"] * 4, rng.randrange(5)) for name in HOSTS},
        "MX": {name: rng.sample(HOSTS + ["silent.example"], rng.randrange(3)) for name in HOSTS},
        "PTR": {client: rng.sample(HOSTS + ["silent.example"], rng.randrange(3)) for client in CLIENTS},
        "silent": ["silent.example"],
    }


def lookup(name, kind, *_):
    if name in zone["silent"]:
        raise spf.TempError("silent")
    if kind == "PTR":
        found = [host for client in CLIENTS for host in zone["PTR"][client] if POINTERS[client] == name]
    elif kind == "TXT":
        found = [(text.encode(),) for text in zone["TXT"].get(name, [])]
    elif kind == "MX":
        found = list(enumerate(zone["MX"].get(name, [])))
    else:
        found = [it for it in zone["A"].get(name, []) if (":" in it) == (kind == "AAAA")]
    return [((name, kind), value) for value in found]


class Watched(spf.query):
    """Notes the steps in which pyspf differs from us, and changes none."""

    within = None
    has_void_host = has_redirect = False

    def check0(self, text, recursion):
        self.has_redirect |= "redirect=" in (text or "")
        return super().check0(text, recursion)

    def step(self, name, run):
        self.within = name
        found = run()
        self.within = None
        return found

    def dns_mx(self, name):
        return self.step("mx", lambda: spf.query.dns_mx(self, name))

    def validated_ptrs(self):
        return self.step("ptr", lambda: spf.query.validated_ptrs(self))

    def dns_a(self, name, kind="A"):
        before = self.void_lookups
        try:
            return super().dns_a(name, kind)
        finally:
            self.has_void_host |= bool(self.within) and self.void_lookups > before

    def kind(self, result, text):
        # pyspf counts each empty address lookup of mx and ptr. RFC 7208 §4.6.4 counts terms.
        if "Void lookup" in text and self.has_void_host:
            return "void host"
        # pyspf counts a redirect when it parses it. We count it when we follow it.
        if "Too many DNS" in text and self.has_redirect:
            return "early redirect"
        # pyspf refuses a record that includes itself, even if an earlier term matches.
        if "trivial recursion" in text:
            return "self include"
        # pyspf ends at a failed lookup in ptr, which RFC 7208 §5.5 skips.
        # It also resolves all hosts of mx first, whereas we stop at the first match.
        if result == "temperror" and self.within:
            return "silent host of " + self.within
        return None


POINTERS = {client: ipaddress.ip_address(client).reverse_pointer for client in CLIENTS}
spf.DNSLookup = lookup
scenarios = []
for _ in range(ZONES):
    zone = make_zone()
    zone["cases"] = []
    for client in CLIENTS:
        helo = rng.choice(HOSTS)
        sender = rng.choice(["ann@d0.example", "ann-b@d1.example", "a+b@d2.example", "b@d3.example", ""])
        query = Watched(client, sender, helo)
        result, _, text = query.check()
        case = dict(client=client, helo=helo, sender=sender, results=[result], kind=query.kind(result, text))
        zone["cases"].append(dict(case, zone=len(scenarios), text=text))
    scenarios.append(zone)
print(json.dumps(scenarios))
