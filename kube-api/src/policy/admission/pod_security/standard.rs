//! Standards: a level, and the version of Kubernetes that says what it means.

use std::collections::BTreeMap;
use std::fmt;

use kube_api_schema::field::FieldError;
use kube_api_schema::pointer::Reach;
use serde_json::Value;

use super::containers::Pod;
use super::{Violation, baseline, restricted};

/// From everything to little.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    Privileged,
    Baseline,
    Restricted,
}

const LEVELS: [(&str, Level); 3] =
    [("privileged", Level::Privileged), ("baseline", Level::Baseline), ("restricted", Level::Restricted)];

/// The minor version of the newest standard, whatever it is.
pub(super) const LATEST: u32 = u32::MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Standard {
    pub(super) level: Level,
    /// The minor version: 34 for `v1.34`.
    pub(super) version: u32,
}

impl fmt::Display for Standard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let level = LEVELS.iter().find(|(_, level)| *level == self.level).map_or("", |(name, _)| name);
        match self.version {
            LATEST => write!(f, "{level}:latest"),
            minor => write!(f, "{level}:v1.{minor}"),
        }
    }
}

/// A demand of a standard: since which minor version there is one, and which other it takes the place of.
pub(super) struct Check {
    pub(super) id: &'static str,
    pub(super) since: u32,
    pub(super) instead_of: &'static str,
    /// What is wrong with a pod, by the standard of a minor version.
    pub(super) find: fn(&Pod<'_>, u32) -> Option<Violation>,
}

impl Standard {
    /// What a pod does that it may not.
    pub(super) fn violations(self, pod: &Pod<'_>) -> Vec<Violation> {
        let strict: &[Check] = if self.level == Level::Restricted { restricted::CHECKS } else { &[] };
        let strict: Vec<&Check> = strict.iter().filter(|check| check.since <= self.version).collect();
        let common: &[Check] = if self.level == Level::Privileged { &[] } else { baseline::CHECKS };
        let is_replaced = |check: &&Check| strict.iter().any(|other| other.instead_of == check.id);
        let common = common.iter().filter(|check| check.since <= self.version && !is_replaced(check));
        let all: Vec<&Check> = common.chain(strict.iter().copied()).collect();
        all.into_iter().filter_map(|check| (check.find)(pod, self.version)).collect()
    }
}

/// What a namespace says about its pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Policy {
    pub(super) enforce: Standard,
    pub(super) audit: Standard,
    pub(super) warn: Standard,
}

pub(super) const PREFIX: &str = "pod-security.kubernetes.io/";

impl Policy {
    /// The policy of a namespace, and what is wrong with its labels.
    pub(super) fn of(defaults: &BTreeMap<String, String>, namespace: &Value) -> (Self, Vec<FieldError>) {
        let none = Standard { level: Level::Privileged, version: LATEST };
        let mut policy = Self { enforce: none, audit: none, warn: none };
        let labels = &namespace["metadata"]["labels"];
        if defaults.is_empty()
            && !labels.as_object().into_iter().flatten().any(|(key, _)| key.starts_with(PREFIX))
        {
            return (policy, Vec::new());
        }
        policy.read(|label| defaults.get(label).map(String::as_str));
        let errors = policy.read(|label| labels.get(label).and_then(Value::as_str));
        (policy, errors)
    }

    fn read<'l>(&mut self, label: impl Fn(&str) -> Option<&'l str>) -> Vec<FieldError> {
        let mut errors = Vec::new();
        let mut take = |mode: &str, standard: &mut Standard, otherwise: Level| -> [bool; 2] {
            let mut refuse = |label: &str, value: &str, detail: &str| {
                errors.push(FieldError::invalid(format!("metadata.labels[{label}]"), value, detail));
            };
            let (level, version) = (format!("{PREFIX}{mode}"), format!("{PREFIX}{mode}-version"));
            let (given, of) = (label(&level), label(&version));
            let known = given.and_then(|given| LEVELS.iter().find(|(name, _)| *name == given));
            match (given, known) {
                (Some(_), Some((_, known))) => standard.level = *known,
                (Some(given), None) => {
                    standard.level = otherwise;
                    refuse(&level, given, "must be one of privileged, baseline, restricted");
                }
                (None, _) => {}
            }
            if let Some(of) = of {
                standard.version = minor(of).unwrap_or_else(|| {
                    refuse(&version, of, "must be \"latest\" or \"v1.x\"");
                    LATEST
                });
            }
            [known.is_some(), of.is_some()]
        };
        // What cannot be read is strict where pods are refused, and says nothing elsewhere.
        let enforced = take("enforce", &mut self.enforce, Level::Restricted)[0];
        take("audit", &mut self.audit, Level::Privileged);
        let [_, versioned] = take("warn", &mut self.warn, Level::Privileged);
        if enforced && label(&format!("{PREFIX}warn")).is_none() && self.enforce.level > self.warn.level {
            self.warn.level = self.enforce.level;
            if !versioned {
                self.warn.version = self.enforce.version;
            }
        }
        errors
    }

    /// What to tell somebody who labels a namespace that nobody looks at.
    pub(super) fn ignored(&self, name: &str, namespace: &Value) -> Option<String> {
        let labels = namespace.at("/metadata/labels").unwrap_or(&Value::Null);
        let modes = [("enforce", self.enforce), ("audit", self.audit), ("warn", self.warn)];
        let given = modes.iter().filter(|(mode, standard)| {
            let label = |suffix: &str| labels.get(format!("{PREFIX}{mode}{suffix}")).is_some();
            standard.level != Level::Privileged && (label("") || label("-version"))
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

fn minor(version: &str) -> Option<u32> {
    if version == "latest" {
        return Some(LATEST);
    }
    let digits = version.strip_prefix("v1.")?;
    let plain = digits.bytes().all(|b| b.is_ascii_digit()) && (digits == "0" || !digits.starts_with('0'));
    digits.parse().ok().filter(|_| plain)
}
