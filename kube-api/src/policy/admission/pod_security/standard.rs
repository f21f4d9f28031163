//! A Pod Security Standard: a level, and the Kubernetes minor version that defines its checks.

use std::collections::BTreeMap;
use std::fmt;

use kube_api_schema::Level;
use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::containers::PodSecurityInput;
use super::{PodSecurityViolation, baseline, restricted};

/// The minor version that stands for `latest`.
pub(super) const LATEST: u32 = u32::MAX;

pub(super) const LABEL_PREFIX: &str = "pod-security.kubernetes.io/";

/// A Pod Security level, ordered from least to most restrictive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PodSecurityLevel {
    Privileged,
    Baseline,
    Restricted,
}

impl PodSecurityLevel {
    fn parse(name: &str) -> Option<Self> {
        [Self::Privileged, Self::Baseline, Self::Restricted].into_iter().find(|level| level.name() == name)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Privileged => "privileged",
            Self::Baseline => "baseline",
            Self::Restricted => "restricted",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PodSecurityStandard {
    pub(super) level: PodSecurityLevel,
    /// The minor version: 34 for `v1.34`.
    pub(super) version: u32,
}

impl fmt::Display for PodSecurityStandard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let level = self.level.name();
        match self.version {
            LATEST => write!(f, "{level}:latest"),
            minor => write!(f, "{level}:v1.{minor}"),
        }
    }
}

/// One Pod Security check.
pub(super) struct PodSecurityCheck {
    pub(super) id: &'static str,
    /// The minor version that introduced the check.
    pub(super) since: u32,
    /// The ID of the `baseline` check that this one replaces.
    pub(super) overrides: Option<&'static str>,
    /// Checks a pod under the given minor version of the standard.
    pub(super) check_pod: fn(&PodSecurityInput<'_>, u32) -> Option<PodSecurityViolation>,
}

impl PodSecurityStandard {
    /// Returns the standard as a cluster at `level` applies it: no later version is known there.
    pub(super) fn at(self, level: Level) -> Self {
        Self { version: self.version.min(level.minor().into()), ..self }
    }

    /// Returns a pod's violations of this standard.
    pub(super) fn violations(self, pod: &PodSecurityInput<'_>) -> Vec<PodSecurityViolation> {
        let restricted_checks: Vec<&PodSecurityCheck> = match self.level {
            PodSecurityLevel::Privileged => return Vec::new(),
            PodSecurityLevel::Baseline => Vec::new(),
            PodSecurityLevel::Restricted => {
                restricted::CHECKS.iter().filter(|check| check.since <= self.version).collect()
            }
        };

        // `restricted` includes the `baseline` checks, except for those of which it has a stricter form.
        let baseline_checks = baseline::CHECKS
            .iter()
            .filter(|check| check.since <= self.version)
            .filter(|check| !restricted_checks.iter().any(|stricter| stricter.overrides == Some(check.id)));

        baseline_checks
            .chain(restricted_checks.iter().copied())
            .filter_map(|check| (check.check_pod)(pod, self.version))
            .collect()
    }

    /// Takes the level and the version from the labels of one mode, where they are set. An invalid level becomes
    /// `fallback`, and an invalid version `latest`.
    fn apply(&mut self, labels: &ModeLabels<'_>, fallback: PodSecurityLevel, errors: &mut Vec<FieldError>) {
        if let Some(value) = labels.level {
            if let Some(level) = PodSecurityLevel::parse(value) {
                self.level = level;
            } else {
                self.level = fallback;
                let path = format!("metadata.labels[{LABEL_PREFIX}{}]", labels.mode);
                errors.push(FieldError::invalid(
                    path,
                    value,
                    "must be one of privileged, baseline, restricted",
                ));
            }
        }

        if let Some(value) = labels.version {
            if let Some(version) = parse_minor_version(value) {
                self.version = version;
            } else {
                self.version = LATEST;
                let path = format!("metadata.labels[{LABEL_PREFIX}{}-version]", labels.mode);
                errors.push(FieldError::invalid(path, value, "must be \"latest\" or \"v1.x\""));
            }
        }
    }
}

/// The values of the two labels that configure one mode.
struct ModeLabels<'l> {
    mode: &'static str,
    level: Option<&'l str>,
    version: Option<&'l str>,
}

