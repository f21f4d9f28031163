//! Explores an unmodified program: it runs as a process, and reaches the proxy through a kubeconfig.

mod count;
mod driver;
mod error;
mod pattern;
mod ports;
mod process;
mod scenario;
mod server;
mod step;
mod workspace;

pub use scenario::Scenario;
