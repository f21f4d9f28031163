//! Applies resource limits and device rules to cgroups.

use std::fs;
use std::io;
use std::path::Path;

use super::weights::shares_to_weight;
use super::{CgroupHierarchies, cgroup_dir, subdirs};
use crate::oci::{DeviceKind, DeviceRule, HugepageLimit, Memory, Resources};
use crate::user_namespace;

/// A value to write to one cgroup file.
#[derive(Debug, PartialEq, Eq)]
struct CgroupSetting {
    controller: &'static str,
    file: String,
    value: String,
}

/// The cgroup v1 limit on memory plus swap.
const V1_SWAP_LIMIT_FILE: &str = "memory.memsw.limit_in_bytes";
/// The cgroup v2 limit on swap alone.
const V2_SWAP_LIMIT_FILE: &str = "memory.swap.max";
const SWAP_LIMIT_FILES: [&str; 2] = [V1_SWAP_LIMIT_FILE, V2_SWAP_LIMIT_FILE];

/// The largest page size. The kernel rounds memory limits down to whole pages.
const MAX_PAGE_SIZE: u64 = 64 << 10;
/// The kernel's default CFS period in microseconds.
const DEFAULT_PERIOD: u64 = 100_000;

fn set(controller: &'static str, file: impl Into<String>, value: impl ToString) -> CgroupSetting {
    CgroupSetting { controller, file: file.into(), value: value.to_string() }
}

/// Returns whether a cgroup file may be missing. Swap limits and hugepage limits of every size are requested
/// even if the kernel lacks support.
fn is_optional(controller: &str, file: &str) -> bool {
    controller == "hugetlb" || SWAP_LIMIT_FILES.contains(&file)
}

impl CgroupHierarchies {
    /// Applies resource limits to a cgroup. Unset limits are left unchanged.
    pub fn apply_limits(&self, group: &str, resources: &Resources) -> io::Result<()> {
        // The memory limit must not exceed the memory+swap limit. When both increase, the first write fails
        // until the second is done, so retry failed writes.
        let mut failed = Vec::new();
        for setting in self.settings(resources) {
            if self.write_setting(group, &setting).is_err() {
                failed.push(setting);
            }
        }

        for setting in &failed {
            self.write_setting(group, setting)?;
        }
        Ok(())
    }

    /// Returns whether a cgroup already has these limits. An optional limit whose cgroup file the kernel
    /// lacks counts as applied.
    pub fn has_limits(&self, group: &str, resources: &Resources) -> bool {
        self.settings(resources).iter().all(|setting| self.has_setting(group, setting))
    }

    fn has_setting(&self, group: &str, setting: &CgroupSetting) -> bool {
        let CgroupSetting { controller, file, value } = setting;
        let actual = self.read_file(controller, group, file);
        if actual.is_empty() {
            return is_optional(controller, file) || self.file_path(controller, group, file).is_none();
        }

        if file.starts_with("memory.")
            && let Ok(actual_bytes) = actual.trim().parse::<u64>()
            && let Ok(desired_bytes) = value.parse::<u64>()
        {
            return actual_bytes.abs_diff(desired_bytes) < MAX_PAGE_SIZE;
        }
        actual.trim() == value
    }

    /// Returns whether swap can be limited. On cgroup v2 the root has no swap limit file, so its children are
    /// checked too.
    pub fn supports_swap_limit(&self) -> bool {
        let Some(root) = self.main() else { return false };
        has_swap_limit_file(root) || subdirs(root).iter().any(|dir| has_swap_limit_file(dir))
    }

    /// Sets `memory.swappiness` to 0 on cgroup v1. Child cgroups created afterwards inherit it, even those
    /// without a memory limit.
    pub fn disable_swappiness(&self, group: &str) -> io::Result<()> {
        if self.is_unified() {
            Ok(())
        } else {
            self.write_setting(group, &set("memory", "memory.swappiness", 0))
        }
    }

    fn write_setting(&self, group: &str, setting: &CgroupSetting) -> io::Result<()> {
        let CgroupSetting { controller, file, value } = setting;
        let Some(path) = self.file_path(controller, group, file) else { return Ok(()) };
        if (is_optional(controller, file) && !path.exists()) || self.is_undelegated(file) {
            return Ok(());
        }
        fs::write(&path, value).map_err(|error| {
            io::Error::new(error.kind(), format!("write {value:?} to {}: {error}", path.display()))
        })
    }

    /// Whether a user namespace lacks the file's controller. The kubelet then reports the limit as not enforced.
    fn is_undelegated(&self, file: &str) -> bool {
        let controller = file.split('.').next().filter(|prefix| *prefix != "cgroup");
        user_namespace::is_nested() && controller.is_some_and(|name| !self.has_controller(name))
    }

