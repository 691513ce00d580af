//! Pages, one file for each area.

mod account;
mod activity;
mod cluster;
mod customers;
mod domains;
mod egress;
mod filter;
mod keys;
mod login;
mod mailboxes;
mod people;
mod quarantine;
mod relay;
mod sending;
mod start;
mod test_mail;

use super::routes::Routes;

pub(super) fn routes(routes: &mut Routes) {
    account::routes(routes);
    login::routes(routes);
    customers::routes(routes);
    domains::routes(routes);
    start::routes(routes);
    relay::routes(routes);
    test_mail::routes(routes);
    mailboxes::routes(routes);
    filter::routes(routes);
    quarantine::routes(routes);
    sending::routes(routes);
    people::routes(routes);
    keys::routes(routes);
    activity::routes(routes);
    egress::routes(routes);
    cluster::routes(routes);
}
