"""Reloads pages behind a proxy that sets `Referrer-Policy: no-referrer` and changes the node each time."""

from harness import FACTS, ORIGIN
from walk import PASSWORD, Mouse, totp

FACTS.update(ports=[FACTS["proxy"]], leader=1)

with Mouse() as person:
    person.get(FACTS["invitation"])
    key = person.find_element("id", "totp-key").text
    for _ in range(3):
        person.refresh()
        assert person.find_element("id", "totp-key").text == key, "a reload changed the second factor"
    person.fill("New password", PASSWORD)
    person.fill("New password again", PASSWORD)
    person.fill("Code", totp(key))
    person.press("Save and log in")
    person.see("Your account is ready")

    person.get(ORIGIN + "/staff/keys/new")
    # The page's own policy outranks the proxy's. Without it the form is sent with `Origin: null`.
    person.execute_script("document.querySelector('meta[name=referrer]').content = 'no-referrer'")
    person.fill("Name", "Directory sync")
    person.choose("Everything that I may do")
    person.press("Create key")
    person.see("Your new API key")
    person.refresh()
    person.see("This key was created before", axe=True)
    assert person.text().count("Directory sync") == 1, "a reload made a second key"

    person.press("Customers")
    person.press("New customer")
    person.fill("Name", "Bookshop")
    person.fill("First domain", "https://www.bücher.example/impressum")
    person.fill("Administrator's address", "Help Desk <desk@people.example>")
    person.press("Create customer")
    person.see("mailing the invitation to desk@people.example")
    person.press("Open the customer")
    person.see("steps done for bücher.example")
    person.press("Bookshop")
    person.see("bücher.example", axe=True)
