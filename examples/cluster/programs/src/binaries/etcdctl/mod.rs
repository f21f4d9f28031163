//! The subset of `etcdctl` that cluster administrators commonly use. It uses etcd's JSON API, so it works
//! with etcd 3.4 and later.

mod client;
mod commands;
mod endpoint;
mod flags;
mod maintenance;
mod responses;
mod table;

use std::process::ExitCode;

use crate::output::stdio;

pub use client::EndpointClient;
use flags::EtcdctlFlags;
pub use flags::PKI_VARIABLE;
pub use responses::number;

/// Runs `etcdctl`.
pub fn main() -> ExitCode {
    crate::install_tls_provider();
    let flags = stdio::parse_or_exit::<EtcdctlFlags>();
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return failed(&error.to_string()),
    };
    match runtime.block_on(commands::run(&flags)) {
        Ok(()) => stdio::exit_status().into(),
        Err(error) => failed(&error.to_string()),
    }
}

fn failed(error: &str) -> ExitCode {
    stdio::eprint_line(format!("Error: {error}"));
    ExitCode::FAILURE
}
