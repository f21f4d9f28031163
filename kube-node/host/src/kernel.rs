//! Kernel version and feature detection.

use std::str::FromStr;

/// The first two numbers of a kernel's version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(pub u32, pub u32);

impl Version {
    /// This machine's; 0.0, older than all, when its kernel gives no number.
    pub fn running() -> Self {
        rustix::system::uname().release().to_str().ok().and_then(|text| text.parse().ok()).unwrap_or_default()
    }
}

impl FromStr for Version {
    type Err = String;

    /// Reads `5.10`, `5.10.0-30-amd64` and the like.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut numbers = text.split(|c: char| !c.is_ascii_digit()).map(str::parse);
        match (numbers.next(), numbers.next()) {
            (Some(Ok(major)), Some(Ok(minor))) => Ok(Self(major, minor)),
            _ => Err(format!("{text:?} is not a kernel version")),
        }
    }
}

/// Whether AppArmor is there and switched on.
pub fn has_apparmor() -> bool {
    std::fs::read_to_string("/sys/module/apparmor/parameters/enabled").is_ok_and(|text| text.starts_with('Y'))
}

/// Whether there are user namespaces, and idmapped mounts as layers of overlayfs.
pub fn has_user_namespaces() -> bool {
    let most = std::fs::read_to_string("/proc/sys/user/max_user_namespaces");
    Version::running() >= Version(5, 19) && most.is_ok_and(|most| most.trim() != "0")
}

/// Whether SELinux is there and switched on.
pub fn has_selinux() -> bool {
    std::path::Path::new("/sys/fs/selinux/enforce").exists()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_read_and_compared_as_numbers() {
        for (text, expected) in [
            ("5.10.0-30-amd64", Some(Version(5, 10))),
            ("4.8", Some(Version(4, 8))),
            ("6.18.44", Some(Version(6, 18))),
            ("5", None),
            ("x.1", None),
            ("", None),
        ] {
            assert_eq!(text.parse::<Version>().ok(), expected, "{text}");
        }
        assert!(Version(5, 10) > Version(5, 9) && Version::running() > Version(4, 0));
    }
}
