#!/usr/bin/python
"""Puts a new key first in key files."""

import os
import re
import secrets
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule

DOCUMENTATION = """
module: holdfast_add_key
short_description: Put a new key first in key files
description:
  - Gives all files the same new key, and keeps the earlier ones below it. Returns no secret.
  - A comment names the generation, so that a repeated run adds no further key.
author: Holdfast
options:
  paths:
    description: The key files.
    type: list
    elements: path
    required: true
  generation:
    description: The number of the new key.
    type: int
    required: true
"""

EXAMPLES = """
- name: Add a key
  holdfast_add_key:
    paths: [backup.key]
    generation: 2
"""

# Holdfast reads no more from one file. The oldest gives way.
KEYS_MAX = 8


def replace(path: Path, text: str) -> None:
    partial = path.with_suffix(".partial")
    with open(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w", encoding="utf-8") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    partial.replace(path)
    # A node must not get a key that a power cut takes from the controller.
    directory = os.open(path.parent, os.O_RDONLY)
    os.fsync(directory)
    os.close(directory)


def main() -> None:
    module = AnsibleModule(
        argument_spec={
            "paths": {"type": "list", "elements": "path", "required": True},
            "generation": {"type": "int", "required": True},
        },
    )
    label = f"# generation {module.params['generation']}\n"
    texts = {Path(it): Path(it).read_text(encoding="utf-8") for it in module.params["paths"]}
    made = (text.partition(label)[2].split()[0] for text in texts.values() if label in text)
    key = next(made, secrets.token_hex(32))
    lacking = {path: text for path, text in texts.items() if label not in text}
    for path, text in lacking.items():
        earlier = re.findall(r"(?m)^\s*([0-9a-fA-F]{64})\s*$", text)
        replace(path, label + "".join(f"{it}\n" for it in [key, *earlier][:KEYS_MAX]))
    module.exit_json(changed=bool(lacking))


if __name__ == "__main__":
    main()
