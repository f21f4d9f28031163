//! The schema of `KubeSchedulerConfiguration`, used to report unknown fields and type mismatches in the
//! wording of upstream's strict decoder.
//!
//! Serde detects the same errors, but reports neither the field path nor upstream's type name.

use serde_json::Value;

use self::ConfigFieldType::{Any, Bool, Bytes, Duration, Float32, Int32, Int64, List, Text};
use super::document::{API_VERSION, KIND};

/// Why a document is not a `KubeSchedulerConfiguration`, in upstream's wording.
#[derive(Debug, thiserror::Error)]
pub(super) enum SchemaError {
    #[error("Object 'Kind' is missing")]
    MissingKind,
    #[error("Object 'apiVersion' is missing")]
    MissingApiVersion,
    #[error("no kind {kind:?} is registered for version {version:?}")]
    UnknownKind { kind: String, version: String },
    #[error("json: cannot unmarshal {found} into {target} of type {expected}")]
    TypeMismatch { found: String, target: String, expected: String },
    #[error("strict decoding error: {}", format_unknown_fields(paths))]
    UnknownFields { paths: Vec<String> },
}

/// The expected type of a configuration value.
#[derive(Debug, Clone, Copy)]
enum ConfigFieldType {
    Text,
    Bool,
    Int32,
    Int64,
    Float32,
    /// A Go duration string, such as `10s`.
    Duration,
    /// Base64-encoded bytes.
    Bytes,
    /// A value of any type, which the schema does not check.
    Any,
    List(&'static ConfigFieldType),
    Struct(&'static GoStruct),
}

/// The name and fields of an upstream Go struct.
#[derive(Debug)]
struct GoStruct {
    name: &'static str,
    fields: &'static [(&'static str, ConfigFieldType)],
}

static DOCUMENT: GoStruct = GoStruct {
    name: "KubeSchedulerConfiguration",
    fields: &[
        ("apiVersion", Text),
        ("kind", Text),
        ("parallelism", Int32),
        ("leaderElection", ConfigFieldType::Struct(&LEADER_ELECTION)),
        ("clientConnection", ConfigFieldType::Struct(&CLIENT_CONNECTION)),
        ("enableProfiling", Bool),
        ("enableContentionProfiling", Bool),
        ("percentageOfNodesToScore", Int32),
        ("podInitialBackoffSeconds", Int64),
        ("podMaxBackoffSeconds", Int64),
        ("profiles", List(&ConfigFieldType::Struct(&PROFILE))),
        ("extenders", List(&ConfigFieldType::Struct(&EXTENDER))),
        ("delayCacheUntilActive", Bool),
    ],
};

static LEADER_ELECTION: GoStruct = GoStruct {
    name: "LeaderElectionConfiguration",
    fields: &[
        ("leaderElect", Bool),
        ("leaseDuration", Duration),
        ("renewDeadline", Duration),
        ("retryPeriod", Duration),
        ("resourceLock", Text),
        ("resourceName", Text),
        ("resourceNamespace", Text),
    ],
};

static CLIENT_CONNECTION: GoStruct = GoStruct {
    name: "ClientConnectionConfiguration",
    fields: &[
        ("kubeconfig", Text),
        ("acceptContentTypes", Text),
        ("contentType", Text),
        ("qps", Float32),
        ("burst", Int32),
    ],
};

static PROFILE: GoStruct = GoStruct {
    name: "KubeSchedulerProfile",
    fields: &[
        ("schedulerName", Text),
        ("percentageOfNodesToScore", Int32),
        ("plugins", ConfigFieldType::Struct(&PLUGINS)),
        ("pluginConfig", List(&ConfigFieldType::Struct(&PLUGIN_CONFIG))),
    ],
};

const SET: ConfigFieldType = ConfigFieldType::Struct(&PLUGIN_SET);

static PLUGINS: GoStruct = GoStruct {
    name: "Plugins",
    fields: &[
        ("preEnqueue", SET),
        ("queueSort", SET),
        ("preFilter", SET),
        ("filter", SET),
        ("postFilter", SET),
        ("preScore", SET),
        ("score", SET),
        ("reserve", SET),
        ("permit", SET),
        ("preBind", SET),
        ("bind", SET),
        ("postBind", SET),
        ("multiPoint", SET),
    ],
};

static PLUGIN_SET: GoStruct = GoStruct {
    name: "PluginSet",
    fields: &[
        ("enabled", List(&ConfigFieldType::Struct(&PLUGIN))),
        ("disabled", List(&ConfigFieldType::Struct(&PLUGIN))),
    ],
};

static PLUGIN: GoStruct = GoStruct { name: "Plugin", fields: &[("name", Text), ("weight", Int32)] };

static PLUGIN_CONFIG: GoStruct = GoStruct { name: "PluginConfig", fields: &[("name", Text), ("args", Any)] };

static EXTENDER: GoStruct = GoStruct {
    name: "Extender",
    fields: &[
        ("urlPrefix", Text),
        ("filterVerb", Text),
        ("preemptVerb", Text),
        ("prioritizeVerb", Text),
        ("weight", Int64),
        ("bindVerb", Text),
        ("enableHTTPS", Bool),
        ("tlsConfig", ConfigFieldType::Struct(&TLS)),
        ("httpTimeout", Duration),
        ("nodeCacheCapable", Bool),
        ("managedResources", List(&ConfigFieldType::Struct(&MANAGED_RESOURCE))),
        ("ignorable", Bool),
    ],
};

