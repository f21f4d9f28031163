//! Authentication, authorization, admission, audit and flow control. These modules read objects through
//! `catalog` and never write any.

pub mod admission;
pub mod audit;
pub mod auth;
pub(crate) mod flow;
