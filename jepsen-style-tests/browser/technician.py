"""A reseller's technician adds a customer, finds the one whose server is down, and releases a message."""

from harness import FACTS, ORIGIN
from walk import Keyboard, Mouse

with {"mouse": Mouse, "keyboard": Keyboard}[FACTS["device"]]() as person:
    person.uses_axe = True
    person.resume_session(FACTS["cookies"])
    person.see("Those that need attention come first", axe=True)
    person.press("New customer")
    person.fill("Name", "Harbor Dental")
    person.fill("First domain", "harbor.example")
    person.fill("Administrator's address", "harbor@people.example")
    person.press("Create customer")
    person.see("Harbor Dental was created", axe=True)

    person.get(ORIGIN)
    first = person.find_element("css selector", "tbody tr")
    assert "Valley Hospital" in first.text and "Server unreachable" in first.text, first.text
    person.press("Server unreachable")
    person.see("4 messages are safe with us until", axe=True)
    assert "node" not in person.text().lower()

    person.activate(person.reveal(person.find_element("css selector", "[aria-label='Switch customer']")), "")
    person.execute_cdp_cmd("Input.insertText", {"text": "acme"})
    person.press("Go")
    person.press("Quarantine")
    person.see("Your results", axe=True)
    person.press("Release")
    person.see("The message is released", axe=True)
