//! Seccomp profiles: the runtime's own, and those on the node, in the format that container runtimes share. A profile says which rules are for which
//! capabilities, processors and kernels; a container's filter has those that are for it.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

use kube_node_host::kernel::Version;
use kube_node_host::oci::{Action, Arg, Seccomp, Syscall};
use kube_node_seam::SecurityProfile;
use serde::{Deserialize, Deserializer};

/// What containers get that ask for the runtime's default: all that ordinary programs need, as in other runtimes.
const DEFAULT: &str = include_str!("seccomp/default.json");

/// The largest file that is read as a profile, in bytes.
const LARGEST: u64 = 1 << 20;

/// The processor, as profiles call it.
const PROCESSOR: &str = match std::env::consts::ARCH.as_bytes() {
    b"x86_64" => "amd64",
    b"aarch64" => "arm64",
    _ => std::env::consts::ARCH,
};

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Profile {
    default_action: Action,
    default_errno_ret: Option<u32>,
    #[serde(default, deserialize_with = "nullable")]
    architectures: Vec<String>,
    #[serde(default, deserialize_with = "nullable")]
    arch_map: Vec<Architecture>,
    #[serde(default, deserialize_with = "nullable")]
    flags: Vec<String>,
    #[serde(default, deserialize_with = "nullable")]
    syscalls: Vec<Rule>,
}

/// A processor's calling convention, and the older ones that come with it.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Architecture {
    architecture: String,
    #[serde(default, deserialize_with = "nullable")]
    sub_architectures: Vec<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rule {
    #[serde(default, deserialize_with = "nullable")]
    names: Vec<String>,
    /// The only call, in old profiles.
    #[serde(default)]
    name: String,
    action: Action,
    errno_ret: Option<u32>,
    #[serde(default, deserialize_with = "nullable")]
    args: Vec<Arg>,
    #[serde(default, deserialize_with = "nullable")]
    includes: Circumstances,
    #[serde(default, deserialize_with = "nullable")]
    excludes: Circumstances,
}

/// When a rule holds, or does not.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Circumstances {
    #[serde(default, deserialize_with = "nullable")]
    caps: Vec<String>,
    #[serde(default, deserialize_with = "nullable")]
    arches: Vec<String>,
    min_kernel: Option<String>,
}

/// Profiles are written by programs that have `null` for an empty list.
fn nullable<'de, T: Deserialize<'de> + Default, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

/// The filter of a container with these capabilities (`CAP_…`); the error is for the user.
pub(super) fn filter(profile: &SecurityProfile, capabilities: &[String]) -> Result<Option<Seccomp>, String> {
    let (text, name) = match profile {
        SecurityProfile::Unconfined => return Ok(None),
        SecurityProfile::RuntimeDefault => (DEFAULT.to_owned(), "the runtime's default"),
        SecurityProfile::Localhost(path) => (read(Path::new(path))?, path.as_str()),
    };
    let failed = |error: &dyn std::fmt::Display| format!("cannot load seccomp profile {name:?}: {error}");
    let profile: Profile = serde_json::from_str(&text).map_err(|error| failed(&error))?;
    profile.resolve(capabilities, Version::running()).map(Some).map_err(|error| failed(&error))
}

fn read(path: &Path) -> Result<String, String> {
    let failed = |error: &dyn std::fmt::Display| format!("cannot load seccomp profile {path:?}: {error}");
    let meta = fs::metadata(path).map_err(|error| failed(&error))?;
    if !meta.is_file() || meta.len() > LARGEST {
        return Err(failed(&format_args!("not a file of at most {LARGEST} bytes")));
    }
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(|error| failed(&error))?;
    file.take(LARGEST).read_to_end(&mut bytes).map_err(|error| failed(&error))?;
    kube_api_compat::text::decode(bytes).map_err(|error| failed(&error))
}

