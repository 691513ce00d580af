//! Debian's slapd and Samba, each at `relay.example` on the ports of LDAP. They need a network of their own.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use super::odd_directory::PASSWORD;
use super::tls_server::Certificate;
use crate::tools::{needed, programs, signal, wait_for};

/// The base DN of both.
pub const BASE: &str = "dc=acme,dc=example";

/// Attributes for aliases that mail suites add to OpenLDAP. An `extensibleObject` may have them.
pub const ALIAS_ATTRIBUTES: [&str; 5] =
    ["mailAlias", "mailAlternativeAddress", "shadowAddress", "zimbraMailAlias", "kopanoAliases"];

/// A running server; it ends with this value.
pub struct LdapServer {
    dir: tempfile::TempDir,
    certificate: Certificate,
    daemon: Option<Child>,
    /// The accounts that may write, and that may only read.
    accounts: [String; 2],
}

impl LdapServer {
    fn prepare(accounts: [String; 2]) -> LdapServer {
        LdapServer {
            dir: tempfile::tempdir().expect("a directory"),
            certificate: Certificate::new(&["relay.example"]),
            daemon: None,
            accounts,
        }
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.dir.path().join(name), text).expect("the directory is ours");
    }

    fn run(&self, command: &mut Command) {
        let output = command.current_dir(&self.dir).output().expect("it starts");
        assert!(
            output.status.success(),
            "{command:?}: {}",
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
        );
    }

    fn start(mut self, command: &mut Command) -> LdapServer {
        self.daemon = Some(
            command.current_dir(&self.dir).stdin(Stdio::piped()).process_group(0).spawn().expect("it starts"),
        );
        wait_for("LDAPS", || std::net::TcpStream::connect("127.0.0.1:636").is_ok());
        self
    }

    /// Starts slapd with these entries. `cn=reader` gets all of them, and `cn=limited` 2,500.
    pub fn slapd(ldif: &str) -> Option<LdapServer> {
        programs(&["slapd", "slapadd", "ldapmodify"])?;
        let server = LdapServer::prepare(["admin", "reader"].map(|name| format!("cn={name},{BASE}")));
        let [cert, key] = server.certificate.files();
        let [admin, reader] = &server.accounts;
        let schemas = ["core", "cosine", "inetorgperson", "misc"]
            .map(|it| format!("include /etc/ldap/schema/{it}.schema\n"))
            .concat();
        let aliases =
            String::from_iter(ALIAS_ATTRIBUTES.iter().enumerate().map(|(n, name)| {
                format!("attributetype ( 1.3.6.1.4.1.32473.{n} NAME '{name}' SUP name )\n")
            }));
        server.write("slapd.conf", &format!(
            "{schemas}{aliases}TLSCertificateFile {cert:?}\nTLSCertificateKeyFile {key:?}\nmodulepath /usr/lib/ldap\nmoduleload back_mdb\n\
             database mdb\nsuffix {BASE}\ndirectory .\nmaxsize 1000000000\nrootdn {admin}\nrootpw {PASSWORD}\n\
             limits dn.exact=\"{reader}\" size=unlimited\nlimits users size=2500\n"
        ));
        let accounts = ["reader", "limited"].map(|it| {
            format!("dn: cn={it},{BASE}\nobjectClass: person\nsn: {it}\nuserPassword: {PASSWORD}\n\n")
        });
        server.write("all.ldif", &format!("dn: {BASE}\nobjectClass: domain\n\n{}{ldif}", accounts.concat()));
        server.run(Command::new("slapadd").args(["-q", "-f", "slapd.conf", "-l", "all.ldif"]));
        Some(server.start(Command::new("slapd").args([
            "-d",
            "0",
            "-f",
            "slapd.conf",
            "-h",
            "ldap://127.0.0.1 ldaps://127.0.0.1",
        ])))
    }

    /// Provisions a Samba domain with these entries, and starts its LDAP server.
    pub fn samba(ldif: &str) -> Option<LdapServer> {
        programs(&["samba", "samba-tool", "ldbadd", "ldapmodify"])?;
        needed("samba-ad-provision", Path::new("/usr/share/samba/setup/ad-schema").exists().then_some(()))?;
        let server =
            LdapServer::prepare(["Administrator", "reader"].map(|name| format!("{name}@acme.example")));
        let at = server.dir.path().display().to_string();
        let [cert, key] = server.certificate.files().map(|it| it.display().to_string());
        let provision = format!(
            "domain provision --realm=ACME.EXAMPLE --domain=ACME --host-name=dc --dns-backend=NONE --adminpass={PASSWORD} --targetdir={at}"
        );
        server.run(
            Command::new("samba-tool")
                .args(provision.split(' '))
                .arg("--option=vfs objects=acl_xattr xattr_tdb"),
        );
        server.run(Command::new("samba-tool").args([
            "user",
            "create",
            "reader",
            PASSWORD,
            "--configfile=etc/smb.conf",
        ]));
        server.write("all.ldif", ldif);
        server.run(Command::new("ldbadd").args(["--nosync", "-H", "private/sam.ldb", "all.ldif"]));
        let options = format!(
            "server services=ldap|interfaces=127.0.0.1|bind interfaces only=yes|pid directory={at}|ncalrpc dir={at}/rpc|\
             log file={at}/log|tls certfile={cert}|tls keyfile={key}|tls cafile="
        );
        let options = options.split('|').map(|it| format!("--option={it}"));
        Some(
            server.start(
                Command::new("samba")
                    .args(["-i", "-M", "single", "--no-process-group", "-s", "etc/smb.conf"])
                    .args(options),
            ),
        )
    }

    /// Adds, changes and deletes entries.
    pub fn change(&self, ldif: &str) {
        self.write("change.ldif", ldif);
        let words = [
            "-a",
            "-x",
            "-H",
            "ldaps://127.0.0.1",
            "-D",
            &self.accounts[0],
            "-w",
            PASSWORD,
            "-f",
            "change.ldif",
        ];
        self.run(Command::new("ldapmodify").args(words).env("LDAPTLS_REQCERT", "never"));
    }

    /// Returns the body that adds it as a directory of this kind.
    pub fn settings(&self, kind: &str) -> Value {
        json!({
            "kind": kind, "server": "relay.example", "authority": self.certificate.pem,
            "bind_dn": self.accounts[1], "password": PASSWORD, "base_dn": BASE,
        })
    }
}

impl Drop for LdapServer {
    fn drop(&mut self) {
        if let Some(daemon) = &mut self.daemon {
            signal("KILL", format!("-{}", daemon.id()));
            drop(daemon.wait());
        }
    }
}
