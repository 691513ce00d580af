#!/usr/bin/python
"""Sends a test message through the node on this machine."""

import re
import smtplib
import socket
import ssl
from email.message import EmailMessage
from email.utils import formatdate, make_msgid

from ansible.module_utils.basic import AnsibleModule

DOCUMENTATION = """
module: holdfast_send
short_description: Send a test message to a node's postmaster
description:
  - Sends one message as a stranger would, and returns its queue id.
author: Holdfast
options:
  host:
    description: Address of the node's listener.
    type: str
    required: true
  port:
    description: Its port.
    type: int
    required: true
  postmaster:
    description: The address for the To field.
    type: str
    required: true
"""

EXAMPLES = """
- name: Send a message through the node
  holdfast_send:
    host: 127.0.0.1
    port: 25
    postmaster: ops@example.org
"""


def message(node: str, postmaster: str) -> bytes:
    """With the null sender and this author, the SPF record of the node's name lets it pass DMARC."""
    mail = EmailMessage()
    mail["From"], mail["To"] = f"Holdfast <MAILER-DAEMON@{node}>", postmaster
    mail["Subject"], mail["Auto-Submitted"] = f"Test message through {node}", "auto-generated"
    mail["Date"], mail["Message-ID"] = formatdate(), make_msgid(domain=node)
    mail.set_content(f"The playbook has checked that {node} relays mail.\nThere is nothing to do.\n")
    return mail.as_bytes(policy=mail.policy.clone(linesep="\r\n"))


def expect(reply: tuple[int, bytes]) -> str:
    if reply[0] >= 400:
        raise smtplib.SMTPResponseException(*reply)
    return reply[1].decode(errors="replace")


def send(host: str, port: int, postmaster: str) -> str:
    with smtplib.SMTP(host, port, socket.gethostname(), timeout=70) as session:
        node = expect(session.ehlo()).split()[0]
        if session.has_extn("starttls"):
            # The connection does not leave the machine, and `doctor` has checked the certificate.
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            session.starttls(context=context)
            expect(session.ehlo())
        expect(session.docmd("MAIL FROM:<>"))
        expect(session.docmd("RCPT TO:<Postmaster>"))
        return re.sub(r".*queued as (\w+).*", r"\1", expect(session.data(message(node, postmaster))))


def main() -> None:
    module = AnsibleModule(
        argument_spec={
            "host": {"type": "str", "required": True},
            "port": {"type": "int", "required": True},
            "postmaster": {"type": "str", "required": True},
        }
    )
    try:
        module.exit_json(changed=False, id=send(**module.params))
    except OSError as error:
        module.fail_json(msg=f"the node did not take the test message: {error}")


if __name__ == "__main__":
    main()
