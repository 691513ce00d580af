"""On a phone and by keyboard: an outage, from its notice to the all-clear."""

import time

from selenium.webdriver import Keys

from harness import FACTS, ORIGIN, ask
from walk import Keyboard

ONCALL = "oncall@people.example"

with Keyboard() as person:
    person.uses_axe = True
    person.resume_session(FACTS["cookies"])
    assert person.find_element("css selector", "header .bar").size["height"] < 70, "the menu takes one line"
    person.press("Settings")
    person.press("Notifications")
    person.see("Without a contact we write to your administrators", axe=True)
    person.fill("Addresses", ONCALL)
    person.fill("Minutes", "1")
    person.press("Save")
    person.see("Your contacts are saved", axe=True)

    ask("break server", "554 5.7.1 Client host rejected")
    assert ask("send mail", 1, "reception@clinic.example")
    person.get(next(word for word in ask("read mail", ONCALL).split() if word.startswith(ORIGIN)))
    person.see("Client host rejected", axe=True)
    link = person.find_element("link text", "See what waits")
    assert link.location["y"] < 700, "what waits is on the first screen"
    person.press("See what waits")
    person.see("1 message is safe with us until", axe=True)

    ask("mend server")
    person.press("Deliver now")
    person.see("We are trying your server now")
    ask("read mail", "reception@clinic.example")
    # All must have been well for the chosen minute.
    time.sleep(50)
    all_clear = ask("read mail", ONCALL, 1)
    person.get(next(word for word in all_clear.split() if word.startswith(ORIGIN)))
    person.see("The last 24 hours", axe=True)
    assert "See what waits" not in person.text()

    person.press("Log")
    person.see("Delivered", axe=True)
    person.press("reception@clinic.example")
    person.see("Erased on nodes", axe=True)
    person.execute_cdp_cmd("Browser.grantPermissions", {"permissions": ["clipboardReadWrite", "clipboardSanitizedWrite"]})
    person.activate(person.find_elements("css selector", "button.copier")[-1], Keys.ENTER)
    person.wait_for("the copy", lambda: "Copied" in person.text())
    copied = person.execute_script("return navigator.clipboard.readText()")
    assert person.current_url.split("#")[0].endswith("/logs/" + copied), copied
