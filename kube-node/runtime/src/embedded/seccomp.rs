//! Loads `RuntimeDefault` and `Localhost` seccomp profiles, in the JSON format common to container runtimes.
//! Rules can be conditional on capabilities, architecture and kernel version; a container's filter contains
//! only the rules that apply to it.

use std::path::Path;

use kube_node_host::kernel::{KernelVersion, ParseKernelVersionError};
use kube_node_host::oci::{Seccomp, SeccompAction, SeccompArg, Syscall};
use kube_node_seam::SecurityProfile;
use kube_shared_base::bounded;
use serde::Deserialize;

use crate::image::nullable;

/// The `RuntimeDefault` profile. As in other runtimes, it allows all syscalls that ordinary programs need.
const DEFAULT_PROFILE: &str = include_str!("seccomp/default.json");

/// The maximum size of a seccomp profile file, in bytes.
const MAX_PROFILE_BYTES: u64 = 1 << 20;

/// The host architecture's name in seccomp profiles.
const HOST_ARCH: &str = match std::env::consts::ARCH.as_bytes() {
    b"x86_64" => "amd64",
    b"aarch64" => "arm64",
    _ => std::env::consts::ARCH,
};

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SeccompProfile {
    default_action: SeccompAction,
    default_errno_ret: Option<u32>,
    #[serde(default, deserialize_with = "nullable")]
    architectures: Vec<String>,
    #[serde(default, deserialize_with = "nullable")]
    arch_map: Vec<ArchMapEntry>,
    #[serde(default, deserialize_with = "nullable")]
    flags: Vec<String>,
    #[serde(default, deserialize_with = "nullable")]
    syscalls: Vec<SyscallRule>,
}

/// An `archMap` entry: a syscall architecture and its legacy sub-architectures.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ArchMapEntry {
    architecture: String,
    #[serde(default, deserialize_with = "nullable")]
    sub_architectures: Vec<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SyscallRule {
    #[serde(default, deserialize_with = "nullable")]
    names: Vec<String>,
    /// The name of a single syscall, used by old profiles instead of `names`.
    #[serde(default)]
    name: String,
    action: SeccompAction,
    errno_ret: Option<u32>,
    #[serde(default, deserialize_with = "nullable")]
    args: Vec<SeccompArg>,
    #[serde(default, deserialize_with = "nullable")]
    includes: RuleConditions,
    #[serde(default, deserialize_with = "nullable")]
    excludes: RuleConditions,
}

/// The `includes` or `excludes` conditions of a seccomp rule.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct RuleConditions {
    #[serde(default, deserialize_with = "nullable")]
    caps: Vec<String>,
    #[serde(default, deserialize_with = "nullable")]
    arches: Vec<String>,
    min_kernel: Option<String>,
}

/// A seccomp profile that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("cannot load seccomp profile {name:?}: {source}")]
pub(super) struct SeccompError {
    name: String,
    source: ProfileError,
}

