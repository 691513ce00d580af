//! Our addresses as nodes join, fail and leave, and the lines to copy in real Postfix and nftables.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::process::Command;

use jepsen_style_tests::machines::network;
use jepsen_style_tests::panel::{Panel, html};
use jepsen_style_tests::peers::postfix::Postfix;
use jepsen_style_tests::tools::{PATIENCE, program, programs, wait_for};
use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};

/// Starts nodes that deliver from 127.0.1.ID. Node 3 is behind NAT.
fn start() -> Panel {
    Panel::start_with(&|id, text| {
        let public = if id == 3 { "'192.0.2.3', '2001:db8::3'" } else { "" };
        text.replace(
            "[delivery]",
            &format!("[delivery]\nbind = ['127.0.1.{id}']\npublic_addresses = [{public}]"),
        )
    })
}

fn wait_for_addresses(panel: &Panel, expected: &str) -> Value {
    let mut egress = Value::Null;
    wait_for(expected, || {
        egress = panel.api_with("").get("/egress").json();
        let listed =
            egress["addresses"].as_array().into_iter().flatten().map(|it| it["address"].as_str().unwrap());
        listed.eq(expected.split(' ')) && egress["complete"] == true
    });
    egress
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
}

/// Makes node 4 with `node new`, and adds it with the command that this prints.
fn add_node(panel: &mut Panel) {
    let new = panel.nodes.insist(&[
        "node",
        "new",
        "4",
        "--host",
        "127.0.0.1",
        "--power",
        "D",
        "--network",
        "4",
        "--json",
    ]);
    let new: Value = serde_json::from_slice(&new.stdout).unwrap_or_else(|_| panic!("{new:?}"));
    run(Command::new("tar").args(["xf", "node-4.tar"]).current_dir(panel.nodes.dir()));
    let text = std::fs::read_to_string(panel.nodes.config(4)).unwrap();
    let listen = format!("127.0.0.1:{}", panel.endpoint.address(1).port() + 3);
    assert!(text.contains(&listen) && text.contains("url = \"https://panel.holdfast.test\""), "{text}");
    let text = text.replace("127.0.1.1", "127.0.1.4").replace(&listen, "127.0.0.1:443");
    std::fs::write(panel.nodes.config(4), text).unwrap();
    panel.nodes.start(4);
    let add: Vec<&str> = new["commands"][0].as_str().unwrap().split(' ').skip(1).chain(["--force"]).collect();
    wait_for("node 4 to join", || panel.nodes.ask(&add).status.success());
}

#[test]
fn the_list_follows_the_members_and_the_announcements() {
    if program("tar").is_none() || !network::is_own() {
        return;
    }
    let mut panel = start();
    let first = wait_for_addresses(&panel, "127.0.1.1 127.0.1.2 192.0.2.3 2001:db8::3");
    let browser = panel.superuser().browser.clone();
    let form = browser.open("/addresses").form("Announce");
    for (address, day, answer) in [
        ("127.0.1.4", "2999-01-31", "From Jan 31, 2999"),
        ("127.0.1.4", "2999-02-01", "is planned already"),
        ("::ffff:127.0.1.1", "2999-01-31", "127.0.1.1 is in use already"),
        ("192.0.2.0/24; reboot", "2999-01-31", "Enter one IP address"),
        ("192.0.2.9", "2001-01-31", "This day is over"),
        ("192.0.2.9", "soon", "Enter a day"),
    ] {
        browser.submit(form.clone().set("address", address).set("from", day)).assert_text(answer);
    }
    let new = json!({ "address": "2001:DB8::9", "from": "2999-01-31" });
    panel.key(panel.superuser(), &["cluster_view"]).post("/egress/planned", new.clone()).assert_status(403);
    panel.api().post("/egress/planned", new).assert_status(201);
    let public = panel.browser().open("/addresses").assert_text("2001:db8::9 OK");
    assert!(
        public
            .assert_text("-SenderIPAddresses 127.0.1.1, 127.0.1.2, 127.0.1.4, 192.0.2.3 ")
            .forms()
            .is_empty()
    );
    panel.api().delete("/egress/planned/2001:db8::9").assert_status(204);
    panel.api().delete("/egress/planned/2001:db8::9").assert_status(404);

    // The list that has node 4 was written while node 3 was down.
    panel.nodes.kill(3);
    panel.nodes.wait_accepting();
    add_node(&mut panel);
    let joined = wait_for_addresses(&panel, "127.0.1.1 127.0.1.2 127.0.1.4 192.0.2.3 2001:db8::3");
    assert_eq!((&joined["planned"], &joined["addresses"][3]), (&json!([]), &first["addresses"][2]));
    assert!(panel.nodes.insist(&["cluster", "remove", "3"]).status.success());
    wait_for_addresses(&panel, "127.0.1.1 127.0.1.2 127.0.1.4");
}

fn connect(from: &str, port: u16) -> std::io::Result<TcpStream> {
    let from: IpAddr = from.parse().unwrap();
    let to = SocketAddr::new(if from.is_ipv4() { [127, 0, 0, 1].into() } else { from }, port);
    let socket = Socket::new(Domain::for_address(to), Type::STREAM, None)?;
    socket.bind(&SocketAddr::new(from, 0).into())?;
    socket.connect_timeout(&to.into(), PATIENCE)?;
    socket.set_read_timeout(Some(PATIENCE))?;
    Ok(socket.into())
}

