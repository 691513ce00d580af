"""The machines of docs/setup.md, and the operator's commands."""

import re
import shutil
import smtplib
import textwrap
import time

from lab import Machine, World
from machines import PROJECT, packages, wait

PAGE = (PROJECT / "docs/setup.md").read_text()
CONFIG = "--config ~/fleet/la/node-1.toml"
BEGAN = time.monotonic()


def step(text):
    print(f"{time.monotonic() - BEGAN:4.0f} s  {text}")


def commands(heading):
    section = PAGE.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return [textwrap.dedent(block).strip() for block in re.findall(r"(?s)```sh\n(.*?)```", section)]


class Service:
    def __init__(self, options, work):
        self.work, self.world, self.image = work, World(work), options.images / options.release
        self.old, self.new = packages(options.program, work)
        self.login = None
        self.own = Machine(self.world, options.images / "trixie", "own", ["192.0.2.5"])
        self.nodes = [self.boot(f"la{n}", f"192.0.2.1{n}", f"2001:db8::1{n}") for n in (1, 2, 3)]
        self.stores = [self.boot("la-store", "192.0.2.20")]
        self.own.write("/root/.ssh/id_ed25519", (work / "ssh").read_text())
        self.own.write("/root/.ssh/config", "StrictHostKeyChecking accept-new\n")
        self.own.write("/root/ca.crt", (work / "ca.crt").read_text())
        self.own.write("/etc/apt/apt.conf.d/yes", 'APT::Get::Assume-Yes "true";\n')
        for machine in self.machines():
            machine.wait_booted()
        self.own.run("chmod 600 ~/.ssh/id_ed25519; apt-get update; mkdir ~/fleet")
        self.install, self.init, self.zone, self.playbook, self.invite = commands("Steps")

    def boot(self, name, *addresses):
        return Machine(self.world, self.image, name, addresses)

    def machines(self):
        return [self.own, *self.nodes, *self.stores]

    def offer(self, package):
        shutil.copy(package[0], self.own.root / "root/fleet/holdfast.deb")
        self.own.run(self.install)

    def play(self, options="", fails_with=None):
        """Runs the playbook, and returns the hosts that it has changed."""
        status, output = self.own.attempt(f"{self.playbook} {options}")
        with (self.work / "playbook.log").open("a") as log:
            log.write(output)
        assert bool(status) == bool(fails_with), f"exit status {status}\n{output[-6000:]}"
        assert not fails_with or fails_with in " ".join(output.split()), output[-6000:]
        # That group is empty in a run that prepares no node.
        output = output.replace("[WARNING]: Could not match supplied host pattern, ignoring: holdfast_in_turn", "")
        assert "WARNING]" not in output and "PRIVATE KEY" not in output, "see playbook.log"
        return {host for host, count in re.findall(r"(?m)^(\S+) +: ok=\d+ +changed=(\d+)", output) if count != "0"}

    def edit(self, file, *changes):
        """Replaces texts in a file of the inventory. Each must occur once."""
        path = self.own.root / "root/fleet/la/inventory" / file
        text = path.read_text()
        for old, new in changes:
            assert text.count(old) == 1, f"{file} has `{old}` {text.count(old)} times"
            text = text.replace(old, new)
        path.write_text(text)

    def wait_sound(self):
        check = f"holdfast upgrade plan {CONFIG} && holdfast status --check {CONFIG}"
        wait(lambda: self.own.attempt(check)[0] == 0, "a sound cluster", 300)

    def certificate(self, machine):
        with smtplib.SMTP(machine.address, 25, "out.lab.example", 30) as session:
            context = self.world.trust()
            context.check_hostname = False
            session.starttls(context=context)
            return session.sock.getpeercert()
