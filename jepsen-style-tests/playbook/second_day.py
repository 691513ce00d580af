"""Replaces a node, moves one, and rotates all keys: one edit and one run each, while mail flows."""

import json
import re
import smtplib
import ssl

import dkim
from customer import ANN, Load, hand_over, letter
from lab import SENDER
from machines import run as run_here
from machines import wait
from service import CONFIG, Service, step

MACHINES = "datacenter-la.toml"


def change(service: Service, *edits: tuple[str, str]) -> None:
    service.edit(MACHINES, *edits)
    print(service.own.run("holdfast inventory ~/fleet/la"))
    service.world.publish("service", service.own.run(service.zone))
    service.play()
    service.own.run(f"holdfast status --check {CONFIG}")


def members(service: Service) -> dict[int, str]:
    status = json.loads(service.own.run(f"holdfast status --json {CONFIG}"))
    return {node["id"]: node["address"].removesuffix(":2510") for node in status["nodes"]}


def replace_machine(service: Service) -> None:
    step("a destroyed machine is replaced")
    lost, service.nodes[2] = service.nodes[2], service.boot("la4", "192.0.2.14", "2001:db8::14")
    lost.destroy()
    service.nodes[2].wait_booted()
    file = f"~/fleet/la/inventory/{MACHINES}"
    service.own.run(f"cp {file} ~/right; sed -i s/192.0.2.13/192.0.2.20/ {file}")
    service.play(fails_with="are at 192.0.2.20")
    service.own.run(f"mv ~/right {file}")
    # An earlier attempt has left a bundle that does not fit.
    service.own.run(f"holdfast node new 4 --host 192.0.2.99 --in-place-of 3 {CONFIG}")
    change(
        service,
        ("holdfast_id = 3", "holdfast_id = 4"),
        ('holdfast_host = "192.0.2.13"', 'holdfast_host = "192.0.2.14"'),
        ('"192.0.2.13", "2001:db8::13"', '"192.0.2.14", "2001:db8::14"'),
    )
    assert members(service) == {1: "192.0.2.11", 2: "192.0.2.12", 4: "192.0.2.14"}
    assert ("DNS", "la-3.relay.example.org") in service.certificate(service.nodes[2])["subjectAltName"]
    assert "192.0.2.13" not in service.nodes[0].run("nft list ruleset")


def move(service: Service) -> None:
    step("a node moves to another address")
    service.nodes[1].set_addresses(["192.0.2.15", "2001:db8::15"])
    service.nodes[1].reboot()
    change(
        service,
        ('holdfast_host = "192.0.2.12"', 'holdfast_host = "192.0.2.15"'),
        ('"192.0.2.12", "2001:db8::12"', '"192.0.2.15", "2001:db8::15"'),
    )
    assert members(service)[2] == "192.0.2.15"


def replace_disk(service: Service) -> None:
    step("a node with an empty disk is replaced on its machine")
    service.edit(MACHINES, ("holdfast_id = 1", "holdfast_id = 5"))
    service.play(fails_with="this machine has the data of another node")
    service.edit(MACHINES, ("holdfast_id = 5", "holdfast_id = 1"))
    service.nodes[0].run("systemctl stop holdfast; find /var/lib/holdfast -mindepth 1 -delete")
    service.nodes[0].reboot()
    service.play(fails_with="set holdfast_id = 5")
    change(service, ("holdfast_id = 1", "holdfast_id = 5"))
    assert sorted(members(service)) == [2, 4, 5]


def replace_store(service: Service) -> None:
    step("a destroyed archive machine is replaced")
    lost, service.stores[0] = service.stores[0], service.boot("la-store2", "192.0.2.21")
    lost.destroy()
    service.stores[0].wait_booted()
    wait(lambda: service.own.attempt(f"holdfast logs forget store-la {CONFIG}")[0] == 0, "the archive's absence")
    change(service, ('holdfast_host = "192.0.2.20"', 'holdfast_host = "192.0.2.21"'))


