//! Reads the logs of services from the systemd journal, or from the files of those that it does not know.

use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use futures::StreamExt;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use super::query::LogQuery;
use super::{Chunks, LogDirEntry, one_chunk, open, read_chunks};

/// The time after which `journalctl` is killed, as upstream.
const JOURNAL_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the logs of `services`. Problems are reported in the text, as upstream does.
pub(super) async fn service_logs(
    journalctl: &Path,
    root: &Path,
    services: &[String],
    query: &LogQuery,
) -> Chunks {
    let units = match timeout(JOURNAL_TIMEOUT, journal_units(journalctl, services)).await {
        Ok(Ok(units)) => units,
        Ok(Err(error)) => {
            tracing::debug!(%error, "failed to run journalctl, so only log files are searched");
            Vec::new()
        }
        Err(_elapsed) => {
            tracing::debug!("journalctl timed out, so only log files are searched");
            Vec::new()
        }
    };
    let others: Vec<&str> =
        services.iter().filter(|service| !units.contains(service)).map(String::as_str).collect();

    let mut parts = Vec::new();
    if !units.is_empty() {
        match read_journal(journalctl, &units, query) {
            Ok(journal) => parts.push(journal),
            Err(error) => {
                tracing::debug!(%error, "failed to run journalctl, so the response lacks the journal");
                parts.push(one_chunk("\nerror: journal output not available\n".to_owned()));
            }
        }
    }

    // Only journalctl can apply a filter.
    if query.has_filter() && !others.is_empty() {
        parts.push(one_chunk(format!(
            "\noptions present and query resolved to log files for [{}]\ntry without specifying options\n",
            others.join(" ")
        )));
    } else {
        for service in others {
            parts.push(read_log_file(root, service).await);
        }
    }
    futures::stream::iter(parts).flatten().boxed()
}

/// Returns those of `services` that have entries in the journal.
async fn journal_units(journalctl: &Path, services: &[String]) -> io::Result<Vec<String>> {
    let mut child = spawn(journalctl, ["--field=_SYSTEMD_UNIT".to_owned()])?;
    let stdout = child.stdout.take().expect("stdout is piped");

    // A read error ends the list, and the remaining services are looked up as files.
    let mut lines = BufReader::new(stdout).lines();
    let mut units = Vec::new();
    while let Ok(Some(unit)) = lines.next_line().await {
        for service in services {
            if unit == *service || unit.strip_suffix(".service") == Some(service.as_str()) {
                units.push(service.clone());
            }
        }
    }
    Ok(units)
}

fn read_journal(journalctl: &Path, units: &[String], query: &LogQuery) -> io::Result<Chunks> {
    let format = ["--utc", "--no-pager", "--output=short-precise"].map(str::to_owned);
    let units = units.iter().map(|unit| format!("--unit={unit}"));
    let mut child = spawn(journalctl, format.into_iter().chain(units).chain(query.journal_arguments()))?;

    let stdout = child.stdout.take().expect("stdout is piped");
    let stderr = child.stderr.take().expect("stderr is piped");
    let output = AsyncReadExt::chain(stdout, stderr);

    // The stream owns the process, which is killed at the timeout or when the client disconnects.
    let deadline = async move {
        sleep(JOURNAL_TIMEOUT).await;
        drop(child);
    };
    Ok(read_chunks(output).take_until(deadline).boxed())
}

fn spawn(program: &Path, arguments: impl IntoIterator<Item = String>) -> io::Result<Child> {
    Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
}

async fn read_log_file(root: &Path, service: &str) -> Chunks {
    for path in [service.to_owned(), format!("{service}.log"), format!("{service}/{service}.log")] {
        if let Ok(LogDirEntry::File(file)) = open(root, &path).await {
            return read_chunks(tokio::fs::File::from_std(file));
        }
    }
    one_chunk(format!("\nlog not found for {service}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn text(chunks: Chunks) -> String {
        String::from_utf8(chunks.collect::<Vec<_>>().await.concat()).unwrap()
    }

    #[tokio::test]
    async fn service_outside_journal_is_read_from_its_log_file() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("b")).unwrap();
        std::fs::write(root.path().join("a.log"), "one ").unwrap();
        std::fs::write(root.path().join("b/b.log"), "two").unwrap();
        let missing = root.path().join("journalctl");
        let services = ["a", "b", "c"].map(str::to_owned);
        let logs = async |query: &str| {
            text(service_logs(&missing, root.path(), &services, &LogQuery::from_text(query).unwrap()).await)
                .await
        };
        assert_eq!(logs("").await, "one two\nlog not found for c\n");
        assert!(logs("tailLines=1").await.contains("resolved to log files for [a b c]"));
    }

    #[tokio::test]
    async fn journal_is_read_with_units_and_filter() {
        let query = LogQuery::from_text("tailLines=3").unwrap();
        let printed = text(read_journal(Path::new("echo"), &["a".to_owned()], &query).unwrap()).await;
        assert_eq!(printed, "--utc --no-pager --output=short-precise --unit=a --lines=3\n");
    }
}
