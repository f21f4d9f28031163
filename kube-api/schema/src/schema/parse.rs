//! Parses one definition from `structure.txt`. The format is documented in `schemas/generate.py`.

use serde_json::Value;

use super::builtin::{by_short_name, to_full_name};
use super::node::{Definition, GroupVersionKind, LazyDefinition, ListType, Property, Schema, Type};
use super::zero::ZeroValuePolicy;
use crate::Level;

/// Whether a line of a definition's body describes a property (and so has a description).
pub(super) fn is_property(line: &str) -> bool {
    !matches!(line.as_bytes().get(1), Some(b'#' | b'%' | b'&'))
}

pub(super) fn parse_definition(slot: &LazyDefinition) -> Definition {
    let name = to_full_name(slot.name);
    let mut definition = Definition {
        kinds: Vec::new(),
        properties: Vec::new(),
        zeros: Vec::new(),
        scalar: None,
        atomic: false,
        unions: Vec::new(),
        preserve_unknown: false,
        line: Some(slot.line),
        level: slot.level,
        name,
    };
    for line in slot.body.lines() {
        parse_line(&mut definition, line.get(1..).unwrap_or_default());
    }
    definition
}

fn parse_line(definition: &mut Definition, line: &str) {
    if let Some(gvk) = line.strip_prefix('#') {
        let mut parts = gvk.split('|').map(str::to_owned);
        let group = parts.next().unwrap_or_default();
        let version = parts.next().unwrap_or_default();
        let kind = parts.next().unwrap_or_default();
        definition.kinds.push(GroupVersionKind { group, version, kind });
    } else if line == "%ma" {
        definition.atomic = true;
    } else if let Some(letter) = line.strip_prefix('%') {
        definition.scalar = Some(match definition.short_name() {
            "MicroTime" => Type::MicroTime,
            _ => parse_type(definition.level, letter),
        });
    } else if let Some(union) = line.strip_prefix('&') {
        // The table is generated, so its JSON is well-formed.
        if let Ok(union) = serde_json::from_str::<Value>(union) {
            definition.unions.push(union);
        }
    } else {
        let (property, zero) = parse_property(definition.level, line);
        definition.properties.push(property);
        definition.zeros.push(zero);
    }
}

fn parse_property(level: Level, line: &str) -> (Property, ZeroValuePolicy) {
    let mut words = line.split(' ');
    let name = words.next().unwrap_or_default().to_owned();
    let mut schema = Schema::of(parse_type(level, words.next().unwrap_or("*")));
    let mut required = false;
    let mut zero = if matches!(schema.ty, Type::Struct(_)) {
        ZeroValuePolicy::Written
    } else {
        ZeroValuePolicy::Omitted
    };
    for word in words {
        match word {
            "*" => zero = ZeroValuePolicy::Kept,
            "+" => zero = ZeroValuePolicy::Written,
            "*+" => zero = ZeroValuePolicy::Null,
            "-" => zero = ZeroValuePolicy::Omitted,
            "!" => required = true,
            "la" => schema.list_type = Some(ListType::Atomic),
            "ls" => schema.list_type = Some(ListType::Set),
            "ma" => schema.atomic = true,
            _ => apply_flag(&mut schema, word),
        }
    }
    (Property { name, required, schema }, zero)
}

fn apply_flag(schema: &mut Schema, word: &str) {
    if let Some(default) = word.strip_prefix('=') {
        // The table is generated, so its JSON is well-formed.
        schema.default = serde_json::from_str(default).ok();
    } else if let Some(keys) = word.strip_prefix("lm:") {
        schema.list_type = Some(ListType::Map(keys.split(',').map(str::to_owned).collect()));
    } else if let Some(key) = word.strip_prefix("k:") {
        schema.merge_key = Some(key.to_owned());
    } else if let Some(strategies) = word.strip_prefix("p:") {
        for strategy in strategies.split(',') {
            schema.patch.merge |= strategy == "merge";
            schema.patch.retain_keys |= strategy == "retainKeys";
            schema.patch.replace |= strategy == "replace";
        }
    }
}

fn parse_type(level: Level, text: &str) -> Type {
    if let Some(item) = text.strip_prefix('[') {
        return Type::List(Box::new(Schema::of(parse_type(level, item))));
    }
    if let Some(item) = text.strip_prefix('{') {
        return Type::Map(Box::new(Schema::of(parse_type(level, item))));
    }
    if let Some(name) = text.strip_prefix('@') {
        return by_short_name(level, name).map_or(Type::Any, Type::Struct);
    }
    match text {
        "s" => Type::String,
        "y" => Type::Bytes,
        "t" => Type::Time,
        "b" => Type::Bool,
        "i" => Type::Int32,
        "l" | "n" => Type::Int64,
        "d" | "f" => Type::Number,
        "q" => Type::Quantity,
        "x" => Type::IntOrString,
        "o" => Type::Object,
        _ => Type::Any,
    }
}
