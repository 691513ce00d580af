//! The HTTPS server: forged forms, headers, malformed requests, bounds, and certificates.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::time::Duration;

use jepsen_style_tests::panel::{Endpoint, HOST, ORIGIN, Panel, Request, Tenant};
use jepsen_style_tests::tools::{PATIENCE, program, signal, wait_for};

const FORM: &str = "application/x-www-form-urlencoded";
const JSON: &str = "application/json";

#[test]
fn forged_and_malformed_requests_are_refused() {
    let panel = Panel::start();
    let acme = panel.customer("Acme", "acme.example");
    forged_forms_change_nothing(&panel, &acme);
    every_form_needs_origin_and_token(&panel);
    credentials_count_only_where_they_belong(&panel, &acme);
    errors_are_problem_details(&panel, &acme);
    every_answer_has_the_security_headers(&panel);
    panel.browser().open("/invitation/a-secret-of-a-link");
    let logs = panel.logs();
    let line =
        "panel: refused POST /customers/{customer}/settings by root@people.example from 127.0.0.1: 403";
    assert!(logs.contains(line), "{logs}");
    assert!(!logs.contains("a-secret-of-a-link") && !logs.contains(&panel.api().key));
}

fn forged_forms_change_nothing(panel: &Panel, acme: &Tenant) {
    let browser = &panel.superuser().browser;
    let stranger = panel.browser();
    let path = format!("{}/settings", acme.path);
    let form = browser.open(&path).form_with("name").set("name", "Renamed");
    let login = stranger.open("/login").form_with("password");
    let with_foreign_token =
        Request::of_form(&form.clone().set("form_token", login.value("form_token").unwrap()));
    let genuine = Request::of_form(&form);
    for forged in [
        Request::of_form(&form.clone().without("form_token")),
        with_foreign_token.clone(),
        with_foreign_token.header("Cookie", &format!("{}; {}", stranger.cookies(), browser.cookies())),
        genuine.clone().without("Origin"),
        genuine.clone().header("Origin", "null"),
        genuine.clone().header("Origin", &format!("http://{HOST}")),
        genuine.clone().header("Origin", &format!("{ORIGIN}.other.test")),
        genuine.clone().header("Content-Type", "text/plain"),
    ] {
        browser.send(forged).assert_status(403).assert_text("nothing was changed");
    }
    panel.endpoint.send(Request::of_form(&login)).assert_status(403);
    let expired = stranger.follow(stranger.send(genuine.header("Referer", &format!("{ORIGIN}{path}"))));
    assert!(expired.assert_text("Your session had ended").path.ends_with("%2Fsettings"));
    assert_eq!(panel.api().get(&acme.path).string("/name"), "Acme");
    // Another node takes the token, and the notice shows once.
    let saved = browser.on(2).submit(form).assert_ok().assert_text("Renamed");
    assert!(saved.body.contains("role=\"status\"") && !browser.open(&path).body.contains("role=\"status\""));
}

fn every_form_needs_origin_and_token(panel: &Panel) {
    let browser = panel.superuser().browser.on(3);
    let routes = panel.browser().open("/routes.txt").body;
    let form = browser.open("/customers/new").form_with("name");
    let token = format!("form_token={}", form.value("form_token").unwrap());
    let paths = routes.lines().filter_map(|line| line.strip_prefix("POST "));
    let paths: Vec<_> = paths.filter(|path| !path.starts_with("/api/")).collect();
    assert!(paths.len() > 10, "{routes}");
    for path in paths {
        for (origin, body, reason) in
            [(ORIGIN, "", "no longer valid"), ("https://other.test", &token, "this site")]
        {
            let request = Request::new("POST", &path.replace(['{', '}'], "")).body(FORM, body.as_bytes());
            browser.send(request.header("Origin", origin)).assert_status(403).assert_text(reason);
        }
    }
}

fn credentials_count_only_where_they_belong(panel: &Panel, acme: &Tenant) {
    let by_cookie = panel.superuser().browser.open("/api/v1/customers").assert_status(401);
    assert_eq!(by_cookie.header("www-authenticate"), Some("Bearer"));
    let by_key =
        Request::new("GET", "/customers?q=a").header("Authorization", &format!("Bearer {}", panel.api().key));
    assert_eq!(panel.endpoint.send(by_key).header("location"), Some("/login?next=%2Fcustomers%3Fq%3Da"));
    // The announced body never comes, so reading it first would end in 408.
    let upload = Request::new("PUT", &format!("{}/mailboxes", acme.domain_path));
    panel.api_with("hf_no_key").send(upload.header("Content-Length", "1000000")).assert_status(401);
}

