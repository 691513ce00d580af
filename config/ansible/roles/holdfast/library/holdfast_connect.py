#!/usr/bin/python
"""Tries a node's public ports from another machine."""

import errno
import itertools
import socket

from ansible.module_utils.basic import AnsibleModule

DOCUMENTATION = """
module: holdfast_connect
short_description: Connect to each port at each address
description:
  - Fails if a connection does. Addresses to which this machine has no route are returned as untried.
author: Holdfast
options:
  addresses:
    description: IP addresses.
    type: list
    elements: str
    required: true
  ports:
    description: TCP ports.
    type: list
    elements: int
    required: true
"""

EXAMPLES = """
- name: Try port 25
  holdfast_connect:
    addresses: [192.0.2.11]
    ports: [25]
"""


def main() -> None:
    module = AnsibleModule(
        argument_spec={
            "addresses": {"type": "list", "elements": "str", "required": True},
            "ports": {"type": "list", "elements": "int", "required": True},
        }
    )
    addresses, failures, untried = module.params["addresses"], [], set()
    for address, port in itertools.product(addresses, module.params["ports"]):
        try:
            socket.create_connection((address, port), 10).close()
        except OSError as error:
            if error.errno in (errno.ENETUNREACH, errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT):
                untried.add(address)
            else:
                failures.append(f"port {port} of {address} ({error.strerror or error})")
    if untried == set(addresses):
        failures = [f"{address} (no route)" for address in addresses]
    if failures:
        module.fail_json(
            msg=f"{socket.gethostname()} cannot connect to {', '.join(failures)}. Open the way in your provider's "
            "firewall. If it is this machine's own network that blocks it, name another in holdfast_connect_from."
        )
    module.exit_json(changed=False, untried=sorted(untried))


if __name__ == "__main__":
    main()
