//! The embedded definitions.

use std::borrow::Cow;
use std::collections::HashMap;
use std::io::Read;
use std::sync::OnceLock;

use super::node::{SchemaRef, Slot};
use super::parse;
use crate::level::{COUNT, Level};

struct Table {
    slots: Vec<Slot>,
    by_name: HashMap<&'static str, usize>,
}

fn table(level: Level) -> &'static Table {
    static TABLES: [OnceLock<Table>; COUNT] = [const { OnceLock::new() }; COUNT];
    TABLES[level as usize].get_or_init(|| {
        let slots = split(level);
        let by_name = slots.iter().enumerate().map(|(i, slot)| (slot.name, i)).collect();
        Table { slots, by_name }
    })
}

/// Cuts the text where a line starts without a space, counting the description lines on the way.
fn split(level: Level) -> Vec<Slot> {
    let text = level.tables().structure;
    let (mut slots, mut start, mut line) = (Vec::new(), 0, 0);
    while start < text.len() {
        let rest = text.get(start..).unwrap_or_default();
        let (name, body) = rest.split_once('\n').unwrap_or((rest, ""));
        let mut end = 0;
        for entry in body.split_inclusive('\n') {
            if !entry.starts_with(' ') {
                break;
            }
            end += entry.len();
        }
        let body = body.get(..end).unwrap_or_default();
        slots.push(Slot { level, name, body, line, parsed: OnceLock::new() });
        line += 1 + body.lines().filter(|l| parse::is_property(l)).count();
        start += name.len() + 1 + end;
    }
    slots
}

/// The definition of this full name, e.g. `io.k8s.api.core.v1.Pod`, at the default [`Level`].
pub fn builtin(name: &str) -> Option<SchemaRef> {
    builtin_at(Level::default(), name)
}

/// The definition of this full name at a level.
pub fn builtin_at(level: Level, name: &str) -> Option<SchemaRef> {
    by_short_name(level, &shorten(name))
}

/// Every built-in definition of the default [`Level`], sorted by the name the embedded file uses.
pub fn builtin_definitions() -> impl Iterator<Item = SchemaRef> {
    table(Level::default()).slots.iter().map(SchemaRef::builtin)
}

pub(super) fn by_short_name(level: Level, name: &str) -> Option<SchemaRef> {
    let table = table(level);
    table.slots.get(*table.by_name.get(name)?).map(SchemaRef::builtin)
}

const API: &str = "io.k8s.api.";
const META: &str = "io.k8s.apimachinery.pkg.apis.";

fn shorten(name: &str) -> Cow<'_, str> {
    if let Some(rest) = name.strip_prefix(API) {
        Cow::Borrowed(rest)
    } else if let Some(rest) = name.strip_prefix(META) {
        Cow::Owned(format!("~{rest}"))
    } else {
        Cow::Borrowed(name)
    }
}

pub(super) fn lengthen(name: &str) -> String {
    match name.strip_prefix('~') {
        Some(rest) => format!("{META}{rest}"),
        None if name.starts_with("io.k8s.") => name.to_owned(),
        None => format!("{API}{name}"),
    }
}

/// The description on this line, unescaped. Unpacks the file at first use.
#[doc(hidden)]
pub fn description(level: Level, line: usize) -> Option<&'static str> {
    static LINES: [OnceLock<Vec<String>>; COUNT] = [const { OnceLock::new() }; COUNT];
    let lines = LINES[level as usize].get_or_init(|| {
        let mut text = String::new();
        let read = flate2::read::ZlibDecoder::new(level.tables().descriptions).read_to_string(&mut text);
        debug_assert!(read.is_ok(), "the embedded descriptions unpack");
        text.lines().map(|l| serde_json::from_str(&format!("\"{l}\"")).unwrap_or_default()).collect()
    });
    lines.get(line).map(String::as_str).filter(|text| !text.is_empty())
}
