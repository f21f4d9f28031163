//! Integration tests. Tests named `root_*` create their own network namespaces and never touch the namespace
//! they start in.

#![expect(clippy::unwrap_used, reason = "a failed test panics")]

mod capacity;
mod connections;
mod convergence;
mod dns;
mod driver;
mod dual_stack;
mod fake_apiserver;
mod flawed_dataplanes;
mod network;
mod nftables;
mod objects;
mod policies;
mod sctp;
mod security;
mod tables;
mod unsupported;
mod userspace;
