//! Ends a benchmark with a cause when a server exits, a step hangs or a signal arrives.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::{Failure, progress, server_process};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The time that a failed benchmark has to clean up, before the process exits without it.
const GRACE_PERIOD: Duration = Duration::from_secs(60);

static LIMITS: OnceLock<Limits> = OnceLock::new();

struct Limits {
    step_timeout: Duration,
    shutdown: CancellationToken,
}

/// Starts a thread that prints heartbeats, and ends the process if a benchmark blocks its thread so that
/// [`guard`] cannot.
pub(crate) fn start(step_timeout: Duration, shutdown: CancellationToken) -> Result<(), Failure> {
    LIMITS.get_or_init(|| Limits { step_timeout, shutdown });

    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    std::thread::spawn(move || {
        let cause = runtime.block_on(lasting_failure());
        progress::print(format!("error: {}", explain(&cause)));
        server_process::kill_all();
        std::process::exit(1)
    });
    Ok(())
}

/// Runs `work` until it ends or the benchmark fails. Cleanup that `Drop` does not do belongs after this call.
pub(crate) async fn guard<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let failure = async {
        loop {
            check()?;
            sleep(CHECK_INTERVAL).await;
        }
    };
    tokio::select! {
        result = work => result,
        error = failure => error,
    }
}

/// Adds the current step and the servers' logs to an error.
pub(crate) fn explain(error: &Failure) -> Failure {
    let cause = kube_cluster_programs::reach::explained(&**error);
    format!("{}: {cause}{}", progress::current_step(), server_process::log_tails()).into()
}

fn check() -> Result<(), Failure> {
    match LIMITS.get() {
        Some(limits) if limits.shutdown.is_cancelled() => Err("interrupted".into()),
        Some(limits) if progress::stalled_for() >= limits.step_timeout => {
            Err(format!("timed out after {} s (--timeout)", limits.step_timeout.as_secs()).into())
        }
        _ => server_process::check_all(),
    }
}

async fn lasting_failure() -> Failure {
    let mut healthy_at = Instant::now();
    loop {
        match check() {
            Ok(()) => healthy_at = Instant::now(),
            Err(cause) if healthy_at.elapsed() > GRACE_PERIOD => return cause,
            Err(_) => {}
        }

        progress::heartbeat();
        sleep(CHECK_INTERVAL).await;
    }
}
