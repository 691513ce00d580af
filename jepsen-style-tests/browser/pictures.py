"""Usage: pictures.py HOLDFAST

Renews the screenshots in docs/pictures. It runs the demo of the program HOLDFAST in a network of its own,
rehearses a handover there, and photographs the panel and the drill's report. Needs root and what .ci/install installs.
"""

import base64
import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from chromium import WIDE, Chromium

PROJECT = Path(__file__).resolve().parents[2]
PICTURES = PROJECT / "docs/pictures"
SCANNERS = Path(os.environ.get("HOLDFAST_SCANNERS", PROJECT / "target/peers/scanners")) / "bin"


@contextlib.contextmanager
def demo(program: str) -> Iterator[dict[str, Any]]:
    """Runs the demo, and gives its links and files."""
    command = [program, "demo", "--messages", "300", "--keep-running", "--json"]
    environment = {**os.environ, "PATH": f"{SCANNERS}:{os.environ['PATH']}"}
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=environment, start_new_session=True) as process:
        try:
            assert process.stdout
            process.stdout.readline()
            tour = json.loads(process.stdout.readline())
            if tour["missing_scanners"]:
                sys.exit("The demo has no quarantine without scanners. Run .ci/install.")
            yield tour
        finally:
            os.killpg(process.pid, signal.SIGINT)
            process.communicate()


def photograph(browser: Chromium, name: str, height: int) -> None:
    """Saves the top of the page."""
    clip = {"x": 0, "y": 0, "width": WIDE, "height": height, "scale": 1}
    image = browser.execute_cdp_cmd("Page.captureScreenshot", {"clip": clip, "captureBeyondViewport": True})
    (PICTURES / name).write_bytes(base64.b64decode(image["data"]))
    print(PICTURES / name)


def main(program: str) -> None:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with demo(program) as tour, tempfile.TemporaryDirectory() as reports:
        drill = [program, "drill", "handover", "--config", tour["config"], "--out", reports]
        subprocess.run(drill, check=True, stdout=subprocess.DEVNULL)
        with Chromium({"127.0.0.1": "127.0.0.1"}) as browser:
            browser.get(next(Path(reports).glob("*.html")).as_uri())
            photograph(browser, "drill.png", 872)
            browser.get(tour["accounts"]["customer"]["link"])
            browser.get(browser.find_element("partial link text", "Quarantine").get_attribute("href"))
            photograph(browser, "quarantine.png", 675)
            browser.get(tour["accounts"]["superuser"]["link"])
            browser.get(tour["panels"][0] + "/cluster")
            photograph(browser, "cluster.png", 786)


if len(sys.argv) != 2:
    sys.exit(__doc__)
if [name for _, name in socket.if_nameindex()] != ["lo"]:
    os.execvp("unshare", ["unshare", "--net", sys.executable, "-B", *sys.argv])
main(sys.argv[1])
