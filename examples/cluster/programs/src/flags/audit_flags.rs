//! The API server's `--audit-*` flags, as upstream defines them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use jiff::SignedDuration;
use kube_api::audit::{
    AuditDeliveryConfig, AuditSink, DeliveryMode, LogConfig, LogFormat, Policy, Throttle, Truncation,
    WebhookConfig, log, webhook,
};
use kube_api::internal::VersionedLogDefaults;
use kube_api_values::duration;
use kube_cluster_compose::Failure;

use super::files::in_file;

/// The retention of rotated audit logs from Kubernetes 1.36 on, unless a flag sets it.
const DEFAULT_MAX_AGE_DAYS: u32 = 366;
const DEFAULT_MAX_BACKUPS: usize = 100;

/// The throttle that `--audit-*-batch-throttle-enable` gives a backend that has none by default.
const DEFAULT_THROTTLE_QPS: f64 = 10.0;
const DEFAULT_THROTTLE_BURST: u32 = 15;

const MEGABYTE: u64 = 1024 * 1024;

/// An audit policy and the sink that receives its events.
pub type AuditPolicyAndSink = (Policy, Arc<dyn AuditSink>);

/// Flags for the audit policy and the audit log and webhook backends.
#[derive(Debug, Args)]
pub struct AuditFlags {
    /// Path to the audit policy file (audit.k8s.io/v1 Policy). If unset, auditing is disabled.
    #[arg(long, value_name = "FILE")]
    audit_policy_file: Option<PathBuf>,
    /// Path of the audit log file; `-` writes to standard output.
    #[arg(long, value_name = "FILE")]
    audit_log_path: Option<PathBuf>,
    /// Audit log format: json (one JSON event per line) or legacy (one short text line).
    #[arg(long, default_value = "json", value_name = "FORMAT")]
    audit_log_format: LogFormat,
    /// Days to retain old audit log files; 0 for no limit [default: from Kubernetes 1.36 on, 366 for files rotated
    /// since then].
    #[arg(long, value_name = "DAYS")]
    audit_log_maxage: Option<u32>,
    /// Number of old audit log files to retain; 0 for no limit [default: from Kubernetes 1.36 on, 100 of the files
    /// rotated since then].
    #[arg(long, value_name = "NUMBER")]
    audit_log_maxbackup: Option<usize>,
    /// Size in megabytes at which the audit log is rotated; 0 means never, or 100 in Kubernetes 1.35.
    #[arg(long, default_value_t = 100, value_name = "MEGABYTES")]
    audit_log_maxsize: u64,
    /// Compress old log files.
    #[arg(long)]
    audit_log_compress: bool,
    /// Path to the kubeconfig file of the audit webhook.
    #[arg(long, value_name = "FILE")]
    audit_webhook_config_file: Option<PathBuf>,
    /// The backoff before the first retry of a failed request.
    #[arg(
        long,
        alias = "audit-webhook-batch-initial-backoff",
        default_value = "10s",
        value_parser = duration::parse, value_name = "DURATION"
    )]
    audit_webhook_initial_backoff: SignedDuration,
    #[command(flatten)]
    log: LogDelivery,
    #[command(flatten)]
    webhook: WebhookDelivery,
}