def dkim_keys(service: Service, field: str, *states: str) -> set[str]:
    keys = json.loads(service.own.run(f"holdfast dkim show --json {CONFIG}"))["keys"]
    return {key[field] for key in keys if key["state"] in states}


def waiting_dkim_keys(service: Service) -> set[str]:
    return dkim_keys(service, "value", "pending")


def public_key(address: str) -> str:
    with smtplib.SMTP(address, 25, "out.lab.example", 30) as session:
        session.starttls()
        assert isinstance(session.sock, ssl.SSLSocket)
        certificate = ssl.DER_cert_to_PEM_cert(session.sock.getpeercert(True) or b"")
    return str(run_here("openssl", "x509", "-pubkey", "-noout", input=certificate))


def active_keys(service: Service) -> set[str]:
    """Returns a digest of each key that a machine uses, or a thief would find."""
    first_line = "grep -v '^#' $file | head -n 1 | sha256sum"
    of_node = f"""cd /etc/holdfast; id=$(awk '/^id = [0-9]+$/ {{ print $3 }}' node.toml)
        for file in pki/dkim-wrap.key pki/at-rest-node-$id.key; do {first_line}; done
        for file in pki/node-$id.key /var/lib/holdfast/pki/acme{{,-rsa}}.crt; do
          openssl pkey -in $file -pubout | sha256sum
        done"""
    of_store = f"""file=/etc/holdfast-backup/backup.key; {first_line}
        for file in $(find /etc/holdfast-* /etc/prometheus/holdfast -name '*.pem'); do sha256sum <$file; done"""
    found = [node.run("set -o pipefail; " + of_node) for node in service.nodes]
    found += [store.run(of_store) for store in service.stores]
    return {*"".join(found).splitlines(), *(public_key(node.address) for node in service.nodes)}


def check_signing(service: Service, subject: str) -> None:
    with smtplib.SMTP(service.nodes[0].address, 587, "out.lab.example", 60, (SENDER, 0)) as session:
        session.starttls()
        session.ehlo()
        session.login(*service.login)
        assert hand_over(session, letter(ANN, f"{subject}@lab.example", subject))
    wait(lambda: service.world.mails(f"{subject}@lab.example"), "the signed mail")
    assert dkim.verify(service.world.mails(f"{subject}@lab.example")[0])


def rotate_keys(service: Service) -> None:
    step("all keys are rotated")
    service.own.run(f"HOLDFAST_FLEET=~/fleet holdfast dkim new {CONFIG}")
    stolen = active_keys(service) | waiting_dkim_keys(service)
    service.own.run("cp -a ~/fleet/la ~/stolen")
    service.edit("all.toml", ("holdfast_key_generation = 1", "holdfast_key_generation = 2"))
    service.play()
    assert not stolen & active_keys(service), stolen & active_keys(service)
    assert len(waiting_dkim_keys(service) - stolen) == 1
    listed = re.findall(r"(?m)^([^; ]+\._domainkey\.\S+)\. IN", service.own.run(service.zone))
    assert set(listed) == dkim_keys(service, "name", "pending", "active", "retired"), listed
    assert "pki rotate-secret" in service.own.run(f"holdfast audit {CONFIG}")
    service.play("-e holdfast_key_generation=1", fails_with="the keys are of generation 2")
    service.own.run("cp ~/fleet/la/pki/ca.crt ~/stolen/pki; ! holdfast status --config ~/stolen/node-2.toml")
    check_signing(service, "rotated")

    step("a file that lacks a key in use is refused, and the earlier keys can go")
    files = "~/fleet/*/pki/{dkim-wrap,at-rest-node-2}.key"
    service.own.run(f"sed -i.whole 2d {files}")
    service.play(fails_with="lacks a key that the node uses")
    service.own.run(f"for file in {files}; do head -n 2 $file.whole >$file; rm $file.whole; done")
    service.play()
    check_signing(service, "pruned")


def run(service: Service) -> None:
    load = Load(service.nodes)
    for task in (replace_machine, move, replace_disk, replace_store, rotate_keys):
        task(service)
    step("a further run changes nothing")
    changed = service.play()
    assert not changed, changed
    step(load.finish(service.world))
