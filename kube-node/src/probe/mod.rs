//! Probes and lifecycle handlers of containers.

mod action;
mod counter;
mod get;
mod grpc;
mod task;
#[cfg(test)]
mod tests;
mod tls;
mod url;

pub(crate) use action::Target;
pub(crate) use counter::Counter;
pub(crate) use task::{Prober, Probing, Verdict, VerdictKind};
