"""The role's decisions: the node file, and what each node and the fleet need."""

import ipaddress
import json
import re
import tomllib
from collections.abc import Mapping
from pathlib import Path

from ansible import constants
from ansible.errors import AnsibleFilterError
from ansible.module_utils.parsing.convert_bool import boolean
from ansible.utils.vars import merge_hash

HEAD = "# Written by Ansible, which undoes changes made here. All settings: /usr/share/holdfast/reference.toml.\n"

# Prefixes of the settings that need no restart. Unlisted ones get a drain and a restart, which is always safe.
RELOADABLE = (
    "acme.ca",
    "acme.contact",
    "acme.directory",
    "acme.key_file",
    "admin.ca",
    "admin.cert",
    "admin.key",
    "authentication.",
    "cluster.ca",
    "cluster.cert",
    "cluster.key",
    "cluster.peers",
    "delivery.",
    "dns.",
    "drill.",
    "filter.",
    "fleet.",
    "log.",
    "node.placement",
    "panel.extra_ports",
    "panel.logo",
    "panel.mx",
    "panel.name",
    "panel.private_networks",
    "panel.proxy_from",
    "panel.routing_needs_consent",
    "panel.sender",
    "panel.smarthost",
    "panel.support",
    "panel.tls_",
    "panel.url",
    "pki.",
    "queue.delay_notice",
    "queue.lifetime",
    "queue.messages_max",
    "queue.notice_lifetime",
    "queue.notices_max",
    "smtp.bare_line_ends",
    "smtp.block_lists",
    "smtp.certificate",
    "smtp.commands_per_minute",
    "smtp.connections_per_minute",
    "smtp.exempt_networks",
    "smtp.greet_pause",
    "smtp.greylist_delay",
    "smtp.hostname",
    "smtp.idle_timeout",
    "smtp.max_message_bytes",
    "smtp.postmaster",
    "smtp.refusals_per_minute",
    "smtp.relay_networks",
    "smtp.reverse_dns",
    "smtp.tls_cert",
    "smtp.tls_key",
    "smtp.tls_networks",
    "trace.",
)
IDENTITY = ("cluster.id", "node.id", "node.data_dir")
ELECTION_TIMES = ("cluster.election_min", "cluster.election_max", "cluster.heartbeat")
UNITS_MS = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}


def temporary(name):
    """Returns a path in this run's directory. The `config` lookup would make a new directory at each use."""
    return str(Path(constants.DEFAULT_LOCAL_TMP, name))


def with_port(host, port):
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def is_address(host):
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def layout(hostvars, hosts, secrets):
    """Groups the hosts by cluster, the first cell first. A cluster's `id` is empty until it has an authority."""
    clusters = {}
    for name in hosts:
        own = hostvars[name]
        for key in ("holdfast_datacenter", "holdfast_id", "holdfast_power", "holdfast_network"):
            if key not in own:
                raise AnsibleFilterError(f"{name} lacks {key}")
        datacenter, number = own["holdfast_datacenter"], int(own["holdfast_id"])
        host, power, network = own.get("holdfast_host", name), str(own["holdfast_power"]), str(own["holdfast_network"])
        place = {
            "name": own.get("holdfast_name", datacenter),
            "datacenter": datacenter,
            "cell": int(own.get("holdfast_cell", 1)),
            "is_retired": boolean(own.get("holdfast_retired", False)),
        }
        cluster = clusters.setdefault(place["name"], {**place, "nodes": {}, "opens": True})
        if not place.items() <= cluster.items():
            raise AnsibleFilterError(
                f"{name} differs from other hosts of the cluster {place['name']} in holdfast_datacenter, "
                "holdfast_cell or holdfast_retired; a further cluster needs a holdfast_name of its own"
            )
        if any(node["id"] == number for node in cluster["nodes"].values()):
            raise AnsibleFilterError(f"two hosts of {place['name']} have holdfast_id {number}")
        cluster["opens"] &= boolean(own.get("holdfast_open", True))
        cluster["nodes"][name] = {
            "id": number,
            "host": host,
            "placement": {"datacenter": datacenter, "power": power, "network": network},
            "option": f"--node={number}={host},power={power},network={network}",
        }
    for cluster in clusters.values():
        directory = Path(secrets, cluster["name"])
        # The oldest member's, because that of a new node is made again.
        files = [directory / f"node-{it}.toml" for it in sorted(node["id"] for node in cluster["nodes"].values())]
        config = next((file for file in files if file.exists()), None)
        cluster["directory"], cluster["config"] = str(directory), str(config or files[0])
        cluster["id"] = tomllib.loads(config.read_text(encoding="utf-8"))["cluster"]["id"] if config else ""
    check_cells(list(clusters.values()))
    return dict(sorted(clusters.items(), key=lambda item: item[1]["cell"]))


