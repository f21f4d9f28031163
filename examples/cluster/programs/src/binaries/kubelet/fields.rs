//! Kubelet flags that override fields of the `KubeletConfiguration`.
//!
//! The flags are generated from a table. Their values are written into the configuration document before it is
//! parsed, so a flag is validated in the same way as its field.

mod table;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use serde_json::{Map, Value, json};

use table::FlagValueType::{self, Bool, List, Number, Pairs, Reservations, Taints, Text};
use table::{CONFIG_FLAGS, ConfigFlag};

/// The values given by flags, keyed by config field path.
#[derive(Clone, Debug)]
pub(crate) struct KubeletConfigOverrides(Vec<(&'static str, Value)>);

impl KubeletConfigOverrides {
    /// Overwrites the corresponding fields in a `KubeletConfiguration` document.
    pub(crate) fn write(&self, document: &mut Value) {
        for (path, value) in &self.0 {
            let mut field = &mut *document;
            for name in path.split('.') {
                if !field.is_object() {
                    *field = json!({});
                }
                field = &mut field[name];
            }

            match (field, value) {
                // As upstream, the flag's gates are added to the file's.
                (Value::Object(gates), Value::Object(more)) if *path == "featureGates" => {
                    gates.extend(more.clone());
                }
                (field, _) => *field = value.clone(),
            }
        }
    }
}

impl FromArgMatches for KubeletConfigOverrides {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut overrides = Vec::new();
        for flag in CONFIG_FLAGS {
            let Some(given) = matches.get_many::<String>(flag.name) else { continue };
            let texts: Vec<&str> = given.map(String::as_str).collect();
            overrides.push((flag.field, field_value(flag.kind, &texts)));
        }
        Ok(Self(overrides))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.extend(Self::from_arg_matches(matches)?.0);
        Ok(())
    }
}

impl Args for KubeletConfigOverrides {
    fn augment_args(command: Command) -> Command {
        command.args(CONFIG_FLAGS.iter().map(clap_arg))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

/// Returns the name and value of the flag that sets `field` to `value`, if there is one.
pub(super) fn flag_for_field(field: &str, value: &Value) -> Option<(&'static str, String)> {
    let flag = CONFIG_FLAGS.iter().find(|flag| flag.field == field)?;

    let items = match flag.kind {
        Text | Bool | Number => vec![flag_text(value)],
        List => value.as_array()?.iter().map(flag_text).collect(),
        Pairs(separator) => {
            let pairs = value.as_object()?;
            pairs.iter().map(|(key, value)| format!("{key}{separator}{}", flag_text(value))).collect()
        }
        Taints | Reservations => return None,
    };
    Some((flag.name, items.join(",")))
}

/// Formats a scalar for the command line, where a string has no quotes.
fn flag_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn clap_arg(flag: &ConfigFlag) -> Arg {
    let arg = Arg::new(flag.name).long(flag.name);
    let arg = match flag.help {
        Some(help) => arg.help(help),
        None => arg.hide(true),
    };

    match flag.kind {
        Text => arg.value_name("TEXT"),
        Bool => arg
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .value_name("BOOL")
            .value_parser(["true", "false"]),
        Number => arg.value_name("NUMBER").allow_negative_numbers(true).value_parser(normalize_number),
        List | Taints => list_arg(arg, "TEXT,...", ','),
        Pairs('<') => list_arg(arg, "SIGNAL<VALUE,...", ','),
        Pairs(_) => list_arg(arg, "NAME=VALUE,...", ','),
        Reservations => list_arg(arg, "NODE:NAME=VALUE;...", ';'),
    }
}

fn list_arg(arg: Arg, value_name: &'static str, delimiter: char) -> Arg {
    arg.value_name(value_name).value_delimiter(delimiter).action(ArgAction::Append)
}

/// Validates an integer. It stays a string, so that the values of all flags have the same type in clap.
fn normalize_number(text: &str) -> Result<String, std::num::ParseIntError> {
    text.parse::<i64>().map(|number| number.to_string())
}

/// Converts the values of a flag, which clap has validated and split, to the value of its field.
fn field_value(kind: FlagValueType, texts: &[&str]) -> Value {
    let last = texts.last().copied().unwrap_or_default();
    let non_empty = texts.iter().copied().filter(|text| !text.is_empty());
    match kind {
        Text => json!(last),
        Bool => json!(last == "true"),
        Number => json!(last.parse::<i64>().unwrap_or_default()),
        List => non_empty.collect(),
        Pairs(separator) => {
            let mut pairs = Map::new();
            for text in non_empty {
                let (name, value) = text.split_once(separator).unwrap_or((text, ""));
                pairs.insert(name.to_owned(), json!(value));
            }
            Value::Object(pairs)
        }
        Taints => non_empty.map(taint).collect(),
        Reservations => non_empty.map(reservation).collect(),
    }
}

/// Converts `node:name=quantity,…`.
fn reservation(text: &str) -> Value {
    let (node, limits) = text.split_once(':').unwrap_or((text, ""));
    let node = match node.parse::<u32>() {
        Ok(id) => json!(id),
        // The text is kept, for the configuration's validation to reject.
        Err(_) => json!(node),
    };
    let limits: Vec<&str> = limits.split(',').collect();
    json!({"numaNode": node, "limits": field_value(Pairs('='), &limits)})
}

/// Converts `name=value:effect`, in which the value is optional.
fn taint(text: &str) -> Value {
    let (name, effect) = text.rsplit_once(':').unwrap_or((text, ""));
    let (key, value) = name.split_once('=').unwrap_or((name, ""));
    let value = if value.is_empty() { None } else { Some(value) };
    json!({"key": key, "value": value, "effect": effect})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_memory_flag_becomes_a_list_of_numa_nodes() {
        let command = KubeletConfigOverrides::augment_args(Command::new("kubelet"));
        let matches = command.get_matches_from(["kubelet", "--reserved-memory=0:memory=1Gi;1:memory=2Gi"]);
        let mut document = json!({});
        KubeletConfigOverrides::from_arg_matches(&matches).unwrap().write(&mut document);
        let node = |id: u32, memory: &str| json!({"numaNode": id, "limits": {"memory": memory}});
        assert_eq!(document, json!({"reservedMemory": [node(0, "1Gi"), node(1, "2Gi")]}));
    }
}
