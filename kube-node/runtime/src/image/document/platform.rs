//! Which images run on this machine, ranked as containerd does.

use std::sync::LazyLock;

use serde::Deserialize;

/// Architectures with their variants, each before those that it runs too.
const FAMILIES: [&[(&str, &str)]; 2] =
    [&[("amd64", ""), ("386", "")], &[("arm64", ""), ("arm", "8"), ("arm", "7"), ("arm", "6"), ("arm", "5")]];

/// This machine's architecture and variant. Of 32-bit ARM the kernel knows more than the compiler did.
static OURS: LazyLock<(&str, &str)> = LazyLock::new(|| match architecture() {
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

/// What an index says that a manifest is for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct Platform {
    architecture: String,
    variant: String,
    os: String,
}

impl Platform {
    /// How well it suits this machine, 0 being best; `None` if it does not run here.
    pub(super) fn rank(&self) -> Option<usize> {
        self.rank_on(*OURS)
    }

    fn rank_on(&self, machine: (&str, &str)) -> Option<usize> {
        let (architecture, variant) = (self.architecture.to_lowercase(), self.variant.to_lowercase());
        let offered = canonical(&architecture, variant.trim_start_matches('v'));
        let alone = [machine];
        let family = FAMILIES.into_iter().find(|family| family.contains(&machine)).unwrap_or(&alone);
        let rank = family.iter().skip_while(|known| **known != machine).position(|known| *known == offered);
        rank.filter(|_| self.os.is_empty() || self.os.eq_ignore_ascii_case("linux"))
    }
}

/// One spelling for each platform.
fn canonical<'a>(architecture: &'a str, variant: &'a str) -> (&'a str, &'a str) {
    match (architecture, variant) {
        ("amd64" | "x86_64" | "x86-64", "" | "1") => ("amd64", ""),
        ("386" | "i386", _) => ("386", ""),
        ("arm64" | "aarch64", "" | "8" | "8.0") => ("arm64", ""),
        ("armhf", _) | ("arm", "") => ("arm", "7"),
        ("armel", _) => ("arm", "6"),
        other => other,
    }
}

/// This machine's architecture as images name it.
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
    fn the_best_variant_that_runs_is_chosen() {
        for (machine, offered, expected) in [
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
                    .rank_on(machine)
            };
            let best = offered.split(' ').filter(|text| rank(text).is_some()).min_by_key(rank);
            assert_eq!(best, expected, "{offered} on {machine:?}");
        }
    }
}