/// Defines the delivery flags that the log and webhook backends share. Unset flags keep the library's defaults.
macro_rules! delivery {
    ($name:ident, $kind:literal) => {
        #[derive(Debug, Args)]
        struct $name {
            /// Whether responses wait for their audit events to be sent: batch, blocking or blocking-strict.
            #[arg(id = concat!("audit-", $kind, "-mode"), long = concat!("audit-", $kind, "-mode"), value_name = "MODE")]
            mode: Option<DeliveryMode>,
            /// The number of events buffered in batch mode.
            #[arg(id = concat!("audit-", $kind, "-batch-buffer-size"), long = concat!("audit-", $kind, "-batch-buffer-size"), value_name = "NUMBER")]
            buffer: Option<usize>,
            /// The maximum number of events in a batch.
            #[arg(id = concat!("audit-", $kind, "-batch-max-size"), long = concat!("audit-", $kind, "-batch-max-size"), value_name = "NUMBER")]
            batch: Option<usize>,
            /// How long a batch waits for more events.
            #[arg(id = concat!("audit-", $kind, "-batch-max-wait"), long = concat!("audit-", $kind, "-batch-max-wait"), value_parser = duration::parse, value_name = "DURATION")]
            wait: Option<SignedDuration>,
            /// Whether batches are throttled.
            #[arg(id = concat!("audit-", $kind, "-batch-throttle-enable"), long = concat!("audit-", $kind, "-batch-throttle-enable"), value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
            throttle: Option<bool>,
            /// The maximum number of batches per second.
            #[arg(id = concat!("audit-", $kind, "-batch-throttle-qps"), long = concat!("audit-", $kind, "-batch-throttle-qps"), value_name = "NUMBER")]
            qps: Option<f64>,
            /// The maximum burst of batches.
            #[arg(id = concat!("audit-", $kind, "-batch-throttle-burst"), long = concat!("audit-", $kind, "-batch-throttle-burst"), value_name = "NUMBER")]
            burst: Option<u32>,
            /// Whether large events are truncated by dropping request and response bodies.
            #[arg(id = concat!("audit-", $kind, "-truncate-enabled"), long = concat!("audit-", $kind, "-truncate-enabled"))]
            truncate: bool,
            /// The event size in bytes at which truncation starts.
            #[arg(id = concat!("audit-", $kind, "-truncate-max-event-size"), long = concat!("audit-", $kind, "-truncate-max-event-size"), default_value_t = 102_400, value_name = "BYTES")]
            event_bytes: usize,
            /// The maximum batch size in bytes.
            #[arg(id = concat!("audit-", $kind, "-truncate-max-batch-size"), long = concat!("audit-", $kind, "-truncate-max-batch-size"), default_value_t = 10_485_760, value_name = "BYTES")]
            batch_bytes: usize,
        }

        impl $name {
            fn apply(&self, delivery: &mut AuditDeliveryConfig) {
                delivery.mode = self.mode.unwrap_or(delivery.mode);
                delivery.buffer_events = self.buffer.unwrap_or(delivery.buffer_events);
                delivery.batch_events = self.batch.unwrap_or(delivery.batch_events);
                delivery.batch_wait = self.wait.map_or(delivery.batch_wait, SignedDuration::unsigned_abs);
                delivery.throttle = self.throttle_or(delivery.throttle);
                delivery.truncation =
                    if self.truncate { Some(Truncation::new(self.event_bytes, self.batch_bytes)) } else { None };
            }

            /// Applies the throttle flags to the backend's default throttle.
            fn throttle_or(&self, default: Option<Throttle>) -> Option<Throttle> {
                let is_enabled = self.throttle.unwrap_or(default.is_some());
                if !is_enabled {
                    return None;
                }

                let default = default.unwrap_or(Throttle::new(DEFAULT_THROTTLE_QPS, DEFAULT_THROTTLE_BURST));
                Some(Throttle::new(self.qps.unwrap_or(default.per_second), self.burst.unwrap_or(default.burst)))
            }
        }
    };
}

delivery!(LogDelivery, "log");
delivery!(WebhookDelivery, "webhook");

impl AuditFlags {
    /// Opens the audit policy and its sinks. Returns `None` if there is no policy or no backend. Must be
    /// called within a tokio runtime. The log has the defaults of Kubernetes 1.35, and keeps all rotated files.
    ///
    /// # Errors
    /// Fails if a file cannot be read or written, or if its contents are invalid.
    pub fn open(&self) -> Result<Option<AuditPolicyAndSink>, Failure> {
        self.open_with(&self.versioned_defaults())
    }

    /// Returns the log defaults that apply from Kubernetes 1.36 on.
    pub(crate) fn versioned_defaults(&self) -> VersionedLogDefaults {
        // A flag that is given applies in every version, so it turns the default off, which is what 0 means.
        let mut defaults = VersionedLogDefaults::default();
        defaults.max_age_days = if self.audit_log_maxage.is_some() { 0 } else { DEFAULT_MAX_AGE_DAYS };
        defaults.max_backups = if self.audit_log_maxbackup.is_some() { 0 } else { DEFAULT_MAX_BACKUPS };
        defaults.never_rotates = self.audit_log_maxsize == 0;
        defaults
    }

