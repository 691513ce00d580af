"""A customer's first day, from the operator's invitation to the first delivered mail.

The walk knows only what a person sees: labels, buttons, and the values that the pages offer to copy.
"""

import base64
import hmac
import re
import tempfile
import time

from selenium.webdriver import ActionChains, Keys
from selenium.webdriver.remote.webelement import WebElement

from chromium import NARROW, Chromium
from harness import FACTS, PanelBrowser, ask

DOMAIN = "clinic.example"
ADMINISTRATOR = "it@people.example"
PASSWORD = "harbour lantern gravel 42"
MAILBOXES = [f"{name}@{DOMAIN}" for name in ["reception", "billing", "pharmacy", "records"]]
TAB_STOPS_MAX = 80

FOCUS = """
const focused = document.activeElement, style = getComputedStyle(focused), box = focused.getBoundingClientRect();
const isOutlined = style.outlineStyle != 'none' && parseFloat(style.outlineWidth) > 0;
const isInView = box.right > 0 && box.left < innerWidth && box.bottom > 0 && box.top < innerHeight;
const isInGroup = focused.type == 'radio' && focused.name == arguments[0].name;
const maySkip = focused.hash == '#main' && arguments[0].closest('main');
const nextKey = isInGroup ? 'DOWN' : maySkip ? 'ENTER' : 'TAB';
return [focused == arguments[0], nextKey, focused == document.body || isOutlined && isInView];
"""


class Mouse(PanelBrowser):
    """A person with a wide screen, who clicks."""

    uses_axe = True

    def activate(self, element, key):
        element.click()

    def press(self, text):
        """Uses the link or button with this text. On a phone it may be in a menu."""
        found = self.find_elements("xpath", f'(//a|//button)[normalize-space()="{text}"]')
        assert found, f"nothing is labeled {text!r}"
        element = self.reveal(next((it for it in found if it.is_displayed()), found[0]))
        with self.loading():
            self.activate(element, Keys.ENTER)

    def reveal(self, element: WebElement) -> WebElement:
        """Opens the menu that hides `element`, if one does."""
        if not element.is_displayed():
            menu = self.execute_script("return arguments[0].closest('[popover]').id", element)
            self.activate(self.find_element("css selector", f"[popovertarget={menu}]"), Keys.ENTER)
        return element

    def control(self, label):
        label = self.find_element("xpath", f'//label[starts-with(normalize-space(), "{label}")]')
        return label.get_property("control")

    def fill(self, label, text):
        self.activate(self.control(label), "")
        if self.switch_to.active_element.get_property("value"):
            ActionChains(self).key_down(Keys.CONTROL).send_keys("a").key_up(Keys.CONTROL).perform()
        self.execute_cdp_cmd("Input.insertText", {"text": text})

    def choose(self, label):
        self.activate(self.control(label), Keys.SPACE)

    def copy(self, caption):
        """Returns the values that the page offers to copy under this caption."""
        return [code.text for code in self.find_elements("xpath", f'//figure[figcaption/text()="{caption}"]//code')]

    def see(self, text, status=200, axe=False):
        """Checks the page. `axe` marks the states that audit.py does not reach."""
        assert text in self.text() and self.status() == status, f"expected {status} with {text!r}"
        self.check(text, Chromium.faults if axe and self.uses_axe else Chromium.quick_faults)

    def enter_mailboxes(self):
        with tempfile.NamedTemporaryFile("w", suffix=".csv") as file:
            print("Department,Email", *[f"Clinic,{address}" for address in MAILBOXES], sep="\n", file=file, flush=True)
            self.control("File").send_keys(file.name)
            self.press("Show what would change")


class Keyboard(Mouse):
    """A person with 320 px and no mouse. The focus must be visible at every stop."""

    uses_axe = False

    def __init__(self):
        super().__init__()
        self.set_view(NARROW, "light")

    def activate(self, element, key):
        for _ in range(TAB_STOPS_MAX):
            has_arrived, next_key, is_visible = self.execute_script(FOCUS, element)
            assert is_visible, "the focus is invisible on " + self.switch_to.active_element.get_property("outerHTML")
            if has_arrived:
                return ActionChains(self).send_keys(key).perform()
            ActionChains(self).send_keys(getattr(Keys, next_key)).perform()
        raise AssertionError("the keyboard does not reach " + element.get_property("outerHTML"))

    def enter_mailboxes(self):
        self.fill("Or paste the list", "\n".join(MAILBOXES))
        self.press("Show what would change")


