//! A userspace socket proxy, for processes without privileges.
//!
//! A virtual IP is reachable only if the kernel rewrites packets, which requires privileges. Every Service
//! port therefore gets a listener on the loopback interface, and [`Userspace::address_of`] returns its
//! address. Addresses in 127.0.0.0/8 need no configuration on Linux, so cluster IPs still work if the Service
//! CIDR is in that range.

mod balancer;
mod config;
mod dataplane;
mod tcp;
mod udp;

pub use config::UserspaceConfig;
pub use dataplane::Userspace;
