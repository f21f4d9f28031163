//! Kernel version and feature detection.

use std::str::FromStr;

/// The first kernel whose overlayfs accepts idmapped mounts as layers.
const IDMAPPED_OVERLAY_SINCE: KernelVersion = KernelVersion(5, 19);

/// A kernel's major and minor version: `KernelVersion(5, 10)` is Linux 5.10. Older versions compare as less.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct KernelVersion(pub u32, pub u32);

impl KernelVersion {
    /// Returns the running kernel's version, or 0.0 (older than any other) if it cannot be parsed.
    pub fn running() -> Self {
        let uname = rustix::system::uname();
        let release = uname.release().to_str().unwrap_or_default();
        release.parse().unwrap_or_default()
    }
}

/// The error for a text that does not start with a major and a minor version.
#[derive(Debug, thiserror::Error)]
#[error("{text:?} is not a kernel version")]
pub struct ParseKernelVersionError {
    text: String,
}

impl FromStr for KernelVersion {
    type Err = ParseKernelVersionError;

    /// Parses versions such as `5.10` and `5.10.0-30-amd64`.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut numbers = text.split(|c: char| !c.is_ascii_digit()).map(str::parse);
        match (numbers.next(), numbers.next()) {
            (Some(Ok(major)), Some(Ok(minor))) => Ok(Self(major, minor)),
            _ => Err(ParseKernelVersionError { text: text.to_owned() }),
        }
    }
}

/// Returns whether AppArmor is available and enabled.
pub fn has_apparmor() -> bool {
    std::fs::read_to_string("/sys/module/apparmor/parameters/enabled").is_ok_and(|text| text.starts_with('Y'))
}

/// Returns whether the kernel supports user namespaces and idmapped mounts as overlayfs layers.
pub fn has_user_namespaces() -> bool {
    let max = std::fs::read_to_string("/proc/sys/user/max_user_namespaces");
    KernelVersion::running() >= IDMAPPED_OVERLAY_SINCE && max.is_ok_and(|max| max.trim() != "0")
}

/// Returns whether SELinux is available and enabled.
pub fn has_selinux() -> bool {
    std::path::Path::new("/sys/fs/selinux/enforce").exists()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_versions_parse_and_compare_numerically() {
        for (text, expected) in [
            ("5.10.0-30-amd64", Some(KernelVersion(5, 10))),
            ("4.8", Some(KernelVersion(4, 8))),
            ("6.18.44", Some(KernelVersion(6, 18))),
            ("5", None),
            ("x.1", None),
            ("", None),
        ] {
            assert_eq!(text.parse::<KernelVersion>().ok(), expected, "{text}");
        }
        assert!(KernelVersion(5, 10) > KernelVersion(5, 9) && KernelVersion::running() > KernelVersion(4, 0));
    }
}
