"""What the service needs beside its nodes: scanners, log stores, backups and monitoring."""

import ipaddress
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

Table = Mapping[str, Any]

# For each scanner's unit: its packages, and the distribution's own units that those would start.
SCANNERS = {
    "holdfast-rspamd": (["rspamd"], ["rspamd.service"]),
    "holdfast-rspamd-full": (["rspamd"], ["rspamd.service"]),
    "holdfast-clamd": (["clamav-daemon", "clamav-freshclam"], ["clamav-daemon.service", "clamav-daemon.socket"]),
}
LOGS = "/etc/holdfast-logs"
BACKUP = "/etc/holdfast-backup"
PROMETHEUS = "/etc/prometheus/holdfast"


def scanner_units(settings: Table, named: Sequence[str]) -> list[str]:
    """Lists the `named` units, and those whose sockets the settings have."""
    sockets = list((settings.get("filter") or {}).values())
    return sorted({*named, *(unit for unit in SCANNERS if f"/run/{unit}/socket" in sockets)})


def scanner_packages(units: Sequence[str]) -> list[str]:
    return sorted({package for unit in units for package in SCANNERS.get(unit, ([], []))[0]})


def units_to_mask(missing: Sequence[str]) -> list[str]:
    """Lists the units of the packages that are about to be installed. One that is there may serve others."""
    return sorted({unit for packages, units in SCANNERS.values() if packages[0] in missing for unit in units})


def own_smtp_address(settings: Table, host: str) -> dict[str, Any]:
    """Returns the host and port at which a node reaches its first public listener, or nothing."""
    listen = settings.get("smtp", {}).get("listen", [f"{host if is_address(host) else '0.0.0.0'}:25"])
    if not listen:
        return {}
    address, _, port = listen[0].rpartition(":")
    address = address.strip("[]")
    # The node's own address passes SPF, unless it is behind NAT.
    instead = {"0.0.0.0": "127.0.0.1" if ":" in host else host, "::": host}
    return {"host": instead.get(address, address), "port": int(port)}


def public_ports(settings: Table) -> list[int]:
    """Lists the ports at which the world must reach a node. Those behind a balancer are left out."""
    smtp, panel = settings.get("smtp") or {}, settings.get("panel") or {}
    direct = [it["address"] for it in smtp.get("listener", []) if it.get("customers") and not it.get("proxy_from")]
    direct += [panel["listen"]] if panel.get("listen") and not panel.get("proxy_from") else []
    acme = settings.get("acme") or {}
    direct += [acme.get("listen", "0.0.0.0:80")] if acme.get("directory") and not panel.get("proxy_from") else []
    places = (address.rpartition(":") for address in direct)
    ports = {int(port) for host, _, port in places if host in ("0.0.0.0", "[::]")}
    return sorted({(settings.get("fleet") or {}).get("public_port", 25), *ports})


def is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def store_identities(clusters: Table, own: str, name: str) -> list[dict[str, Any]]:
    """Lists the operators that a store needs, each with its file and the options of `pki operator`."""
    wanted = [(own, "backup", ["--role=admin"])]
    for cluster in clusters:
        wanted += [(cluster, name, ["--role=logs", "--us-person"]), (cluster, "prometheus", ["--role=monitor"])]
    return [
        {
            "file": f"{clusters[cluster]['directory']}/pki/operator-{operator}.pem",
            "arguments": [operator, *options, f"--dir={clusters[cluster]['directory']}/pki"],
        }
        for cluster, operator, options in wanted
    ]


def store_copies(clusters: Table, own: str, name: str, for_backup: Table, more: Table) -> list[dict[str, str]]:
    """Lists the controller's files for a store. Each is open only to root and its `group`."""
    pki = {it: f"{cluster['directory']}/pki" for it, cluster in clusters.items()}
    files = [
        (clusters[own]["config"], f"{BACKUP}/node.toml", "root"),
        (f"{pki[own]}/ca.crt", f"{BACKUP}/pki/ca.crt", "root"),
        (f"{pki[own]}/operator-backup.pem", f"{BACKUP}/pki/operator.pem", "root"),
        *((source, f"{BACKUP}/{file}", "root") for file, source in for_backup.items() if source),
        *((source, f"{LOGS}/{file}", "holdfast-logs") for file, source in more.items()),
    ]
    for it, cluster in clusters.items():
        files += [
            (cluster["config"], f"{LOGS}/{it}/node.toml", "holdfast-logs"),
            (f"{pki[it]}/ca.crt", f"{LOGS}/{it}/pki/ca.crt", "holdfast-logs"),
            (f"{pki[it]}/operator-{name}.pem", f"{LOGS}/{it}/pki/operator.pem", "holdfast-logs"),
            (f"{pki[it]}/ca.crt", f"{PROMETHEUS}/{it}.crt", "prometheus"),
            (f"{pki[it]}/operator-prometheus.pem", f"{PROMETHEUS}/{it}.pem", "prometheus"),
        ]
    return [{"source": str(Path(source).expanduser()), "path": path, "group": group} for source, path, group in files]


