"""People at the panel, and the mail of the first customer."""

import base64
import hmac
import http.cookiejar
import itertools
import json
import re
import smtplib
import struct
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
from email.message import EmailMessage
from email.utils import formatdate, make_msgid

from lab import SENDER
from machines import wait

PANEL = "https://panel.relay.example.org"
ANN = "ann@clinic.example"
# Split, so that no scanner takes this file for the test virus.
VIRUS = b"X5O!P%@AP[4\\PZX54(P^)7CC)7}$" + b"EICAR-STANDARD-ANTIVIRUS" + b"-TEST-FILE!$H+H*"


def text_of(page, element):
    return re.search(rf'id="{element}"[^>]*>(?:<[^>]*>)*([^<]+)', page)[1].replace(" ", "")


def one_time_code(key):
    digest = hmac.digest(base64.b32decode(key.upper()), struct.pack(">Q", int(time.time()) // 30), "sha1")
    return f"{struct.unpack_from('>I', digest, digest[-1] & 15)[0] % 2**31 % 10**6:06}"


class Panel:
    """Accepts an invitation as a browser would, and then uses the API."""

    def __init__(self, world, invitation, realm="/staff"):
        cookies = urllib.request.HTTPCookieProcessor(http.cookiejar.CookieJar())
        https = urllib.request.HTTPSHandler(context=world.trust())
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), https, cookies)
        page, password = self.open(invitation)[0], "a long and unusual phrase"
        self.submit(page, password=password, password_again=password, code=one_time_code(text_of(page, "totp-key")))
        page = self.open(f"{realm}/keys/new")[0]
        self.key = text_of(self.submit(page, access="all", name="Test", days="2"), "api-key")

    def open(self, path, method="GET", body=None, **headers):
        request = urllib.request.Request(urllib.parse.urljoin(PANEL, path), body, {"Origin": PANEL, **headers})
        request.method = method
        try:
            with self.opener.open(request, timeout=60) as response:
                return response.read().decode(), response.headers
        except urllib.error.HTTPError as error:
            raise AssertionError(f"{method} {path}: {error.code} {error.read()[:2000]}") from None

    def submit(self, page, **fields):
        form = next(form for form in page.split("<form") if f'name="{next(iter(fields))}"' in form)
        hidden = [tag for tag in re.findall("<input[^>]*>", form) if 'type="hidden"' in tag]
        values = {re.search('name="(.*?)"', tag)[1]: re.search('value="(.*?)"', tag)[1] for tag in hidden}
        body = urllib.parse.urlencode({**values, **fields}).encode()
        return self.open(re.search('action="(.*?)"', form)[1], "POST", body)[0]

    def api(self, method, path, body=None):
        headers = {"Authorization": f"Bearer {self.key}", "Content-Type": "application/json", "If-Match": "*"}
        text = self.open(f"/api/v1{path}", method, body and json.dumps(body).encode(), **headers)[0]
        return json.loads(text or "null")


def add_customer(world, staff):
    """Sets up a customer with filter and signing, and returns its path and its login."""
    new = {"name": "Clinic", "domain": "clinic.example", "administrator": "it@example.org"}
    created = staff.api("POST", "/customers", new)
    customer = f"/customers/{created['id']}"
    # Staff may not set the route. The first proof confirms this account.
    panel = Panel(world, created["link"], customer)
    domain = f"{customer}/domains/clinic.example"
    world.publish_text(panel.api("GET", domain)["proof_record"])
    panel.api("POST", f"{domain}/proof")
    panel.api("PUT", f"{domain}/route", {"hosts": ["mail.clinic.example"], "tls": "require"})
    panel.api("PUT", f"{domain}/mailboxes", {"addresses": [ANN]})
    panel.api("PATCH", f"{domain}/filter", {"on": True, "if_away": "pass"})
    world.publish_text(panel.api("POST", f"{domain}/dkim"))
    assert panel.api("GET", f"{domain}/dkim")["items"][0]["state"] == "active"
    credential = panel.api("POST", f"{customer}/credentials", {"name": "Server"})
    return customer, (credential["id"], credential["password"])


def letter(author, recipient, subject, attachment=None):
    mail = EmailMessage()
    mail["From"], mail["To"], mail["Subject"] = author, recipient, subject
    mail["Date"], mail["Message-ID"] = formatdate(), make_msgid(domain=author.split("@")[1])
    mail.set_content("The results of Monday are ready.\n")
    if attachment:
        mail.add_attachment(attachment, "application", "octet-stream", filename="results.dat")
    return mail


def hand_over(session, mail):
    """Returns the queue id, or None after a temporary refusal."""
    replies = [session.mail(mail["From"]), session.rcpt(mail["To"])]
    if replies[-1][0] == 250:
        replies.append(session.data(mail.as_bytes(policy=mail.policy.clone(linesep="\r\n"))))
    refusal = next((reply for reply in replies if reply[0] >= 400), None)
    assert not refusal or refusal[0] < 500, refusal
    return None if refusal else replies[-1][1].split()[-1].decode()


class Load:
    """Sends to the nodes in turn, and every other message has a virus."""

    numbers = itertools.count()

    def __init__(self, nodes):
        self.clean, self.viruses, self.deferred, self.failure = set(), 0, 0, None
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.send, args=[nodes], daemon=True)
        self.thread.start()

    def send(self, nodes):
        for number in self.numbers:
            if self.stopping.wait(0.1):
                return
            mail = letter("results@lab.example", ANN, f"Results {number}", VIRUS if number % 2 else None)
            address, accepted = nodes[number // 2 % len(nodes)].address, None
            try:
                with smtplib.SMTP(address, 25, "out.lab.example", 1, (SENDER, 0)) as session:
                    session.sock.settimeout(70)
                    session.ehlo()
                    accepted = hand_over(session, mail)
            except OSError:
                pass
            except AssertionError as error:
                self.failure = error
            self.deferred += not accepted
            if accepted and number % 2:
                self.viruses += 1
            elif accepted:
                self.clean.add(number)

    def finish(self, world):
        """Stops, checks that all clean mail and no virus has arrived, and returns the counts in words."""
        self.stopping.set()
        self.thread.join()
        assert not self.failure, self.failure

        def arrived():
            found = (re.search(rb"Subject: Results (\d+)", mail) for mail in world.mails(ANN))
            return [int(number[1]) for number in found if number]

        wait(lambda: self.clean <= set(arrived()), "all accepted mail", 180)
        assert len(self.clean) > 50 and self.viruses > 50, (len(self.clean), self.viruses)
        assert not [number for number in arrived() if number % 2], "a virus has passed"
        assert not [mail for mail in world.mails(ANN) if b"UNCHECKED" in mail], "mail has passed unscanned"
        twice = sum(number in self.clean for number in arrived()) - len(self.clean)
        return f"{len(self.clean)} delivered, {twice} twice, {self.viruses} viruses kept back, {self.deferred} deferred"