#[test]
fn postfix_and_nftables_admit_our_addresses_alone() {
    if programs(&["nft", "ip", "postfix", "bash", "unshare", "mount", "python3"]).is_none()
        || !network::is_own()
    {
        return;
    }
    let panel = start();
    wait_for_addresses(&panel, "127.0.1.1 127.0.1.2 192.0.2.3 2001:db8::3");
    let page = panel.browser().open("/addresses").assert_text("Reject all mail not from gateway IPs");
    let lines = |start: &str| {
        html::elements(&page.body).map(|it| it.inner()).find(|text| text.starts_with(start)).unwrap()
    };
    let clients =
        [("127.0.1.2", true), ("127.0.1.9", false), ("2001:db8::3", true), ("2001:db8::3:9", false)];

    let create = lines("New-Inbound");
    let restrict = lines("Set-Inbound");
    assert!(create.contains("-EFSkipLastIP $true") && !create.contains("-Restrict"), "{create}");
    assert!(restrict.contains("-RestrictDomainsToIPAddresses $true"), "{restrict}");
    assert_eq!(panel.api_with("").get("/egress").json()["max_message_bytes"], 50 << 20);

    let table = panel.nodes.dir().join("holdfast.cidr").display().to_string();
    std::fs::write(&table, lines("127.0.1.1 OK")).unwrap();
    let restrictions = lines("smtpd_client").replace("/etc/postfix/holdfast.cidr", &table);
    // XCLIENT stands in for the clients, because this Postfix listens on IPv4 alone.
    let settings = "mynetworks =\ninet_protocols = all\nrelay_domains = clinic.example\nsmtpd_authorized_xclient_hosts = 127.0.0.1";
    let Some(postfix) =
        Postfix::start_with(2525, &format!("{settings}\n{restrictions}\n{}\n", lines("message_size")))
    else {
        return;
    };
    for (from, is_ours) in clients {
        let mut stream = connect("127.0.0.1", 2525).unwrap();
        let mut reply = [0; 512];
        let xclient = format!("XCLIENT ADDR={}{from}\r\n", if from.contains(':') { "IPV6:" } else { "" });
        let largest = format!("MAIL FROM:<> SIZE={}\r\n", (50 << 20) + 2000);
        for line in ["", &xclient, "HELO a.example\r\n", &largest, "RCPT TO:<a@clinic.example>\r\n"] {
            stream.write_all(line.as_bytes()).unwrap();
            assert!(stream.read(&mut reply).unwrap() > 3);
        }
        assert_eq!(
            &reply[..3],
            if is_ours { b"250" } else { b"450" },
            "{from}: {}",
            String::from_utf8_lossy(&reply)
        );
    }

    drop(postfix);
    let _servers = [24, 25, 587, 2525].map(|port| TcpListener::bind(("::", port)).unwrap());
    let file = panel.nodes.dir().join("holdfast.nft");
    // The second load must replace the first.
    for rules in [lines("table inet").replace("127.0.1.2", "127.0.1.9"), lines("table inet").into()] {
        std::fs::write(&file, rules + "\n").unwrap();
        run(Command::new("nft").arg("-f").arg(&file));
    }
    for (from, is_ours) in clients {
        if from.contains(':') {
            run(Command::new("ip").args(["address", "add", from, "dev", "lo", "nodad"]));
        }
        let open = [24, 25, 2525, 587].map(|port| connect(from, port).is_ok());
        assert_eq!(open, [is_ours, is_ours, is_ours, true], "{from}");
    }
    run(Command::new("unshare").args(["--net", "--mount", "bash", "-exc", PUBLISHED_PORT]).arg(&file));
}

/// Publishes a container's port 25 as Docker does, by destination NAT, and tries it from outside.
const PUBLISHED_PORT: &str = r#"
mount -t tmpfs none /run
ip link set lo up
echo 1 >/proc/sys/net/ipv4/ip_forward
for side in outside:192.0.2 container:172.17.0; do
  name=${side%:*} network=${side#*:}
  ip netns add $name
  ip link add $name type veth peer name eth0 netns $name
  ip address add $network.1/24 dev $name
  ip link set $name up
  ip -n $name address add $network.9/24 dev eth0
  ip -n $name link set eth0 up
  ip -n $name route add default via $network.1
  ip netns exec $name python3 -c "import os, socket, time
server = socket.create_server(('', 25))
if not os.fork():
    while os.path.exists('/proc/$$'): time.sleep(0.1)" >/dev/null 2>&1
done
nft 'table ip nat { chain published { type nat hook prerouting priority dstnat;
  fib daddr type local tcp dport 25 dnat to 172.17.0.9; }; }'
reaches() { ip netns exec $1 python3 -c "import socket; socket.create_connection(('$3', 25), 30, ('$2', 0))"; }
ip -n outside address add 192.0.2.3/24 dev eth0
reaches outside 192.0.2.9 192.0.2.1
nft -f "$0"
if reaches outside 192.0.2.9 192.0.2.1; then exit 1; fi
reaches outside 192.0.2.3 192.0.2.1
reaches container 172.17.0.9 192.0.2.9
"#;
