//! Process setup and leader election, shared by the standalone binaries and `cluster`.

use std::future::Future;
use std::process::ExitCode;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use kube::{Api, Client, Resource};
use kube_cluster_compose::Failure;
use kube_ctrl::leader;
use kube_ctrl::leader::ElectionConfig;
use kube_ctrl_informer::Clock;
use kube_ctrl_informer::events::{EventLog, EventRecord, Severity};
use kube_ctrl_informer::leader::LeadershipEnd;
use tokio::runtime::{Builder, Handle, RuntimeFlavor};
use tokio_util::sync::CancellationToken;

use crate::flags::stock_flags;
use crate::network::reach;
use crate::output::logging::{LogFlags, LogSetup};
use crate::output::stdio;
use crate::storage::dir_lock;
use crate::system::{allocator, host, tls_provider};

/// How long the exit waits for blocked threads. A call on a share that does not answer may never return.
const EXIT_TIMEOUT: Duration = Duration::from_secs(15);

/// Runs a component as a binary: logs to stderr, shuts down on SIGINT or SIGTERM, and prints any error.
///
/// Installs a rustls provider for the process, unless the program has installed its own before.
pub fn main<F, W>(role: F) -> ExitCode
where
    F: FnOnce(CancellationToken) -> W,
    W: Future<Output = Result<(), Failure>>,
{
    main_on(Builder::new_multi_thread(), LogSetup::command(), role)
}

/// Like [`main`], for a server: logs at `level`, by default `info`, and follows the logging flags that
/// [`stock_flags::read`] has parsed.
pub(crate) fn stock_main<F, W>(level: Option<&str>, role: F) -> ExitCode
where
    F: FnOnce(CancellationToken) -> W,
    W: Future<Output = Result<(), Failure>>,
{
    server_main(LogSetup::server(stock_flags::log_flags()).or_level(level), role)
}

/// Like [`main`], with any log setup, and logs the program's version first.
pub(crate) fn server_main<F, W>(log: LogSetup<'_>, role: F) -> ExitCode
where
    F: FnOnce(CancellationToken) -> W,
    W: Future<Output = Result<(), Failure>>,
{
    main_on(Builder::new_multi_thread(), log, |shutdown| {
        let program = std::env::args_os().next().unwrap_or_default();
        tracing::info!(program = %program.display(), version = env!("CARGO_PKG_VERSION"), "starting");
        role(shutdown)
    })
}

/// Like [`main`], but with any tokio runtime and log setup.
pub fn main_on<F, W>(mut runtime: Builder, log: LogSetup<'_>, role: F) -> ExitCode
where
    F: FnOnce(CancellationToken) -> W,
    W: Future<Output = Result<(), Failure>>,
{
    tls_provider::install_tls_provider();
    allocator::purge_immediately();
    dir_lock::enable_hold_until_exit();
    log.install();
    host::raise_open_files();
    reach::proxy::install();

    let runtime = match runtime.enable_all().on_thread_park(allocator::collect_if_due).build() {
        Ok(runtime) => runtime,
        Err(error) => return failed(&error.into()),
    };

    let shutdown = CancellationToken::new();
    let result = runtime.block_on(async {
        // A single-threaded program may be about to enter namespaces, which an earlier thread would stay out of.
        if Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread {
            tokio::spawn(kube_cluster_compose::keep_blocking_thread());
        }
        tokio::spawn(cancel_on_signal(shutdown.clone()));
        tokio::spawn(allocator::delay_purges_after_startup());
        tokio::select! {
            result = role(shutdown) => result,
            never = allocator::collect_periodically() => match never {},
        }
    });
    runtime.shutdown_timeout(EXIT_TIMEOUT);
    match result.and_then(|()| stdio::ensure_written().map_err(Failure::from)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => failed(&error),
    }
}

fn failed(error: &Failure) -> ExitCode {
    let cause = reach::explained(&**error);
    // A plain line would break a JSON log, but the error must also appear if the log filters it out.
    if LogFlags::active().is_some_and(LogFlags::is_json) && tracing::enabled!(tracing::Level::ERROR) {
        tracing::error!("{cause}");
    } else {
        stdio::eprint_line(format!("error: {cause}"));
    }

    error.downcast_ref::<ExitError>().map_or(ExitCode::FAILURE, |error| error.status.into())
}

/// An error that ends the process with a particular exit status.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct ExitError {
    /// The exit status.
    pub status: u8,
    /// The text to print.
    pub message: String,
}

async fn cancel_on_signal(shutdown: CancellationToken) {
    let terminate = async {
        match tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate()) {
            Ok(mut signal) => _ = signal.recv().await,
            Err(error) => {
                tracing::warn!(%error, "failed to handle SIGTERM; only SIGINT shuts down gracefully");
                std::future::pending().await
            }
        }
    };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        () = terminate => {}
    }
    shutdown.cancel();
}

/// Runs a component's `work` alongside its health server. The work continues if the server returns `Ok`.
///
/// # Errors
/// Fails if either future fails.
pub async fn beside(
    work: impl Future<Output = Result<(), Failure>>,
    serving: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    tokio::pin!(work);
    tokio::select! {
        result = &mut work => result,
        served = serving => {
            served?;
            work.await
        }
    }
}

/// Runs `role` while this process holds the lease of `config`, whose identity is replaced by this process's. Runs
/// immediately if `config` is `None`.
///
/// # Errors
/// Fails if leader election or `role` fails.
pub async fn lead_with<F, W>(
    client: Client,
    config: Option<ElectionConfig>,
    shutdown: CancellationToken,
    role: F,
) -> Result<(), Failure>
where
    F: FnOnce(CancellationToken) -> W + Send,
    W: Future<Output = Result<(), Failure>> + Send,
{
    let Some(config) = config else { return role(shutdown).await };
    let identity = format!("{}_{}", host::host_name(), uuid::Uuid::new_v4());
    let config = ElectionConfig { identity, ..config };

    let mut result = Ok(());
    let event_client = client.clone();
    let event_config = config.clone();
    let election = leader::run(client, config, shutdown.clone(), |term: CancellationToken| async {
        tokio::spawn(record_election(event_client, event_config, term.clone()));
        result = role(term).await;
    });
    let end = election.await.map_err(kube_ctrl::Error::from)?;
    result?;

    // Only a shutdown is a regular end of the term.
    if shutdown.is_cancelled() {
        return Ok(());
    }
    match end {
        LeadershipEnd::Lost => Err(TermError::LeaseLost.into()),
        _ => Err(TermError::WorkEnded.into()),
    }
}

/// The reason why a leader's term has ended without a shutdown.
#[derive(Debug, thiserror::Error)]
enum TermError {
    #[error("leader election lost: the Lease could not be renewed in time")]
    LeaseLost,
    #[error("the leader's work has ended unexpectedly")]
    WorkEnded,
}

/// Records the `LeaderElection` event on the Lease. A failure is only logged.
async fn record_election(client: Client, config: ElectionConfig, term: CancellationToken) {
    let record = async {
        let lease = Api::<Lease>::namespaced(client.clone(), &config.namespace).get(&config.name).await?;
        let message = format!("{} became leader", config.identity);
        let event =
            EventRecord::new(config.name, lease.object_ref(&()), Severity::Normal, "LeaderElection", message);
        EventLog::counted(client, Clock::system()).write(&event, &term).await;
        Ok::<_, kube::Error>(())
    };

    if let Some(Err(error)) = term.run_until_cancelled(record).await {
        tracing::warn!(%error, "failed to record the LeaderElection event");
    }
}
