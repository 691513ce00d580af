//! Tests of the panel and its API.

mod account;
mod activity;
mod clients;
mod cluster;
mod customers;
mod demo;
mod domain_settings;
mod domain_status;
mod domains;
mod egress;
mod every_route;
mod first_day;
mod http;
mod keys;
mod login;
mod mailboxes;
mod openapi;
mod pasting;
mod people;
mod records;
mod relay;
mod restricted;
mod start;
mod test_mail;
