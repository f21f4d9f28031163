//! A Pod Security Standard: a level, and the Kubernetes minor version that defines its checks.

use std::collections::BTreeMap;
use std::fmt;

use kube_api_schema::Level;
use kube_api_schema::field::FieldError;
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::containers::PodSecurityInput;
use super::{PodSecurityViolation, baseline, restricted};

/// A Pod Security level, ordered from least to most restrictive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PodSecurityLevel {
    Privileged,
    Baseline,
    Restricted,
}

const LEVELS: [(&str, PodSecurityLevel); 3] = [
    ("privileged", PodSecurityLevel::Privileged),
    ("baseline", PodSecurityLevel::Baseline),
    ("restricted", PodSecurityLevel::Restricted),
];

/// The minor version that stands for `latest`.
pub(super) const LATEST: u32 = u32::MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PodSecurityStandard {
    pub(super) level: PodSecurityLevel,
    /// The minor version: 34 for `v1.34`.
    pub(super) version: u32,
}

impl fmt::Display for PodSecurityStandard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let level = LEVELS.iter().find(|(_, level)| *level == self.level).map_or("", |(name, _)| name);
        match self.version {
            LATEST => write!(f, "{level}:latest"),
            minor => write!(f, "{level}:v1.{minor}"),
        }
    }
}

/// One Pod Security check, with the minor version that introduced it and the ID of the check that it overrides.
pub(super) struct PodSecurityCheck {
    pub(super) id: &'static str,
    pub(super) since: u32,
    pub(super) overrides: &'static str,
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
        let strict: &[PodSecurityCheck] =
            if self.level == PodSecurityLevel::Restricted { restricted::CHECKS } else { &[] };
        let strict: Vec<&PodSecurityCheck> =
            strict.iter().filter(|check| check.since <= self.version).collect();
        let common: &[PodSecurityCheck] =
            if self.level == PodSecurityLevel::Privileged { &[] } else { baseline::CHECKS };
        let is_replaced = |check: &&PodSecurityCheck| strict.iter().any(|other| other.overrides == check.id);
        let common = common.iter().filter(|check| check.since <= self.version && !is_replaced(check));
        let all: Vec<&PodSecurityCheck> = common.chain(strict.iter().copied()).collect();
        all.into_iter().filter_map(|check| (check.check_pod)(pod, self.version)).collect()
    }
}

/// A namespace's Pod Security standards for the `enforce`, `audit` and `warn` modes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NamespacePodSecurityPolicy {
    pub(super) enforce: PodSecurityStandard,
    pub(super) audit: PodSecurityStandard,
    pub(super) warn: PodSecurityStandard,
}

pub(super) const LABEL_PREFIX: &str = "pod-security.kubernetes.io/";

impl NamespacePodSecurityPolicy {
    /// Parses a namespace's policy from its labels, and also returns the errors for invalid labels.
    pub(super) fn from_namespace(
        defaults: &BTreeMap<String, String>,
        namespace: &Value,
    ) -> (Self, Vec<FieldError>) {
        let none = PodSecurityStandard { level: PodSecurityLevel::Privileged, version: LATEST };
        let mut policy = Self { enforce: none, audit: none, warn: none };
        let labels = &namespace["metadata"]["labels"];
        if defaults.is_empty()
            && !labels.as_object().into_iter().flatten().any(|(key, _)| key.starts_with(LABEL_PREFIX))
        {
            return (policy, Vec::new());
        }
        policy.apply_labels(|label| defaults.get(label).map(String::as_str));
        let errors = policy.apply_labels(|label| labels.get(label).and_then(Value::as_str));
        (policy, errors)
    }

    fn apply_labels<'l>(&mut self, label: impl Fn(&str) -> Option<&'l str>) -> Vec<FieldError> {
        let mut errors = Vec::new();
        let mut parse_mode =
            |mode: &str, standard: &mut PodSecurityStandard, fallback: PodSecurityLevel| -> [bool; 2] {
                let mut add_error = |label: &str, value: &str, detail: &str| {
                    errors.push(FieldError::invalid(format!("metadata.labels[{label}]"), value, detail));
                };
                let level = format!("{LABEL_PREFIX}{mode}");
                let version = format!("{LABEL_PREFIX}{mode}-version");
                let level_label = label(&level);
                let version_label = label(&version);
                let parsed =
                    level_label.and_then(|level_label| LEVELS.iter().find(|(name, _)| *name == level_label));
                match (level_label, parsed) {
                    (Some(_), Some((_, parsed))) => standard.level = *parsed,
                    (Some(level_label), None) => {
                        standard.level = fallback;
                        add_error(&level, level_label, "must be one of privileged, baseline, restricted");
                    }
                    (None, _) => {}
                }
                if let Some(version_label) = version_label {
                    standard.version = parse_minor_version(version_label).unwrap_or_else(|| {
                        add_error(&version, version_label, "must be \"latest\" or \"v1.x\"");
                        LATEST
                    });
                }
                [parsed.is_some(), version_label.is_some()]
            };
        // An invalid level falls back to `restricted` for `enforce`, and to `privileged` for the other modes.
        let enforced = parse_mode("enforce", &mut self.enforce, PodSecurityLevel::Restricted)[0];
        parse_mode("audit", &mut self.audit, PodSecurityLevel::Privileged);
        let [_, versioned] = parse_mode("warn", &mut self.warn, PodSecurityLevel::Privileged);
        if enforced && label(&format!("{LABEL_PREFIX}warn")).is_none() && self.enforce.level > self.warn.level
        {
            self.warn.level = self.enforce.level;
            if !versioned {
                self.warn.version = self.enforce.version;
            }
        }
        errors
    }

    /// Returns the warning for Pod Security labels on an exempt namespace, where they have no effect.
    pub(super) fn exempt_warning(&self, name: &str, namespace: &Value) -> Option<String> {
        let labels = namespace.at("/metadata/labels").unwrap_or(&Value::Null);
        let modes = [("enforce", self.enforce), ("audit", self.audit), ("warn", self.warn)];
        let given = modes.iter().filter(|(mode, standard)| {
            let label = |suffix: &str| labels.get(format!("{LABEL_PREFIX}{mode}{suffix}")).is_some();
            standard.level != PodSecurityLevel::Privileged && (label("") || label("-version"))
        });
        let given: Vec<String> = given.map(|(mode, standard)| format!("{mode}={standard}")).collect();
        (!given.is_empty()).then(|| {
            let policy = given.join(", ");
            format!(
                "namespace {name:?} is exempt from Pod Security, and the policy ({policy}) will be ignored"
            )
        })
    }
}

fn parse_minor_version(version: &str) -> Option<u32> {
    if version == "latest" {
        return Some(LATEST);
    }
    let digits = version.strip_prefix("v1.")?;
    let is_canonical =
        digits.bytes().all(|b| b.is_ascii_digit()) && (digits == "0" || !digits.starts_with('0'));
    digits.parse().ok().filter(|_| is_canonical)
}
