"""Compares a node's keys with those on the controller, which is their only source."""

import hashlib
import re
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from ansible.errors import AnsibleFilterError

Table = Mapping[str, Any]

# The sections whose `key_file` has one key on each line, the active one first.
SECTIONS = ("authentication", "acme", "storage")


def text(path: Path) -> str:
    return path.read_text(encoding="utf-8") if path.exists() else ""


def digests(key_file: str) -> list[str]:
    keys = (line.strip().lower() for line in key_file.splitlines())
    return [hashlib.sha256(key.encode()).hexdigest() for key in keys if key and not key.startswith("#")]


def certificates(pem: str) -> set[str]:
    return {"".join(body.split()) for body in re.findall(r"BEGIN CERTIFICATE-----([^-]+)", pem)}


def key_names(settings: Table) -> dict[str, str]:
    """Returns by section the key files that the settings name in `pki`."""
    names = {section: (settings.get(section) or {}).get("key_file") or "" for section in SECTIONS}
    return {section: name for section, name in names.items() if name.startswith("pki/")}


def key_files(settings: Table, cluster: Table, files: Table) -> dict[str, str]:
    """Returns those that the cluster's directory has. The operator has other sources for `files`."""
    names = key_names(settings).items()
    return {section: it for section, it in names if it not in files and Path(cluster["directory"], it).is_file()}


def earlier_keys_in_use(status: Table, number: int) -> list[str]:
    """Lists the sections in which a node may still need more than its first key."""
    node: Table = next((it for it in status.get("nodes", []) if it["id"] == number), {})
    warnings = [str(it) for it in status.get("warnings", [])]
    is_in_use = {
        "authentication": not status or any("earlier wrapping key" in it for it in warnings),
        "acme": any(it.startswith(f"node {number}: ") and "being ordered" in it for it in warnings),
        "storage": (node.get("at_rest") or {}).get("other_key_bytes", 1) > 0,
    }
    return [section for section in SECTIONS if is_in_use[section]]


def key_needs(found: Table, names: Table, cluster: Table, status: Table) -> dict[str, Any]:
    """Returns the `stale` key files, whether the node `needs_bundle`, and the `faults` that forbid a change."""
    directory = Path(cluster["directory"])
    stale, faults = [], []
    for section, name in names.items():
        present, wanted = found["key_digests"][name], digests(text(directory / name))
        if present == wanted:
            continue
        stale.append(name)
        needed = present if section in earlier_keys_in_use(status, found["id"]) else present[:1]
        if not set(needed) <= set(wanted):
            faults.append(f"{directory / name} lacks a key that the node uses: add the lines of the node's {name}")
    # An outdated copy of the directory has retired nothing that the node trusts, and so replaces nothing.
    is_retired = certificates(found["authorities"]) & certificates(text(directory / "pki/retired-ca.crt"))
    is_rotating = (directory / "pki/next-ca.pem").exists()
    return {"stale": stale, "needs_bundle": bool(is_retired) and not is_rotating, "faults": faults}


def is_behind(file: str, generation: int) -> bool:
    """True unless `file` says that the keys of this `generation` were made."""
    made = int(text(Path(file)) or 1)
    if made > int(generation):
        raise AnsibleFilterError(
            f"holdfast_key_generation is {generation}, but the keys are of generation {made}: "
            f"set it to {made}, or to {made + 1} for new keys"
        )
    return made < int(generation)


def to_rotate(clusters: Table, generation: int) -> list[str]:
    return [name for name, it in clusters.items() if is_behind(f"{it['directory']}/pki/generation", generation)]


def key_groups(hostvars: Table, clusters: Sequence[Table], backup_key: str, secrets: str) -> list[list[str]]:
    """Lists the files that get a new key. Those of one group get the same."""
    groups: dict[str, set[str]] = {}
    for cluster in clusters:
        for host in cluster["nodes"]:
            for section, name in hostvars[host]["holdfast_key_files"].items():
                path = f"{cluster['directory']}/{name}"
                groups.setdefault(path if section == "storage" else section, set()).add(path)
    backup = Path(backup_key).expanduser()
    if backup.is_relative_to(secrets) and re.fullmatch(r"(\s*([0-9a-fA-F]{64}|#.*))+\s*", text(backup)):
        groups["backup"] = {str(backup)}
    return [sorted(group) for group in groups.values()]


class FilterModule:
    def filters(self) -> dict[str, Callable[..., Any]]:
        functions: list[Callable[..., Any]] = [
            earlier_keys_in_use,
            is_behind,
            key_files,
            key_groups,
            key_names,
            key_needs,
            to_rotate,
        ]
        return {f"holdfast_{function.__name__}": function for function in functions}