impl<'l> ModeLabels<'l> {
    fn read(mode: &'static str, label: impl Fn(&str) -> Option<&'l str>) -> Self {
        Self {
            mode,
            level: label(&format!("{LABEL_PREFIX}{mode}")),
            version: label(&format!("{LABEL_PREFIX}{mode}-version")),
        }
    }
}

/// A namespace's Pod Security standards for the `enforce`, `audit` and `warn` modes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NamespacePodSecurityPolicy {
    pub(super) enforce: PodSecurityStandard,
    pub(super) audit: PodSecurityStandard,
    pub(super) warn: PodSecurityStandard,
}

impl NamespacePodSecurityPolicy {
    /// Parses a namespace's policy from its labels, and also returns the errors for invalid labels.
    pub(super) fn from_namespace(
        defaults: &BTreeMap<String, String>,
        namespace: &Value,
    ) -> (Self, Vec<FieldError>) {
        let privileged = PodSecurityStandard { level: PodSecurityLevel::Privileged, version: LATEST };
        let mut policy = Self { enforce: privileged, audit: privileged, warn: privileged };

        // This runs for every new pod, so skip building the label keys if none can be found.
        let labels = &namespace["metadata"]["labels"];
        if defaults.is_empty() && !has_pod_security_label(labels) {
            return (policy, Vec::new());
        }

        // Only the errors in its own labels count against the namespace, not those in the cluster's defaults.
        policy.apply_labels(|key| defaults.get(key).map(String::as_str));
        let errors = policy.apply_labels(|key| labels.get(key).and_then(Value::as_str));
        (policy, errors)
    }

    fn apply_labels<'l>(&mut self, label: impl Fn(&str) -> Option<&'l str>) -> Vec<FieldError> {
        let enforce = ModeLabels::read("enforce", &label);
        let audit = ModeLabels::read("audit", &label);
        let warn = ModeLabels::read("warn", &label);

        // An invalid level falls back to `restricted` for `enforce`, and to `privileged` for the other modes.
        let mut errors = Vec::new();
        self.enforce.apply(&enforce, PodSecurityLevel::Restricted, &mut errors);
        self.audit.apply(&audit, PodSecurityLevel::Privileged, &mut errors);
        self.warn.apply(&warn, PodSecurityLevel::Privileged, &mut errors);

        // `warn` follows a stricter `enforce` unless it is set, because only `warn` tells the author of a
        // workload that its pods will be rejected.
        let has_valid_enforce_level = enforce.level.and_then(PodSecurityLevel::parse).is_some();
        if has_valid_enforce_level && warn.level.is_none() && self.enforce.level > self.warn.level {
            self.warn.level = self.enforce.level;
            if warn.version.is_none() {
                self.warn.version = self.enforce.version;
            }
        }
        errors
    }

    /// Returns the warning for Pod Security labels on an exempt namespace, where they have no effect.
    pub(super) fn exempt_warning(&self, name: &str, namespace: &Value) -> Option<String> {
        let labels = &namespace["metadata"]["labels"];
        let mut ignored = Vec::new();
        for (mode, standard) in [("enforce", self.enforce), ("audit", self.audit), ("warn", self.warn)] {
            let has_label = labels.get(format!("{LABEL_PREFIX}{mode}")).is_some()
                || labels.get(format!("{LABEL_PREFIX}{mode}-version")).is_some();
            if has_label && standard.level != PodSecurityLevel::Privileged {
                ignored.push(format!("{mode}={standard}"));
            }
        }
        if ignored.is_empty() {
            return None;
        }

        let policy = ignored.join(", ");
        Some(format!(
            "namespace {name:?} is exempt from Pod Security, and the policy ({policy}) will be ignored"
        ))
    }
}

fn has_pod_security_label(labels: &Value) -> bool {
    labels.as_object().is_some_and(|labels| labels.keys().any(|key| key.starts_with(LABEL_PREFIX)))
}

/// Parses `latest` or `v1.N`.
fn parse_minor_version(version: &str) -> Option<u32> {
    if version == "latest" {
        return Some(LATEST);
    }

    // `parse` alone would also accept a plus sign and leading zeros.
    let digits = version.strip_prefix("v1.")?;
    let has_leading_zero = digits != "0" && digits.starts_with('0');
    if has_leading_zero || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    digits.parse().ok()
}
