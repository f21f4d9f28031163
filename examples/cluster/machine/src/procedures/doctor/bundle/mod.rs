//! Writes a support bundle: an archive of status, settings and logs for a bug report.
//!
//! The archive is built from an allow-list: no file of the data directory is copied, and no workload's log. All of
//! its text passes through the [`Redactor`]. It has logs only if all Secrets could be read, since any of them may be in one.

mod redact;

use std::fs::{DirEntry, File};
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

/// A file in the archive.
struct BundleFile {
    name: String,
    text: String,
}

impl BundleFile {
    fn new(name: impl Into<String>, text: String) -> Self {
        Self { name: name.into(), text }
    }
}

/// Writes the bundle to `file`, which must not exist. `doctor` is the output of the checks.
pub(super) async fn write(machine: &MachineConfig, doctor: String, file: &Path) -> Result<(), Failure> {
    let dir = &machine.data_dir;
    let mut redactor = Redactor::default();

    // A bundle is for a machine that has a problem, so it records an error and goes on.
    let status = match status_json(dir).await {
        Ok(status) => status,
        Err(error) => serde_json::json!({"error": error.to_string()}).to_string(),
    };
    let mut files = vec![
        BundleFile::new("doctor.txt", doctor),
        BundleFile::new("status.json", status),
        BundleFile::new("host.txt", host()),
        BundleFile::new("settings.txt", settings(machine, &mut redactor).await),
    ];

    let mut logs = Vec::new();
    if let Some(journal) = journal().await {
        logs.push(BundleFile::new("logs/cluster.log", journal));
    }
    for role in ROLES {
        logs.extend(component_logs(machine, role.name()));
    }

    learn_local_secrets(machine, &mut redactor);
    match observe::within(TIMEOUT, learn_cluster_secrets(dir, &mut redactor)).await {
        Ok(()) => files.extend(logs),
        Err(error) => {
            let note =
                format!("the logs are left out, since the Secrets cannot be read to redact them: {error}");
            Progress::new().say(&note);
            files.push(BundleFile::new("logs.txt", note));
        }
    }

    for entry in &mut files {
        entry.text = redactor.redact(&entry.text);
    }
    archive(&files, file).map_err(|error| format!("{}: {error}", file.display()).into())
}

async fn status_json(dir: &Path) -> Result<String, Failure> {
    let report = StatusReport::gather(dir).await?;
    Ok(serde_json::to_string_pretty(&report)?)
}

/// Describes the build, and the kernel and the distribution as far as the host tells them.
fn host() -> String {
    let build = health::build();
    let architecture = std::env::consts::ARCH;
    let now = Timestamp::now();
    let kernel = std::fs::read_to_string("/proc/version").unwrap_or_default();
    let distribution = std::fs::read_to_string("/etc/os-release").unwrap_or_default();

    format!("build {build} for {architecture}, at {now}\n{kernel}{distribution}")
}

/// Returns the NUL-separated words of a file in the running process's `/proc` directory. There are none if the
/// machine is stopped, or the file cannot be read.
fn process_words(dir: &Path, file: &str) -> Vec<String> {
    let Some(pid) = state_dir::holder(dir) else { return Vec::new() };
    let bytes = std::fs::read(format!("/proc/{}/{file}", pid.as_raw_nonzero())).unwrap_or_default();
    String::from_utf8_lossy(&bytes).split_terminator('\0').map(str::to_owned).collect()
}

async fn settings(machine: &MachineConfig, redactor: &mut Redactor) -> String {
    let arguments = redact::command_line(redactor, &process_words(&machine.data_dir, "cmdline"));
    let mut text = format!("# The running process has the arguments: {arguments}\n");

    match admin::effective_settings(machine.clone()).await {
        Ok(settings) => {
            for (key, setting) in settings.iter().filter(|(_, setting)| !setting.value.is_empty()) {
                let value = redact::setting(redactor, key, &setting.value);
                text += &format!("{key}   {value}   ({})\n", setting.origin);
            }
        }
        Err(error) => text += &error.to_string(),
    }
    text
}

/// Returns the end of the systemd unit's log, or `None` if the host has no journal or no entries for the unit.
async fn journal() -> Option<String> {
    let arguments = ["--unit=cluster", "--lines=10000", "--output=short-iso", "--no-pager", "--quiet"];
    let command = Command::new("journalctl").args(arguments).kill_on_drop(true).output();

    match tokio::time::timeout(TIMEOUT, command).await {
        Ok(Ok(output)) if !output.stdout.is_empty() => tail(io::Cursor::new(output.stdout)).ok(),
        _ => None,
    }
}

/// Returns the newest logs of one of this machine's control plane components.
fn component_logs(machine: &MachineConfig, role: &str) -> Vec<BundleFile> {
    // A pod's directory is named NAMESPACE_NAME_UID, so a component may have several.
    let prefix = format!("kube-system_{role}-{}_", machine.node_name());
    let mut logs = Vec::new();
    for pod in readable_entries(&machine.data_dir.join("logs")) {
        if pod.file_name().to_string_lossy().starts_with(&prefix) {
            logs.extend(readable_entries(&pod.path().join(role)).into_iter().filter(is_log_file));
        }
    }
    logs.sort_by_key(|log| log.metadata().and_then(|file| file.modified()).ok());

    let mut files = Vec::new();
    for (age, log) in logs.iter().rev().take(LOGS_PER_COMPONENT).enumerate() {
        match File::open(log.path()).and_then(tail) {
            Ok(text) => files.push(BundleFile::new(format!("logs/{role}.{age}.log"), text)),
            Err(error) => tracing::debug!(%error, role, "failed to read a log, which the bundle leaves out"),
        }
    }
    files
}

fn readable_entries(dir: &Path) -> Vec<DirEntry> {
    let Ok(entries) = dir.read_dir() else { return Vec::new() };
    entries.flatten().collect()
}

fn is_log_file(entry: &DirEntry) -> bool {
    entry.file_type().is_ok_and(|kind| kind.is_file())
        && entry.path().extension().is_some_and(|extension| extension == "log")
}

/// Returns the last whole lines of a log.
fn tail(mut log: impl Read + Seek) -> io::Result<String> {
    let start = log.seek(SeekFrom::End(0))?.saturating_sub(MAX_LOG_BYTES);
    let mut bytes = Vec::new();
    log.seek(SeekFrom::Start(start))?;
    log.take(MAX_LOG_BYTES).read_to_end(&mut bytes)?;

    let text = String::from_utf8_lossy_owned(bytes);
    if start == 0 {
        return Ok(text);
    }
    // A partial line could hold the unrecognizable end of a secret.
    Ok(text.split_inclusive('\n').skip(1).collect())
}

/// Reads the credentials in the machine's config files, each of which is optional, and in its environment.
fn learn_local_secrets(machine: &MachineConfig, redactor: &mut Redactor) {
    let dir = &machine.data_dir;
    let mut files = vec![dir.join("config.yaml"), dir.join("registries.yaml")];
    if let Some(registries) = &machine.node.images.private_registry {
        files.push(registries.clone());
    }

    for file in files {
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

    for BundleFile { name, text } in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(Timestamp::now().as_second().unsigned_abs());
        archive.append_data(&mut header, format!("cluster-bundle/{name}"), text.as_bytes())?;
    }

    archive.into_inner()?.finish()?.persist_noclobber(&path)?;
    Ok(())
}
