#!/usr/bin/python3 -IS
"""Stands in for systemctl in a local root: runs the installed unit's command as its user, and awaits READY=1."""

import json
import os
import signal
import socket
import sys
import time

UNIT = "/lib/systemd/system/holdfast.service"
ENABLED = "/etc/systemd/system/multi-user.target.wants/holdfast.service"
PID, READY, NOTIFY = "/run/holdfast.pid", "/run/holdfast.ready", "/run/holdfast.notify"


def read(path):
    with open(path) as file:
        return file.read()


def write(path, text):
    with open(path, "w") as file:
        file.write(text)


def running():
    """Returns the node's process id, if it runs."""
    try:
        pid = int(read(PID))
        return pid if read(f"/proc/{pid}/stat").rpartition(")")[2].split()[0] != "Z" else None
    except (FileNotFoundError, ProcessLookupError):
        return None


def readiness(address):
    try:
        with socket.create_connection((address, 8025), timeout=10) as health:
            health.sendall(b"GET /ready HTTP/1.0\r\n\r\n")
            return int(health.recv(100).split()[1])
    except OSError:
        return None


def record(verb):
    """Logs a change, with the readiness of each node at that moment."""
    ready = {name: readiness(address) for name, address in MACHINE["all"].items()} if verb == "restart" else {}
    with open(MACHINE["events"], "a") as events:
        events.write(json.dumps({"host": MACHINE["name"], "verb": verb, "ready": ready}) + "\n")


def stop():
    if pid := running():
        os.kill(pid, signal.SIGTERM)
    while running():
        time.sleep(0.05)


def start():
    unit = dict(line.split("=", 1) for line in read(UNIT).splitlines() if "=" in line and line[0] != "#")
    for path in filter(os.path.exists, (READY, NOTIFY)):
        os.remove(path)
    notify = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    notify.bind(NOTIFY)
    os.chmod(NOTIFY, 0o666)
    user, right = unit["User"], "+net_bind_service"
    rights = [f"--reuid={user}", f"--regid={user}", "--init-groups", f"--inh-caps={right}", f"--ambient-caps={right}"]
    journal = os.open("/var/log/holdfast.journal", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    os.umask(int(unit["UMask"], 8))
    os.chdir("/")
    pid = os.posix_spawn(
        "/usr/bin/setpriv",
        ["setpriv", *rights, *unit["ExecStart"].split()],
        {"NOTIFY_SOCKET": NOTIFY},
        file_actions=[(os.POSIX_SPAWN_DUP2, journal, stream) for stream in (1, 2)],
        setsid=True,
    )
    write(PID, str(pid))
    if os.fork() == 0:
        os.setsid()
        os.closerange(0, 3)
        while b"STOPPING=1" not in (message := notify.recv(4096)):
            if b"READY=1" in message:
                write(READY, "")


def main(verb):
    if verb == "show":
        state = "inactive" if not running() else "active" if os.path.exists(READY) else "activating"
        print(f"LoadState={'loaded' if os.path.exists(UNIT) else 'not-found'}\nActiveState={state}")
        print(f"UnitFileState={'enabled' if os.path.islink(ENABLED) else 'disabled'}")
    elif verb == "is-enabled":
        print("enabled" if os.path.islink(ENABLED) else "disabled")
        sys.exit(not os.path.islink(ENABLED))
    elif verb == "enable":
        os.makedirs(os.path.dirname(ENABLED), exist_ok=True)
        os.symlink(UNIT, ENABLED)
    elif verb == "reload":
        record(verb)
        os.kill(running(), signal.SIGHUP)
    elif verb in ("start", "restart", "stop"):
        record(verb)
        stop()
        if verb != "stop":
            start()
    else:
        sys.exit(f"unknown command {verb}")


MACHINE = json.loads(read("/run/machine.json"))
main(next(word for word in sys.argv[1:] if not word.startswith("-")))
