//! Cgroup drivers.

use std::fmt;
use std::str::FromStr;

use crate::Error;

/// The driver that manages container cgroups. The kubelet and the runtime must use the same driver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum CgroupDriver {
    /// The runtime creates cgroups directly, as cgroupfs directories.
    Cgroupfs,
    /// Cgroups are created by systemd, as slices and scopes.
    Systemd,
}

impl CgroupDriver {
    /// Converts a pod cgroup path such as `/kubepods/burstable/pod<uid>` to this driver's format. A systemd
    /// slice name repeats the names of its ancestors.
    pub fn parent(self, path: &str) -> String {
        let parts = path.split('/').filter(|part| !part.is_empty());
        match self {
            Self::Cgroupfs => path.to_owned(),
            Self::Systemd => {
                let mut name = String::new();
                let mut slices = String::new();
                for part in parts {
                    // In a slice name, a hyphen separates hierarchy levels, so those within a level are replaced.
                    if !name.is_empty() {
                        name.push('-');
                    }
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

    fn from_str(name: &str) -> Result<Self, Error> {
        match name {
            "cgroupfs" => Ok(Self::Cgroupfs),
            "systemd" => Ok(Self::Systemd),
            _ => Err(Error::Invalid(format!("{name:?} is not a cgroup driver: cgroupfs, systemd"))),
        }
    }
}