def directories(files: Sequence[Table]) -> list[dict[str, str]]:
    """Lists the directories of `files`, outer ones first, without those that other packages own."""
    found = {str(parent): file["group"] for file in files for parent in Path(file["path"]).parents}
    own = sorted(path for path in found if path.startswith((LOGS, BACKUP, PROMETHEUS)))
    return [{"path": path, "group": found[path]} for path in own]


def store_settings(clusters: Table, own: str, keys: Sequence[str], more: Table, package: str) -> dict[str, Any]:
    """Returns `logs.toml` for the unpacked `package`, which in a rollback may be older than a setting."""

    def access(name: str) -> dict[str, str]:
        return {"config": f"{name}/node.toml", "identity": f"{name}/pki/operator.pem"}

    others = [access(name) for name in clusters if name != own]
    disk = {"dir": "/var/lib/holdfast-logs"}
    if "# reserve = " in Path(package, "usr/share/holdfast/logs.toml").read_text(encoding="utf-8"):
        disk["reserve"] = "2GiB"
    return {**disk, "superuser_keys": keys, "cluster": access(own), "other": others, **more}


def prometheus_settings(clusters: Table) -> dict[str, Any]:
    """Has Prometheus watch all clusters, so that a lost datacenter is seen from the others."""

    def job(name: str, cluster: Table) -> dict[str, Any]:
        hosts = [node["host"] for node in cluster["nodes"].values()]
        targets = [f"[{host}]:2520" if ":" in host else f"{host}:2520" for host in hosts]
        identity = f"{PROMETHEUS}/{name}.pem"
        return {
            "job_name": f"holdfast-{name}",
            "scheme": "https",
            "tls_config": {"ca_file": f"{PROMETHEUS}/{name}.crt", "cert_file": identity, "key_file": identity},
            "static_configs": [{"targets": targets, "labels": {"job": "holdfast", "cluster": name}}],
        }

    alertmanager = {"static_configs": [{"targets": ["127.0.0.1:9093"]}]}
    jobs = [job(name, cluster) for name, cluster in clusters.items()]
    return {
        "global": {"scrape_interval": "15s", "evaluation_interval": "15s"},
        "rule_files": ["/usr/share/holdfast/alerts.yml", f"{PROMETHEUS}/heartbeat.yml"],
        "alerting": {"alertmanagers": [alertmanager]},
        "scrape_configs": [*jobs, {"job_name": "alertmanager", **alertmanager}],
    }


def heartbeat_rules(url: str) -> dict[str, Any]:
    """Returns a rule that fires only while Prometheus stores new samples and alerts' mail can leave."""
    is_storing = 'time() - max(timestamp(up{job="holdfast"})) < 60'
    # Unlike the count of failed notifications, these grow before Alertmanager gives up.
    rate = 'rate(alertmanager_notification_requests_%s{integration="email"}[3m])'
    mail_fails = f"{rate % 'failed_total'} / {rate % 'total'} > 0.99"
    rule = {"alert": "HoldfastHeartbeat", "expr": f"{is_storing} unless on () {mail_fails}"}
    return {"groups": [{"name": "heartbeat", "rules": [rule]}] if url else []}


def alertmanager_settings(mail: Table, hello: str, heartbeat: str) -> dict[str, Any]:
    routes: list[Table] = [
        # In a group with an earlier one, a test alert would wait five minutes.
        {"matchers": ['alertname="HoldfastTest"'], "group_by": ["..."], "group_wait": "1s"},
        # By default, a page that is still open would hide a new outage for four hours.
        {"matchers": ['severity="page"'], "group_interval": "1m", "repeat_interval": "5m"},
    ]
    receivers = [{"name": "operators", "email_configs": [{"hello": hello, "send_resolved": True, **mail}]}]
    if heartbeat:
        pace = {"group_wait": "1s", "group_interval": "30s", "repeat_interval": "45s"}
        routes.append({"matchers": ['alertname="HoldfastHeartbeat"'], "receiver": "watcher", **pace})
        receivers.append({"name": "watcher", "webhook_configs": [{"url": heartbeat, "send_resolved": False}]})
    route = {"receiver": "operators", "group_by": ["alertname", "cluster"], "group_wait": "10s", "routes": routes}
    return {"route": route, "receivers": receivers}


def alerts_sent(metrics: str, integration: str = "email") -> int:
    """Counts the mails, or other notifications, that Alertmanager has handed off since its start."""

    def total(name: str) -> float:
        lines = [line for line in metrics.splitlines() if line.startswith(f"{name}{{") and f'"{integration}"' in line]
        return sum(float(line.split()[-1]) for line in lines)

    tried = total("alertmanager_notification_requests_total")
    return int(tried - total("alertmanager_notification_requests_failed_total"))


class FilterModule:
    def filters(self) -> dict[str, Callable[..., Any]]:
        functions: list[Callable[..., Any]] = [
            alertmanager_settings,
            alerts_sent,
            directories,
            heartbeat_rules,
            own_smtp_address,
            prometheus_settings,
            public_ports,
            scanner_packages,
            scanner_units,
            store_copies,
            store_identities,
            store_settings,
            units_to_mask,
        ]
        return {f"holdfast_{function.__name__}": function for function in functions}
