//! Slow scenarios on several machines, each with its own namespaces. `.ci/long` runs them by module.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]

mod cluster;
mod guide;
mod host;
mod image;
mod lifetime;
mod machine;
mod network;
mod node;
mod scenarios;
mod shell;
mod step;
mod tenant;
mod writer;