    fn settings(&self, resources: &Resources) -> Vec<CgroupSetting> {
        let mut settings = if self.is_unified() { v2_settings(resources) } else { v1_settings(resources) };

        // The remaining files have the same names in both versions.
        if !resources.cpu.cpus.is_empty() {
            settings.push(set("cpuset", "cpuset.cpus", &resources.cpu.cpus));
        }
        if !resources.cpu.mems.is_empty() {
            settings.push(set("cpuset", "cpuset.mems", &resources.cpu.mems));
        }
        match &resources.pids {
            Some(pids) if pids.limit > 0 => settings.push(set("pids", "pids.max", pids.limit)),
            Some(_) => settings.push(set("pids", "pids.max", "max")),
            None => {}
        }
        settings
    }

    /// Applies device rules to a newly created cgroup.
    pub fn restrict_devices(&self, group: &str, rules: &[DeviceRule]) -> io::Result<()> {
        // A new cgroup inherits its parent's device access and cannot exceed it, so allow rules alone change
        // nothing. A user namespace can neither attach rules nor create device nodes.
        if rules.iter().all(|rule| rule.allow) || user_namespace::is_nested() {
            return Ok(());
        }
        match (self.v1.get("devices"), &self.v2) {
            (Some(root), _) => write_rules(&cgroup_dir(root, group), rules),
            (None, Some(root)) => attach_rules(&cgroup_dir(root, group), rules),
            (None, None) => Err(io::Error::other("there is no device controller")),
        }
    }
}

/// Writes device rules to `devices.allow` and `devices.deny` (cgroup v1).
fn write_rules(dir: &Path, rules: &[DeviceRule]) -> io::Result<()> {
    for rule in rules {
        let file = if rule.allow { "devices.allow" } else { "devices.deny" };
        fs::write(dir.join(file), device_line(rule))?;
    }
    Ok(())
}

/// Attaches device rules as an eBPF program (cgroup v2).
#[cfg(target_os = "linux")]
fn attach_rules(dir: &Path, rules: &[DeviceRule]) -> io::Result<()> {
    use std::os::fd::AsFd;
    let program = super::bpf::load_device_program(&super::device_program::compile(rules))?;
    super::bpf::attach_device_program(fs::File::open(dir)?.as_fd(), program.as_fd())
}

#[cfg(not(target_os = "linux"))]
fn attach_rules(_: &Path, _: &[DeviceRule]) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

fn has_swap_limit_file(dir: &Path) -> bool {
    SWAP_LIMIT_FILES.iter().any(|file| dir.join(file).exists())
}

fn v1_settings(resources: &Resources) -> Vec<CgroupSetting> {
    let mut settings = Vec::new();
    if let Some(limit) = resources.memory.limit {
        settings.push(set("memory", "memory.limit_in_bytes", limit));
    }
    if let Some(memory_and_swap) = resources.memory.swap {
        settings.push(set("memory", V1_SWAP_LIMIT_FILE, memory_and_swap));
    }

    let cpu = &resources.cpu;
    if let Some(shares) = cpu.shares {
        settings.push(set("cpu", "cpu.shares", shares));
    }
    if let Some(quota) = cpu.quota {
        settings.push(set("cpu", "cpu.cfs_period_us", cpu.period.unwrap_or(DEFAULT_PERIOD)));
        settings.push(set("cpu", "cpu.cfs_quota_us", quota));
    }
    for huge in &resources.hugepage_limits {
        settings.extend(hugetlb_settings(huge, "limit_in_bytes"));
    }
    settings
}

fn v2_settings(resources: &Resources) -> Vec<CgroupSetting> {
    let mut settings = Vec::new();
    if let Some(limit) = resources.memory.limit {
        settings.push(set("memory", "memory.max", v2_limit(limit)));
    }
    // The OCI spec limits memory plus swap, but cgroup v2 limits swap alone. An explicit swap limit wins.
    if let Memory { limit: Some(limit), swap: Some(memory_and_swap) } = resources.memory
        && !resources.unified.contains_key(V2_SWAP_LIMIT_FILE)
    {
        let is_unlimited = limit < 0 || memory_and_swap < 0;
        let swap = if is_unlimited { -1 } else { memory_and_swap.saturating_sub(limit).max(0) };
        settings.push(set("memory", V2_SWAP_LIMIT_FILE, v2_limit(swap)));
    }

    let cpu = &resources.cpu;
    if let Some(shares) = cpu.shares {
        settings.push(set("cpu", "cpu.weight", shares_to_weight(shares)));
    }
    if let Some(quota) = cpu.quota {
        let period = cpu.period.unwrap_or(DEFAULT_PERIOD);
        settings.push(set("cpu", "cpu.max", format!("{} {period}", v2_limit(quota))));
    }

    for huge in &resources.hugepage_limits {
        settings.extend(hugetlb_settings(huge, "max"));
    }
    for (file, value) in &resources.unified {
        // A name with a slash could refer to a file outside the cgroup.
        if !file.contains('/') {
            settings.push(set("unified", file.as_str(), value));
        }
    }
    settings
}

/// Formats an OCI limit, which is negative if unlimited, for a cgroup v2 file.
fn v2_limit(limit: i64) -> String {
    if limit < 0 { "max".to_owned() } else { limit.to_string() }
}

