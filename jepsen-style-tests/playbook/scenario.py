"""Drives the playbook through the life of a fleet. `test` provides the namespaces."""

import copy
import itertools
import json
import os
import re
import secrets
import shutil
import subprocess
import sys
import tempfile
import time
import tomllib
from pathlib import Path

import yaml
from machines import HERE, PROJECT, Machine, Mail, packages, run, wait

ANSIBLE = PROJECT / "config/ansible"
ROUTES = '[routes."example.org"]\nto = ["127.9.0.1:2525"]\ntls = "none"\n'
NODE_FILE = "/etc/holdfast/node.toml"
TYPED = [f"filter_plugins/{it}.py" for it in ("keys", "members", "service")]
TYPED += [f"library/holdfast_{it}.py" for it in ("add_key", "connect", "send")]
BEGAN = time.monotonic()


def step(text):
    print(f"{time.monotonic() - BEGAN:4.0f} s  {text}")


class Fleet:
    """The example's hosts on loopback addresses, with the operator's files."""

    def __init__(self, program, work):
        self.program, self.work, self.runs = program, work, itertools.count(1)
        self.old, self.new = packages(program, work)
        self.groups = yaml.safe_load((ANSIBLE / "inventory/hosts.yml").read_text())["holdfast"]["children"]
        for name in ("la", "lv"):
            group = copy.deepcopy(self.groups[name])
            group["vars"].update(holdfast_name=f"{name}2", holdfast_cell=2)
            group["hosts"] = {f"second-{host}": own for host, own in group["hosts"].items()}
            self.groups[f"{name}2"] = group
        addresses = {
            host: f"127.{number}.0.{own['holdfast_id']}"
            for number, group in enumerate(self.groups.values(), 1)
            for host, own in group["hosts"].items()
        }
        self.machines = {host: Machine(work, host, addresses) for host in addresses}
        for group in self.groups.values():
            del group["vars"]["holdfast_datacenter_settings"]
            for host, own in group["hosts"].items():
                address = addresses[host]
                own["ansible_python_interpreter"] = str(self.machines[host].python)
                own["holdfast_host"], own["holdfast_public"] = address, [address]
                own["holdfast_node_settings"] = {"smtp": {"health": f"{address}:8025"}}
        self.listed, self.key = [], secrets.token_hex(32)
        (work / "at-rest.key").write_text(self.key + "\n")
        (work / "routes.toml").write_text(ROUTES)
        self.settings = {
            "smtp": {"postmaster": "ops@example.org", "reverse_dns": False},
            # Nine nodes and Ansible share few cores.
            "cluster": {"election_min": "1500ms", "election_max": "3s", "heartbeat": "300ms"},
            "storage": {"key_file": "at-rest.key", "segment_bytes": "4MiB", "accept_copy_on_write": True},
            "dns": {"servers": ["127.9.0.53"]},
            "fleet": {"region": "us"},
        }
        self.variables = {
            "ansible_connection": "local",
            "holdfast_package": str(self.old[0]),
            "holdfast_secrets": str(work / "secrets"),
            "holdfast_routes": "{{ inventory_dir }}/routes.toml",
            "holdfast_settings": self.settings,
            "holdfast_files": {"at-rest.key": str(work / "at-rest.key")},
            "holdfast_timers": {"alone_after": "90s", "take_over_after": "never"},
            "holdfast_retries": 30,
            # These roots have no DNS and no packages. `test-machines` covers both.
            "holdfast_packages": [],
            "holdfast_verify": False,
        }

    def of(self, *datacenters):
        return [self.machines[host] for name in datacenters for host in self.groups[name]["hosts"]]

    def play(self, *options, fails_with=None):
        """Runs the playbook. Notes its output, the changed hosts, and what it asked of the service managers."""
        inventory = {"holdfast": {"vars": self.variables, "children": {it: self.groups[it] for it in self.listed}}}
        (self.work / "hosts.yml").write_text(yaml.safe_dump(inventory, sort_keys=False))
        (self.work / "events").write_text("")
        log = self.work / f"run-{next(self.runs)}.log"
        with log.open("w") as file:
            command = ["ansible-playbook", "-i", self.work / "hosts.yml", "-vvv", "--diff", *options, "site.yml"]
            code = subprocess.call(command, cwd=ANSIBLE, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
        self.output = log.read_text()
        assert bool(code) == bool(fails_with), f"exit status {code}; see {log}\n{self.output[-4000:]}"
        assert not fails_with or fails_with in " ".join(self.output.split()), f"{log} lacks `{fails_with}`"
        assert "WARNING]" not in self.output, f"{log} has a warning"
        keys = [path.read_text() for path in self.work.glob("secrets/*/pki/*.key")]
        for secret in [self.key, "PRIVATE KEY", *(key.splitlines()[2] for key in keys)]:
            assert secret not in self.output, f"{log} shows a secret"
        recap = dict(re.findall(r"(?m)^(\S+) +: ok=\d+ +changed=(\d+)", self.output))
        assert recap, f"{log} has no recap"
        self.changed = {host for host, count in recap.items() if count != "0"}
        self.events = [json.loads(line) for line in (self.work / "events").read_text().splitlines()]

    def did(self):
        return sorted((event["verb"], event["host"]) for event in self.events)

    def ask(self, datacenter, *command):
        return run(self.program, *command, "--config", self.work / "secrets" / datacenter / "node-1.toml")

    def status(self, *command, at="la"):
        return json.loads(self.ask(at, *command, "status", "--json"))

    def states(self):
        return {line["name"]: line["state"] for line in self.status("fleet")["clusters"]}

    def snapshot(self):
        """Returns all that a run could change: files, processes, routes, members and timers."""
        paths = list(self.work.glob("secrets/**/*"))
        for machine in self.machines.values():
            paths += machine.path("/etc/holdfast").rglob("*")
            paths += map(machine.path, ["/usr/bin/holdfast", "/run/holdfast.pid", "/var/cache/holdfast.deb"])
        files = {path: (path.stat().st_mtime_ns, path.stat().st_mode) for path in paths if path.is_file()}
        return files, self.ask("la", "export"), self.states(), self.status("fleet")["alone_after_ms"]


def each(verb, machines):
    return sorted((verb, machine.name) for machine in machines)


def lint():
    run("shellcheck", HERE / "test", HERE / "install")
    pictures = HERE.parent / "browser/pictures.py"
    for command in (["check"], ["format", "--check"]):
        run("ruff", *command, "--no-cache", "--config", HERE / "ruff.toml", HERE, ANSIBLE, pictures)
    run("mypy", "--strict", "--follow-imports=skip", "--cache-dir=/dev/null", pictures)
    typed = [ANSIBLE / "roles/holdfast" / it for it in TYPED]
    run("mypy", "--strict", "--ignore-missing-imports", "--cache-dir=/dev/null", *typed)
    run("ansible-lint", cwd=ANSIBLE)


def found(fleet, mail):
    step("secrets under version control are refused")
    fleet.listed = ["la"]
    run("git", "init", fleet.work / "repository")
    fleet.play("-e", f"holdfast_secrets={fleet.work}/repository/fleet", fails_with="is under version control")
    assert not list(fleet.work.glob("repository/fleet/*"))

    step("one run founds a fleet of two, and leaves lv closed")
    fleet.listed = ["la", "lv"]
    fleet.groups["lv"]["vars"]["holdfast_open"] = False
    fleet.play()
    assert fleet.states() == {"la": "open", "lv": "joined"}, fleet.states()
    assert fleet.status("fleet")["alone_after_ms"] == 90_000
    for machine in fleet.of("la", "lv"):
        assert sorted(os.listdir(machine.path("/etc/holdfast"))) == ["at-rest.key", "filter", "node.toml", "pki"]
        assert len(os.listdir(machine.path("/etc/holdfast/pki"))) == 3
    wait(lambda: mail.send(fleet.of("la")), "la to take mail")
    del fleet.groups["lv"]["vars"]["holdfast_open"]


def add(fleet, mail):
    step("--check announces a third datacenter, and creates nothing")
    fleet.listed.append("ny")
    before = fleet.snapshot()
    fleet.play("--check")
    assert "fleet add ny" in fleet.output and "fleet open lv" in fleet.output
    assert fleet.snapshot() == before

    step("one run adds it, and touches no other node")
    fleet.play()
    assert fleet.states() == {"la": "open", "lv": "open", "ny": "open"}, fleet.states()
    assert fleet.did() == each("start", fleet.of("ny")), fleet.did()
    assert "127.9.0.1:2525" in fleet.ask("ny", "export")
    assert fleet.status("fleet")["clusters"][2]["public"] == [machine.address for machine in fleet.of("ny")]
    for machine in fleet.of(*fleet.listed):
        wait(lambda machine=machine: mail.send([machine]), f"{machine.name} to take mail")
    wait(lambda: not mail.missing(), "the first mail")

    step("a second run changes nothing")
    before = fleet.snapshot()
    fleet.play()
    assert not fleet.changed and not fleet.events, (fleet.changed, fleet.events)
    assert fleet.snapshot() == before


def drift(fleet):
    step("--check shows drift, and changes nothing")
    (_, stopped, _), (reloaded, restarted, _), (_, _, interrupted) = map(fleet.of, fleet.listed)
    wanted = {machine: machine.path(NODE_FILE).read_text() for machine in (reloaded, restarted)}
    for machine, line in ((reloaded, 'relay_networks = ["10.0.0.0/8"]'), (restarted, "max_sessions = 77")):
        machine.path(NODE_FILE).write_text(wanted[machine].replace("[smtp]\n", f"[smtp]\n{line}\n"))
    reloaded.run("/usr/bin/systemctl", "reload", "holdfast")
    wait(lambda: "relay_networks differs" in str(fleet.status(at="lv")["warnings"]), "the edit to take effect")
    fleet.ask("la", "route", "set", "example.org", "--to", "127.9.0.1:2525", "--lifetime", "3d")
    fleet.ask("la", "fleet", "set", "--alone-after", "5m")
    interrupted.path("/etc/holdfast/pending").write_text("restart")
    fleet.ask("ny", "node", "drain", "3")
    stopped.run("/usr/bin/systemctl", "stop", "holdfast")
    wait(lambda: fleet.status()["leader"] in (1, 3), "a leader")
    before = fleet.snapshot()
    fleet.play("--check")
    for line in (
        '-relay_networks = ["10.0.0.0/8"]',
        "reload: smtp.relay_networks differs",
        "restart: smtp.max_sessions differs",
        "restart: an earlier run did not finish",
        "start: it does not run",
        '- lifetime = "3d"',
        "fleet set --alone-after 90s",
    ):
        assert line in fleet.output, f"--check does not show `{line}`"
    # Ansible counts the fleet's changes for the first host.
    drifted = {it.name for it in (fleet.of("la")[0], stopped, reloaded, restarted, interrupted)}
    assert fleet.changed == drifted, fleet.changed
    assert fleet.snapshot() == before and not fleet.events

    step("a run mends it, and restarts only where a reload is not enough")
    fleet.play()
    expected = each("reload", [reloaded]) + each("restart", [restarted, interrupted]) + each("start", [stopped])
    assert fleet.did() == expected, fleet.did()
    assert all(event["ready"][event["host"]] == 503 for event in fleet.events if event["verb"] == "restart")
    assert all(machine.path(NODE_FILE).read_text() == text for machine, text in wanted.items())
    assert "differs" not in str(fleet.status(at="lv")["warnings"])
    assert "lifetime" not in fleet.ask("la", "export")
    assert fleet.status("fleet")["alone_after_ms"] == 90_000


def mistakes(fleet):
    def attempt(setting, message):
        fleet.play("--limit", "la", "-e", json.dumps(setting), fails_with=message)
        assert [machine.path(NODE_FILE).read_text() for machine in fleet.of("la")] == files
        assert all(event["verb"] == "reload" for event in fleet.events), fleet.events
        assert len({event["host"] for event in fleet.events}) <= 1, fleet.events
        wait(lambda: "problems" not in fleet.status(), "a sound cluster")
        assert all(node["accepting"] for node in fleet.status()["nodes"])

    step("mistakes end the run, and leave all nodes in service")
    files = [machine.path(NODE_FILE).read_text() for machine in fleet.of("la")]
    attempt({"holdfast_secrets": str(fleet.work / "empty")}, "lacks its cluster")
    assert not (fleet.work / "empty").exists()
    level = "holdfast_datacenter_settings"
    attempt({level: {"queue": {"lifetme": "1d"}}}, "unknown field `lifetme`")
    attempt({level: {"cluster": {"election_max": "4s"}}}, "only while all nodes of la are stopped")
    attempt({level: {"smtp": {"tls_cert": "missing.crt"}}}, "its last reload failed")
    attempt({level: {"smtp": {"tls_cert": "missing.crt", "max_sessions": 99}}}, "would not start again")


def upgrade(fleet, mail):
    step("an upgrade drains one node at a time while mail flows")
    assert {node["version"] for node in fleet.status()["nodes"]} == {fleet.old[1]}
    fleet.variables["holdfast_package"] = str(fleet.new[0])
    earlier, mail.refused, machines = len(mail.accepted), [], fleet.of(*fleet.listed)
    mail.flow(machines)
    fleet.play()
    mail.stop()
    assert fleet.did() == each("restart", machines), fleet.did()
    for event in fleet.events:
        assert all(event["ready"][it.name] == (503 if it.name == event["host"] else 200) for it in machines), event
    assert [event["host"][:2] for event in fleet.events] == [name for name in fleet.listed for _ in range(3)]
    for name in fleet.listed:
        assert {node["version"] for node in fleet.status(at=name)["nodes"]} == {fleet.new[1]}
    count = len(mail.accepted) - earlier
    assert count >= 50 and not mail.refused, (count, mail.refused)
    wait(lambda: not mail.missing(), "all accepted mail", 120)
    step(f"{count} messages accepted, none lost, {len(mail.server.arrived) - len(set(mail.server.arrived))} twice")
    fleet.play("--check")
    assert not fleet.changed, fleet.changed


def cells(fleet, mail):
    step("lines in the inventory add a second cell")
    first, second = fleet.of(*fleet.listed), fleet.of("la2", "lv2")
    fleet.listed += ["la2", "lv2"]
    mail.refused = []
    mail.flow(first)
    fleet.play()
    assert fleet.did() == each("start", second), fleet.did()
    places = {line["name"]: (line["cell"], line["datacenter"]) for line in fleet.status("fleet")["clusters"]}
    assert (places["la2"], places["lv2"]) == ((2, "la"), (2, "lv")), places
    assert set(fleet.states().values()) == {"open"}, fleet.states()

    step("a retired cell closes, and leaves once its mail has")
    fleet.groups["la2"]["vars"]["holdfast_retired"] = True
    fleet.play(fails_with="only for all clusters of a cell")
    mail.stop()
    assert not mail.refused, mail.refused
    fleet.groups["lv2"]["vars"]["holdfast_retired"] = True
    # The routes file would end the pause.
    fleet.variables["holdfast_routes"] = ""
    fleet.ask("la", "route", "pause", "example.org", "--because", "test")
    wait(lambda: "PAUSED" in fleet.ask("lv2", "route", "list"), "the pause")
    wait(lambda: mail.send(fleet.of("lv2")), "lv2 to take mail")
    fleet.play()
    assert fleet.states()["lv2"] == "closed" and "still has 1 message" in fleet.output, fleet.states()
    fleet.ask("la", "route", "resume", "example.org")
    wait(lambda: not mail.missing(), "all accepted mail", 120)
    wait(lambda: "closed and empty" in fleet.ask("la", "fleet", "status"), "an empty cell")
    fleet.play()
    assert list(fleet.states()) == fleet.listed[:-2], fleet.states()
    fleet.play()
    assert not fleet.changed, fleet.changed


def example(fleet):
    step("the example's variables give a node file, and its routes are valid")
    machine = fleet.of("la")[0]
    (fleet.work / "render.yml").write_text(
        """
        - hosts: la1.example.net
          gather_facts: false
          tasks:
            - include_role: {name: holdfast, tasks_from: statuses, public: true}
              vars: {holdfast_clusters: {}}
            - copy:
                dest: "{{ playbook_dir }}/example.toml"
                content: >-
                  {{ (hostvars | holdfast_layout(groups.holdfast, playbook_dir)).la
                    | holdfast_node_file(inventory_hostname, holdfast_levels) }}
        """
    )
    local = {"ansible_connection": "local", "ansible_become": False, "ansible_python_interpreter": str(machine.python)}
    environment = {**os.environ, "ANSIBLE_ROLES_PATH": str(ANSIBLE / "roles")}
    command = ["ansible-playbook", "-e", json.dumps(local), fleet.work / "render.yml"]
    run(*command, cwd=ANSIBLE, env=environment, stdin=subprocess.DEVNULL)
    section = tomllib.loads((fleet.work / "example.toml").read_text())["fleet"]
    assert section["public"] == ["192.0.2.11"] and section["probe"] is True, section
    assert section["dns"] == {"server": "192.0.2.53", "names": ["in.mx.example.net"], "key_file": "tsig.key"}, section
    assert "would change" in fleet.ask("la", "apply", "--dry-run", ANSIBLE / "inventory/routes.toml")


def main(program):
    assert os.getpid() == 1, "start this by `test`"
    run("ip", "link", "set", "lo", "up")
    # The roots cover /var, so the directory cannot follow TMPDIR.
    work = Path(tempfile.mkdtemp(prefix="holdfast-playbook-", dir="/tmp"))
    for name in [name for name in os.environ if name.startswith(("ANSIBLE_", "HOLDFAST_"))]:
        del os.environ[name]
    os.environ.update(ANSIBLE_HOME=str(work / "home"), ANSIBLE_REMOTE_TMP=str(work / "remote"), LC_ALL="C.UTF-8")
    (work / "remote").mkdir(mode=0o700)
    try:
        step("linters")
        lint()
        step("packages and roots")
        fleet, mail = Fleet(program, work), Mail()
        found(fleet, mail)
        add(fleet, mail)
        drift(fleet)
        mistakes(fleet)
        upgrade(fleet, mail)
        cells(fleet, mail)
        example(fleet)
    except BaseException:
        print(f"Failed; see {work}")
        raise
    for machine in fleet.machines.values():
        machine.run("/usr/bin/systemctl", "stop", "holdfast")
    shutil.rmtree(work)
    step("done")
    print("Passed")


if __name__ == "__main__":
    main(sys.argv[1])
