//! Integration tests that run the component binaries as processes, or that need an API server.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]

mod alerts;
mod check;
mod crates;
mod devices;
mod gateways;
mod identities;
mod manual;
mod metrics;
mod named;
mod operations;
mod output;
mod released;
mod scheduler;
mod server;
mod snapshots;