#[derive(Debug, thiserror::Error)]
enum ProfileError {
    #[error(transparent)]
    Read(#[from] std::io::Error),
    #[error(transparent)]
    Parse(#[from] serde_json::Error),
    #[error(transparent)]
    KernelVersion(#[from] ParseKernelVersionError),
}

/// Builds the seccomp filter for a container with the given capabilities (`CAP_…`).
pub(super) fn filter(
    profile: &SecurityProfile,
    capabilities: &[String],
) -> Result<Option<Seccomp>, SeccompError> {
    let (name, result) = match profile {
        SecurityProfile::Unconfined => return Ok(None),
        SecurityProfile::RuntimeDefault => {
            ("the runtime's default", from_json(DEFAULT_PROFILE, capabilities))
        }
        SecurityProfile::Localhost(path) => (path.as_str(), from_file(Path::new(path), capabilities)),
    };
    let filter = result.map_err(|source| SeccompError { name: name.to_owned(), source })?;
    Ok(Some(filter))
}

fn from_file(path: &Path, capabilities: &[String]) -> Result<Seccomp, ProfileError> {
    let bytes = bounded::read_regular(path, MAX_PROFILE_BYTES)?;
    let json = kube_shared_base::text::decode(bytes)?;
    from_json(&json, capabilities)
}

fn from_json(json: &str, capabilities: &[String]) -> Result<Seccomp, ProfileError> {
    let profile: SeccompProfile = serde_json::from_str(json)?;
    profile.resolve(capabilities, KernelVersion::running())
}

impl SeccompProfile {
    /// Converts the profile to an OCI filter, with only the rules whose conditions hold.
    fn resolve(self, capabilities: &[String], kernel: KernelVersion) -> Result<Seccomp, ProfileError> {
        let mut syscalls = Vec::new();
        for rule in self.syscalls {
            let is_included = rule.includes.all_hold(capabilities, kernel)?;
            let is_excluded = rule.excludes.any_holds(capabilities, kernel)?;
            if !is_included || is_excluded {
                continue;
            }

            let SyscallRule { mut names, name, action, errno_ret, args, .. } = rule;
            if !name.is_empty() {
                names.push(name);
            }
            syscalls.push(Syscall { names, action, errno_ret, args });
        }

        let mut architectures = self.architectures;
        for entry in self.arch_map {
            architectures.extend(entry.sub_architectures);
            architectures.push(entry.architecture);
        }

        Ok(Seccomp {
            default_action: self.default_action,
            default_errno_ret: self.default_errno_ret,
            architectures,
            flags: self.flags,
            syscalls,
        })
    }
}

impl RuleConditions {
    /// Returns whether all conditions that are given hold, as `includes` requires.
    fn all_hold(&self, capabilities: &[String], kernel: KernelVersion) -> Result<bool, ProfileError> {
        let has_capabilities = self.caps.iter().all(|capability| capabilities.contains(capability));
        let has_arch = self.arches.is_empty() || self.lists_host_arch();
        if !has_capabilities || !has_arch {
            return Ok(false);
        }
        Ok(self.minimum_kernel()?.is_none_or(|minimum| kernel >= minimum))
    }

    /// Returns whether any condition holds, which is enough for `excludes`.
    fn any_holds(&self, capabilities: &[String], kernel: KernelVersion) -> Result<bool, ProfileError> {
        if self.caps.iter().any(|capability| capabilities.contains(capability)) || self.lists_host_arch() {
            return Ok(true);
        }
        Ok(self.minimum_kernel()?.is_some_and(|minimum| kernel >= minimum))
    }

    fn lists_host_arch(&self) -> bool {
        self.arches.iter().any(|arch| arch == HOST_ARCH)
    }

    fn minimum_kernel(&self) -> Result<Option<KernelVersion>, ProfileError> {
        let Some(text) = &self.min_kernel else { return Ok(None) };
        Ok(Some(text.parse::<KernelVersion>()?))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn names(filter: &Seccomp) -> Vec<&str> {
        filter.syscalls.iter().flat_map(|rule| &rule.names).map(String::as_str).collect()
    }

    #[test]
    fn seccomp_rules_depend_on_capabilities_architecture_and_kernel() {
        let check = |conditions: Value, expected: bool| {
            let mut rule = json!({"names": ["read"], "action": "SCMP_ACT_ALLOW", "args": null});
            rule.as_object_mut().unwrap().extend(conditions.as_object().unwrap().clone());
            let profile = json!({"defaultAction": "SCMP_ACT_ERRNO", "syscalls": [rule]});
            let profile: SeccompProfile = serde_json::from_value(profile).unwrap();
            let filter = profile.resolve(&["CAP_KILL".to_owned()], KernelVersion(5, 10)).unwrap();
            assert_eq!(!filter.syscalls.is_empty(), expected, "{conditions}");
        };
        check(json!({"includes": null, "excludes": {}}), true);
        check(json!({"includes": {"caps": ["CAP_KILL"]}}), true);
        check(json!({"includes": {"caps": ["CAP_KILL", "CAP_CHOWN"]}}), false);
        check(json!({"excludes": {"caps": ["CAP_KILL", "CAP_CHOWN"]}}), false);
        check(json!({"includes": {"arches": ["other", HOST_ARCH]}}), true);
        check(json!({"includes": {"arches": ["other"]}}), false);
        check(json!({"excludes": {"arches": [HOST_ARCH]}}), false);
        check(json!({"includes": {"minKernel": "5.10"}}), true);
        check(json!({"includes": {"minKernel": "5.11"}}), false);
        check(json!({"excludes": {"minKernel": "4.8"}}), false);
    }

    #[test]
    fn default_profile_allows_more_syscalls_with_capabilities() {
        let filter = |capabilities: &[&str]| {
            let capabilities: Vec<String> = capabilities.iter().map(|name| (*name).to_owned()).collect();
            filter(&SecurityProfile::RuntimeDefault, &capabilities).unwrap().unwrap()
        };
        let few = filter(&[]);
        let many = filter(&["CAP_SYS_ADMIN"]);
        let denied = |filter: &Seccomp| {
            let denied = filter.syscalls.iter().filter(|rule| rule.action != SeccompAction::Allow);
            denied.flat_map(|rule| rule.names.clone()).collect::<Vec<_>>()
        };
        assert_eq!((denied(&few), denied(&many)), (vec!["clone3".to_owned()], vec![]));
        assert!(names(&few).contains(&"openat") && !names(&few).contains(&"mount"));
        assert!(names(&many).contains(&"mount") && !names(&many).contains(&"init_module"));
    }

    #[test]
    fn security_missing_or_invalid_profile_is_rejected_with_reason() {
        let dir = tempfile::tempdir().unwrap();
        let error_for = |name: &str| {
            let path = dir.path().join(name).display().to_string();
            filter(&SecurityProfile::Localhost(path), &[]).unwrap_err().to_string()
        };
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        write("broken", "{");
        write("asks", "{\"defaultAction\": \"SCMP_ACT_NOTIFY\"}");
        write(
            "kernel",
            "{\"defaultAction\": \"SCMP_ACT_ALLOW\", \"syscalls\": [{\"name\": \"read\", \"action\": \"SCMP_ACT_LOG\", \"includes\": {\"minKernel\": \"x\"}}]}",
        );
        for (name, reason) in [
            ("missing", "No such file"),
            ("broken", "EOF"),
            ("asks", "SCMP_ACT_NOTIFY"),
            ("kernel", "not a kernel version"),
            ("", "not a regular file"),
        ] {
            assert!(error_for(name).contains(reason), "{}", error_for(name));
        }
    }
}
