//! Pages, one file for each area.

mod account;
mod activity;
mod cluster;
mod customers;
mod directories;
mod domains;
mod egress;
mod evidence;
mod filter;
mod help;
mod holders;
mod keys;
mod login;
mod logs;
mod mailboxes;
mod notices;
mod overview;
mod people;
mod quarantine;
mod recipient_check;
mod recovery;
mod resellers;
mod retention;
mod route;
mod sending;
mod sso;
mod start;
mod test_mail;
mod usage;
mod waiting;
mod waiting_reader;

use super::routes::Routes;

pub(super) fn routes(routes: &mut Routes) {
    account::routes(routes);
    login::routes(routes);
    recovery::routes(routes);
    customers::routes(routes);
    resellers::routes(routes);
    usage::routes(routes);
    notices::routes(routes);
    logs::routes(routes);
    domains::routes(routes);
    overview::routes(routes);
    waiting::routes(routes);
    waiting_reader::routes(routes);
    start::routes(routes);
    route::routes(routes);
    test_mail::routes(routes);
    mailboxes::routes(routes);
    holders::routes(routes);
    recipient_check::routes(routes);
    directories::routes(routes);
    sso::routes(routes);
    retention::routes(routes);
    evidence::routes(routes);
    filter::routes(routes);
    quarantine::routes(routes);
    sending::routes(routes);
    people::routes(routes);
    keys::routes(routes);
    activity::routes(routes);
    egress::routes(routes);
    cluster::routes(routes);
    help::routes(routes);
}