impl Profile {
    fn resolve(self, capabilities: &[String], kernel: Version) -> Result<Seccomp, String> {
        let mut syscalls = Vec::new();
        for rule in self.syscalls {
            if !rule.holds(capabilities, kernel)? {
                continue;
            }
            let Rule { mut names, name, action, errno_ret, args, .. } = rule;
            names.extend((!name.is_empty()).then_some(name));
            syscalls.push(Syscall { names, action, errno_ret, args });
        }
        let mapped = self.arch_map.into_iter();
        let mapped = mapped.flat_map(|known| known.sub_architectures.into_iter().chain([known.architecture]));
        Ok(Seccomp {
            default_action: self.default_action,
            default_errno_ret: self.default_errno_ret,
            architectures: self.architectures.into_iter().chain(mapped).collect(),
            flags: self.flags,
            syscalls,
        })
    }
}

impl Rule {
    fn holds(&self, capabilities: &[String], kernel: Version) -> Result<bool, String> {
        let has = |capability: &String| capabilities.contains(capability);
        let is_here = |arches: &[String]| arches.iter().any(|arch| arch == PROCESSOR);
        let since = |circumstances: &Circumstances| {
            circumstances
                .min_kernel
                .as_ref()
                .map(|text| text.parse().map(|least| kernel >= least))
                .transpose()
        };
        let Self { includes, excludes, .. } = self;
        let included = includes.caps.iter().all(has)
            && (includes.arches.is_empty() || is_here(&includes.arches))
            && since(includes)?.unwrap_or(true);
        let excluded =
            excludes.caps.iter().any(has) || is_here(&excludes.arches) || since(excludes)?.unwrap_or(false);
        Ok(included && !excluded)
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
    fn a_rule_is_for_capabilities_processors_and_kernels() {
        let check = |circumstances: Value, expected: bool| {
            let mut rule = json!({"names": ["read"], "action": "SCMP_ACT_ALLOW", "args": null});
            rule.as_object_mut().unwrap().extend(circumstances.as_object().unwrap().clone());
            let profile = json!({"defaultAction": "SCMP_ACT_ERRNO", "syscalls": [rule]});
            let profile: Profile = serde_json::from_value(profile).unwrap();
            let filter = profile.resolve(&["CAP_KILL".to_owned()], Version(5, 10)).unwrap();
            assert_eq!(!filter.syscalls.is_empty(), expected, "{circumstances}");
        };
        check(json!({"includes": null, "excludes": {}}), true);
        check(json!({"includes": {"caps": ["CAP_KILL"]}}), true);
        check(json!({"includes": {"caps": ["CAP_KILL", "CAP_CHOWN"]}}), false);
        check(json!({"excludes": {"caps": ["CAP_KILL", "CAP_CHOWN"]}}), false);
        check(json!({"includes": {"arches": ["other", PROCESSOR]}}), true);
        check(json!({"includes": {"arches": ["other"]}}), false);
        check(json!({"excludes": {"arches": [PROCESSOR]}}), false);
        check(json!({"includes": {"minKernel": "5.10"}}), true);
        check(json!({"includes": {"minKernel": "5.11"}}), false);
        check(json!({"excludes": {"minKernel": "4.8"}}), false);
    }

    #[test]
    fn the_default_grows_with_capabilities() {
        let filter = |capabilities: &[&str]| {
            let capabilities: Vec<String> = capabilities.iter().map(|name| (*name).to_owned()).collect();
            filter(&SecurityProfile::RuntimeDefault, &capabilities).unwrap().unwrap()
        };
        let (few, many) = (filter(&[]), filter(&["CAP_SYS_ADMIN"]));
        let denied = |filter: &Seccomp| {
            let denied = filter.syscalls.iter().filter(|rule| rule.action != Action::Allow);
            denied.flat_map(|rule| rule.names.clone()).collect::<Vec<_>>()
        };
        assert_eq!((denied(&few), denied(&many)), (vec!["clone3".to_owned()], vec![]));
        assert!(names(&few).contains(&"openat") && !names(&few).contains(&"mount"));
        assert!(names(&many).contains(&"mount") && !names(&many).contains(&"init_module"));
    }

    #[test]
    fn security_48_a_missing_or_bad_profile_is_refused_with_the_reason() {
        let dir = tempfile::tempdir().unwrap();
        let refusal = |name: &str| {
            let path = dir.path().join(name).display().to_string();
            filter(&SecurityProfile::Localhost(path), &[]).unwrap_err()
        };
        let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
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
            ("", "not a file"),
        ] {
            assert!(refusal(name).contains(reason), "{}", refusal(name));
        }
    }
}
