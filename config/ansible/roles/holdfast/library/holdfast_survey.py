#!/usr/bin/python
"""Reads the state of a Holdfast machine in one call."""

import hashlib
import os
import re
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule

DOCUMENTATION = """
module: holdfast_survey
short_description: Read the state of a Holdfast machine
description:
  - Reads the installed version, the unit's state and the node's files. Changes nothing, and returns no secret.
author: Holdfast
options:
  directory:
    description: Directory of the node file.
    type: path
    required: true
  pending:
    description: File that names an unfinished change.
    type: path
    required: true
  id:
    description: The node's id.
    type: int
    required: true
  data_dir:
    description: The node's data directory.
    type: path
    required: true
  digests:
    description: Expected SHA-256 of each file, by name.
    type: dict
    required: true
  key_files:
    description: The files whose keys are returned as SHA-256, one for each line.
    type: list
    elements: str
    default: []
  scanners:
    description: The scanners' units that should run.
    type: list
    elements: str
    default: []
  packages:
    description: The packages that should be installed.
    type: list
    elements: str
    default: []
"""

EXAMPLES = """
- name: Survey the machine
  holdfast_survey:
    directory: /etc/holdfast
    pending: /etc/holdfast/pending
    id: 1
    data_dir: /var/lib/holdfast
    digests: {}
"""

PROGRAM = "/usr/bin/holdfast"


def text(path):
    return path.read_text(encoding="utf-8", errors="replace") if path.exists() else ""


def is_current(directory, name, digest):
    path = directory / name
    user, mode = ("root", 0o644) if name.startswith("filter/") else ("holdfast", 0o600)
    if not path.is_file() or path.stat().st_mode & 0o777 != mode:
        return False
    try:
        owner = path.owner()
    except KeyError:
        return False
    return owner == user and hashlib.sha256(path.read_bytes()).hexdigest() == digest


def key_digests(path):
    keys = (line.strip().lower() for line in text(path).splitlines())
    return [hashlib.sha256(key.encode()).hexdigest() for key in keys if key and not key.startswith("#")]


def unit_state(module, name):
    systemctl = module.get_bin_path("systemctl", required=True)
    output = module.run_command([systemctl, "show", name], check_rc=True)[1]
    return dict(line.split("=", 1) for line in output.splitlines() if "=" in line)


def is_outdated(unit):
    """True if an update has replaced the program of a running unit, or one of its libraries."""
    try:
        mapped = Path(f"/proc/{unit.get('MainPID', '0')}/maps").read_text(errors="replace")
    except OSError:
        return False
    return re.search(r"(?m) /(usr/)?(lib|bin|sbin)\S* \(deleted\)$", mapped) is not None


def is_installed(module, package):
    return module.run_command(["dpkg-query", "--show", "--showformat=${db:Status-Status}", package])[1] == "installed"


def main():
    module = AnsibleModule(
        argument_spec={
            "directory": {"type": "path", "required": True},
            "pending": {"type": "path", "required": True},
            "id": {"type": "int", "required": True},
            "data_dir": {"type": "path", "required": True},
            "digests": {"type": "dict", "required": True, "no_log": True},
            "key_files": {"type": "list", "elements": "str", "default": [], "no_log": False},
            "scanners": {"type": "list", "elements": "str", "default": []},
            "packages": {"type": "list", "elements": "str", "default": []},
        },
        supports_check_mode=True,
    )
    given = module.params
    directory = Path(given["directory"])
    data = directory / given["data_dir"]
    units = {name: unit_state(module, name) for name in ["holdfast", *given["scanners"]]}
    unit = units["holdfast"]
    certificates = ["ca.crt", f"node-{given['id']}.crt", f"node-{given['id']}.key"]
    module.exit_json(
        changed=False,
        id=given["id"],
        version=module.run_command([PROGRAM, "--version"])[1].strip() if os.path.exists(PROGRAM) else "",
        is_active=unit.get("ActiveState") in ("active", "reloading"),
        is_enabled=unit.get("UnitFileState") == "enabled",
        text=text(directory / "node.toml"),
        pending=text(Path(given["pending"])).strip(),
        has_certificates=all((directory / "pki" / name).exists() for name in certificates),
        authorities=text(directory / "pki/ca.crt"),
        key_digests={name: key_digests(directory / name) for name in given["key_files"]},
        has_data=data.is_dir() and any(path.name != "lost+found" for path in data.iterdir()),
        # A start that is refused leaves files too, but not this one.
        has_joined=(data / "members.toml").exists(),
        stale_files=[name for name, digest in given["digests"].items() if not is_current(directory, name, digest)],
        stopped_scanners=[name for name in given["scanners"] if units[name].get("ActiveState") != "active"],
        outdated_units=[name for name, state in units.items() if is_outdated(state)],
        missing_packages=[name for name in given["packages"] if not is_installed(module, name)],
    )


if __name__ == "__main__":
    main()
