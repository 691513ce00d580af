//! Results of delivery attempts: log lines, settlements and DSNs.

pub(crate) mod backscatter;
pub(crate) mod delay_notices;
pub(crate) mod notify;
pub(crate) mod settle;
