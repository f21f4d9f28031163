//! Parses the value of a flag into the type of its setting.
//!
//! Parsers that cannot fail also return a `Result`, so that [`set!`] can call them all in the same way.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use super::error::ValueError;
use super::settings::{
    CompactionMode, DEFAULT_BCRYPT_COST, EtcdSettings, InitialClusterState, StorageEngineKind,
};
use super::value::{list, number, parse_bool, urls};
use crate::output::logging::LogFormat;

const BCRYPT_COSTS: RangeInclusive<u32> = 4..=31;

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

pub(super) fn text(text: &str) -> Result<String, ValueError> {
    Ok(text.to_owned())
}

pub(super) fn string_list(text: &str) -> Result<Vec<String>, ValueError> {
    Ok(list(text))
}

pub(super) fn path(text: &str) -> Result<PathBuf, ValueError> {
    Ok(text.into())
}

/// Parses the path of an optional file, which is unset if the path is empty.
pub(super) fn file(text: &str) -> Result<Option<PathBuf>, ValueError> {
    Ok(if text.is_empty() { None } else { Some(text.into()) })
}

pub(super) fn cluster_state(text: &str) -> Result<InitialClusterState, ValueError> {
    match text {
        "new" => Ok(InitialClusterState::New),
        "existing" => Ok(InitialClusterState::Existing),
        _ => Err(ValueError::UnknownKeyword),
    }
}

pub(super) fn compaction_mode(text: &str) -> Result<CompactionMode, ValueError> {
    match text {
        "periodic" => Ok(CompactionMode::Periodic),
        "revision" => Ok(CompactionMode::Revision),
        // etcd validates this flag later than other enum flags, with a different error message.
        _ => Err(ValueError::UnknownCompactionMode(text.to_owned())),
    }
}

pub(super) fn engine(text: &str) -> Result<StorageEngineKind, ValueError> {
    match text {
        "embedded" => Ok(StorageEngineKind::Embedded),
        #[cfg(feature = "rocksdb")]
        "rocksdb" => Ok(StorageEngineKind::Rocksdb),
        "memory" => Ok(StorageEngineKind::Memory),
        _ => Err(ValueError::UnknownKeyword),
    }
}

pub(super) fn bcrypt_cost(text: &str) -> Result<u32, ValueError> {
    let cost: u32 = number(text)?;
    // etcd falls back to the default for an out-of-range bcrypt cost.
    Ok(if BCRYPT_COSTS.contains(&cost) { cost } else { DEFAULT_BCRYPT_COST })
}

pub(super) fn log_format(text: &str) -> Result<Option<LogFormat>, ValueError> {
    match text {
        "json" => Ok(Some(LogFormat::Json)),
        "console" => Ok(Some(LogFormat::Text)),
        _ => Err(ValueError::UnknownKeyword),
    }
}

/// Converts one of etcd's log levels to the closest level of `tracing`.
pub(super) fn level(text: &str) -> Result<Option<&'static str>, ValueError> {
    match text {
        "debug" => Ok(Some("debug")),
        "info" => Ok(Some("info")),
        "warn" => Ok(Some("warn")),
        "error" | "dpanic" | "panic" | "fatal" => Ok(Some("error")),
        _ => Err(ValueError::UnknownLogLevel(text.to_owned())),
    }
}

pub(super) fn is_extensive(text: &str) -> Result<bool, ValueError> {
    // etcd treats any `--metrics` value other than `extensive` as the default, `basic`.
    Ok(text == "extensive")
}

/// Parses `--log-outputs`. The journal is treated as the default output, which is stderr.
pub(super) fn outputs(text: &str) -> Result<Vec<String>, ValueError> {
    Ok(list(text).into_iter().map(|name| name.replace("systemd/journal", "default")).collect())
}

/// Appends to the metrics URLs instead of replacing them, because two flags contribute to that list.
pub(super) fn add_metrics_urls(settings: &mut EtcdSettings, text: &str) -> Result<(), ValueError> {
    settings.listen_metrics_urls.extend(urls(text)?);
    Ok(())
}

pub(super) fn set_debug(settings: &mut EtcdSettings, text: &str) -> Result<(), ValueError> {
    if parse_bool(text)? {
        settings.log_level = Some("debug");
    }
    Ok(())
}

/// Validates `--logger`, which changes no setting because both loggers have the same format here.
pub(super) fn check_logger(_: &mut EtcdSettings, text: &str) -> Result<(), ValueError> {
    match text {
        "zap" | "capnslog" => Ok(()),
        _ => Err(ValueError::UnknownLogger(text.to_owned())),
    }
}
