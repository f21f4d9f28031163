//! Writes a support bundle: an archive of status, settings and logs for a bug report.
//!
//! The archive is built from an allow-list: no file of the data directory is copied, and no workload's log. All of
//! its text passes through the [`Redactor`]. It has logs only if all Secrets could be read, since any of them may be in one.

mod redact;

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::time::Duration;

use flate2::write::GzEncoder;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::api::ListParams;
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir;
use kube_cluster_redact::Redactor;
use tokio::process::Command;

use crate::components::admin_client;
use crate::components::health::{self, observe};
use crate::components::static_pods::ROLES;
use crate::config::MachineConfig;
use crate::procedures::admin;
use crate::procedures::admin::status::StatusReport;

/// The number of bytes that are kept from the end of a log.
const MAX_LOG_BYTES: u64 = 1 << 20;
/// The number of logs that are kept of a component: the current one and its predecessor.
const LOGS_PER_COMPONENT: usize = 2;
const SECRETS_PER_PAGE: u32 = 100;
/// The memory for the values of Secrets that are redacted, in bytes.
const MAX_SECRET_BYTES: usize = 256 << 20;
const TIMEOUT: Duration = Duration::from_secs(30);

/// A file's name in the archive, and its text.
type BundleFile = (String, String);

/// Writes the bundle to `file`, which must not exist. `doctor` is the output of the checks.
pub(super) async fn write(machine: &MachineConfig, doctor: String, file: &Path) -> Result<(), Failure> {
    let dir = &machine.data_dir;
    let mut redactor = Redactor::default();

    let status = StatusReport::gather(dir).await.and_then(|it| Ok(serde_json::to_string_pretty(&it)?));
    let status = status.unwrap_or_else(|error| serde_json::json!({"error": error.to_string()}).to_string());
    let mut files = vec![
        ("doctor.txt".to_owned(), doctor),
        ("status.json".to_owned(), status),
        ("host.txt".to_owned(), host()),
        ("settings.txt".to_owned(), settings(machine, &mut redactor).await),
    ];
    let logs = Vec::from_iter(journal().await.into_iter().chain(component_logs(machine)));

    learn_local_secrets(machine, &mut redactor);
    match observe::within(TIMEOUT, learn_cluster_secrets(dir, &mut redactor)).await {
        Ok(()) => files.extend(logs),
        Err(error) => {
            let note =
                format!("the logs are left out, since the Secrets cannot be read to redact them: {error}");
            Progress::new().say(&note);
            files.push(("logs.txt".to_owned(), note));
        }
    }
    files.iter_mut().for_each(|(_, text)| *text = redactor.redact(text));

    archive(&files, file).map_err(|error| format!("{}: {error}", file.display()).into())
}

fn host() -> String {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let build = health::build();
    let architecture = std::env::consts::ARCH;
    let now = Timestamp::now();

    format!(
        "build {build} for {architecture}, at {now}\n{}{}",
        read("/proc/version"),
        read("/etc/os-release")
    )
}

/// Returns the NUL-separated words of a file in the running process's `/proc` directory.
fn process_words(dir: &Path, file: &str) -> Vec<String> {
    let bytes = state_dir::holder(dir)
        .and_then(|pid| std::fs::read(format!("/proc/{}/{file}", pid.as_raw_nonzero())).ok());
    String::from_utf8_lossy(&bytes.unwrap_or_default()).split_terminator('\0').map(str::to_owned).collect()
}

async fn settings(machine: &MachineConfig, redactor: &mut Redactor) -> String {
    let arguments = redact::command_line(redactor, &process_words(&machine.data_dir, "cmdline"));
    let mut text = format!("# The running process has the arguments: {arguments}\n");

    match admin::effective_settings(machine.clone()).await {
        Ok(settings) => {
            for (key, setting) in settings.iter().filter(|(_, setting)| !setting.value.is_empty()) {
                text += &format!(
                    "{key}   {}   ({})\n",
                    redact::setting(redactor, key, &setting.value),
                    setting.origin
                );
            }
        }
        Err(error) => text += &error.to_string(),
    }
    text
}

