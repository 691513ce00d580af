//! Connects a command to the admin port of a running cluster.

use std::path::PathBuf;

use clap::Args;
use futures_util::future::LocalBoxFuture;
use holdfast_control::admin::calls::{Call, Item};
use holdfast_control::admin::client::{AdminClient, Target};
use holdfast_relay::config::Config;
use serde::de::DeserializeOwned;

/// The options of every command that talks to a running cluster.
#[derive(Args, Clone)]
pub(super) struct Access {
    /// The node file of any member
    #[arg(long, env = "HOLDFAST_CONFIG")]
    pub(super) config: PathBuf,
    /// The operator's certificate and key [default: pki/operator.pem beside the node file]
    #[arg(long, env = "HOLDFAST_IDENTITY")]
    pub(super) identity: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
}

impl Access {
    /// Returns the file with the operator's certificate and key.
    pub(super) fn identity_file(&self) -> PathBuf {
        self.identity.clone().unwrap_or_else(|| self.config.with_file_name("pki/operator.pem"))
    }

    /// Makes a call, and returns the last item of its answer.
    pub(super) fn call<A: DeserializeOwned>(
        &self,
        to: Target<'_>,
        call: &Call<A>,
    ) -> anyhow::Result<Item<A>> {
        block_on(Box::pin(client(self)?.call(to, call)))
    }

    /// Makes a call, and passes each item to `each` as it arrives.
    pub(super) fn call_each<A: DeserializeOwned>(
        &self,
        to: Target<'_>,
        call: &Call<A>,
        each: &mut dyn FnMut(Item<A>),
    ) -> anyhow::Result<()> {
        block_on(Box::pin(client(self)?.call_each(to, call, each)))
    }

    /// Prints an item with `as_text`, or with `--json` as the node sent it.
    pub(super) fn show<A>(&self, item: &Item<A>, as_text: impl FnOnce(&A)) {
        if self.json { println!("{}", item.json) } else { as_text(item) }
    }
}

pub(super) fn client(access: &Access) -> anyhow::Result<AdminClient> {
    AdminClient::new(&Config::load(&access.config)?, &access.identity_file())
}

pub(super) fn block_on<T>(request: LocalBoxFuture<'_, anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(request)
}