def check_cells(clusters):
    for cluster in clusters:
        name, cell = cluster["name"], cluster["cell"]
        others = [it for it in clusters if it["cell"] == cell and it is not cluster]
        if twin := next((it["name"] for it in others if it["datacenter"] == cluster["datacenter"]), None):
            raise AnsibleFilterError(f"{name} and {twin} share a datacenter, so they need different holdfast_cell")
        if cluster["is_retired"] and (cell == 1 or not all(it["is_retired"] for it in others)):
            raise AnsibleFilterError(
                f"{name}: holdfast_retired is only for all clusters of a cell other than the first"
            )


def toml_key(key):
    return key if re.fullmatch(r"[A-Za-z0-9_-]+", key) else toml_value(key)


def toml_pairs(table):
    return [f"{toml_key(key)} = {toml_value(value)}" for key, value in table.items() if value is not None]


def toml_value(value):
    if isinstance(value, Mapping):
        return "{ " + ", ".join(toml_pairs(value)) + " }"
    if not isinstance(value, list):
        return json.dumps(value, ensure_ascii=False)
    if any(isinstance(item, Mapping) for item in value):
        return "[\n" + "".join(f"  {toml_value(item)},\n" for item in value) + "]"
    return "[" + ", ".join(map(toml_value, value)) + "]"


def toml_section(name, table):
    inner = {key: value for key, value in table.items() if isinstance(value, Mapping) and key != "placement"}
    lines = toml_pairs({key: value for key, value in table.items() if key not in inner})
    own = "".join(f"{line}\n" for line in ["", f"[{name}]", *lines])
    return own + "".join(toml_section(f"{name}.{toml_key(key)}", value) for key, value in inner.items())


def node_file(cluster, name, levels):
    """Returns the node file of the host `name`: the defaults of `init --bundle`, overridden by each level."""
    own = cluster["nodes"][name]
    number, host = own["id"], own["host"]
    listen = host if is_address(host) else "0.0.0.0"
    tls = {"ca": "pki/ca.crt", "cert": f"pki/node-{number}.crt", "key": f"pki/node-{number}.key"}
    peers = [
        {
            "id": node["id"],
            "address": with_port(node["host"], 2510),
            "admin": with_port(node["host"], 2520),
            "placement": node["placement"],
        }
        for node in sorted(cluster["nodes"].values(), key=lambda node: node["id"])
    ]
    settings = {
        "node": {
            "id": number,
            "name": f"node-{number}",
            "data_dir": "/var/lib/holdfast",
            "placement": own["placement"],
        },
        "cluster": {"id": cluster["id"] or cluster["name"], "listen": with_port(listen, 2510), "peers": peers, **tls},
        "smtp": {
            "listen": [with_port(listen, 25)],
            "hostname": name if is_address(host) else host,
            "tls_cert": tls["cert"],
            "tls_key": tls["key"],
        },
        "admin": {"listen": with_port(listen, 2520), **tls},
        "fleet": {"listen": with_port(listen, 2530), "address": with_port(host, 2530)},
        "log": {"output": "/var/log/holdfast/mail.log"},
    }
    for level in levels:
        settings = merge_hash(settings, level)
    for section, table in settings.items():
        if not isinstance(table, Mapping):
            raise AnsibleFilterError(f"the setting `{section}` of {name} is outside any section")
    return HEAD + "".join(toml_section(toml_key(section), table) for section, table in settings.items())


def flat(text):
    """Returns the settings by `section.key`, or None if `text` is no node file."""
    try:
        sections = tomllib.loads(text).items()
        return {f"{section}.{key}": value for section, table in sections for key, value in table.items()} or None
    except (tomllib.TOMLDecodeError, AttributeError):
        return None


def differences(present, wanted):
    old, new = flat(present), flat(wanted)
    return sorted(key for key in old.keys() | new.keys() if old.get(key) != new.get(key)) if old else []


def by_cluster(results):
    """Returns the status of each cluster. It is empty without an answer from a current leader."""
    return {result["item"]: current(result.get("stdout", "")) for result in results}


def current(output):
    status = json.loads(output) if output.startswith("{") else {}
    return status if status.get("leader") and not status["stale"] else {}


def member(status, number):
    return next((node for node in status.get("nodes", []) if node["id"] == number), {})


def is_healthy(output, number):
    return member(current(output), number).get("healthy", False)


