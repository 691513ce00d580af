//! Real ClickHouse, and SeaweedFS as S3. They take fixed ports, so a test needs its own network.

use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::tools::{program, unpacked, wait_for};

const CLICKHOUSE: &str = "<yandex><logger><level>error</level></logger><http_port>8123</http_port><listen_host>127.0.0.1</listen_host><path>./</path>
    <max_partition_size_to_drop>1</max_partition_size_to_drop>
    <mark_cache_size>268435456</mark_cache_size><timezone>UTC</timezone><profiles><default/></profiles><quotas><default/></quotas>
    <users><default><password>secret</password><networks><ip>127.0.0.1</ip></networks><profile>default</profile><quota>default</quota></default></users></yandex>";
const IDENTITIES: &str = r#"{"identities":[{"name":"store","credentials":[{"accessKey":"store","secretKey":"secret"}],"actions":["Admin","Read","Write","List"]},
    {"name":"writer","credentials":[{"accessKey":"writer","secretKey":"secret"}],"actions":["Read:logs","Write:logs","List:logs"]},
    {"name":"reader","credentials":[{"accessKey":"reader","secretKey":"secret"}],"actions":["Read:logs","List:logs"]}]}"#;

/// A server that can be stopped and started.
pub struct LogServer {
    command: Command,
    port: u16,
    process: Option<Child>,
    _dir: TempDir,
}

impl LogServer {
    fn new(mut command: Command, (file, text): (&str, &str), port: u16) -> LogServer {
        let dir = tempfile::Builder::new().prefix("holdfast-server-").tempdir().expect("a directory");
        std::fs::write(dir.path().join(file), text).expect("a scratch file");
        command.current_dir(dir.path()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut server = LogServer { command, port, process: None, _dir: dir };
        server.start();
        server
    }

    /// Starts ClickHouse on port 8123, with the password `secret`. Every partition is too large to drop.
    pub fn clickhouse() -> Option<LogServer> {
        let root = unpacked("clickhouse-server", "HOLDFAST_CLICKHOUSE", "clickhouse")?;
        let mut command = Command::new(root.join("usr/sbin/clickhouse-server"));
        command
            .arg("--config-file=config.xml")
            .env("LD_LIBRARY_PATH", root.join(format!("usr/lib/{}-linux-gnu", std::env::consts::ARCH)));
        program("curl").map(|_| LogServer::new(command, ("config.xml", CLICKHOUSE), 8123))
    }

    /// Runs a statement at that ClickHouse.
    pub fn sql(&self, statement: &str) -> String {
        let mut curl = Command::new("curl");
        let output = curl
            .args([
                "-s",
                "--noproxy",
                "*",
                "-u",
                "default:secret",
                "--data-binary",
                statement,
                &format!("http://127.0.0.1:{}/", self.port),
            ])
            .output();
        String::from_utf8_lossy(&output.expect("curl starts").stdout).trim().into()
    }

    /// Starts S3. Also returns the environment that makes it rclone's remote `s3`.
    /// Its key may do everything. The keys `writer` and `reader` are limited to the bucket `logs`.
    pub fn s3() -> Option<(LogServer, Vec<(String, String)>)> {
        let mut command = Command::new(
            program("rclone").and(unpacked("seaweedfs", "HOLDFAST_SEAWEEDFS", "seaweedfs"))?.join("bin/weed"),
        );
        command.args("server -dir=. -ip=127.0.0.1 -master.peers=none -master.volumeSizeLimitMB=64 -volume.max=40 -s3 -s3.config=s3.json".split(' '));
        let settings = [
            ("TYPE", "s3"),
            ("PROVIDER", "SeaweedFS"),
            ("ENDPOINT", "http://127.0.0.1:8333"),
            ("ACCESS_KEY_ID", "store"),
            ("SECRET_ACCESS_KEY", "secret"),
        ];
        let env = settings
            .iter()
            .map(|(name, value)| (format!("RCLONE_CONFIG_S3_{name}"), value.to_string()))
            .chain([("AWS_CA_BUNDLE".into(), String::new())]);
        Some((LogServer::new(command, ("s3.json", IDENTITIES), 8333), env.collect()))
    }

    /// Starts it, and waits for its port.
    pub fn start(&mut self) {
        self.process = Some(self.command.spawn().expect("it starts"));
        wait_for("the server's port", || TcpStream::connect(("127.0.0.1", self.port)).is_ok());
    }

    /// Kills it.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            drop(process.kill().and_then(|()| process.wait()));
        }
    }
}

impl Drop for LogServer {
    fn drop(&mut self) {
        self.kill();
    }
}
