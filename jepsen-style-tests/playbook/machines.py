"""Local roots, the packages for them, and the mail that flows through them."""

import itertools
import json
import re
import shutil
import smtplib
import socketserver
import subprocess
import threading
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
PROJECT = HERE.parent.parent

# Overlays send all writes into the root. A private /run hides the real service manager.
MOUNTS = """
for top in etc usr var; do
  mkdir -p $top .work/$top
  mount -t overlay overlay -o "lowerdir=/$top,upperdir=$PWD/$top,workdir=$PWD/.work/$top" /$top
done
mount -t tmpfs -o mode=755 tmpfs /run
cp machine.json /run
rm -rf /etc/holdfast /var/lib/holdfast /var/log/holdfast /usr/bin/holdfast /usr/bin/systemctl
install systemctl /usr/bin/systemctl
mount -t tmpfs tmpfs /var/lib/apt/lists
mount -t tmpfs tmpfs /etc/apt/apt.conf.d
printf 'force-unsafe-io\\nno-triggers\\n' >/etc/dpkg/dpkg.cfg.d/quick
echo mounted
exec sleep infinity
"""


def run(*command, **options):
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, **options)
    assert done.returncode == 0, f"{command} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout


class Machine:
    """A mount namespace whose /etc, /usr and /var are overlays on a directory of its own."""

    def __init__(self, work, name, addresses):
        self.name, self.address, self.root = name, addresses[name], work / "roots" / name
        self.root.mkdir(parents=True)
        facts = {"name": name, "all": addresses, "events": str(work / "events")}
        (self.root / "machine.json").write_text(json.dumps(facts))
        shutil.copy(HERE / "systemctl.py", self.root / "systemctl")
        command = ["unshare", "--mount", "sh", "-ec", MOUNTS]
        self.holder = subprocess.Popen(command, cwd=self.root, stdout=subprocess.PIPE)
        assert self.holder.stdout.readline() == b"mounted\n", f"the root of {name} cannot be mounted"
        self.python = self.root / "python"
        enter = f"nsenter --mount --target {self.holder.pid}"
        self.python.write_text(f'#!/bin/sh\nPATH=/usr/sbin:/usr/bin:/sbin:/bin exec {enter} /usr/bin/python3 "$@"\n')
        self.python.chmod(0o755)

    def path(self, name):
        return Path(f"/proc/{self.holder.pid}/root{name}")

    def run(self, *command):
        return run("nsenter", "--mount", "--target", self.holder.pid, *command)


def packages(program, work):
    """Builds the Debian package, and an older one whose program differs in its commit. Returns both with versions."""
    built = run(PROJECT / "config/debian/build", program, work).strip()
    tree = work / "package"
    run("dpkg-deb", "--raw-extract", built, tree)
    inner, control = tree / "usr/bin/holdfast", tree / "DEBIAN/control"

    def pack(name):
        run("dpkg-deb", "-Znone", "--build", tree, work / name)
        return work / name, run(inner, "--version").strip().removeprefix("holdfast ")

    new = pack("new.deb")
    commit = new[1].split(" ")[1].strip("()")
    other = "0" * len(commit)
    older = new[1].replace(commit, other)
    inner.write_bytes(inner.read_bytes().replace(commit.encode(), other.encode()))
    control.write_text(re.sub(r"(?m)^Version: .*", r"\g<0>~old", control.read_text()))
    old = pack("old.deb")
    assert old[1] == older != new[1], old
    return old, new


class Destination(socketserver.StreamRequestHandler):
    def handle(self):
        self.wfile.write(b"220 destination.test\r\n")
        for line in self.rfile:
            verb = line[:4].upper()
            if verb == b"DATA":
                self.wfile.write(b"354 go on\r\n")
                lines = []
                while (line := self.rfile.readline()) != b".\r\n":
                    if not line:
                        return
                    lines.append(line)
                self.server.arrived.append(int(re.search(rb"Subject: (\d+)", b"".join(lines))[1]))
            self.wfile.write(b"221 bye\r\n" if verb == b"QUIT" else b"250 ok\r\n")


class Mail:
    """A sender that tries the next address after a failure, and the destination of its mail."""

    def __init__(self):
        self.server = socketserver.ThreadingTCPServer(("127.9.0.1", 2525), Destination)
        self.server.daemon_threads, self.server.arrived = True, []
        threading.Thread(target=self.server.serve_forever, daemon=True).start()
        self.numbers, self.accepted, self.refused = itertools.count(), [], []
        self.stopping = threading.Event()

    def send(self, machines):
        number = next(self.numbers)
        for machine in machines:
            try:
                with smtplib.SMTP(machine.address, 25, "sender.test", timeout=60) as session:
                    session.sendmail("a@sender.test", ["b@example.org"], f"Subject: {number}\r\n\r\nText\r\n")
                    self.accepted.append(number)
            except OSError:
                pass
            if number in self.accepted:
                return True
        self.refused.append(number)
        return False

    def flow(self, machines):
        def loop():
            for turn in itertools.count():
                if self.stopping.wait(0.25):
                    return
                first = turn % len(machines)
                self.send(machines[first:] + machines[:first])

        self.sender = threading.Thread(target=loop, daemon=True)
        self.sender.start()

    def stop(self):
        self.stopping.set()
        self.sender.join()

    def missing(self):
        return set(self.accepted) - set(self.server.arrived)


def wait(condition, what, seconds=60):
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, f"waited {seconds} s for {what}"
        time.sleep(0.25)
