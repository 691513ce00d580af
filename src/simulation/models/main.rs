//! Model checks: every schedule of leaders and of one message, over the product's own functions.

mod fencing;
mod schedules;
