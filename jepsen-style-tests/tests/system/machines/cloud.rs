//! The manual's page on clouds works in three zones behind NAT, with outgoing port 25 blocked.

use std::fs;
use std::process::Command;

use jepsen_style_tests::run::nodes::binary;
use jepsen_style_tests::tools::{programs, root};

const PAGE: &str = include_str!("../../../../docs/cloud.md");

/// Builds the zones and the outside. As in most clouds, no zone reaches a public address of its own network.
const NETWORK: &str = r#"
mount -t tmpfs none /run
ip link set lo up
echo 1 >/proc/sys/net/ipv4/ip_forward
join() {
  ip netns add $1
  ip link add $1 type veth peer name eth0 netns $1
  ip address add $2.1/24 dev $1
  ip link set $1 up
  ip -n $1 address add $2.10/24 dev eth0
  ip -n $1 link set lo up
  ip -n $1 link set eth0 up
  ip -n $1 route add default via $2.1
}
join outside 203.0.113
nft 'table ip cloud {
  chain in { type nat hook prerouting priority dstnat; }
  chain out { type nat hook postrouting priority srcnat; }
  chain block { type filter hook forward priority 0; oifname outside tcp dport 25 reject with tcp reset; }; }'
for n in 1 2 3; do
  join zone$n 10.0.$n
  nft add rule cloud in iifname outside ip daddr 198.51.100.1$n tcp dport 25 dnat to 10.0.$n.10
  nft add rule cloud out oifname outside ip saddr 10.0.$n.10 snat to 198.51.100.1$n
done
"#;

/// Follows the page, whose blocks are in the files `init`, `settings` and `route`.
const STEPS: &str = r#"
soon() { for _ in $(seq 300); do "$@" && return; sleep 0.2; done; return 1; }
. ./init
for n in 1 2 3; do
  file=cluster/node-$n.toml
  own() { sed "s/mx1/mx$n/; s/100.11/100.1$n/" settings; }
  sed -i "s|/var/lib/holdfast|data-$n|; s|/var/log/holdfast/mail.log|mail-$n.log|" $file
  sed -i "s|^hostname = .*|$(own | grep ^hostname)|" $file
  { own | sed -n '/^.delivery/,$p'; printf '[storage]\naccept_copy_on_write = true\nreserve_bytes = "16MiB"\n'; } >>$file
  ip netns exec zone$n "$HOLDFAST" run --config $file 2>node-$n.log &
done
ip netns exec outside "$HOLDFAST" bench sink --listen 203.0.113.10:25 >blocked.log 2>&1 &
ip netns exec outside "$HOLDFAST" bench sink --listen 203.0.113.10:2525 >open.log 2>&1 &
export HOLDFAST_CONFIG=cluster/node-1.toml
soon holdfast route set example.org --to 203.0.113.10:25
if holdfast route check example.org; then exit 1; fi
for n in 1 2 3; do
  soon ip netns exec outside "$HOLDFAST" bench send --to 198.51.100.1$n:25 --domain example.org --messages 1 --connections 1
done
. ./route
soon holdfast route check example.org
is_delivered() { [ "$(cat cluster/mail-*.log | grep -c ':2525, .*status=sent')" -ge 3 ]; }
soon is_delivered
grep -h 'connect from' cluster/mail-*.log
holdfast status
"#;

#[test]
fn mail_flows_behind_nat_and_around_a_blocked_port() {
    if root().is_none() || programs(&["unshare", "ip", "nft", "mount", "bash"]).is_none() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let blocks = PAGE.split("```").skip(1).step_by(2).map(|it| it.split_once('\n').unwrap().1);
    for (name, block) in ["init", "settings", "route"].into_iter().zip(blocks) {
        fs::write(dir.path().join(name), block).unwrap();
    }
    let script = format!("holdfast() {{ \"$HOLDFAST\" \"$@\"; }}{NETWORK}{STEPS}");
    let output = Command::new("unshare")
        .args([
            "--net",
            "--mount",
            "--pid",
            "--fork",
            "--kill-child",
            "--mount-proc",
            "bash",
            "-exc",
            &script,
        ])
        .env("HOLDFAST", binary().canonicalize().unwrap())
        .current_dir(dir.path())
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
    for wanted in ["198.51.100.11", "198.51.100.12", "198.51.100.13", "[203.0.113.10]", "accepting mail"] {
        assert!(said.contains(wanted), "{wanted}: {said}");
    }
}
