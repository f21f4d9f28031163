//! Runs the store as an etcd-compatible server.

mod flags;
mod group;
mod listen;
mod server;
mod snapshot;
mod tls;

use std::process::ExitCode;

use kube_store::EtcdServer;

use crate::output::logging::{LogFlags, LogSetup};
use crate::output::stdio;
use crate::roles;
use flags::{EtcdCliAction, EtcdSettings, FlagError, ParsedSettings};

/// The exit code of Go's `flag` package for an invalid command line.
const USAGE_EXIT_CODE: u8 = 2;

/// Runs `etcd` with default limits sized for a control plane, and with Unix sockets accessible only to their owner.
pub fn main() -> ExitCode {
    let max_request_bytes = crate::storage::etcd_member::MAX_REQUEST_BYTES;
    run(EtcdSettings {
        max_request_bytes,
        is_control_plane: true,
        private_sockets: true,
        ..EtcdSettings::default()
    })
}

/// Runs `kube-store`, with etcd's own defaults.
pub fn kube_store() -> ExitCode {
    run(EtcdSettings::default())
}

fn run(defaults: EtcdSettings) -> ExitCode {
    // The subcommand is parsed by clap, whereas the server's flags follow the syntax of Go's `flag` package.
    if std::env::args_os().nth(1).is_some_and(|first| first == "snapshot") {
        let command = stdio::parse_or_exit::<snapshot::SnapshotArgs>();
        return roles::main(|_| snapshot::run(command));
    }

    // `std::env::args` and `std::env::vars` would panic on anything that is not UTF-8.
    let args = std::env::args_os().skip(1).map(|arg| arg.to_string_lossy().into_owned());
    let env = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));

    match flags::read(defaults, args, env) {
        Ok(EtcdCliAction::Serve(parsed)) => serve(*parsed),
        Ok(EtcdCliAction::Help) => print_output(&flags::usage()),
        Ok(EtcdCliAction::Version) => print_output(&format!(
            "kube-store Version: {}\netcd Version: {}\n",
            env!("CARGO_PKG_VERSION"),
            EtcdServer::RELEASE
        )),
        Err(flag_error) => report_flag_error(&flag_error),
    }
}

fn serve(parsed: ParsedSettings) -> ExitCode {
    let ParsedSettings { settings, notes } = parsed;
    if let Err(error) = settings.redirect_log() {
        return report_invalid_flags(&error);
    }

    let log = LogSetup::server(LogFlags { log_level: None, log_format: settings.log_format });
    roles::server_main(log.or_level(settings.log_level), |shutdown| {
        for note in &notes {
            tracing::warn!("{note}");
        }
        server::serve(settings, shutdown)
    })
}

fn print_output(text: &str) -> ExitCode {
    stdio::print(text);
    stdio::exit_status().into()
}

fn report_flag_error(error: &FlagError) -> ExitCode {
    if !error.is_usage_error() {
        return report_invalid_flags(error);
    }

    stdio::eprint_line(format!("{error}\n{}", flags::usage()));
    ExitCode::from(USAGE_EXIT_CODE)
}

fn report_invalid_flags(error: &dyn std::fmt::Display) -> ExitCode {
    stdio::eprint_line(format!("error: failed to verify flags: {error}"));
    ExitCode::FAILURE
}
