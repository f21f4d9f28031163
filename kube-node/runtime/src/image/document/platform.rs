//! Matches image platforms against the host, ranking them as containerd does.

use std::sync::LazyLock;

use serde::Deserialize;

/// Families of compatible `(architecture, variant)` pairs. Each entry can also run the entries after it.
const FAMILIES: [&[(&str, &str)]; 2] =
    [&[("amd64", ""), ("386", "")], &[("arm64", ""), ("arm", "8"), ("arm", "7"), ("arm", "6"), ("arm", "5")]];

/// The host's architecture and variant. The 32-bit ARM variant comes from `uname`, because it is not known at
/// compile time.
static HOST_PLATFORM: LazyLock<(&str, &str)> = LazyLock::new(|| match architecture() {
    "arm" => {
        let machine = rustix::system::uname().machine().to_string_lossy().into_owned();
        (
            "arm",
            ["5", "6", "7"]
                .into_iter()
                .find(|version| machine.starts_with(&format!("armv{version}")))
                .unwrap_or("8"),
        )
    }
    other => (other, ""),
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
        self.rank_on(*HOST_PLATFORM)
    }

    /// Whether an image whose config names this platform can run on the host. Builders often omit the variant or
    /// the whole platform there.
    pub(super) fn may_run(&self) -> bool {
        let is_linux = self.os.is_empty() || self.os.eq_ignore_ascii_case("linux");
        self.rank().is_some() || (is_linux && ["", architecture()].contains(&self.architecture.as_str()))
    }

    fn rank_on(&self, host: (&str, &str)) -> Option<usize> {
        let architecture = self.architecture.to_lowercase();
        let variant = self.variant.to_lowercase();
        let offered = normalize_platform(&architecture, variant.trim_start_matches('v'));
        let alone = [host];
        let family = FAMILIES.into_iter().find(|family| family.contains(&host)).unwrap_or(&alone);
        let rank = family
            .iter()
            .skip_while(|candidate| **candidate != host)
            .position(|candidate| *candidate == offered);
        rank.filter(|_| self.os.is_empty() || self.os.eq_ignore_ascii_case("linux"))
    }
}

impl std::fmt::Display for Platform {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)
    }
}

/// Normalizes aliases of an architecture and variant.
fn normalize_platform<'a>(architecture: &'a str, variant: &'a str) -> (&'a str, &'a str) {
    match (architecture, variant) {
        ("amd64" | "x86_64" | "x86-64", "" | "1") => ("amd64", ""),
        ("386" | "i386", _) => ("386", ""),
        ("arm64" | "aarch64", "" | "8" | "8.0") => ("arm64", ""),
        ("armhf", _) | ("arm", "") => ("arm", "7"),
        ("armel", _) => ("arm", "6"),
        other => other,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn platform_ranking_picks_best_compatible_variant() {
        for (host, offered, expected) in [
            (("amd64", ""), "amd64/v3 386 amd64", Some("amd64")),
            (("amd64", ""), "amd64/v2 x86_64/v1", Some("x86_64/v1")),
            (("amd64", ""), "arm64 386", Some("386")),
            (("amd64", ""), "amd64/v4 unknown", None),
            (("arm64", ""), "arm/v7 arm64/v9 arm64/v8", Some("arm64/v8")),
            (("arm64", ""), "arm/v5 arm/v6 amd64", Some("arm/v6")),
            (("arm", "7"), "arm/v5 arm64 arm/v8 arm", Some("arm")),
            (("arm", "6"), "arm/v7 arm/v5", Some("arm/v5")),
            (("riscv64", ""), "amd64 riscv64", Some("riscv64")),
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