async fn journal() -> Option<BundleFile> {
    let arguments = ["--unit=cluster", "--lines=10000", "--output=short-iso", "--no-pager", "--quiet"];
    let output = Command::new("journalctl").args(arguments).kill_on_drop(true).output();
    let log = tokio::time::timeout(TIMEOUT, output).await.ok()?.ok()?.stdout;
    (!log.is_empty()).then(|| ("logs/cluster.log".to_owned(), tail(io::Cursor::new(log)).unwrap_or_default()))
}

/// Returns the newest logs of this machine's control plane components.
fn component_logs(machine: &MachineConfig) -> Vec<BundleFile> {
    let entries = |dir: &Path| dir.read_dir().into_iter().flatten().flatten();
    let of_role = |role: &str| {
        let prefix = format!("kube-system_{role}-{}_", machine.node_name());
        let pods = entries(&machine.data_dir.join("logs"));
        let pods = pods.filter(|pod| pod.file_name().to_string_lossy().starts_with(&prefix));
        let mut logs = Vec::from_iter(pods.flat_map(|pod| entries(&pod.path().join(role))));

        logs.retain(|log| {
            log.file_type().is_ok_and(|kind| kind.is_file())
                && log.path().extension().is_some_and(|it| it == "log")
        });
        logs.sort_by_key(|log| log.metadata().and_then(|file| file.modified()).ok());

        let newest = logs.iter().rev().take(LOGS_PER_COMPONENT).enumerate();
        Vec::from_iter(newest.filter_map(|(age, log)| {
            Some((format!("logs/{role}.{age}.log"), File::open(log.path()).and_then(tail).ok()?))
        }))
    };

    ROLES.into_iter().flat_map(of_role).collect()
}

/// Returns the last whole lines. A partial line could hold the unrecognizable end of a secret.
fn tail(mut log: impl Read + Seek) -> io::Result<String> {
    let start = log.seek(SeekFrom::End(0))?.saturating_sub(MAX_LOG_BYTES);
    let mut bytes = Vec::new();
    log.seek(SeekFrom::Start(start))?;
    log.take(MAX_LOG_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).split_inclusive('\n').skip(usize::from(start > 0)).collect())
}

fn learn_local_secrets(machine: &MachineConfig, redactor: &mut Redactor) {
    let dir = &machine.data_dir;
    let files = ["config.yaml", "registries.yaml"].map(|name| dir.join(name));
    for file in files.iter().chain(&machine.node.images.private_registry) {
        redactor.learn_from(&kube_shared_base::text::read(file).unwrap_or_default());
    }
    redactor.learn_from(&process_words(dir, "environ").join("\n"));
}

/// Reads the values of the cluster's Secrets, only so that they are recognized in logs.
async fn learn_cluster_secrets(dir: &Path, redactor: &mut Redactor) -> Result<(), Failure> {
    if !observe::is_control_plane(dir) {
        return Err("this is not a control plane machine".into());
    }

    let secrets = objects::all::<Secret>(&admin_client::admin_client(dir).await?);
    let mut query = ListParams::default().limit(SECRETS_PER_PAGE);
    loop {
        let page = secrets.list(&query).await?;
        for secret in &page.items {
            redactor.learn_secret_data(&secret.data["data"]);
            if redactor.memory_size() > MAX_SECRET_BYTES {
                return Err(format!("their values take more than {} MiB", MAX_SECRET_BYTES >> 20).into());
            }
        }

        query.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if query.continue_token.is_none() {
            return Ok(());
        }
    }
}

fn archive(files: &[BundleFile], path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    // A temporary file is private to its owner, and is removed if writing fails.
    let temporary = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(&path))?;
    let mut archive = tar::Builder::new(GzEncoder::new(temporary, flate2::Compression::default()));

    for (name, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(Timestamp::now().as_second().unsigned_abs());
        archive.append_data(&mut header, format!("cluster-bundle/{name}"), text.as_bytes())?;
    }

    archive.into_inner()?.finish()?.persist_noclobber(&path)?;
    Ok(())
}
