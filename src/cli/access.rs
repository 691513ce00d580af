//! Connects a command to the admin port of a running cluster.

use std::path::{Path, PathBuf};

use anyhow::{anyhow, ensure};
use clap::Args;
use futures_util::future::LocalBoxFuture;
use holdfast_base::config::Config;
use holdfast_control::admin::calls::{Call, Item};
use holdfast_control::admin::client::{AdminClient, Target};
use serde::de::DeserializeOwned;

/// The node file on a node's own machine.
pub(super) const INSTALLED_NODE_FILE: &str = "/etc/holdfast/node.toml";
/// The directory, below the home directory, that an operator's bundle is installed in.
pub(super) const OPERATOR_DIR: &str = ".config/holdfast";
const IDENTITY_FILE: &str = "pki/operator.pem";

/// Returns the installed node file on a node's machine, even if this user may not look at it.
pub(super) fn installed_node_file() -> Option<&'static str> {
    Path::new(INSTALLED_NODE_FILE).try_exists().unwrap_or(true).then_some(INSTALLED_NODE_FILE)
}

/// The options of every command that talks to a running cluster.
#[derive(Args, Clone)]
pub(super) struct Access {
    /// The configuration file of any member; on a node, /etc/holdfast/node.toml by default
    #[arg(long, env = "HOLDFAST_CONFIG", hide_default_value = true)]
    #[arg(default_value = installed_node_file(), required = installed_node_file().is_none())]
    pub(super) config: PathBuf,
    /// The operator's certificate and key [default: pki/operator.pem beside the configuration file, or on a node in ~/.config/holdfast]
    #[arg(long, env = "HOLDFAST_IDENTITY")]
    pub(super) identity: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
}

impl Access {
    /// Returns the file with the operator's certificate and key.
    pub(super) fn identity_file(&self) -> PathBuf {
        self.identity.clone().unwrap_or_else(|| {
            let beside = self.config.with_file_name(IDENTITY_FILE);
            let own = std::env::home_dir().map(|home| home.join(OPERATOR_DIR).join(IDENTITY_FILE));
            own.filter(|own| self.is_on_node() && !beside.exists() && own.exists()).unwrap_or(beside)
        })
    }

    fn is_on_node(&self) -> bool {
        self.config.as_os_str() == INSTALLED_NODE_FILE
    }

    /// Makes a call at the node that its operation states, and returns the last item of its answer.
    pub(super) fn call<A: DeserializeOwned>(&self, call: impl Into<Call<A>>) -> anyhow::Result<Item<A>> {
        let call = call.into();
        self.call_at(Target::of(&call), call)
    }

    /// Makes such a call, and passes each item to `each` as it arrives.
    pub(super) fn call_each<A: DeserializeOwned>(
        &self,
        call: impl Into<Call<A>>,
        each: &mut dyn FnMut(Item<A>),
    ) -> anyhow::Result<()> {
        let call = call.into();
        self.call_each_at(Target::of(&call), call, each)
    }

    /// As [`Self::call`], at the node that the command has chosen.
    pub(super) fn call_at<A: DeserializeOwned>(
        &self,
        to: Target<'_>,
        call: impl Into<Call<A>>,
    ) -> anyhow::Result<Item<A>> {
        block_on(Box::pin(client(self)?.call(to, &call.into())))
    }

    /// As [`Self::call_each`], at the node that the command has chosen.
    pub(super) fn call_each_at<A: DeserializeOwned>(
        &self,
        to: Target<'_>,
        call: impl Into<Call<A>>,
        each: &mut dyn FnMut(Item<A>),
    ) -> anyhow::Result<()> {
        block_on(Box::pin(client(self)?.call_each(to, &call.into(), each)))
    }

    /// Prints an item with `as_text`, or with `--json` as the node sent it.
    pub(super) fn show<A>(&self, item: &Item<A>, as_text: impl FnOnce(&A)) {
        if self.json { println!("{}", item.json) } else { as_text(item) }
    }
}

pub(super) fn client(access: &Access) -> anyhow::Result<AdminClient> {
    let config = Config::load(&access.config).map_err(|error| match access.config.try_exists() {
        Err(_) if access.is_on_node() => anyhow!(
            "this user may not read {INSTALLED_NODE_FILE}; use sudo, or name the configuration file of an operator's \
             bundle with --config or HOLDFAST_CONFIG"
        ),
        _ => error.into(),
    })?;
    let identity = access.identity_file();
    ensure!(
        access.identity.is_some() || identity.try_exists().unwrap_or(true),
        "this command needs an operator's identity, and there is no {}; a node's own key gives no such rights.\n\
         Name an operator's certificate and key with --identity or HOLDFAST_IDENTITY, or run `holdfast install \
         operator.tar`.\n`holdfast pki operator NAME --role read` issues one on the machine that has ca.key. \
         `holdfast doctor` checks this node without one.",
        identity.display()
    );
    AdminClient::new(&config, &identity)
}

pub(super) fn block_on<T>(request: LocalBoxFuture<'_, anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(request)
}
