//! The embedded schema definitions of the built-in kinds.

use std::borrow::Cow;
use std::collections::HashMap;
use std::io::Read;
use std::sync::OnceLock;

use super::node::{LazyDefinition, SchemaRef};
use super::parse;
use crate::level::{LEVEL_COUNT, Level};

const API_PREFIX: &str = "io.k8s.api.";
const META_PREFIX: &str = "io.k8s.apimachinery.pkg.apis.";

struct BuiltinDefinitions {
    slots: Vec<LazyDefinition>,
    by_name: HashMap<&'static str, usize>,
}

fn table(level: Level) -> &'static BuiltinDefinitions {
    static TABLES: [OnceLock<BuiltinDefinitions>; LEVEL_COUNT] = [const { OnceLock::new() }; LEVEL_COUNT];
    TABLES[level as usize].get_or_init(|| {
        let slots = split_definitions(level);
        let by_name = slots.iter().enumerate().map(|(i, slot)| (slot.name, i)).collect();
        BuiltinDefinitions { slots, by_name }
    })
}

/// Splits `structure.txt` into definitions at unindented lines, and tracks the line of each in the
/// descriptions file.
fn split_definitions(level: Level) -> Vec<LazyDefinition> {
    let text = level.tables().structure;
    let mut slots = Vec::new();
    let mut start = 0;
    let mut line = 0;
    while start < text.len() {
        let rest = text.get(start..).unwrap_or_default();
        let (name, body) = rest.split_once('\n').unwrap_or((rest, ""));
        let indented = body.split_inclusive('\n').take_while(|entry| entry.starts_with(' '));
        let body_length: usize = indented.map(str::len).sum();
        let body = body.get(..body_length).unwrap_or_default();
        slots.push(LazyDefinition { level, name, body, line, parsed: OnceLock::new() });

        // The descriptions file has one line for the definition, and one for each of its properties.
        line += 1 + body.lines().filter(|entry| parse::is_property(entry)).count();
        start += name.len() + "\n".len() + body_length;
    }
    slots
}

/// Returns the built-in definition with this full name, e.g. `io.k8s.api.core.v1.Pod`, in the given Kubernetes version.
pub fn builtin(level: Level, name: &str) -> Option<SchemaRef> {
    by_short_name(level, &to_short_name(name))
}

/// Returns every built-in schema definition of a Kubernetes version, sorted by its name in the embedded schema file.
pub fn builtin_definitions(level: Level) -> impl Iterator<Item = SchemaRef> {
    table(level).slots.iter().map(SchemaRef::builtin)
}

/// Returns the definition of a custom resource's `metadata`, which is the same in all supported versions.
pub fn object_meta() -> Option<SchemaRef> {
    builtin(Level::V1_35, "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta")
}

pub(super) fn by_short_name(level: Level, name: &str) -> Option<SchemaRef> {
    let table = table(level);
    table.slots.get(*table.by_name.get(name)?).map(SchemaRef::builtin)
}

/// Abbreviates a name as `structure.txt` does: without [`API_PREFIX`], and with `~` for [`META_PREFIX`].
fn to_short_name(name: &str) -> Cow<'_, str> {
    if let Some(rest) = name.strip_prefix(API_PREFIX) {
        Cow::Borrowed(rest)
    } else if let Some(rest) = name.strip_prefix(META_PREFIX) {
        Cow::Owned(format!("~{rest}"))
    } else {
        Cow::Borrowed(name)
    }
}

pub(super) fn to_full_name(name: &str) -> String {
    match name.strip_prefix('~') {
        Some(rest) => format!("{META_PREFIX}{rest}"),
        None if name.starts_with("io.k8s.") => name.to_owned(),
        None => format!("{API_PREFIX}{name}"),
    }
}

/// Returns the unescaped description on a line of the descriptions file, which is decompressed on first use.
pub fn description(level: Level, line: usize) -> Option<&'static str> {
    static LINES: [OnceLock<Vec<String>>; LEVEL_COUNT] = [const { OnceLock::new() }; LEVEL_COUNT];
    let lines = LINES[level as usize].get_or_init(|| {
        let mut text = String::new();
        let read = flate2::read::ZlibDecoder::new(level.tables().descriptions).read_to_string(&mut text);
        debug_assert!(read.is_ok(), "the embedded descriptions unpack");

        // Each line is a JSON string without its quotes. The file is generated, so none is malformed.
        text.lines()
            .map(|escaped| serde_json::from_str(&format!("\"{escaped}\"")).unwrap_or_default())
            .collect()
    });
    lines.get(line).map(String::as_str).filter(|text| !text.is_empty())
}
