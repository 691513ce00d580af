"""An administrator names a real provider. A colleague joins through it, and logs in again."""

from harness import FACTS, ask
from walk import Mouse, accept_invitation, totp

with Mouse() as person:
    accept_invitation(person, FACTS["invitation"])
    person.press("Settings")
    person.press("Single sign-on")
    person.fill("Issuer", "https://relay.example:8443/")
    person.fill("Client ID", "panel")
    person.fill("Client secret", FACTS["secret"])
    person.press("Save")
    person.see("Not tried yet", axe=True)
    person.press("Log out")

    person.get(FACTS["colleague"])
    person.see("Or choose a password", axe=True)
    person.press("Continue with single sign-on")
    ask("kill", person.balancer.node)
    person.find_element("name", "login").send_keys("ann")
    person.find_element("name", "password").send_keys("anything")
    person.press("Sign-in")
    person.press("Continue")
    person.see("Add a second factor", axe=True)
    key = person.find_element("id", "totp-key").text
    person.fill("Code", totp(key))
    person.press("Log in")
    person.press("Log out")

    person.see("You are logged out", axe=True)
    person.press("Continue with single sign-on")
    person.see("Enter your code", axe=True)
    person.fill("Code", totp(key, 1))
    person.press("Log in")
    person.see("ann@people.example")