def totp(key, steps_ahead=0):
    """Returns a code as in RFC 6238."""
    step = int(time.time()) // 30 + steps_ahead
    digest = hmac.digest(base64.b32decode("".join(key.split())), step.to_bytes(8, "big"), "sha1")
    return "%06d" % ((int.from_bytes(digest[digest[-1] & 15:][:4], "big") & 0x7FFFFFFF) % 10**6)


def accept_invitation(person, link):
    person.get(link)
    person.see("Set up your account")
    key = person.find_element("id", "totp-key").text
    person.fill("New password", PASSWORD)
    person.fill("New password again", PASSWORD)
    person.fill("Code", totp(key))
    person.press("Save and log in")
    person.see("Your account is ready")
    return key


def create_customer(person):
    person.press("Customers")
    person.see("No customers yet", axe=True)
    person.press("New customer")
    person.fill("Name", "Example Clinic")
    person.fill("First domain", DOMAIN.replace(".", ","))
    person.fill("Administrator's address", ADMINISTRATOR)
    person.press("Create customer")
    person.see("There is a problem", 422)
    # The other fields have kept what was typed.
    person.fill("First domain", DOMAIN)
    person.press("Create customer")
    person.see("Example Clinic was created")
    person.press("Log out")


def prove_domain(person):
    person.press("Verify domain")
    person.see("0 of 5 steps", 409, axe=True)
    ask("publish", f"{person.copy('Name or host')[0]}.{DOMAIN}", "TXT", *person.copy("Value"))
    person.press("Verify domain")
    person.see("1 of 5 steps")


def name_relay(person):
    person.press("Name your mail server")
    person.see("Where to deliver")
    person.fill("Mail servers", FACTS["relay"])
    person.press("Save and check")
    # The default asks for TLS, which this server lacks.
    person.see("No server is ready", axe=True)
    person.choose("If the server offers it")
    person.press("Save and check")
    person.see("Your server answers")
    person.press("Start")


def load_mailboxes_while_the_node_dies(person):
    person.see("2 of 5 steps", axe=True)
    person.press("Upload or paste a list")
    person.see("Import mailboxes")
    person.enter_mailboxes()
    person.see("Review the change", axe=True)
    node = person.balancer.node
    ask("kill", node)
    person.press("Confirm")
    person.see("4 mailboxes", axe=True)
    assert person.balancer.node != node and all(address in person.text() for address in MAILBOXES)


def send_test_mail(person):
    person.press("Test mail")
    person.fill("Recipient", MAILBOXES[1])
    person.press("Send test mail")
    person.wait_for("the page to refresh itself", lambda: "Delivered" in person.text())
    person.see("Delivered")
    assert DOMAIN in ask("read mail", MAILBOXES[1])
    person.press("Back to Start")


def switch_mx(person):
    person.see("3 of 5 steps")
    assert len(person.copy("Mail server")) == len(FACTS["ports"]), "each node needs an MX record"
    ask("publish", DOMAIN, "MX", *[f"10 {host}" for host in person.copy("Mail server")])
    person.press("Check again")
    person.see("4 of 5 steps")
    person.press("Mark as done")
    person.see("All five steps are done", axe=True)
    assert not ask("send mail", person.balancer.node, "unlisted@" + DOMAIN)
    assert ask("send mail", person.balancer.node, MAILBOXES[0])
    ask("read mail", MAILBOXES[0])


def come_back(person, key):
    person.press("Log out")
    person.see("You are logged out")
    person.fill("Email address", ADMINISTRATOR)
    person.fill("Password", PASSWORD)
    # The invitation may have used the present code. The panel accepts the next one too.
    person.fill("Code", totp(key, steps_ahead=1))
    person.press("Log in")
    person.see("The last 24 hours", axe=True)
    person.press("Incoming mail")
    person.see("All five steps are done")


if __name__ == "__main__":
    with {"mouse": Mouse, "keyboard": Keyboard}[FACTS["device"]]() as person:
        accept_invitation(person, FACTS["invitation"])
        create_customer(person)
        key = accept_invitation(person, re.search(r"https://\S+", ask("read mail", ADMINISTRATOR))[0])
        prove_domain(person)
        name_relay(person)
        load_mailboxes_while_the_node_dies(person)
        send_test_mail(person)
        switch_mx(person)
        come_back(person, key)
