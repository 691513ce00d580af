"""A reseller alone takes a new customer from nothing to filtered mail, with one TXT record."""

import sys

from selenium.webdriver.remote.webelement import WebElement

from harness import FACTS, ask
from walk import Mouse

DOMAIN = "harbor.example"
PEOPLE = "Name,Email,Aliases\nAnn Lee,ann@harbor.example,a.lee@harbor.example\nFront desk,desk@harbor.example,"
CLICKS_MAX = 20


class Reseller(Mouse):
    """A person whose clicks are counted, also those into a field."""

    clicks = 0

    def activate(self, element: WebElement, key: str) -> None:
        self.clicks += 1
        super().activate(element, key)


with Reseller() as person:
    person.resume_session(FACTS["cookies"])
    person.press("New customer")
    person.fill("Name", "Harbor Dental")
    person.fill("First domain", DOMAIN)
    person.fill("Administrator's address", "harbor@people.example")
    person.press("Create customer")
    person.see("Harbor Dental was created")
    person.press("Open the customer")

    person.see("0 of 5 steps")
    ask("publish", f"{person.copy('Name or host')[0]}.{DOMAIN}", "TXT", *person.copy("Value"))
    person.press("Verify domain")
    person.see("1 of 5 steps")

    person.press("Name your mail server")
    person.fill("Mail servers", FACTS["relay"])
    person.choose("If the server offers it")
    person.press("Save and check")
    person.see("Your server answers")
    person.press("Start")

    person.press("Upload or paste a list")
    person.fill("Or paste the list", PEOPLE)
    person.press("Show what would change")
    person.see("Review the change")
    person.press("Confirm")
    person.see("2 mailboxes", axe=True)
    person.press("Start")

    person.press("Turn the filter on")
    person.see("The filter is on")
    ask("publish", DOMAIN, "MX", *[f"10 {host}" for host in person.copy("Mail server")])
    person.press("Check again")
    person.see("4 of 5 steps")
    print(person.clicks, "clicks", file=sys.stderr)
    assert person.clicks <= CLICKS_MAX
