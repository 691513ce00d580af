"""Debian machines that boot under systemd, and the world around them: DNS, an ACME authority and a mail server."""

import contextlib
import http.server
import json
import os
import shutil
import socketserver
import ssl
import subprocess
import threading
import time
from pathlib import Path

from machines import run, wait

# The service refuses to deliver to addresses that are reserved for documentation. This network has no way out.
NAME_SERVER, MAIL_SERVER, SENDER = "44.3.4.53", "44.3.4.25", "44.3.4.7"
HEARTBEAT = f"http://{MAIL_SERVER}:8080/ping"
ACME = "https://acme.example.org:14000/dir"
CGROUP = Path(f"/sys/fs/cgroup/holdfast-lab-{os.urandom(4).hex()}")
ZONE = f"""$TTL 1
. SOA ns.example. hostmaster.example. 1 60 60 600 1
. NS ns.example.
ns.example. A {NAME_SERVER}
acme.example.org. A {NAME_SERVER}
mail.example.org. A {MAIL_SERVER}
example.org. MX 10 mail.example.org.
mail.clinic.example. A {MAIL_SERVER}
lab.example. MX 10 mail.example.org.
lab.example. TXT "v=spf1 ip4:{SENDER} -all"
out.lab.example. A {SENDER}
7.4.3.44.in-addr.arpa. PTR out.lab.example.
"""
# clamd's only signature: the words in EICAR's harmless test file.
SIGNATURE = "Eicar-Test:0:*:" + b"EICAR-STANDARD-ANTIVIRUS-TEST-FILE".hex()
REBOOT_STATUS = 133


def prepare_network():
    """Gives this process's namespaces what systemd-nspawn needs, and a bridge on which every address is a neighbor."""
    script = "mount -t tmpfs x /run; mount -t sysfs x /sys; mount -t cgroup2 x /sys/fs/cgroup; ip link set lo up;"
    # Without an address of its own, the bridge changes it when a machine reboots.
    script += "ip link add br0 address 02:00:00:00:00:01 type bridge; ip link set br0 up;"
    script += "ip address add 2001:db8::1/64 dev br0 nodad;"
    script += "".join(f"ip address add {address}/32 dev br0;" for address in (NAME_SERVER, MAIL_SERVER, SENDER))
    run("sh", "-ec", script + "ip route add default dev br0")
    Path("/run/resolv.conf").write_text(f"nameserver {NAME_SERVER}\n")
    run("mount", "--bind", "/run/resolv.conf", "/etc/resolv.conf")


def remove_cgroups():
    for folder, _, _ in os.walk(CGROUP, topdown=False):
        with contextlib.suppress(OSError):
            os.rmdir(folder)