fn errors_are_problem_details(panel: &Panel, acme: &Tenant) {
    let post = |kind, body: &str| Request::new("POST", "/customers").body(kind, body.as_bytes());
    let chunked = format!("20000\r\n{}\r\n0\r\n\r\n", " ".repeat(0x20000));
    let upload = Request::new("PUT", &format!("{}/mailboxes", acme.domain_path));
    for (request, status, text) in [
        (post(JSON, "{\n\"name\""), 400, "line 2"),
        (post(JSON, "{\"name\": 7}"), 422, "\"field\":\"name\""),
        (post(JSON, "{}"), 422, "This is required."),
        (post(FORM, "{}"), 415, JSON),
        (post(JSON, &" ".repeat(1 << 20)), 413, "64 KiB"),
        (post(JSON, &chunked).header("Transfer-Encoding", "chunked"), 413, "64 KiB"),
        (upload.header("Content-Length", "40000000"), 413, "32 MiB"),
        (Request::new("GET", "/customers?q=a&limit=many"), 422, "\"field\":\"limit\""),
        (Request::new("GET", &format!("/customers?{}", "a&".repeat(3000))), 400, "2000 fields"),
        (Request::new("PUT", &format!("{}/mailboxes/a?dryrun=true", acme.domain_path)), 422, "takes dry_run"),
        (Request::new("DELETE", "/sessions?dry_run=true"), 422, "takes none"),
        (Request::new("GET", "/customers/%ff"), 404, "/api#not-found"),
        (Request::new("GET", "/nothing"), 404, "/api#not-found"),
        (Request::new("DELETE", "/customers"), 405, "/api#wrong-method"),
    ] {
        let answer = panel.api().send(request).assert_status(status).assert_text(text);
        assert_eq!(answer.header("content-type"), Some("application/problem+json"));
        assert_eq!(answer.json()["status"], status);
        assert_eq!(answer.header("allow"), (status == 405).then_some("GET, POST"));
    }
    panel.endpoint.send(Request::new("GET", "/").header("Cookie", &"a".repeat(100_000))).assert_status(431);
}

fn every_answer_has_the_security_headers(panel: &Panel) {
    for path in ["/", "/login", "/nothing", "/api", "/api/v1/customers", "/api/v1/egress", "/health"] {
        let answer = panel.browser().send(Request::new("GET", path));
        for (name, value) in [
            ("content-security-policy", "default-src 'none'; style-src 'self';"),
            ("content-security-policy", "frame-ancestors 'none'"),
            ("strict-transport-security", "max-age=31536000"),
            ("cache-control", "no-store"),
            ("referrer-policy", "same-origin"),
            ("x-content-type-options", "nosniff"),
        ] {
            assert!(answer.header(name).is_some_and(|found| found.contains(value)), "{name} of {answer}");
        }
    }
    let head = panel.endpoint.send(Request::new("HEAD", "/login")).assert_status(200);
    let cookie = head.header("set-cookie").unwrap();
    assert!(head.body.is_empty() && cookie.starts_with("__Host-"), "{cookie}");
    assert!(cookie.ends_with("; Path=/; Secure; HttpOnly; SameSite=Lax"), "{cookie}");
}

#[test]
fn slow_and_greedy_clients_are_dropped() {
    let mut panel = Panel::start_with(&|id, text| match id {
        2 => text + "max_connections = 16\nmax_connections_per_client = 3\n",
        3 => text + "proxy_from = [\"127.0.0.1\"]\n",
        _ => text,
    });
    (1..=3).for_each(|node| wait_health(&endpoint(&panel, node, "127.0.9.9"), 200));
    let post =
        format!("POST /login HTTP/1.1\r\nHost: {HOST}\r\nOrigin: {ORIGIN}\r\nContent-Length: 999\r\n\r\n");
    let first = &panel.endpoint;
    let address = panel.endpoint.address(1);
    std::thread::scope(|scope| {
        scope.spawn(|| assert_eq!(answer_to(tcp(address), ""), ""));
        scope.spawn(|| assert_eq!(answer_to(tcp(address), "\x16\x03"), ""));
        scope.spawn(|| assert_eq!(answer_to(first.connect().unwrap(), ""), ""));
        scope.spawn(|| assert!(answer_to(first.connect().unwrap(), &post).starts_with("HTTP/1.1 408")));
        scope.spawn(|| drip(first, "GET / HTTP/1.1\r\nCookie: "));
        scope.spawn(|| drip(first, &post));
        let plain = answer_to(tcp(address), "GET / HTTP/1.1\r\n\r\n");
        assert!(plain.starts_with("HTTP/1.1 400") && plain.contains(ORIGIN), "{plain}");
        connections_are_bounded(&panel);
        a_load_balancer_names_the_client(&panel);
    });
    (2..=3).for_each(|node| panel.nodes.kill(node));
    wait_health(&panel.endpoint, 503);
    assert!(panel.api_with("hf_no_key").get("/me").assert_status(503).header("retry-after").is_some());
}

