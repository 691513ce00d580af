//! The lines and steps by which a customer's server sends through us.

use holdfast_control::customers::sending::credentials::CredentialInfo;
use holdfast_control::customers::sending::overview::Smarthost;
use holdfast_tenancy::sending::credential::CredentialKind;

use crate::prelude::*;

/// Words the ports, as in `587 (STARTTLS) or 465 (TLS)`.
pub(super) fn ports(smarthost: &Smarthost) -> String {
    let ports = smarthost
        .ports
        .iter()
        .map(|it| format!("{} ({})", it.port, if it.implicit_tls { "TLS" } else { "STARTTLS" }));
    Vec::from_iter(ports).join(" or ")
}

/// Renders the steps for `credential`. `password` is known only at its creation.
pub(super) fn render(smarthost: &Smarthost, credential: &CredentialInfo, password: Option<&str>) -> Markup {
    let host = &smarthost.host;
    let first = smarthost.ports[0];
    let login = (credential.kind == CredentialKind::Login)
        .then(|| (credential.id.as_str(), password.unwrap_or("PASSWORD")));
    match credential.kind {
        CredentialKind::Microsoft => html! {
            @if let Some(host) = &smarthost.microsoft_host {
                p { "Turn on DKIM for your domain in Microsoft Defender first." }
                (ui::copy("Exchange Online PowerShell", &format!(
                    "New-OutboundConnector -Name Smarthost -ConnectorType Partner -RecipientDomains * `\n  \
                     -UseMXRecord $false -SmartHosts {host} -TlsSettings DomainValidation -TlsDomain {host}")))
            } @else {
                (ui::callout(Tone::Warn, html! {
                    "Microsoft connects to port 25 only, where we take no outgoing mail yet. Ask support before you create a connector."
                }))
            }
        },
        CredentialKind::Google => html! { ol {
            li { "In the Admin console, open Apps, Google Workspace, Gmail. Turn on DKIM under " strong { "Authenticate email" } "." }
            li { "Under " strong { "Hosts" } ", add " code { (host) } " with port " code { (first.port) } ", and require TLS." }
            li { "Under " strong { "Routing" } ", add a rule for outbound messages that changes the route to that host." }
            li {
                "In that rule, check " strong { "Only affect specific envelope senders" } ", and match your domains. "
                "Google must send bounces and forwarded mail itself, because we cannot tell whose they are."
            }
        } },
        CredentialKind::Login | CredentialKind::Network => html! {
            (ui::details("Postfix", html! {
                @if login.is_some() { p { "On Debian and Ubuntu, a login needs the package " code { "libsasl2-modules" } "." } }
                (ui::copy("As root", &postfix(smarthost, login)))
            }))
            (ui::details("Exim", html! {
                p { "Put each part into its section. The router goes before the one that looks up MX records." }
                (ui::copy("Exim's configuration", &exim(smarthost, login)))
            }))
            @if !first.implicit_tls {
                (ui::details("Exchange Server", html! {
                    (ui::copy("Exchange Management Shell", &exchange(host, first.port, login)))
                    p { "Then disable your other send connectors for the internet." }
                }))
            }
            @if let Some((user, _)) = login {
                (ui::details("Google", html! {
                    p {
                        "For one address, open Gmail's settings, Accounts, " strong { "Send mail as" } ". Enter the server "
                        code { (host) } ", port " code { (first.port) } ", the user name " code { (user) } " and the password."
                    }
                    p { "A whole tenant of Google Workspace or Microsoft 365 cannot log in. If the form offers no kind for it, ask support." }
                }))
            }
        },
    }
}

fn postfix(Smarthost { host, ports, .. }: &Smarthost, login: Option<(&str, &str)>) -> String {
    let place = format!("[{host}]:{}", ports[0].port);
    let mut lines = vec![
        format!("postconf 'relayhost = {place}'"),
        "postconf 'smtp_tls_security_level = secure'".into(),
        "postconf 'smtp_tls_CApath = /etc/ssl/certs'".into(),
    ];
    lines.extend(ports[0].implicit_tls.then(|| "postconf 'smtp_tls_wrappermode = yes'".into()));
    if let Some((user, password)) = login {
        lines.extend([
            "postconf 'smtp_sasl_auth_enable = yes' 'smtp_sasl_tls_security_options = noanonymous'".into(),
            "postconf 'smtp_sasl_password_maps = texthash:/etc/postfix/smarthost'".into(),
            format!("(umask 077; echo '{place} {user}:{password}' > /etc/postfix/smarthost)"),
        ]);
    }
    lines.join("\n") + "\npostfix reload"
}

fn exim(Smarthost { host, ports, .. }: &Smarthost, login: Option<(&str, &str)>) -> String {
    let mut text = format!(
        "begin routers\nsmarthost_relay:\n  driver = manualroute\n  domains = ! +local_domains\n  route_list = * {host} byname\n  \
         transport = smarthost_relay\n\nbegin transports\nsmarthost_relay:\n  driver = smtp\n  port = {}\n  \
         hosts_require_tls = *\n  tls_verify_hosts = *\n  tls_verify_certificates = system",
        ports[0].port
    );
    text.extend(ports[0].implicit_tls.then_some("\n  protocol = smtps"));
    text.extend(login.map(|(user, password)| {
        format!(
            "\n  hosts_require_auth = *\n\nbegin authenticators\nsmarthost_login:\n  driver = plaintext\n  \
             public_name = PLAIN\n  hide client_send = ^{user}^{password}"
        )
    }));
    text
}

fn exchange(host: &str, port: u16, login: Option<(&str, &str)>) -> String {
    let security = login.map_or("-RequireTLS $true".into(), |(user, _)| {
        format!(
            "-SmartHostAuthMechanism BasicAuthRequireTLS -AuthenticationCredential (Get-Credential {user})"
        )
    });
    format!(
        "New-SendConnector -Name Smarthost -AddressSpaces * -DNSRoutingEnabled $false `\n  -SmartHosts {host} -Port {port} `\n  {security}"
    )
}
