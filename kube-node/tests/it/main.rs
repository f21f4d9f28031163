//! Integration tests.

mod cni;
mod cri;
mod embedded;
mod fake;
mod kubectl;
mod server;
