//! Property tests of the parsers, and inputs that are built to exhaust them.

#![cfg(test)]

mod cel_limits;
mod limits;
mod properties;
