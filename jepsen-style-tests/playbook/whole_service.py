"""Follows docs/setup.md on bare machines, and then lives through the service's first weeks."""

import argparse
import os
import re
import shutil
import smtplib
import sys
import tempfile
import traceback
from pathlib import Path

import dkim
import second_day
from customer import ANN, Load, Panel, add_customer, hand_over, letter
from lab import ACME, HEARTBEAT, MAIL_SERVER, SENDER, prepare_network, remove_cgroups
from machines import wait
from service import CONFIG, Service, commands, step

COPIES = """[all.vars]
holdfast_backup_remote = "far:/var/lib/holdfast-backup/far"
holdfast_backup_rclone_conf = "~/rclone.conf"
"""


def set_up(service):
    step("the page's commands")
    service.offer(service.old)
    # The departures from the page: Let's Encrypt and its watcher are out of reach.
    init = re.sub(r"--heartbeat \S+", f"--heartbeat {HEARTBEAT}", service.init)
    print(service.own.run(f"{init} --acme {ACME} --acme-ca ~/ca.crt"))
    service.own.write("/root/rclone.conf", "[far]\ntype = local\n")
    service.own.write("/root/fleet/la/inventory/copies.toml", COPIES)
    service.world.publish("service", service.own.run(service.zone))
    service.play()
    subjects = [re.search(rb"Subject: (.*)", mail)[1] for mail in service.world.mails("ops@example.org")]
    assert sum(b"Test message through" in it for it in subjects) == 3, subjects
    wait(lambda: any(b"HoldfastTest" in mail for mail in service.world.mails("ops@example.org")), "the test alert")
    assert service.stores[0].run("ls /var/lib/holdfast-backup/far").strip().endswith(".backup")
    assert service.world.silence() < 90
    print(service.nodes[0].run("holdfast doctor"))
    closed = service.own.attempt(f"timeout 2 bash -c '</dev/tcp/{service.nodes[0].address}/2510'")
    assert closed[0] == 124, closed
    return Panel(service.world, service.own.run(service.invite).split()[-1])


def upgrade_from(service, package):
    step("an earlier release sets up the service")
    service.offer([package])
    init = re.sub(r"--heartbeat \S+", "", service.init)
    service.own.run(f"{init} --acme {ACME} --acme-ca ~/ca.crt")
    service.world.publish("service", service.own.run(service.zone))
    service.play()
    panel = Panel(service.world, service.own.run(service.invite).split()[-1])
    _, service.login = add_customer(service.world, panel)
    earlier, load = service.own.run("holdfast --version"), Load(service.nodes)

    step("it is upgraded with a hold, rolled back, and upgraded for good")
    service.offer(service.new)
    service.play("-e holdfast_finish_upgrade=false")
    assert "the level is held" in service.own.run(f"holdfast upgrade plan {CONFIG}")
    shutil.copy(package, service.own.root / "root/fleet/holdfast.deb")
    service.play()
    assert {machine.run("holdfast --version") for machine in service.nodes + service.stores} == {earlier}
    service.offer(service.new)
    service.play()
    assert "the level is held" not in service.own.run(f"holdfast upgrade plan {CONFIG}")
    service.edit("all.toml", ("[all.vars]\n", "[all.vars]\nholdfast_key_generation = 1\n"))
    second_day.rotate_keys(service)
    step(load.finish(service.world))


def serve(service, panel):
    step("a customer receives a filtered mail, sends a signed one, and both are archived")
    world = service.world
    _, service.login = add_customer(world, panel)
    ids = []
    for name, port, mail in (
        ("mx", 25, letter("results@lab.example", ANN, "Results")),
        ("send", 587, letter(ANN, "orders@lab.example", "Order")),
    ):
        with smtplib.SMTP(f"{name}.relay.example.org", port, "out.lab.example", 60, (SENDER, 0)) as session:
            session.starttls(context=world.trust())
            session.ehlo()
            if port == 587:
                session.login(*service.login)
            ids.append(hand_over(session, mail))
        wait(lambda mail=mail: world.mails(mail["To"]), mail["Subject"])
    with smtplib.SMTP("2001:db8::12", 25, "out.lab.example", 30) as session:
        assert session.noop()[0] == 250
    assert b"X-Holdfast-Filter: clean" in world.mails(ANN)[0], world.mails(ANN)[0]
    for recipient, signer in (("orders@lab.example", b"clinic.example"), ("it@example.org", b"relay.example.org")):
        mail = world.mails(recipient)[0]
        assert b"d=" + signer in mail and dkim.verify(mail), mail
    rows = service.own.run(
        f"""cd $(mktemp -d); age-keygen -o YOUR.key; to=$(age-keygen -y YOUR.key)
        holdfast logs export clinic.example --key ~/fleet/la/superuser.key --to $to --out it.tar {CONFIG}
        tar xf it.tar; cp YOUR.key logs-*/; cd logs-*/; grep '^    ' README.txt | sh -e"""
    )
    assert all(ids) and all(it in rows for it in ids), (ids, rows)

    step("a second run changes nothing")
    changed = service.play()
    assert not changed, changed


