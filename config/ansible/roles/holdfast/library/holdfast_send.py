#!/usr/bin/python
"""Sends a test message through the node on this machine, or to the mail server for alerts."""

import re
import smtplib
import socket
import ssl
from email.message import EmailMessage
from email.utils import formatdate, getaddresses, make_msgid, parseaddr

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
  sender:
    description: Send from this address to the one in `postmaster`, as Alertmanager does.
    type: str
  hello:
    description: The name for EHLO. By default this machine's.
    type: str
"""

EXAMPLES = """
- name: Send a message through the node
  holdfast_send:
    host: 127.0.0.1
    port: 25
    postmaster: ops@example.org
"""


def message(author: str, machine: str, postmaster: str, is_alert: bool) -> bytes:
    mail = EmailMessage()
    mail["From"], mail["To"] = f"Holdfast <{author}>", postmaster
    mail["Subject"] = f"Test message {'from' if is_alert else 'through'} {machine}"
    mail["Date"], mail["Message-ID"] = formatdate(), make_msgid(domain=machine)
    mail["Auto-Submitted"] = "auto-generated"
    act = "can send you alerts" if is_alert else "relays mail"
    mail.set_content(f"The playbook has checked that {machine} {act}.\nThere is nothing to do.\n")
    return mail.as_bytes(policy=mail.policy.clone(linesep="\r\n"))


def expect(reply: tuple[int, bytes]) -> str:
    if reply[0] >= 400:
        raise smtplib.SMTPResponseException(*reply)
    return reply[1].decode(errors="replace")


def send(host: str, port: int, postmaster: str, sender: str | None, hello: str | None) -> str:
    hello = hello or socket.gethostname()
    with smtplib.SMTP(host, port, hello, timeout=70) as session:
        node = expect(session.ehlo()).split()[0]
        if session.has_extn("starttls"):
            # The message has no secret, and `doctor` or Alertmanager has checked the certificate.
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            session.starttls(context=context)
            expect(session.ehlo())
        if sender:
            sender = parseaddr(sender)[1]
            recipients = [address for _, address in getaddresses([postmaster])]
            session.sendmail(sender, recipients, message(sender, hello, postmaster, True))
            return ""
        # With the null sender and this author, the SPF record of the node's name lets it pass DMARC.
        expect(session.docmd("MAIL FROM:<>"))
        expect(session.docmd("RCPT TO:<Postmaster>"))
        reply = expect(session.data(message(f"MAILER-DAEMON@{node}", node, postmaster, False)))
        return re.sub(r".*queued as (\w+).*", r"\1", reply)


def main() -> None:
    module = AnsibleModule(
        argument_spec={
            "host": {"type": "str", "required": True},
            "port": {"type": "int", "required": True},
            "postmaster": {"type": "str", "required": True},
            "sender": {"type": "str"},
            "hello": {"type": "str"},
        }
    )
    try:
        module.exit_json(changed=False, id=send(**module.params))
    except OSError as error:
        module.fail_json(msg=f"{module.params['host']} did not take the test message: {error}")


if __name__ == "__main__":
    main()
