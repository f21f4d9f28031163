//! The Kubernetes minor versions that can be served, and their generated tables. To add a version, add a
//! directory in `schemas/`, a column in `gates.txt` and a row here.

use std::fmt;
use std::str::FromStr;

use crate::error::Error;

/// A minor version of Kubernetes whose API is served: its kinds, fields, feature gates, validation and default roles.
/// The default is the newest.
///
/// ```
/// # use kube_api_schema as kube_api;
/// use kube_api::Level;
/// assert_eq!("1.36".parse::<Level>()?, Level::V1_36);
/// assert_eq!(Level::default(), Level::LATEST);
/// # Ok::<(), kube_api_schema::error::Error>(())
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[doc(alias = "emulated_version")]
#[non_exhaustive]
pub enum Level {
    /// Kubernetes 1.35. This is the version of a store that has objects but records no version.
    V1_35,
    /// Kubernetes 1.36.
    V1_36,
    /// Kubernetes 1.37.
    #[default]
    V1_37,
}

/// The embedded schema files of one Kubernetes version.
pub(crate) struct EmbeddedSchemaFiles {
    minor: u8,
    version: &'static str,
    pub(crate) structure: &'static str,
    pub(crate) descriptions: &'static [u8],
    /// The field defaults that this Kubernetes version adds to those of older versions. `roles` likewise
    /// holds only the added RBAC roles.
    defaults: &'static str,
    roles: &'static str,
}

macro_rules! tables {
    ($minor:literal, $defaults:expr) => {
        EmbeddedSchemaFiles {
            minor: $minor,
            version: concat!("v1.", $minor, ".0"),
            structure: include_str!(concat!("../schemas/v1.", $minor, "/structure.txt")),
            descriptions: include_bytes!(concat!("../schemas/v1.", $minor, "/descriptions.z")),
            defaults: $defaults,
            roles: include_str!(concat!("../schemas/v1.", $minor, "/roles.txt")),
        }
    };
}

pub(crate) const LEVEL_COUNT: usize = Level::ALL.len();
static TABLES: [EmbeddedSchemaFiles; LEVEL_COUNT] = [
    tables!(35, include_str!("../schemas/v1.35/defaults.txt")),
    tables!(36, ""),
    tables!(37, include_str!("../schemas/v1.37/defaults.txt")),
];

impl Level {
    /// All supported versions, oldest first.
    pub const ALL: &[Self] = &[Self::V1_35, Self::V1_36, Self::V1_37];
    /// The newest supported version. It increases with new releases of this crate.
    pub const LATEST: Self = Self::ALL[LEVEL_COUNT - 1];

    /// The minor version, such as 37.
    pub const fn minor(self) -> u8 {
        self.tables().minor
    }

    /// The version as `/version` reports it, such as `v1.37.0`.
    pub const fn version(self) -> &'static str {
        self.tables().version
    }

    pub(crate) const fn tables(self) -> &'static EmbeddedSchemaFiles {
        &TABLES[self as usize]
    }
}

/// Returns the field defaulting rules of a Kubernetes version, as paragraphs of `defaults.txt`.
pub fn defaulting_rules(level: Level) -> impl Iterator<Item = &'static str> {
    TABLES[..=level as usize].iter().flat_map(|tables| tables.defaults.split("\n\n"))
}

/// Returns the default RBAC roles of a Kubernetes version, as lines of `roles.txt`.
pub fn default_roles(level: Level) -> impl Iterator<Item = &'static str> {
    let lines = TABLES[..=level as usize].iter().flat_map(|tables| tables.roles.lines());
    lines.filter(|line| !line.starts_with('#'))
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "1.{}", self.minor())
    }
}

impl FromStr for Level {
    type Err = Error;

    /// Parses `1.37` or `v1.37`.
    fn from_str(text: &str) -> Result<Self, Error> {
        let number = text.trim_prefix('v');
        if let Some(level) = Self::ALL.iter().find(|level| level.to_string() == number) {
            return Ok(*level);
        }

        let known: Vec<String> = Self::ALL.iter().map(Self::to_string).collect();
        Err(Error::bad_request(format!("unsupported version {text:?}: expected one of {}", known.join(", "))))
    }
}
