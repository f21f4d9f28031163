//! Parses etcd's YAML configuration file.
//!
//! The file's keys are the names of flags, except that the TLS settings are in one section for clients and one
//! for peers. Each value is converted to flag syntax, so that it is parsed like the command line.

use std::io::ErrorKind;

use serde_json::{Map, Value};

use super::definition::{FlagDefinition, FlagOrigin, RawFlag, TlsSide};
use super::error::{ConfigFileError, FlagError};
use super::value::FlagValueKind;
use super::{table, tls_table};

/// The contents of a configuration file.
#[derive(Default)]
pub(super) struct ConfigFile {
    pub(super) flags: Vec<RawFlag>,
    /// The keys that match no flag. Unlike etcd, the server warns about them.
    pub(super) unknown_keys: Vec<String>,
}

impl ConfigFile {
    pub(super) fn read(path: String) -> Result<Self, FlagError> {
        match kube_shared_base::text::read(&path) {
            Ok(text) => Self::parse(&text).map_err(|cause| FlagError::InvalidConfigFile { path, cause }),
            Err(cause) if cause.kind() == ErrorKind::NotFound => Err(FlagError::MissingConfigFile { path }),
            Err(cause) => Err(FlagError::UnreadableConfigFile { path, cause }),
        }
    }

    fn parse(text: &str) -> Result<Self, ConfigFileError> {
        // An empty file is a null document.
        let document: Option<Map<String, Value>> = kube_api_values::yaml::from_str(text)?;

        let mut file = Self::default();
        for (key, value) in document.unwrap_or_default() {
            match key.as_str() {
                "client-transport-security" => file.add_tls_section(TlsSide::Clients, key, value)?,
                "peer-transport-security" => file.add_tls_section(TlsSide::Peers, key, value)?,
                _ => file.add(table::find(&key), key, &value)?,
            }
        }
        Ok(file)
    }

    fn add_tls_section(&mut self, side: TlsSide, name: String, value: Value) -> Result<(), ConfigFileError> {
        let Value::Object(section) = value else {
            return Err(ConfigFileError::NotASection { key: name });
        };

        for (key, value) in section {
            self.add(tls_table::find(side, &key), format!("{name}.{key}"), &value)?;
        }
        Ok(())
    }

    fn add(
        &mut self,
        definition: Option<FlagDefinition>,
        key: String,
        value: &Value,
    ) -> Result<(), ConfigFileError> {
        let Some(definition) = definition else {
            self.unknown_keys.push(key);
            return Ok(());
        };
        // A key without a value leaves the setting at its default.
        if value.is_null() {
            return Ok(());
        }

        let Some(value) = to_flag_value(value, definition.kind) else {
            return Err(ConfigFileError::NotAValue { key });
        };
        self.flags.push(RawFlag { definition, origin: FlagOrigin::ConfigFile(key), value });
        Ok(())
    }
}

/// Converts a YAML value to flag syntax. A bare number for a duration is in nanoseconds, as in Go's YAML parser.
fn to_flag_value(value: &Value, kind: FlagValueKind) -> Option<String> {
    match value {
        Value::Number(number) if kind == FlagValueKind::Duration => Some(format!("{number}ns")),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(is_on) => Some(is_on.to_string()),
        Value::String(text) => Some(text.clone()),
        Value::Array(items) => {
            let items = items.iter().map(|item| to_flag_value(item, kind)).collect::<Option<Vec<_>>>()?;
            Some(items.join(","))
        }
        Value::Null | Value::Object(_) => None,
    }
}
