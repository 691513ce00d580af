"""On a phone and by keyboard: one user recovers from a digest, another asks, and a manager agrees."""

from harness import FACTS, ORIGIN, ask
from walk import Keyboard

with Keyboard() as person:
    person.uses_axe = True
    person.get(FACTS["ann"])
    person.see("Results of Monday's samples", axe=True)
    person.press("Release")
    person.see("Released", axe=True)

    person.get(FACTS["bob"])
    person.press("Request release")
    person.see("We have requested its release")

    request = ask("read mail", "manager@people.example", 1)
    for cookie in FACTS["manager"].split("; "):
        name, value = cookie.split("=", 1)
        person.add_cookie({"name": name, "value": value, "secure": True})
    person.get(next(word for word in request.split() if word.startswith(ORIGIN)))
    person.see("Its release was requested", axe=True)
    person.press("Release")
    person.see("The quarantine is empty", axe=True)
