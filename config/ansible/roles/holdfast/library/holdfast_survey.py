#!/usr/bin/python
"""Reads the state of a Holdfast machine in one call."""

import hashlib
import os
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
    description: Expected SHA-256 of each private file, by name.
    type: dict
    required: true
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


def is_current(path, digest):
    if not path.is_file() or path.stat().st_mode & 0o777 != 0o600:
        return False
    try:
        owner = path.owner()
    except KeyError:
        return False
    return owner == "holdfast" and hashlib.sha256(path.read_bytes()).hexdigest() == digest


def unit_state(module):
    systemctl = module.get_bin_path("systemctl", required=True)
    output = module.run_command([systemctl, "show", "holdfast"], check_rc=True)[1]
    return dict(line.split("=", 1) for line in output.splitlines() if "=" in line)


def main():
    module = AnsibleModule(
        argument_spec={
            "directory": {"type": "path", "required": True},
            "pending": {"type": "path", "required": True},
            "id": {"type": "int", "required": True},
            "data_dir": {"type": "path", "required": True},
            "digests": {"type": "dict", "required": True, "no_log": True},
        },
        supports_check_mode=True,
    )
    given = module.params
    directory = Path(given["directory"])
    data = directory / given["data_dir"]
    unit = unit_state(module)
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
        has_data=data.is_dir() and any(path.name != "lost+found" for path in data.iterdir()),
        stale_files=[name for name, digest in given["digests"].items() if not is_current(directory / name, digest)],
    )


if __name__ == "__main__":
    main()