static TLS: GoStruct = GoStruct {
    name: "ExtenderTLSConfig",
    fields: &[
        ("insecure", Bool),
        ("serverName", Text),
        ("certFile", Text),
        ("keyFile", Text),
        ("caFile", Text),
        ("certData", Bytes),
        ("keyData", Bytes),
        ("caData", Bytes),
    ],
};

static MANAGED_RESOURCE: GoStruct =
    GoStruct { name: "ExtenderManagedResource", fields: &[("name", Text), ("ignoredByScheduler", Bool)] };

/// Checks a document whose nulls have been removed. Reports the first type mismatch, or else all unknown fields.
pub(super) fn check(document: &Value) -> Result<(), SchemaError> {
    check_kind(document)?;

    let mut validator = SchemaValidator::default();
    validator.check_value(ConfigFieldType::Struct(&DOCUMENT), document, "")?;
    if !validator.unknown_fields.is_empty() {
        return Err(SchemaError::UnknownFields { paths: validator.unknown_fields });
    }
    Ok(())
}

fn check_kind(document: &Value) -> Result<(), SchemaError> {
    let kind = document["kind"].as_str().unwrap_or_default();
    let version = document["apiVersion"].as_str().unwrap_or_default();

    match (kind, version) {
        (KIND, API_VERSION) => Ok(()),
        ("", _) => Err(SchemaError::MissingKind),
        (_, "") => Err(SchemaError::MissingApiVersion),
        _ => Err(SchemaError::UnknownKind { kind: kind.to_owned(), version: version.to_owned() }),
    }
}

/// Walks a document along the schema.
#[derive(Default)]
struct SchemaValidator {
    /// The paths of the unknown fields so far.
    unknown_fields: Vec<String>,
    /// The current field path, as printed in unknown-field errors.
    path: String,
    /// The names of the enclosing fields, without list indices, as printed in type errors.
    names: Vec<&'static str>,
}

impl SchemaValidator {
    /// Checks the value of a field of the Go struct named `owner`.
    fn check_value(
        &mut self,
        field_type: ConfigFieldType,
        value: &Value,
        owner: &str,
    ) -> Result<(), SchemaError> {
        match (field_type, value) {
            (ConfigFieldType::Struct(schema), Value::Object(fields)) => {
                for (name, value) in fields {
                    self.check_field(schema, name, value)?;
                }
                Ok(())
            }
            (List(item_type), Value::Array(items)) => {
                let parent_length = self.path.len();
                for (index, item) in items.iter().enumerate() {
                    self.path += &format!("[{index}]");
                    self.check_value(*item_type, item, owner)?;
                    self.path.truncate(parent_length);
                }
                Ok(())
            }
            _ if matches_type(field_type, value) => Ok(()),
            _ => Err(self.type_error(field_type, value, owner)),
        }
    }

    fn check_field(
        &mut self,
        schema: &'static GoStruct,
        name: &str,
        value: &Value,
    ) -> Result<(), SchemaError> {
        let parent_length = self.path.len();
        if !self.path.is_empty() {
            self.path.push('.');
        }
        self.path += name;

        match schema.fields.iter().find(|(known, _)| *known == name) {
            Some((name, field_type)) => {
                self.names.push(name);
                self.check_value(*field_type, value, schema.name)?;
                self.names.pop();
            }
            // An unknown field does not end the walk: all of them are reported together.
            None => self.unknown_fields.push(self.path.clone()),
        }

        self.path.truncate(parent_length);
        Ok(())
    }

    fn type_error(&self, field_type: ConfigFieldType, value: &Value, owner: &str) -> SchemaError {
        let found = match value {
            Value::Number(number) if matches!(field_type, Int32 | Int64 | Float32) => {
                format!("number {number}")
            }
            Value::Number(_) => "number".to_owned(),
            Value::String(_) => "string".to_owned(),
            Value::Bool(_) => "bool".to_owned(),
            Value::Array(_) => "array".to_owned(),
            Value::Object(_) => "object".to_owned(),
            Value::Null => "null".to_owned(),
        };
        // Go's `Duration` has a custom unmarshaler, so its errors have no field path.
        let target = match field_type {
            Duration => "Go value".to_owned(),
            _ => format!("Go struct field {owner}.{}", self.names.join(".")),
        };
        SchemaError::TypeMismatch { found, target, expected: go_type(field_type) }
    }
}

fn format_unknown_fields(paths: &[String]) -> String {
    let messages: Vec<_> = paths.iter().map(|path| format!("unknown field {path:?}")).collect();
    messages.join(", ")
}

fn matches_type(field_type: ConfigFieldType, value: &Value) -> bool {
    match field_type {
        Text | Duration | Bytes => value.is_string(),
        Bool => value.is_boolean(),
        Int32 => value.as_i64().is_some_and(|number| i32::try_from(number).is_ok()),
        Int64 => value.is_i64(),
        Float32 => value.is_number(),
        Any => true,
        List(_) | ConfigFieldType::Struct(_) => false,
    }
}

fn go_type(field_type: ConfigFieldType) -> String {
    match field_type {
        Text | Duration => "string".to_owned(),
        Bool => "bool".to_owned(),
        Int32 => "int32".to_owned(),
        Int64 => "int64".to_owned(),
        Float32 => "float32".to_owned(),
        Bytes => "[]uint8".to_owned(),
        Any => "interface {}".to_owned(),
        List(field_type) => format!("[]{}", go_type(*field_type)),
        ConfigFieldType::Struct(schema) => match schema.name {
            "LeaderElectionConfiguration" | "ClientConnectionConfiguration" => {
                format!("v1alpha1.{}", schema.name)
            }
            name => format!("v1.{name}"),
        },
    }
}