def has_reloaded(output, number):
    problems = current(output).get("problems", [])
    failed = any(re.match(rf"node {number}\b.*(reload failed|cannot write to)", problem) for problem in problems)
    return is_healthy(output, number) and not failed


def is_back(output, number):
    """True if `upgrade plan` has nothing against this node. Another may still wait for its own repair."""
    plan = json.loads(output) if output.startswith("{") else {"remaining": [number]}
    return number not in plan["remaining"] and bool(
        re.match(rf"$|node (?!{number} )\d+ cannot ", plan["wait_for"] or "")
    )


def refusals(found, wanted, cluster, status, change):
    """Lists the reasons for which the role must not touch a machine."""
    name, number, reasons = cluster["name"], found["id"], list(change["faults"])
    if not cluster["id"]:
        is_used = found["text"] or found["has_data"]
        remedy = "restore that directory, or wipe the machine"
        return [f"this machine has a node, but {cluster['directory']} lacks its cluster: {remedy}"] if is_used else []
    is_new = (change["kind"], change["id"]) == ("add", number)
    has_served = found["has_data"] and (found["has_joined"] or found["is_active"])
    for key in differences(found["text"], wanted):
        if is_new and key == "node.id":
            remedy = "stop that node and empty its data directory, or correct holdfast_id"
            reasons += [f"this machine has the data of another node: {remedy}"] if has_served else []
        elif key in IDENTITY:
            reasons.append(f"{key} differs from the installed node's: correct the inventory")
        if key in ELECTION_TIMES and status:
            reasons.append(f"{key} may change only while all nodes of {name} are stopped")
    if is_new or change["faults"]:
        return reasons
    if status and not has_served:
        unused = max(node["id"] for node in status["nodes"]) + 1
        remedy = f"mount its disk, or if that is lost, set holdfast_id = {unused}"
        reasons.append(f"this machine lacks the data of node {number}: {remedy}")
    if not found["has_certificates"] and not Path(cluster["directory"], f"node-{number}.tar").exists():
        reasons.append(f"{cluster['directory']} lacks the bundle node-{number}.tar")
    return reasons


def is_of_other_node(found, wanted):
    return "node.id" in differences(found["text"], wanted)


def is_copy_outdated(path, wanted):
    """True if the controller's copy of a node file has other members or addresses than the `wanted` text."""
    return Path(path).exists() and "cluster.peers" in differences(Path(path).read_text(encoding="utf-8"), wanted)


def is_unable(node):
    """True if the node cannot filter or sign, which its turn may mend."""
    return bool(node.get("unable", {}).keys() - {"accept"})


def decide(found, wanted, version, status, change, keys):
    """Returns the strongest action that a node needs, and all reasons."""
    running, needs = member(status, found["id"]), []
    if change["id"] == found["id"] and change["kind"] != "relabel":
        replaces = f"it replaces node {change['removed']}" if change["removed"] else "it joins"
        needs.append(("start", replaces if change["kind"] == "add" else "it has moved"))
    if not found["is_active"]:
        needs.append(("start", "it does not run"))
    if found["version"] != version:
        needs.append(("upgrade", f"{found['version'] or 'nothing'} is installed, not {version}"))
    elif running.get("version") and f"holdfast {running['version']}" != version:
        needs.append(("upgrade", f"it still runs {running['version']}"))
    changed = differences(found["text"], wanted)
    needs += [("reload" if key.startswith(RELOADABLE) else "restart", f"{key} differs") for key in changed]
    if not flat(found["text"]):
        needs.append(("restart", "it has no usable node file"))
    elif found["text"] != wanted and not changed:
        needs.append(("reload", "the node file differs in form"))
    at_rest_key = Path(flat(wanted).get("storage.key_file", "")).name
    for name in [*found["stale_files"], *keys["stale"]]:
        needs_restart = Path(name).name == at_rest_key or name.startswith("filter/")
        needs.append(("restart" if needs_restart else "reload", f"{name} differs"))
    # Open connections are not checked again.
    if keys["needs_bundle"]:
        needs.append(("restart", "it has the keys of a retired authority"))
    needs += [("reload", f"{unit} does not run") for unit in found["stopped_scanners"]]
    needs += [("restart", f"{unit} runs code that was updated since") for unit in found["outdated_units"]]
    if not found["has_certificates"]:
        needs.append(("reload", "it lacks its certificates"))
    # A reload ends the pause after a failed order.
    faults = [it for key in ("problems", "warnings") for it in status.get(key, []) if "being ordered" not in it]
    if any(it.startswith(f"node {found['id']}: ") and "certificate from ACME" in it for it in faults):
        needs.append(("reload", "its last order of a certificate has failed"))
    if not found["is_enabled"]:
        needs.append(("reload", "its unit is not enabled"))
    if found["pending"]:
        needs.append(("reload" if found["pending"] == "reload" else "restart", "an earlier run did not finish"))
    actions = {action for action, _ in needs}
    return {
        "action": next((it for it in ("start", "upgrade", "restart", "reload") if it in actions), "none"),
        "reasons": [reason for _, reason in needs],
        "is_drained": bool(running.get("drained")),
        "is_unable": is_unable(running),
    }


