//! Starts the service and the panel's listener from the node file, and reloads their settings.

use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use holdfast_base::config::{Config, parse_networks};
use holdfast_base::reloadable::Reloadable;
use holdfast_control::admin::forwarded;
use holdfast_control::customers::sending_offer::SendingOffer;
use holdfast_control::customers::{Service, ServiceSettings};
use holdfast_control::operations::Operations;
use holdfast_control::operations::fleet_call::Topic;
use holdfast_core::queue::tables::routes::TlsMin;
use holdfast_core::smtp::address::Mailbox;
use holdfast_panel::server::{self, Handlers, ListenerSettings};
use holdfast_relay::receive::limits::sessions::SessionLimits;
use holdfast_relay::receive::tls;
use holdfast_tenancy::logo::Logo;
use holdfast_tenancy::site::{PRODUCT, Site};

/// The reloadable settings of the panel.
pub(super) struct PanelSettings {
    service: ServiceSettings,
    listener: ListenerSettings,
}

impl PanelSettings {
    /// Reads the certificates.
    ///
    /// # Errors
    /// If one cannot be read, or its key does not fit.
    pub(super) fn load(config: &Config) -> anyhow::Result<PanelSettings> {
        let config = &config.with_installed_certificates()?;
        let tls = tls::acceptor(&certificates(config), false, TlsMin::Tls12).context("[panel]")?;
        let tls = tls.context("[panel] has no certificate")?;
        let service = ServiceSettings {
            site: Site {
                url: config.panel_url().unwrap_or_default(),
                name: Some(config.panel.name.trim()).filter(|it| !it.is_empty()).unwrap_or(PRODUCT).into(),
                support: config.support(),
                reseller: None,
            },
            logo: Some(&*config.panel.logo)
                .filter(|it| !it.as_os_str().is_empty())
                .map(read_logo)
                .transpose()?,
            sender: Mailbox::parse(config.panel_sender()).ok().context("[panel] sender is not an address")?,
            mx: config.panel.mx.clone(),
            max_message_bytes: config.smtp.max_message_bytes.0,
            routing_needs_consent: config.panel.routing_needs_consent,
            offer: SendingOffer::of(config),
        };
        let listener = ListenerSettings { tls, proxy_from: parse_networks(&config.panel.proxy_from) };
        Ok(PanelSettings { service, listener })
    }
}

#[expect(clippy::disallowed_methods, reason = "reads the file that the operator named")]
fn read_logo(path: &Path) -> anyhow::Result<Logo> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path)
        .and_then(|file| file.take(Logo::BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
    read.map_err(anyhow::Error::from)
        .and_then(|_| Logo::new(bytes).map_err(anyhow::Error::msg))
        .with_context(|| format!("[panel] logo = {}", path.display()))
}

/// Returns the certificate of `[panel]`, or else those of `[smtp]`, or else that of `[admin]`.
fn certificates(config: &Config) -> Vec<(&Path, &Path)> {
    let Config { panel, smtp, admin, .. } = config;
    if let Some(own) = panel.tls_cert.as_deref().zip(panel.tls_key.as_deref()) {
        return vec![own];
    }
    let first = smtp.tls_cert.as_deref().zip(smtp.tls_key.as_deref()).unwrap_or((&admin.cert, &admin.key));
    [first].into_iter().chain(smtp.certificate.iter().map(|own| (&*own.cert, &*own.key))).collect()
}

/// Answers the calls of a fleet's other clusters to this node's control.
fn serve_clusters(operations: &Arc<Operations>, service: Arc<Service>, handlers: Arc<Handlers>) {
    let own = operations.clone();
    operations.serve_clusters(Box::new(move |topic, call| {
        let operations = own.clone();
        let service = service.clone();
        let handlers = handlers.clone();
        Box::pin(async move {
            match topic {
                Topic::Admin => forwarded::answer(&operations, &service, call).await,
                Topic::Panel => handlers.answer(call).await,
                Topic::Journals => operations.answer_about_journals(call).await,
                Topic::Census => operations.answer_census(call).await,
                Topic::Tunnel => operations.answer_tunnel(call).await,
                Topic::Model => operations.answer_about_model(call).await,
                Topic::Quarantine => operations.answer_about_quarantine(call).await,
                Topic::Mail => operations.answer_about_mail(call).await,
            }
        })
    }));
}

/// The panel of a running node.
pub(super) struct Panel {
    /// Exists without a listener too, for the operators' port.
    pub(super) service: Arc<Service>,
    listener: Arc<Reloadable<ListenerSettings>>,
}

impl Panel {
    /// Creates the service, and opens the listener if the node file names one.
    pub(super) async fn start(config: &Config, operations: Arc<Operations>) -> anyhow::Result<Panel> {
        let PanelSettings { service, listener } = PanelSettings::load(config)?;
        let service = Service::new(operations.clone(), service);
        let listener = Arc::new(Reloadable::new(listener));
        let handlers = Handlers::new(service.clone());
        if let Some(address) = config.panel.listen {
            let limits =
                SessionLimits::new(config.panel.max_connections, config.panel.max_connections_per_client);
            server::start(address, limits, listener.clone(), handlers.clone(), &operations.background)
                .await?;
        }
        service.start_jobs(config.panel.listen.is_some());
        serve_clusters(&operations, service.clone(), handlers);
        Ok(Panel { service, listener })
    }

    /// Applies reloaded settings. Open connections keep their certificate.
    pub(super) fn apply(&self, settings: PanelSettings) {
        self.service.set_settings(settings.service);
        self.listener.set(settings.listener);
    }
}