class Machine:
    """A bare machine. It boots again after a reboot, and takes SSH logins with the world's key."""

    def __init__(self, world, image, name, addresses):
        self.name, self.image = name, image
        self.folder = world.work / "machines" / name
        self.root = self.folder / "root"
        for part in ("root", "upper", "work"):
            (self.folder / part).mkdir(parents=True)
        layers = f"lowerdir={image}/root,upperdir={self.folder}/upper,workdir={self.folder}/work"
        run("mount", "-t", "overlay", "x", "-o", layers, self.root)
        self.set_addresses(addresses)
        self.write("/etc/hostname", name)
        self.write("/etc/hosts", f"127.0.0.1 localhost {name}\n")
        self.write("/etc/resolv.conf", f"nameserver {NAME_SERVER}\n")
        self.write("/root/.ssh/authorized_keys", (world.work / "ssh.pub").read_text())
        self.write("/var/lib/clamav/test.ndb", SIGNATURE + "\n")
        with (self.root / "etc/ssl/certs/ca-certificates.crt").open("a") as roots:
            roots.write((world.work / "ca.crt").read_text())
        self.boots, self.container = 0, None
        threading.Thread(target=self.keep_booting, daemon=True).start()

    def set_addresses(self, addresses):
        """They count from the next boot."""
        self.address = addresses[0]
        lines = "".join(f"Address={it}/{64 if ':' in it else 32}\n" for it in addresses)
        network = f"[Match]\nName=host0\n[Network]\n{lines}IPv6AcceptRA=no\nIPv6DuplicateAddressDetection=0\n"
        self.write("/etc/systemd/network/10-lab.network", network + "[Route]\nDestination=0.0.0.0/0\nScope=link\n")

    def write(self, path, text):
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def keep_booting(self):
        while self.container is None or self.container.wait() == REBOOT_STATUS:
            group = CGROUP / self.name / str(self.boots)
            group.mkdir(parents=True)
            options = "--register=no --keep-unit --network-bridge=br0 --resolv-conf=off --link-journal=no"
            script = (
                f"ip link delete vb-{self.name} 2>/dev/null; echo $$ >{group}/cgroup.procs; "
                f"SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 exec systemd-nspawn -b -D {self.root} -M {self.name} {options} "
                f"--console=read-only --bind-ro={self.image}/pool:/pool >>{self.folder}/console 2>&1"
            )
            self.container = subprocess.Popen(["sh", "-c", script], stdin=subprocess.DEVNULL)
            self.boots += 1

    def attempt(self, script):
        """Runs a script as root. Returns its exit status and all its output."""
        try:
            pid = self.container.pid
            first = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()[0]
            if Path(f"/proc/{first}/comm").read_text() != "systemd\n":
                return 255, "it is booting"
        except (AttributeError, IndexError, OSError):
            return 255, "it is off"
        environment = {"HOME": "/root", "PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL": "C.UTF-8"}
        command = ["nsenter", "--all", "--target", first, "bash", "-ec", script]
        done = subprocess.run(
            command, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        )
        return done.returncode, done.stdout.decode(errors="replace")

    def run(self, script):
        status, output = self.attempt(script)
        assert status == 0, f"on {self.name}, `{script}` exited with {status}:\n{output[-6000:]}"
        return output

    def wait_booted(self):
        wait(lambda: self.attempt("systemctl is-active ssh multi-user.target")[1] == "active\n" * 2, self.name, 300)

    def destroy(self):
        self.attempt("systemctl poweroff --force")
        self.container.wait()
        run("umount", self.root)

    def reboot(self):
        boots = self.boots
        self.attempt("systemctl reboot")
        wait(lambda: self.boots > boots, f"{self.name} to shut down", 180)
        self.wait_booted()


class Session(socketserver.BaseRequestHandler):
    def handle(self):
        with contextlib.suppress(OSError):
            self.converse(self.request)

    def converse(self, stream):
        stream.sendall(b"220 mail.example.org\r\n")
        reader, recipients = stream.makefile("rb"), []
        while line := reader.readline():
            verb, reply = line[:4].upper(), b"250 ok"
            if verb == b"EHLO":
                reply = b"250-mail.example.org\r\n250-8BITMIME\r\n250 STARTTLS"
            elif verb == b"STAR":
                stream.sendall(b"220 go on\r\n")
                stream = self.server.tls.wrap_socket(stream, server_side=True)
                reader = stream.makefile("rb")
                continue
            elif verb == b"MAIL":
                recipients = []
            elif verb == b"RCPT":
                recipients.append(line.split(b"<")[1].split(b">")[0].decode())
            elif verb == b"DATA":
                stream.sendall(b"354 go on\r\n")
                lines = []
                while (line := reader.readline()) != b".\r\n":
                    if not line:
                        return
                    lines.append(line.removeprefix(b"."))
                self.server.arrived += [(to, b"".join(lines)) for to in recipients]
            stream.sendall(b"221 bye\r\n" if verb == b"QUIT" else reply + b"\r\n")


