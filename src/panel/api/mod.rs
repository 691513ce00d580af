//! API operations, one file for each area.

mod account;
mod activity;
mod cluster;
mod customers;
mod directories;
mod domains;
mod egress;
mod filter;
mod keys;
mod logs;
mod mailboxes;
mod notices;
mod people;
mod quarantine;
mod resellers;
mod route;
mod sending;
mod sso;
mod start;
mod test_mail;
mod usage;
mod waiting;

use super::routes::Routes;

pub(super) fn routes(routes: &mut Routes) {
    routes.tag = "Account";
    account::routes(routes);
    routes.tag = "Customers";
    customers::routes(routes);
    routes.tag = "Resellers";
    resellers::routes(routes);
    routes.tag = "Domains";
    domains::routes(routes);
    start::routes(routes);
    // Generated clients name a module by the section, so these two must stay in this one.
    filter::domain_routes(routes);
    routes.tag = "Relay";
    route::routes(routes);
    test_mail::routes(routes);
    routes.tag = "Log";
    logs::routes(routes);
    waiting::routes(routes);
    routes.tag = "Notices";
    notices::routes(routes);
    routes.tag = "Usage";
    usage::routes(routes);
    routes.tag = "Mailboxes";
    mailboxes::routes(routes);
    routes.tag = "Directories";
    directories::routes(routes);
    routes.tag = "Filter";
    filter::routes(routes);
    routes.tag = "Quarantine";
    quarantine::routes(routes);
    routes.tag = "Sending";
    sending::routes(routes);
    routes.tag = "People";
    people::routes(routes);
    sso::routes(routes);
    routes.tag = "API keys";
    keys::routes(routes);
    routes.tag = "Activity";
    activity::routes(routes);
    routes.tag = "Service";
    egress::routes(routes);
    cluster::routes(routes);
}
