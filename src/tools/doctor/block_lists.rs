//! Checks that each DNS block list answers this machine.

use holdfast_base::config::Config;
use holdfast_relay::receive::policy::dnsbl::Dnsbl;

use super::finding::Findings;

pub(super) async fn check(config: &Config, findings: &mut Findings) {
    // The check of the names reports a resolver that cannot be set up.
    let Ok(Some(lists)) = Dnsbl::new(&config.smtp.block_lists, &config.dns) else { return };
    for (name, result) in lists.try_all().await {
        match result {
            Ok(true) => findings.ok(format!("the block list {name} answers")),
            Ok(false) => findings.warn(format!(
                "the block list {name} lacks the test address 127.0.0.2, and may block nobody; check its name and key"
            )),
            Err(fault) => findings.fail(format!("the block list {name} {fault}")),
        }
    }
}
