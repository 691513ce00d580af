//! SPF, DKIM and DMARC: of incoming mail, of our own, and of customers' outgoing mail.

mod applications;
mod incoming;
mod opendmarc;
pub(crate) mod own_mail;
pub(crate) mod sending;

use jepsen_style_tests::panel::smarthost::OURS;

pub(crate) use crate::common::authentication::*;
