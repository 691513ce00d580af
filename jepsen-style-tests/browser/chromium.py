"""Headless Chromium with the checks that every page of the panel must pass."""

import base64
import os
import shutil
from pathlib import Path

from selenium import webdriver

WIDE, NARROW = 1100, 320
# Only ends a browser that hangs. Beside other tests, axe takes minutes for the API's reference.
SCRIPT_SECONDS = 480
AXE = os.environ.get("HOLDFAST_AXE", Path(__file__).parents[2] / "target/peers/axe/axe.min.js")

RUN_AXE = """
const [rules, done] = arguments;
const options = {resultTypes: ['violations'], preload: false, rules: {'target-size': {enabled: true}}};
axe.run(document, rules ? {...options, runOnly: rules} : options).then(
    result => done(result.violations.map(
        rule => `axe ${rule.id}: ${rule.nodes[0].html.slice(0, 150)} ${rule.nodes[0].failureSummary}`)),
    error => done([`axe failed: ${error}`]));
"""
# Rules whose result depends on colours or layout. The others need only one view of a page.
VISUAL_RULES = ["color-contrast", "link-in-text-block", "scrollable-region-focusable", "target-size"]
OVERFLOW = "return document.documentElement.scrollWidth - document.documentElement.clientWidth"
SHEET = """<body style="margin:0;background:#888;display:flex;gap:12px;align-items:start">
<div style="display:grid;gap:12px">{}{}</div>{}{}"""


class Chromium(webdriver.Chrome):
    """A browser that resolves no names except those in `hosts`."""

    def __init__(self, hosts=None):
        rules = [f"MAP {name} {address}" for name, address in (hosts or {}).items()]
        options = webdriver.ChromeOptions()
        options.binary_location = shutil.which("chromium")
        options.accept_insecure_certs = True
        options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
        for flag in ["headless", "no-sandbox", "disable-gpu", "disable-dev-shm-usage", "hide-scrollbars",
                     "no-proxy-server", "disable-component-update", "disable-smooth-scrolling",
                     "disable-features=BackForwardCache,RenderDocument",
                     "host-resolver-rules=" + ",".join(rules + ["MAP * ~NOTFOUND"])]:
            options.add_argument("--" + flag)
        super().__init__(options, webdriver.ChromeService(shutil.which("chromedriver")))
        self.set_script_timeout(SCRIPT_SECONDS)
        self.command_executor.client_config.timeout = SCRIPT_SECONDS
        self.axe = Path(AXE).read_text()
        self.view = None
        self.set_view(WIDE, "light")

    def set_view(self, width, scheme):
        if self.view == (width, scheme):
            return
        self.view = width, scheme
        metrics = {"width": width, "height": 600, "deviceScaleFactor": 1, "mobile": False}
        self.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)
        features = [{"name": "prefers-color-scheme", "value": scheme}]
        self.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": features})

    def faults(self):
        """Returns what is wrong with the page: wide and light, then narrow and dark."""
        before, found = self.view, []
        self.execute_cdp_cmd("Runtime.evaluate", {"expression": self.axe + ";0"})
        for width, scheme, rules in [(WIDE, "light", None), (NARROW, "dark", VISUAL_RULES)]:
            self.set_view(width, scheme)
            faults = self.execute_async_script(RUN_AXE, rules) + self.overflow()
            found += [f"{width} px, {scheme}: {' '.join(fault.split())}" for fault in faults]
        self.set_view(*before)
        return found + self.policy_violations()

    def quick_faults(self):
        """Returns what is wrong with the present view, without axe."""
        return self.overflow() + self.policy_violations()

    def overflow(self):
        pixels = self.execute_script(OVERFLOW)
        return [f"scrolls sideways by {pixels} px"] if pixels else []

    def policy_violations(self):
        """Returns the violations of the Content Security Policy since the last call."""
        messages = [entry["message"] for entry in self.get_log("browser")]
        return [message for message in messages if "Content Security Policy" in message.replace("-", " ")]

    def save_sheet(self, path):
        """Writes one image of the page in four views: wide and narrow, light and dark."""
        before, tab, images = self.view, self.current_window_handle, []
        for width in WIDE, NARROW:
            for scheme in "light", "dark":
                self.set_view(width, scheme)
                image = self._capture(1500 if width == WIDE else 3000)
                images.append(f'<img src="data:image/png;base64,{image}">')
        self.switch_to.new_window("tab")
        self.set_view(WIDE + 2 * (NARROW + 12), "light")
        self.execute_script(
            "document.write(arguments[0]); document.close();"
            "return Promise.all([...document.images].map(image => image.decode()))", SHEET.format(*images))
        Path(path).write_bytes(base64.b64decode(self._capture(3012)))
        self.close()
        self.switch_to.window(tab)
        self.set_view(*before)

    def _capture(self, height_max):
        size = self.execute_cdp_cmd("Page.getLayoutMetrics", {})["cssContentSize"]
        clip = {**size, "height": min(size["height"], height_max), "scale": 1}
        request = {"clip": clip, "captureBeyondViewport": True, "optimizeForSpeed": True}
        return self.execute_cdp_cmd("Page.captureScreenshot", request)["data"]