fn connections_are_bounded(panel: &Panel) {
    let open = |network| {
        let from = endpoint(panel, 2, &format!("127.0.{network}.1"));
        (0..4).filter_map(move |_| from.connect().ok())
    };
    let mut held: Vec<_> = open(1).collect();
    assert_eq!(held.len(), 3);
    held.extend((2..9).flat_map(open));
    assert!((9..=16).contains(&held.len()), "{} connections", held.len());
    assert!(answer_to(tcp(panel.nodes.smtp(2).parse().unwrap()), "QUIT\r\n").starts_with("220 "));
    wait_line(panel, "panel: refused a connection from 127.0.1.1: too many connections");
    drop(held);
    wait_health(&endpoint(panel, 2, "127.0.1.1"), 200);
}

fn a_load_balancer_names_the_client(panel: &Panel) {
    let through_balancer = |node, header: &'static str, path| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let front = Endpoint::new(vec![listener.local_addr().unwrap()]);
        let back = tcp(panel.endpoint.address(node));
        std::thread::spawn(move || {
            let client = listener.accept().unwrap().0;
            (&back).write_all(header.as_bytes()).unwrap();
            std::thread::scope(|scope| {
                scope.spawn(|| io::copy(&mut &client, &mut &back));
                drop((io::copy(&mut &back, &mut &client), client.shutdown(Shutdown::Write)));
            });
        });
        front.try_send(Request::new("GET", path)).ok().map(|answer| answer.status)
    };
    let header = "PROXY TCP4 192.0.2.7 127.0.0.1 4000 443\r\n";
    assert_eq!(through_balancer(3, header, "/api/v1/me"), Some(401));
    wait_line(panel, "panel: refused GET /api/v1/me from 192.0.2.7: 401");
    assert_eq!(through_balancer(3, "PROXY UNKNOWN\r\n", "/login"), Some(200));
    assert_eq!(through_balancer(3, "", "/login"), None);
    assert_eq!(through_balancer(1, header, "/login"), None, "node 1 trusts no load balancer");
}

#[test]
fn the_panel_follows_renewed_and_reloaded_certificates() {
    let Some(openssl) = program("openssl") else { return };
    let panel = Panel::start();
    let run = |words: &str| {
        let mut command = Command::new(&openssl);
        let output =
            command.args(words.split(' ')).current_dir(panel.nodes.dir()).stdin(Stdio::null()).output();
        String::from_utf8_lossy(&output.unwrap().stdout).into_owned()
    };
    let pem = |text: String| text.split("-----").nth(2).unwrap_or_else(|| panic!("{text}")).to_string();
    let served = || pem(run(&format!("s_client -connect {}", panel.endpoint.address(1))));
    panel.nodes.wait_healthy();
    let first = served();
    assert!(panel.nodes.insist(&["pki", "renew", "--all"]).status.success());
    let renewed = served();
    assert_ne!(renewed, first);

    run("req -x509 -newkey ed25519 -nodes -subj /CN=panel -days 90 -keyout panel.key -out panel.crt");
    let text = std::fs::read_to_string(panel.nodes.config(1)).unwrap();
    let reload = |key: &str| {
        let text = format!("{text}tls_cert = \"panel.crt\"\ntls_key = \"{key}\"\n");
        std::fs::write(panel.nodes.config(1), text).unwrap();
        assert!(signal("HUP", panel.nodes.pid(1).unwrap()));
    };
    reload("pki/node-1.key");
    wait_line(&panel, "settings stay as they were: [panel]");
    assert_eq!(served(), renewed);
    reload("panel.key");
    let own = pem(run("x509 -in panel.crt"));
    wait_for("the panel's own certificate", || served() == own);
    assert!(String::from_utf8_lossy(&panel.nodes.ask(&["pki", "status"]).stdout).contains("node 1 panel"));
}

fn endpoint(panel: &Panel, node: u64, source: &str) -> Endpoint {
    let mut endpoint = panel.endpoint.clone();
    endpoint.node = node;
    endpoint.source = source.parse().unwrap();
    endpoint
}

fn tcp(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream
}

fn wait_health(endpoint: &Endpoint, status: u16) {
    wait_for(&format!("health {status}"), || {
        endpoint.try_send(Request::new("GET", "/health")).is_ok_and(|answer| answer.status == status)
    });
}

fn wait_line(panel: &Panel, line: &str) {
    wait_for(line, || panel.logs().contains(line));
}

/// Sends `text`, and returns all that the server says until it closes the connection.
fn answer_to(mut stream: impl Read + Write, text: &str) -> String {
    stream.write_all(text.as_bytes()).unwrap();
    let mut answer = Vec::new();
    let ended = stream.read_to_end(&mut answer).map_err(|error| error.kind());
    assert_ne!(ended, Err(ErrorKind::WouldBlock), "the server kept the connection after {text:?}");
    String::from_utf8_lossy(&answer).into_owned()
}

/// Sends `start` and then single bytes, until the server closes the connection.
fn drip(endpoint: &Endpoint, start: &str) {
    let mut stream = endpoint.connect().unwrap();
    stream.write_all(start.as_bytes()).unwrap();
    wait_for("the end of a slow request", || {
        std::thread::sleep(Duration::from_millis(200));
        stream.write_all(b"a").and_then(|()| stream.flush()).is_err()
    });
}
