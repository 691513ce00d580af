"""The scripts' side of src/panel/chromium.rs: a browser behind a load balancer, and its findings."""

import contextlib
import json
import os
import re
import select
import socket
import sys
import threading
from pathlib import Path

from selenium.common import WebDriverException
from selenium.webdriver.support.wait import WebDriverWait

from chromium import Chromium

HOST = "panel.holdfast.test"
ORIGIN = "https://" + HOST
PATIENCE_S = 90
FACTS = json.loads(sys.stdin.readline())


def ask(*words):
    """Has the test do something outside the browser, and returns its answer."""
    print(json.dumps([str(word) for word in words]), flush=True)
    return json.loads(sys.stdin.readline())


class Balancer:
    """Passes each TCP connection to the first node that accepts it, beginning with the leader."""

    def __init__(self):
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = "%s:%d" % self.listener.getsockname()
        self.node = FACTS["leader"]
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        while True:
            client, _ = self.listener.accept()
            for _ in FACTS["ports"]:
                try:
                    server = socket.create_connection(("127.0.0.1", FACTS["ports"][self.node - 1]))
                except ConnectionRefusedError:
                    self.node = self.node % len(FACTS["ports"]) + 1
                else:
                    threading.Thread(target=self._copy, args=(client, server), daemon=True).start()
                    break

    @staticmethod
    def _copy(client, server):
        with client, server, contextlib.suppress(OSError):
            for end in client, server:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while True:
                for source in select.select([client, server], [], [])[0]:
                    if not (data := source.recv(65536)):
                        return
                    (server if source is client else client).sendall(data)


class PanelBrowser(Chromium):
    """Chromium at the panel. Its `with` block fails if any page had a fault."""

    def __init__(self):
        self.balancer, self.findings, self.checked = Balancer(), [], 0
        super().__init__({HOST: self.balancer.address, **FACTS.get("hosts", {})})

    def __exit__(self, kind, error, traceback):
        try:
            if error:
                print(f"at {self.current_url}:\n{self.text()}", file=sys.stderr)
        finally:
            self.quit()
        print(f"{self.checked} pages, {len(self.findings)} findings", file=sys.stderr)
        if self.findings and not error:
            sys.exit(1)

    def resume_session(self, cookies: str) -> None:
        """Opens the home page as the person who has this `Cookie` header."""
        self.get(ORIGIN + "/login")
        for cookie in cookies.split("; "):
            name, value = cookie.split("=", 1)
            self.add_cookie({"name": name, "value": value, "secure": True})
        self.get(ORIGIN)

    def text(self):
        return self.execute_script("return document.body.innerText")

    def status(self):
        return self.execute_script("return performance.getEntriesByType('navigation')[0].responseStatus")

    def wait_for(self, what, condition):
        WebDriverWait(self, PATIENCE_S, 0.1, [WebDriverException]).until(lambda _: condition(), what)

    @contextlib.contextmanager
    def loading(self):
        """Waits for the page that the block navigates to."""
        self.execute_script("window.isOld = true")
        yield
        is_new = "return !window.isOld && document.readyState == 'complete'"
        self.wait_for("the next page", lambda: self.execute_script(is_new))

    def check(self, name, faults=Chromium.faults):
        """Notes the faults of the page, and saves screenshots if HOLDFAST_SCREENSHOTS names a folder."""
        # On a slow machine, a `Refresh` header would replace the page during the next steps.
        self.execute_script("window.stop()")
        self.checked += 1
        found = faults(self)
        self.findings += found
        print(name, *found, sep="\n  FAULT ", file=sys.stderr)
        if folder := os.environ.get("HOLDFAST_SCREENSHOTS"):
            Path(folder).mkdir(parents=True, exist_ok=True)
            self.save_sheet(Path(folder, f"{self.checked:02}-{'-'.join(re.findall('[a-z0-9]+', name.lower()))}.png"))