def check_faults(service):
    step("checks see what the confined service sees")
    node, store = service.nodes[0], service.stores[0]

    def fails(script, words):
        status, output = node.attempt(script)
        assert status != 0 and words in output, (script, status, output)

    node.run("install -m 600 -o holdfast /dev/null /etc/holdfast/filter/site.conf")
    fails("holdfast doctor", "the scanners may not read /etc/holdfast/filter/site.conf")
    node.run("rm /etc/holdfast/filter/site.conf; cp -p /etc/holdfast/node.toml ~; install -d -o holdfast /srv/corpus")
    for line, words in (('corpus = "/srv/corpus"', "Read-only file system"), ("corpse = 1", "unknown field")):
        node.run(f"sed '/^.filter.$/a {line}' ~/node.toml >/etc/holdfast/node.toml")
        fails("systemctl reload holdfast || { holdfast doctor; false; }", words)
    node.run("cp -p ~/node.toml /etc/holdfast; systemctl reload holdfast")

    step("a reinstall keeps the store enabled, and a purge says what it keeps")
    store.run(
        "apt-get remove -y holdfast; apt-get install -y /var/cache/holdfast.deb; systemctl is-enabled holdfast-logs"
    )
    assert "Kept /var/lib/holdfast-logs" in store.run("apt-get purge -y holdfast")

    step("the playbook fails while a scanner does not work, and mends the store")
    node.run("mv /var/lib/clamav/test.ndb ~; systemctl restart holdfast-clamd")
    service.play("-e holdfast_retries=9", fails_with="the scanner `clamd`")
    node.run("mv ~/test.ndb /var/lib/clamav")
    service.wait_sound()


def check_surroundings(service):
    node, store = service.nodes[2], service.stores[0]
    step("the playbook fails while a port is closed to the world, or backups or alerts fail")
    rule = "chain in { type filter hook input priority 0; iif != lo tcp dport { 25, 587 } drop; }"
    node.run(f"nft 'table inet provider {{ {rule}; }}'")
    service.play(fails_with=f"port 25 of {node.address} (timed out), port 587")
    node.run("nft delete table inet provider")
    store.run("mount -t tmpfs -o ro x /var/lib/holdfast-backup; ! systemctl start holdfast-backup")
    service.play("--limit holdfast_stores", fails_with="journalctl -u holdfast-backup")
    store.run(f"umount /var/lib/holdfast-backup; ip route add prohibit {MAIL_SERVER}")
    service.play("--limit holdfast_stores -e holdfast_retries=5", fails_with="permission denied")
    store.run(f"ip route delete prohibit {MAIL_SERVER}")
    keys = """-e '{"holdfast_superuser_keys": ["age1mistyped"]}'"""
    service.play(f"--limit holdfast_stores {keys}", fails_with="malformed recipient")
    store.run("systemctl is-active holdfast-logs")

    step("an unreachable node ends the run, unless it is left out")
    node.run("systemctl stop holdfast; nft 'table inet off { chain in { type filter hook input priority 0; drop; }; }'")
    service.play(fails_with="Leave out an unreachable one")
    service.play("--limit '!la-3.relay.example.org'")
    node.run("nft delete table inet off; systemctl start holdfast")
    service.wait_sound()


def live(service):
    world, load = service.world, Load(service.nodes)
    step("under load, each machine reboots")
    for machine in service.nodes + service.stores:
        machine.reboot()
        service.wait_sound()

    step("a certificate is renewed")
    node = service.nodes[0]
    before = service.certificate(node)["serialNumber"]
    world.start_pebble(45)
    node.run("rm /var/lib/holdfast/pki/acme.crt; systemctl reload holdfast")
    wait(lambda: node.attempt("test -e /var/lib/holdfast/pki/acme.crt")[0] == 0, "a short certificate")
    world.start_pebble(90 * 86400)
    lasts = "openssl x509 -in /var/lib/holdfast/pki/acme.crt -checkend 86400"
    wait(lambda: node.attempt(lasts)[0] == 0, "its renewal", 120)
    service.wait_sound()
    assert service.certificate(node)["serialNumber"] != before

    step("the package is upgraded, and the scanners get a site.conf")
    service.offer(service.new)
    service.own.write("/root/site.conf", 'worker "normal" { count = 1; }\n')
    service.own.write(
        "/root/fleet/la/inventory/own.toml", '[holdfast.vars.holdfast_files]\n"filter/site.conf" = "~/site.conf"\n'
    )
    service.play("-e holdfast_finish_upgrade=false")
    for machine in service.nodes + service.stores:
        assert service.new[1] in machine.run("holdfast --version")
    plan = service.own.run(f"holdfast upgrade plan {CONFIG}")
    assert "all nodes run this version" in plan and "the level is held" in plan, plan
    service.play()
    assert "the level is held" not in service.own.run(f"holdfast upgrade plan {CONFIG}")
    step(load.finish(world))


