//! Matches image platforms against the host, ranking them as containerd does.

use std::fmt;
use std::sync::LazyLock;

use serde::Deserialize;

/// Families of compatible CPUs. Each entry can also run the images of the entries after it.
const FAMILIES: [&[Cpu<'static>]; 2] = [
    &[Cpu::new("amd64", ""), Cpu::new("386", "")],
    &[
        Cpu::new("arm64", ""),
        Cpu::new("arm", "8"),
        Cpu::new("arm", "7"),
        Cpu::new("arm", "6"),
        Cpu::new("arm", "5"),
    ],
];

static HOST_CPU: LazyLock<Cpu<'static>> = LazyLock::new(|| match architecture() {
    "arm" => Cpu::new("arm", host_arm_variant()),
    other => Cpu::new(other, ""),
});

/// The `platform` of a manifest in an image index.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct Platform {
    architecture: String,
    variant: String,
    os: String,
}

impl Platform {
    /// Ranks how well this platform matches the host, with 0 as the best, or returns `None` if it is incompatible.
    pub(super) fn rank(&self) -> Option<usize> {
        self.rank_on(*HOST_CPU)
    }

    /// Returns whether an image whose config names this platform can run on the host. Builders often omit the
    /// variant or the whole platform there.
    pub(super) fn may_run(&self) -> bool {
        let may_be_native = self.architecture.is_empty() || self.architecture == architecture();
        self.rank().is_some() || (self.is_linux() && may_be_native)
    }

    fn rank_on(&self, host: Cpu<'_>) -> Option<usize> {
        if !self.is_linux() {
            return None;
        }

        let architecture = self.architecture.to_lowercase();
        let variant = self.variant.to_lowercase();
        let offered = Cpu::normalized(&architecture, variant.trim_start_matches('v'));

        for family in FAMILIES {
            if let Some(start) = family.iter().position(|cpu| *cpu == host) {
                return family[start..].iter().position(|cpu| *cpu == offered);
            }
        }
        // A CPU without a family runs only its own images.
        if offered == host { Some(0) } else { None }
    }

    fn is_linux(&self) -> bool {
        self.os.is_empty() || self.os.eq_ignore_ascii_case("linux")
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)
    }
}

/// An OCI architecture and its variant, without the leading `v`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Cpu<'a> {
    architecture: &'a str,
    variant: &'a str,
}

impl<'a> Cpu<'a> {
    const fn new(architecture: &'a str, variant: &'a str) -> Self {
        Self { architecture, variant }
    }

    /// Resolves the aliases of an architecture and variant.
    fn normalized(architecture: &'a str, variant: &'a str) -> Self {
        match (architecture, variant) {
            ("amd64" | "x86_64" | "x86-64", "" | "1") => Self::new("amd64", ""),
            ("386" | "i386", _) => Self::new("386", ""),
            ("arm64" | "aarch64", "" | "8" | "8.0") => Self::new("arm64", ""),
            ("armhf", _) | ("arm", "") => Self::new("arm", "7"),
            ("armel", _) => Self::new("arm", "6"),
            _ => Self::new(architecture, variant),
        }
    }
}

/// Returns the host architecture's OCI name, such as `amd64`.
pub(in crate::image) fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "x86" => "386",
        "aarch64" => "arm64",
        "loongarch64" => "loong64",
        "powerpc64" if cfg!(target_endian = "little") => "ppc64le",
        other => other,
    }
}

/// Returns the variant of a 32-bit ARM host. It comes from `uname`, because it is not known at compile time.
fn host_arm_variant() -> &'static str {
    let uname = rustix::system::uname();
    let machine = uname.machine().to_string_lossy();
    ["5", "6", "7"].into_iter().find(|version| machine.starts_with(&format!("armv{version}"))).unwrap_or("8")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn platform_ranking_picks_best_compatible_variant() {
        for (host, offered, expected) in [
            (Cpu::new("amd64", ""), "amd64/v3 386 amd64", Some("amd64")),
            (Cpu::new("amd64", ""), "amd64/v2 x86_64/v1", Some("x86_64/v1")),
            (Cpu::new("amd64", ""), "arm64 386", Some("386")),
            (Cpu::new("amd64", ""), "amd64/v4 unknown", None),
            (Cpu::new("arm64", ""), "arm/v7 arm64/v9 arm64/v8", Some("arm64/v8")),
            (Cpu::new("arm64", ""), "arm/v5 arm/v6 amd64", Some("arm/v6")),
            (Cpu::new("arm", "7"), "arm/v5 arm64 arm/v8 arm", Some("arm")),
            (Cpu::new("arm", "6"), "arm/v7 arm/v5", Some("arm/v5")),
            (Cpu::new("riscv64", ""), "amd64 riscv64", Some("riscv64")),
        ] {
            let rank = |text: &&str| {
                let (architecture, variant) = text.split_once('/').unwrap_or((text, ""));
                Platform { architecture: architecture.into(), variant: variant.into(), os: "linux".into() }
                    .rank_on(host)
            };
            let best = offered.split(' ').filter(|text| rank(text).is_some()).min_by_key(rank);
            assert_eq!(best, expected, "{offered} on {host:?}");
        }
    }
}
