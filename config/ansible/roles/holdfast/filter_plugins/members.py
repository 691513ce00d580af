"""Decides how a cluster's members must change to match the inventory."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

Table = Mapping[str, Any]

LABELS = ("datacenter", "power", "network")


def host_of(address: str) -> str:
    return address.rpartition(":")[0].strip("[]")


def with_port(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def shared_hosts(hostvars: Table, names: Sequence[str]) -> list[str]:
    """Returns a fault for each address that several of the machines have."""
    machines: dict[str, list[str]] = {}
    for name in names:
        machines.setdefault(hostvars[name].get("holdfast_host", name), []).append(name)
    shared = {host: " and ".join(them) for host, them in machines.items() if len(them) > 1}
    return [f"{them} are at {host}: give each its own holdfast_host" for host, them in shared.items()]


def member_change(cluster: Table, status: Table, in_run: Sequence[str]) -> dict[str, Any]:
    """Returns the one change that a run may make, or else its `faults`.

    Its `kind` is add, move or relabel, or empty. A member is `removed` only in favor of a new one.
    """
    change: dict[str, Any] = {"kind": "", "id": 0, "removed": 0, "faults": []}
    if not status:
        return change
    name = cluster["name"]
    listed = {node["id"]: node for node in cluster["nodes"].values()}
    # A learner is left from an interrupted `cluster add`, which must be repeated.
    members = {it["id"]: it for it in status["nodes"] if it["role"] != "learner" or it["id"] not in listed}
    kinds = {}
    for number, node in listed.items():
        if number not in members:
            kinds[number] = "add"
        elif host_of(members[number]["address"]) != node["host"]:
            kinds[number] = "move"
        elif any(members[number]["placement"][label] != node["placement"][label] for label in LABELS):
            kinds[number] = "relabel"
    removed = sorted(members.keys() - listed.keys())
    if not kinds and not removed:
        return change
    number, kind = next(iter(kinds.items()), (0, ""))
    others = members.keys() - {number, *removed}
    absent = sorted(it for it in others if members[it]["role"] not in ("leader", "follower"))
    if len(kinds) > 1 or len(removed) > 1:
        numbers = ", ".join(map(str, sorted([*kinds, *removed])))
        fault = f"the inventory and {name} disagree about node {numbers}: change one node in each run"
    elif removed and kind != "add":
        fault = f"the inventory lacks node {removed[0]} of {name}: list it, or use `holdfast cluster remove` first"
    elif kind == "add" and number < max(members):
        fault = f"{name} has no node {number}, and a new node needs a holdfast_id above {max(members)}"
    elif absent and (removed or kind == "move"):
        fault = f"node {absent[0]} of {name} is out of service, so no other can stop: bring it back first"
    elif not cluster["nodes"].keys() <= set(in_run):
        fault = f"node {number} of {name} changes, which needs all its nodes: run without --limit"
    else:
        return {**change, "kind": kind, "id": number, "removed": removed[0] if removed else 0}
    return {**change, "faults": [fault]}


def label_options(node: Table) -> list[str]:
    return [f"--{label}={node['placement'][label]}" for label in LABELS]


def address_options(node: Table) -> list[str]:
    return [f"--address={with_port(node['host'], 2510)}", f"--admin={with_port(node['host'], 2520)}"]


class FilterModule:
    def filters(self) -> dict[str, Callable[..., Any]]:
        functions: list[Callable[..., Any]] = [address_options, label_options, member_change, shared_hosts]
        return {f"holdfast_{function.__name__}": function for function in functions}