def check_paging(service):
    world, store = service.world, service.stores[0]

    def pages():
        return sum(b"FIRING" in mail and b"HoldfastNotAccepting" in mail for mail in world.mails("ops@example.org"))

    step("an outage pages again and again")
    before = pages()
    for node in service.nodes:
        node.run("systemctl stop holdfast")
    wait(lambda: pages() > before, "a page", 180)
    wait(lambda: pages() > before + 1, "its repetition", 420)
    assert world.silence() < 90
    for node in service.nodes:
        node.run("systemctl start --no-block holdfast")

    step("the heartbeat stops while Prometheus can store nothing")
    data = "/var/lib/prometheus"
    store.run(f"systemctl stop prometheus; mount -t tmpfs -o size=32m,uid=$(id -u prometheus) x {data}")
    store.run("systemctl start prometheus")
    wait(lambda: store.attempt(f"test -s {data}/metrics2/wal/00000000")[0] == 0, "samples")
    store.attempt(f"cat /dev/zero >{data}/filler")
    wait(lambda: world.silence() > 100, "silence", 480)
    store.run(f"systemctl stop prometheus; umount {data}; systemctl start prometheus")
    wait(lambda: world.silence() < 10, "a heartbeat", 180)
    service.wait_sound()


def purge(service):
    step("a purge removes the firewall, and unmasks the scanners")
    node = service.nodes[0]
    assert "holdfast" in node.run("nft list tables")
    node.run("apt-get purge -y holdfast")
    assert "holdfast" not in node.run("nft list tables")
    assert "masked" not in node.attempt("systemctl is-enabled rspamd clamav-daemon clamav-daemon.socket")[1]


def add_datacenter(service):
    step("a second datacenter")
    new = [service.boot(f"lv{n}", f"198.51.100.1{n}") for n in (1, 2, 3)]
    service.nodes += new
    service.stores.append(service.boot("lv-store", "198.51.100.20"))
    for machine in service.machines():
        machine.wait_booted()
    service.world.publish("DKIM", service.own.run(f"holdfast dkim show {CONFIG} | grep ' IN TXT '"))
    print(service.own.run(*commands("Add a datacenter")))
    service.world.publish("service", service.own.run(service.zone))
    service.play()
    print(
        service.own.run(f"export HOLDFAST_FLEET=~/fleet; holdfast fleet status --check; holdfast logs status {CONFIG}")
    )
    for node in new:
        assert ("DNS", "panel.relay.example.org") in service.certificate(node)["subjectAltName"]
        with smtplib.SMTP(node.address, 25, "out.lab.example", 60, (SENDER, 0)) as session:
            session.ehlo()
            assert hand_over(session, letter("results@lab.example", ANN, f"Through {node.name}"))
        subject = f"Through {node.name}".encode()
        wait(lambda subject=subject: any(subject in mail for mail in service.world.mails(ANN)), node.name)


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("program", type=Path)
    parser.add_argument("--images", type=Path, required=True)
    parser.add_argument("--release", default="trixie")
    parser.add_argument("--second-datacenter", action="store_true")
    parser.add_argument("--only-second-day", action="store_true")
    parser.add_argument("--upgrade-from", type=Path)
    options = parser.parse_args()
    assert os.getpid() == 1, "start this by `test-machines`"
    prepare_network()
    work, service, status = Path(tempfile.mkdtemp(prefix="holdfast-machines-")), None, 1
    try:
        step(f"bare machines, in {work}")
        service = Service(options, work)
        if options.upgrade_from:
            upgrade_from(service, options.upgrade_from)
        else:
            serve(service, set_up(service))
            for part in [] if options.only_second_day else [check_faults, check_surroundings, live, check_paging]:
                part(service)
            if options.second_datacenter:
                add_datacenter(service)
            second_day.run(service)
            purge(service)
        status = 0
    except Exception:
        traceback.print_exc()
    for machine in service.machines() if service else []:
        (machine.folder / "journal").write_text(machine.attempt("journalctl --no-pager")[1])
    for machine in service.machines() if service else []:
        machine.destroy()
    remove_cgroups()
    if status == 0:
        shutil.rmtree(work)
    step(f"Failed; see {work}" if status else "Passed")
    sys.exit(status)


if __name__ == "__main__":
    main()