/// Limits huge pages in use, and reserved ones. Without the latter, `mmap` would succeed and the process be
/// killed at its first access, instead of falling back to regular pages.
fn hugetlb_settings(huge: &HugepageLimit, suffix: &str) -> [CgroupSetting; 2] {
    let HugepageLimit { page_size, limit } = huge;
    [
        set("hugetlb", format!("hugetlb.{page_size}.{suffix}"), limit),
        set("hugetlb", format!("hugetlb.{page_size}.rsvd.{suffix}"), limit),
    ]
}

/// Formats a device rule for the cgroup v1 `devices.allow` and `devices.deny` files.
fn device_line(rule: &DeviceRule) -> String {
    let kind = match rule.kind {
        None => 'a',
        Some(DeviceKind::Block) => 'b',
        Some(DeviceKind::Character) => 'c',
    };
    format!("{kind} {}:{} {}", number_or_wildcard(rule.major), number_or_wildcard(rule.minor), rule.access)
}

fn number_or_wildcard(number: Option<u32>) -> String {
    match number {
        Some(number) => number.to_string(),
        None => "*".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oci::{Cpu, Pids};

    const HYBRID: &str = "\
31 25 0:27 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory
33 25 0:29 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw";
    const UNIFIED: &str = "30 25 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate";

    fn check(mountinfo: &str, expected: &[&str]) {
        let resources = Resources {
            memory: Memory { limit: Some(1024), swap: Some(1024) },
            cpu: Cpu {
                shares: Some(1024),
                quota: Some(50_000),
                period: None,
                cpus: "0-1".into(),
                mems: String::new(),
            },
            pids: Some(Pids { limit: 7 }),
            hugepage_limits: vec![HugepageLimit { page_size: "2MB".into(), limit: 0 }],
            unified: [("memory.high".to_owned(), "9".to_owned()), ("../x".to_owned(), "9".to_owned())].into(),
            devices: Vec::new(),
        };
        let settings = CgroupHierarchies::parse(mountinfo).settings(&resources);
        let settings: Vec<String> =
            settings.into_iter().map(|setting| format!("{}={}", setting.file, setting.value)).collect();
        assert_eq!(settings, expected);
    }

    #[test]
    fn limits_use_cgroup_v1_files_on_hybrid_host() {
        check(
            HYBRID,
            &[
                "memory.limit_in_bytes=1024",
                "memory.memsw.limit_in_bytes=1024",
                "cpu.shares=1024",
                "cpu.cfs_period_us=100000",
                "cpu.cfs_quota_us=50000",
                "hugetlb.2MB.limit_in_bytes=0",
                "hugetlb.2MB.rsvd.limit_in_bytes=0",
                "cpuset.cpus=0-1",
                "pids.max=7",
            ],
        );
    }

    #[test]
    fn limits_use_cgroup_v2_files_on_unified_host() {
        check(
            UNIFIED,
            &[
                "memory.max=1024",
                "memory.swap.max=0",
                "cpu.weight=39",
                "cpu.max=50000 100000",
                "hugetlb.2MB.max=0",
                "hugetlb.2MB.rsvd.max=0",
                "memory.high=9",
                "cpuset.cpus=0-1",
                "pids.max=7",
            ],
        );
    }

    #[test]
    fn explicit_swap_limit_replaces_the_implied_one() {
        let memory = Memory { limit: Some(1024), swap: Some(1024) };
        let unified = [("memory.swap.max".to_owned(), "7".to_owned())].into();
        let settings = v2_settings(&Resources { memory, unified, ..Resources::default() });
        assert_eq!(settings, [set("memory", "memory.max", 1024), set("unified", "memory.swap.max", 7)]);
    }

    #[test]
    fn device_rules_format_as_cgroup_v1_lines() {
        let all = DeviceRule { allow: false, kind: None, major: None, minor: None, access: "rwm".into() };
        assert_eq!(device_line(&all), "a *:* rwm");
        let terminals = DeviceRule { kind: Some(DeviceKind::Character), major: Some(136), ..all };
        assert_eq!(device_line(&terminals), "c 136:* rwm");
    }

    #[test]
    fn as_root_cgroup_v2_enforces_device_rules() {
        if !test_support::require_root() {
            return;
        }
        let Some(v2) = CgroupHierarchies::detect().unwrap().v2 else {
            return test_support::skip("needs cgroup v2");
        };
        let group = format!("/kube-node-devices-{}", std::process::id());
        let dir = cgroup_dir(&v2, &group);
        let only_v2 = CgroupHierarchies { v2: Some(v2), ..CgroupHierarchies::default() };
        fs::create_dir(&dir).unwrap();
        let deny = DeviceRule { allow: false, kind: None, major: None, minor: None, access: "rwm".into() };
        let kind = Some(DeviceKind::Character);
        let null = DeviceRule { allow: true, kind, major: Some(1), minor: Some(3), ..deny.clone() };
        only_v2.restrict_devices(&group, &[deny, null]).unwrap();
        let script =
            "echo $$ > $0/cgroup.procs; echo x > /dev/null && echo null; echo < /dev/zero && echo zero";
        let output = std::process::Command::new("sh").args(["-c", script]).arg(&dir).output().unwrap();
        fs::remove_dir(&dir).unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), "null\n", "{output:?}");
    }
}