def order(clusters, statuses):
    """Lists the hosts by cluster, the primary's cell last.

    Drained and impaired nodes come first, and the leader last, to move once.
    """
    hosts = []
    for name, cluster in sorted(clusters.items(), key=lambda item: -item[1]["cell"]):
        status = statuses[name]
        ranks = []
        for host, node in cluster["nodes"].items():
            own = member(status, node["id"])
            ranks.append(
                (not own.get("drained"), not is_unable(own), node["id"] == status.get("leader"), node["id"], host)
            )
        hosts += [rank[-1] for rank in sorted(ranks)]
    return hosts


def milliseconds(span):
    if span == "never":
        return None
    parts = re.fullmatch(r"(\d+)(ms|s|m|h|d)", str(span))
    if not parts:
        raise AnsibleFilterError(f"holdfast_timers: `{span}` is neither a duration such as 2m, nor `never`")
    return int(parts[1]) * UNITS_MS[parts[2]]


def fleet_steps(fleet, names, joined, clusters, timers):
    """Lists the commands that the fleet needs. A drained or lost datacenter is left to the operator."""
    states = {line["name"]: line["state"] for line in fleet.get("clusters", [])}
    steps = [] if fleet else [["fleet", "init", joined[0]]]
    for timer, span in timers.items():
        if timer not in ("alone_after", "take_over_after"):
            raise AnsibleFilterError(f"holdfast_timers: `{timer}` is neither alone_after nor take_over_after")
        if fleet.get(f"{timer}_ms", "unknown") != milliseconds(span):
            steps.append(["fleet", "set", "--" + timer.replace("_", "-"), span])
    openings = []
    for name in (it for it in clusters if it in names and not clusters[it]["is_retired"]):
        state, opens, cell = states.get(name), clusters[name]["opens"], clusters[name]["cell"]
        is_new = state == "invited" or (state is None and name not in joined)
        # An interrupted `add` may not have waited for the copies, so each `open` follows one.
        if is_new or (state == "joined" and opens):
            steps.append(["fleet", "add", name, *(["--cell", str(cell)] if cell > 1 else [])])
            # A further cell can open only with its second cluster.
            (openings if cell > 1 else steps).extend([["fleet", "open", name]] if opens else [])
    open_cells = {line.get("cell") for line in fleet.get("clusters", []) if line["state"] in ("open", "draining")}
    closings = [cell for cell in retired_cells(fleet, names, clusters) if cell in open_cells]
    return steps + openings + [["fleet", "drain", "--cell", str(cell)] for cell in closings]


def retired_cells(fleet, names, clusters):
    """Lists the cells that the fleet still has, and that the inventory retires."""
    members = {line["name"]: line.get("cell", 1) for line in fleet.get("clusters", [])}
    for name in members.keys() & clusters.keys():
        if members[name] != clusters[name]["cell"]:
            raise AnsibleFilterError(f"{name} is in cell {members[name]}, and cannot move: correct holdfast_cell")
    return sorted({members[name] for name in names if name in members and clusters[name]["is_retired"]})


def clusters_of(clusters, hosts):
    """Lists the clusters that have any of `hosts`."""
    return [name for name, cluster in clusters.items() if cluster["nodes"].keys() & set(hosts)]


class FilterModule:
    def filters(self):
        return {
            "holdfast_by_cluster": by_cluster,
            "holdfast_clusters_of": clusters_of,
            "holdfast_decide": decide,
            "holdfast_fleet_steps": fleet_steps,
            "holdfast_has_reloaded": has_reloaded,
            "holdfast_is_back": is_back,
            "holdfast_is_copy_outdated": is_copy_outdated,
            "holdfast_is_healthy": is_healthy,
            "holdfast_is_of_other_node": is_of_other_node,
            "holdfast_layout": layout,
            "holdfast_node_file": node_file,
            "holdfast_order": order,
            "holdfast_refusals": refusals,
            "holdfast_retired_cells": retired_cells,
            "holdfast_temporary": temporary,
            "holdfast_toml": lambda table: "".join(f"{pair}\n" for pair in toml_pairs(table)),
        }
