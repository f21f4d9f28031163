//! Authentication, authorization, admission, audit and flow control. They read objects through `catalog`, and write none.

pub mod admission;
pub mod audit;
pub mod auth;
pub(crate) mod flow;
