//! Tests of the kubelet's HTTP API, using in-memory connections and the fake runtime.

#![expect(clippy::unwrap_used, reason = "a step that fails is a failed test")]

mod exec;
mod logs;
mod node;
mod port_forward;
mod rejections;
