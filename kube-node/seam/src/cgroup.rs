//! Cgroup drivers.

use std::fmt;
use std::str::FromStr;

use crate::Error;

/// Who makes the cgroups of containers; kubelet and runtime have to agree on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum CgroupDriver {
    /// The runtime itself, as folders.
    Cgroupfs,
    /// systemd, as slices and scopes.
    Systemd,
}

impl CgroupDriver {
    /// The pod's cgroup, given as `/kubepods/burstable/pod<uid>`, in this driver's form: each slice of systemd repeats the names of those above it.
    #[doc(hidden)]
    pub fn parent(self, path: &str) -> String {
        let parts = path.split('/').filter(|part| !part.is_empty());
        match self {
            Self::Cgroupfs => path.to_owned(),
            Self::Systemd => {
                let (mut name, mut slices) = (String::new(), String::new());
                for part in parts {
                    // A hyphen would begin another slice.
                    name.push_str(if name.is_empty() { "" } else { "-" });
                    name.push_str(&part.replace('-', "_"));
                    slices.push_str(&format!("/{name}.slice"));
                }
                slices
            }
        }
    }
}

impl fmt::Display for CgroupDriver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Cgroupfs => "cgroupfs",
            Self::Systemd => "systemd",
        })
    }
}

impl FromStr for CgroupDriver {
    type Err = Error;

    fn from_str(word: &str) -> Result<Self, Error> {
        let known = [Self::Cgroupfs, Self::Systemd].into_iter().find(|driver| driver.to_string() == word);
        known.ok_or_else(|| Error::Invalid(format!("{word:?} is not a cgroup driver: cgroupfs, systemd")))
    }
}