class Watcher(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.server.heard_at = time.monotonic()
        self.send_response_only(200)
        self.end_headers()


class World:
    """Knot, which answers for every name; pebble; a watcher of heartbeats; and one mail server for other domains."""

    def __init__(self, work):
        self.work, self.records, self.pebble = work, {}, None
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", work / "ssh")
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
        names = "subjectAltName=DNS:acme.example.org,DNS:mail.example.org,DNS:mail.clinic.example"
        leaf = f"-CA ca.crt -CAkey ca.key -addext {names} -addext basicConstraints=CA:FALSE"
        run("sh", "-ec", f"{request} -subj /CN=World -keyout ca.key -out ca.crt", cwd=work)
        run("sh", "-ec", f"{request} -subj /CN=Server -keyout server.key -out server.crt {leaf}", cwd=work)
        (work / "zone").write_text(ZONE)
        (work / "knot.conf").write_text(
            f"server:\n  listen: {NAME_SERVER}@53\n  rundir: {work}\ndatabase:\n  storage: {work}\n"
            f"zone:\n  - domain: .\n    file: {work}/zone\n    journal-content: none\n    zonefile-sync: -1\n"
        )
        self.start("knotd", "-c", work / "knot.conf")
        wait((work / "knot.sock").exists, "Knot")
        self.server = socketserver.ThreadingTCPServer((MAIL_SERVER, 25), Session)
        self.server.daemon_threads, self.server.arrived = True, []
        self.server.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.server.tls.load_cert_chain(work / "server.crt", work / "server.key")
        threading.Thread(target=self.server.serve_forever, daemon=True).start()
        self.watcher = http.server.ThreadingHTTPServer((MAIL_SERVER, 8080), Watcher)
        self.watcher.heard_at = 0
        threading.Thread(target=self.watcher.serve_forever, daemon=True).start()
        self.start_pebble(90 * 86400)

    def start(self, program, *arguments, **environment):
        with (self.work / f"{program}.log").open("a") as log:
            command = [shutil.which(program), *arguments]
            return subprocess.Popen(command, cwd=self.work, env=environment, stdout=log, stderr=log)

    def start_pebble(self, lifetime):
        """Starts pebble anew. `public.crt` gains its root, which differs at each start."""
        if self.pebble:
            self.pebble.kill()
            self.pebble.wait()
        settings = {
            "listenAddress": ":14000",
            "managementListenAddress": ":15000",
            "certificate": "server.crt",
            "privateKey": "server.key",
            "httpPort": 80,
            "tlsPort": 443,
            "certificateValidityPeriod": lifetime,
        }
        (self.work / "pebble.json").write_text(json.dumps({"pebble": settings}))
        options = ["-config", "pebble.json", "-dnsserver", f"{NAME_SERVER}:53"]
        self.pebble = self.start("pebble", *options, PEBBLE_VA_NOSLEEP="1", PEBBLE_WFE_NONCEREJECT="0")
        fetch = ["curl", "-s", "--noproxy", "*", "--retry", "30", "--retry-connrefused", "--retry-delay", "1"]
        with (self.work / "public.crt").open("a") as roots:
            roots.write(run(*fetch, "--cacert", self.work / "ca.crt", "https://acme.example.org:15000/roots/0"))

    def publish(self, name, lines):
        """Replaces the records that were published under `name`."""
        self.records[name] = lines
        (self.work / "zone").write_text(ZONE + "\n".join(self.records.values()) + "\n")
        run("knotc", "-c", self.work / "knot.conf", "--blocking", "zone-reload", ".")

    def publish_text(self, record):
        strings = [record["value"][at : at + 255] for at in range(0, len(record["value"]), 255)]
        self.publish(record["name"], f"{record['name']}. TXT " + " ".join(map(json.dumps, strings)))

    def trust(self):
        """Returns the TLS settings of a client that knows only the ACME authority."""
        return ssl.create_default_context(cafile=self.work / "public.crt")

    def silence(self):
        """Returns the seconds since the last heartbeat."""
        return time.monotonic() - self.watcher.heard_at

    def mails(self, recipient):
        return [text for to, text in self.server.arrived if to == recipient]
