//! What a request asks for: its address, its parameters and what it accepts.

mod accept;
mod info;
mod list;
mod query;
mod write;

#[cfg(test)]
mod tests;

pub use info::{RequestInfo, Verb};

pub(crate) use accept::{Accept, Form, Offer, accepts_gzip, error_format, preferred};
pub(crate) use info::unescape;
pub(crate) use list::{ListOptions, VersionMatch};
pub(crate) use query::Query;
pub(crate) use write::{DeleteOptions, WriteOptions};
