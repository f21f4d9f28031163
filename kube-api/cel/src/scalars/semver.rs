//! Semantic versions (semver 2.0.0).

use std::cmp::Ordering;

/// A semantic version. Build metadata after `+` is ignored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SemanticVersion {
    pub(crate) core: VersionCore,
    prerelease: Vec<PrereleaseIdentifier>,
}

/// The three numbers of a version, in their order of precedence.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct VersionCore {
    pub(crate) major: u64,
    pub(crate) minor: u64,
    pub(crate) patch: u64,
}

/// A pre-release identifier. Numeric identifiers sort before alphanumeric identifiers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum PrereleaseIdentifier {
    Number(u64),
    Text(String),
}

/// The reason why a string is not a semantic version. The messages are upstream's.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SemverError {
    #[error("Version string empty")]
    Empty,
    #[error("No Major.Minor.Patch elements found")]
    TooShort,
    #[error("short version cannot contain PreRelease/Build meta data")]
    ShortWithSuffix,
    #[error("Invalid character(s) found in {} number {text:?}", .name.to_ascii_lowercase())]
    InvalidNumber { name: &'static str, text: String },
    #[error("{name} number must not contain leading zeroes {text:?}")]
    LeadingZero { name: &'static str, text: String },
    #[error("strconv.ParseUint: parsing {0:?}: value out of range")]
    OutOfRange(String),
    #[error("Prerelease is empty")]
    EmptyPrerelease,
    #[error("Invalid character(s) found in prerelease {0:?}")]
    InvalidPrerelease(String),
    #[error("Numeric PreRelease version must not contain leading zeroes {0:?}")]
    PrereleaseLeadingZero(String),
    #[error("Build meta data is empty")]
    EmptyBuild,
    #[error("Invalid character(s) found in build meta data {0:?}")]
    InvalidBuild(String),
}

impl SemanticVersion {
    /// Returns the size of the pre-release part, in bytes and identifiers.
    pub(crate) fn size(&self) -> usize {
        let sizes = self.prerelease.iter().map(|identifier| match identifier {
            PrereleaseIdentifier::Number(_) => 1,
            PrereleaseIdentifier::Text(text) => text.len(),
        });
        sizes.sum()
    }

    pub(crate) fn parse(text: &str) -> Result<Self, SemverError> {
        if text.is_empty() {
            return Err(SemverError::Empty);
        }
        let parts: Vec<&str> = text.splitn(3, '.').collect();
        let [major, minor, rest] = parts[..] else {
            return Err(SemverError::TooShort);
        };
        let (rest, build) = split_suffix(rest, '+');
        let (patch, prerelease) = split_suffix(rest, '-');

        let core = VersionCore {
            major: parse_number("Major", major)?,
            minor: parse_number("Minor", minor)?,
            patch: parse_number("Patch", patch)?,
        };
        let prerelease = match prerelease {
            Some(text) => text.split('.').map(parse_prerelease_identifier).collect::<Result<_, _>>()?,
            None => Vec::new(),
        };
        if let Some(build) = build {
            check_build(build)?;
        }
        Ok(Self { core, prerelease })
    }

    /// Parses a version after normalizing it: strips a leading `v` and leading zeros, and fills in a missing
    /// minor or patch number.
    pub(crate) fn parse_normalized(text: &str) -> Result<Self, SemverError> {
        let text = text.trim_prefix('v');
        let mut parts: Vec<_> = text.splitn(3, '.').map(strip_leading_zeros).collect();
        if parts.len() < 3 {
            if parts.last().is_some_and(|part| part.contains(['+', '-'])) {
                return Err(SemverError::ShortWithSuffix);
            }
            parts.resize(3, "0".to_owned());
        }
        Self::parse(&parts.join("."))
    }
}

fn split_suffix(text: &str, separator: char) -> (&str, Option<&str>) {
    match text.split_once(separator) {
        Some((start, suffix)) => (start, Some(suffix)),
        None => (text, None),
    }
}

fn check_build(build: &str) -> Result<(), SemverError> {
    for part in build.split('.') {
        if part.is_empty() {
            return Err(SemverError::EmptyBuild);
        }
        if !is_identifier(part) {
            return Err(SemverError::InvalidBuild(part.to_owned()));
        }
    }
    Ok(())
}

/// Strips leading zeros from a number, but keeps a single `0`.
fn strip_leading_zeros(part: &str) -> String {
    if part.len() < 2 {
        return part.to_owned();
    }
    let stripped = part.trim_start_matches('0');
    if stripped.starts_with(|c: char| c.is_ascii_digit()) {
        stripped.to_owned()
    } else {
        format!("0{stripped}")
    }
}

impl Ord for SemanticVersion {
    fn cmp(&self, other: &Self) -> Ordering {
        self.core
            .cmp(&other.core)
            // A release sorts after all of its pre-releases.
            .then_with(|| self.prerelease.is_empty().cmp(&other.prerelease.is_empty()))
            .then_with(|| self.prerelease.cmp(&other.prerelease))
    }
}

impl PartialOrd for SemanticVersion {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

fn is_numeric(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit())
}

fn parse_number(name: &'static str, text: &str) -> Result<u64, SemverError> {
    if !is_numeric(text) {
        return Err(SemverError::InvalidNumber { name, text: text.to_owned() });
    }
    if text.len() > 1 && text.starts_with('0') {
        return Err(SemverError::LeadingZero { name, text: text.to_owned() });
    }
    text.parse().map_err(|_| SemverError::OutOfRange(text.to_owned()))
}

fn is_identifier(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
}

fn parse_prerelease_identifier(text: &str) -> Result<PrereleaseIdentifier, SemverError> {
    if text.is_empty() {
        return Err(SemverError::EmptyPrerelease);
    }
    if !is_identifier(text) {
        return Err(SemverError::InvalidPrerelease(text.to_owned()));
    }
    if !is_numeric(text) {
        return Ok(PrereleaseIdentifier::Text(text.to_owned()));
    }
    if text.len() > 1 && text.starts_with('0') {
        return Err(SemverError::PrereleaseLeadingZero(text.to_owned()));
    }
    text.parse().map(PrereleaseIdentifier::Number).map_err(|_| SemverError::OutOfRange(text.to_owned()))
}
