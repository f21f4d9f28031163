//! Parses the value of a flag into the type of its setting.

use std::path::PathBuf;

use super::settings::{CompactionMode, InitialClusterState, StorageEngineKind};
use super::value::{list, number, word};
use crate::output::logging::LogFormat;

/// Builds a setter that parses a flag value with the given function and assigns it to a field.
macro_rules! set {
    ($($field:ident).+ = $read:expr) => {
        |settings, text| {
            settings.$($field).+ = $read(text)?;
            Ok(())
        }
    };
}
pub(super) use set;

pub(super) fn text(text: &str) -> Result<String, String> {
    Ok(text.to_owned())
}

pub(super) fn string_list(text: &str) -> Result<Vec<String>, String> {
    Ok(list(text))
}

pub(super) fn path(text: &str) -> Result<PathBuf, String> {
    Ok(text.into())
}

pub(super) fn file(text: &str) -> Result<Option<PathBuf>, String> {
    Ok(if text.is_empty() { None } else { Some(text.into()) })
}

pub(super) fn cluster_state(text: &str) -> Result<InitialClusterState, String> {
    word(text, &[("new", InitialClusterState::New), ("existing", InitialClusterState::Existing)])
}

pub(super) fn compaction_mode(text: &str) -> Result<CompactionMode, String> {
    // etcd validates this flag later than other enum flags, with a different error message.
    let modes = [("periodic", CompactionMode::Periodic), ("revision", CompactionMode::Revision)];
    word(text, &modes).map_err(|_| format!("unknown auto-compaction-mode {text:?}"))
}

pub(super) fn engine(text: &str) -> Result<StorageEngineKind, String> {
    let engines = [
        ("embedded", StorageEngineKind::Embedded),
        #[cfg(feature = "rocksdb")]
        ("rocksdb", StorageEngineKind::Rocksdb),
        ("memory", StorageEngineKind::Memory),
    ];
    word(text, &engines)
}

pub(super) fn bcrypt_cost(text: &str) -> Result<u32, String> {
    let cost: u32 = number(text)?;
    // etcd falls back to the default of 10 for an out-of-range bcrypt cost.
    Ok(if (4..=31).contains(&cost) { cost } else { 10 })
}

pub(super) fn log_format(text: &str) -> Result<Option<LogFormat>, String> {
    word(text, &[("json", LogFormat::Json), ("console", LogFormat::Text)]).map(Some)
}

pub(super) fn level(text: &str) -> Result<Option<&'static str>, String> {
    let levels = [
        ("debug", "debug"),
        ("info", "info"),
        ("warn", "warn"),
        ("error", "error"),
        ("dpanic", "error"),
        ("panic", "error"),
        ("fatal", "error"),
    ];
    word(text, &levels).map(Some).map_err(|_| format!("unrecognized level: {text:?}"))
}

pub(super) fn is_extensive(text: &str) -> Result<bool, String> {
    // etcd treats any `--metrics` value other than `extensive` as the default, `basic`.
    Ok(text == "extensive")
}

pub(super) fn outputs(text: &str) -> Result<Vec<String>, String> {
    Ok(list(text).into_iter().map(|name| name.replace("systemd/journal", "default")).collect())
}
