"""Checks every page of the permission table, each form after a mistake, and the error pages."""

from harness import FACTS, ORIGIN, PanelBrowser, ask

POST = """
const [action, fields] = arguments, create = (tag, values) => Object.assign(document.createElement(tag), values);
const form = document.body.appendChild(create('form', {action, method: 'post'}));
Object.entries(fields).forEach(([name, value]) => form.append(create('input', {name, value})));
form.submit();
"""
FILL_AND_SUBMIT = """
const [selector, value] = arguments, fields = document.querySelectorAll(selector);
fields.forEach(field => field.value = value);
fields[0].form.submit();
"""
# Optional codes are left out: a form ignores them unless it needs one.
TEXT_FIELDS = "main form[method=post] :is(input[required]:not([type=file]), textarea)"
# No field accepts it, and it offers no place to break a line.
MISTAKE = "@@" + "W" * 300


class Audit(PanelBrowser):
    def log_in(self, cookies):
        self.execute_cdp_cmd("Network.clearBrowserCookies", {})
        for cookie in cookies.split("; "):
            name, value = cookie.split("=", 1)
            self.execute_cdp_cmd("Network.setCookie", {"name": name, "value": value, "url": ORIGIN, "secure": True})

    def expect(self, name, *statuses):
        assert self.status() in statuses, f"{name}: status {self.status()}"
        self.execute_script("document.querySelectorAll('details').forEach(part => part.open = true)")
        self.check(name)

    def open(self, path):
        self.get(ORIGIN + path.removeprefix(ORIGIN))

    def submit(self, selector, value):
        with self.loading():
            self.execute_script(FILL_AND_SUBMIT, selector, value)


def checks_notice_faults(browser):
    """Spoils a page in one way for each check."""
    browser.open("/login")
    browser.execute_script("""
        document.querySelector('label').remove();
        Object.assign(document.querySelector('h1').style, {minWidth: '400px'});
        document.querySelector('footer a').style.color = '#222';
        document.body.setAttribute('style', 'color: red');
    """)
    found = "\n".join(browser.faults())
    for fault in ["light: axe label", "dark: axe color-contrast", "scrolls sideways", "Content Security Policy"]:
        assert fault in found, f"{fault!r} went unnoticed: {found}"


def every_route(browser):
    for visit in FACTS["visits"]:
        browser.log_in(visit["cookies"])
        if visit["fields"]:
            with browser.loading():
                browser.execute_script(POST, visit["path"], visit["fields"])
        else:
            browser.open(visit["path"])
        browser.expect(visit["route"], 200)
        if browser.find_elements("css selector", TEXT_FIELDS):
            browser.submit(TEXT_FIELDS, MISTAKE)
            browser.expect(visit["route"] + " after a mistake", 401, 403, 409, 422)


def longest_names(browser):
    browser.log_in(FACTS["superuser"])
    customer, domain, invitation = (FACTS["longest"][name] for name in ["customer", "domain", "invitation"])
    paths = [customer + page for page in ["/domains", "/people", "/activity", "/settings", "/settings/remove"]]
    for path in paths + [domain + page for page in ["", "/relay", "/settings"]] + [invitation, "/addresses"]:
        browser.open(path)
        browser.expect("longest names: " + path[-12:], 200)


def failures(browser):
    browser.log_in(FACTS["administrator"])
    for path, status in [("/absent", 404), ("/invitation/used", 404), ("/cluster", 403)]:
        browser.open(path)
        browser.expect(path, status)
    browser.open(FACTS["domain"] + "/relay")
    browser.find_element("css selector", "[name=tls][value=require]").click()
    browser.submit("[name=version]", "outdated")
    browser.expect("a conflict", 412)
    browser.submit("main [name=form_token]", "")
    browser.expect("a form without its token", 403)


def lost_quorum(browser):
    browser.log_in(FACTS["superuser"])
    for node in {1, 2, 3} - {browser.balancer.node}:
        ask("kill", node)
    browser.wait_for("the quorum to end", lambda: browser.open("/customers") or browser.status() == 503)
    browser.expect("no quorum", 503)
    browser.open("/cluster")
    browser.expect("the cluster without a quorum", 200)


with Audit() as browser:
    if "visits" in FACTS:
        every_route(browser)
    else:
        for part in checks_notice_faults, longest_names, failures, lost_quorum:
            part(browser)
