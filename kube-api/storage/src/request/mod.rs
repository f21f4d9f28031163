//! Request parsing: the URL path, query parameters and accepted media types.

mod accept;
mod info;
mod list;
mod query;
mod write;

#[cfg(test)]
mod tests;

pub use info::{RequestInfo, Verb};

#[doc(hidden)]
pub use accept::{Accept, Form, Offer, accepts_gzip, error_format, preferred};
#[doc(hidden)]
pub use info::unescape;
#[doc(hidden)]
pub use list::{ListOptions, VersionMatch};
#[doc(hidden)]
pub use query::Query;
#[doc(hidden)]
pub use write::{DeleteOptions, WriteOptions};
