//! Reads container log files in the CRI log format `TIME STREAM TAG TEXT`, where `TAG` is `F` for the end of
//! a line and `P` for a partial line.
//!
//! [`send`] reads a log once, or follows it across rotations until its container exits. [`Query`] selects the
//! lines and their format. Very long lines are passed on in chunks, so memory use stays bounded.
//! `read_termination_message` reads the message for a container's status.

mod entry;
mod formatter;
mod query;
mod send;
mod tail;
mod termination_message;

pub(crate) use query::Query;
pub(crate) use send::{send, send_lines};
pub(crate) use termination_message::read_termination_message;