    /// Like [`open`](Self::open), with defaults whose Kubernetes version the caller can set later.
    pub(crate) fn open_with(
        &self,
        defaults: &VersionedLogDefaults,
    ) -> Result<Option<AuditPolicyAndSink>, Failure> {
        let Some(path) = &self.audit_policy_file else { return Ok(None) };
        let policy = read_policy(path)
            .map_err(|error| format!("loading audit policy file: {}: {error}", path.display()))?;

        let mut sinks: Vec<Arc<dyn AuditSink>> = Vec::new();
        if let Some(path) = &self.audit_log_path {
            let mut config = self.log_config(path);
            config.versioned = defaults.clone();
            sinks.push(log(config).map_err(|error| in_file(path, error))?);
        }
        if let Some(path) = &self.audit_webhook_config_file {
            let mut config = WebhookConfig::new(path);
            config.initial_backoff = self.audit_webhook_initial_backoff.unsigned_abs();
            self.webhook.apply(&mut config.delivery);
            sinks.push(webhook(&config)?);
        }

        if sinks.is_empty() {
            return Ok(None);
        }
        let sink: Arc<dyn AuditSink> = Arc::new(sinks);
        Ok(Some((policy, sink)))
    }

    fn log_config(&self, path: &Path) -> LogConfig {
        let mut config = LogConfig::new(path);
        config.format = self.audit_log_format;
        config.max_age_days = self.audit_log_maxage.unwrap_or_default();
        config.max_backups = self.audit_log_maxbackup.unwrap_or_default();
        if self.audit_log_maxsize > 0 {
            config.max_bytes = self.audit_log_maxsize.saturating_mul(MEGABYTE);
        }
        config.compress = self.audit_log_compress;
        self.log.apply(&mut config.delivery);
        config
    }
}

fn read_policy(path: &Path) -> Result<Policy, Failure> {
    let text = kube_shared_base::text::read(path)?;
    Ok(Policy::from_yaml(&text)?)
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::*;

    #[derive(Debug, Parser)]
    struct AuditFlagsTestParser {
        #[command(flatten)]
        audit: AuditFlags,
    }

    #[tokio::test]
    async fn audit_flags_match_upstream() {
        AuditFlagsTestParser::command().debug_assert();
        let dir = tempfile::tempdir().expect("a folder");
        let policy = dir.path().join("policy.yaml");
        let log = dir.path().join("audit.log");
        let text = "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}";
        std::fs::write(&policy, text).expect("written");
        let paths = [
            format!("--audit-policy-file={}", policy.display()),
            format!("--audit-log-path={}", log.display()),
        ];
        let read = |more: &[&str]| {
            let given = ["kube-apiserver"]
                .into_iter()
                .chain(paths.iter().map(String::as_str))
                .chain(more.iter().copied());
            AuditFlagsTestParser::try_parse_from(given).map(|command| command.audit)
        };
        let flags =
            read(&["--audit-log-mode=batch", "--audit-log-batch-max-size=7", "--audit-log-maxsize=5"])
                .expect("flags");
        let config = flags.log_config(&log);
        assert_eq!(
            (config.delivery.mode, config.delivery.batch_events, config.max_bytes),
            (DeliveryMode::Batch, 7, 5 << 20)
        );
        assert!(flags.open().expect("it can be written").is_some() && log.exists());
        let versioned = |more: &[&str]| {
            let defaults = read(more).expect("flags").versioned_defaults();
            (defaults.max_age_days, defaults.max_backups, defaults.never_rotates)
        };
        assert_eq!(versioned(&[]), (366, 100, false));
        let zeros = ["--audit-log-maxage=0", "--audit-log-maxbackup=0", "--audit-log-maxsize=0"];
        assert_eq!(versioned(&zeros), (0, 0, true));
        let wrong =
            read(&["--audit-log-mode=batch", "--audit-log-batch-buffer-size=0"]).expect("flags").open();
        assert!(wrong.expect_err("no buffer").to_string().contains("buffer size"));
        assert!(read(&["--audit-log-mode=later"]).is_err() && read(&["--audit-log-format=xml"]).is_err());
    }
}
