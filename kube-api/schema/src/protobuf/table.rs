//! Which fields the messages have. The format of the text is described in `schemas/generate_protobuf.py`.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::{LazyLock, OnceLock};

use crate::Level;

const TEXT: &str = include_str!("../../schemas/protobuf.txt");
/// The package of what every group has.
const META: &str = "meta.v1";

/// A message, whose fields are parsed when they are first looked at.
pub(super) struct Message {
    package: &'static str,
    name: &'static str,
    is_kind: bool,
    words: &'static str,
    fields: OnceLock<Vec<Field>>,
}

/// One field.
pub(super) struct Field {
    pub(super) number: u32,
    pub(super) mark: Mark,
    /// Its name in JSON.
    pub(super) name: &'static str,
    pub(super) ty: Type,
    /// The minor versions that have it, unless all do.
    pub(super) minors: Option<RangeInclusive<u8>>,
}

impl Field {
    pub(super) fn is_at(&self, level: Level) -> bool {
        self.minors.as_ref().is_none_or(|minors| minors.contains(&level.minor()))
    }
}

/// What becomes of nothing and of zeros.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mark {
    /// Written in protobuf, left out of JSON.
    LeftOut,
    /// Written in both.
    Written,
    /// Nothing is not zero, and left out in both.
    Pointer,
    /// A message whose fields lie flat in the JSON object.
    Flat,
}

pub(super) enum Type {
    Text,
    Bool,
    Int,
    Double,
    Bytes,
    Quantity,
    IntOrString,
    Time,
    MicroTime,
    /// Any JSON as text.
    Json,
    /// Texts in a message of their own.
    Texts,
    /// What is one of two things in JSON, with the message that one of them is.
    Either(Either, &'static Message),
    List(Box<Self>),
    Map(Box<Self>),
    Message(&'static Message),
}

/// What a schema may hold beside a schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Either {
    Schemas,
    Bool,
    Texts,
}

struct Table {
    messages: Vec<Message>,
    by_name: HashMap<(&'static str, &'static str), usize>,
    /// `apiVersion` to the package of its kinds.
    packages: HashMap<&'static str, &'static str>,
}

static TABLE: LazyLock<Table> = LazyLock::new(|| {
    let (mut messages, mut packages, mut package) = (Vec::new(), HashMap::new(), "");
    for line in TEXT.lines() {
        match line.strip_prefix(' ') {
            Some(line) => messages.push(message(package, line)),
            None => {
                let (name, version) = line.split_once(' ').unwrap_or((line, ""));
                package = name;
                // Of the two packages of `v1`, the other is asked for by name.
                packages.entry(version).or_insert(name);
            }
        }
    }
    let by_name = messages.iter().enumerate().map(|(at, message)| ((message.package, message.name), at));
    Table { by_name: by_name.collect(), packages, messages }
});

fn message(package: &'static str, line: &'static str) -> Message {
    let (name, words) = line.split_once(' ').unwrap_or((line, ""));
    let kind = name.strip_suffix('!');
    Message { package, name: kind.unwrap_or(name), is_kind: kind.is_some(), words, fields: OnceLock::new() }
}

/// The message of this name, which is without its package if that is the same.
fn named(package: &str, name: &str) -> Option<&'static Message> {
    let (package, name) = name.rsplit_once('.').unwrap_or((package, name));
    TABLE.messages.get(*TABLE.by_name.get(&(package, name))?)
}

/// The message of a kind.
pub(super) fn kind(api_version: &str, kind: &str) -> Option<&'static Message> {
    let package = TABLE.packages.get(api_version).copied();
    let own = package.and_then(|package| named(package, kind));
    let meta = || matches!(api_version, "" | "v1" | "meta.k8s.io/v1").then(|| named(META, kind)).flatten();
    own.or_else(meta).filter(|message| message.is_kind)
}

/// The message of a deletion's options, which belong to every group.
pub(super) fn delete_options() -> Option<&'static Message> {
    named(META, "DeleteOptions")
}

impl Message {
    pub(super) fn name(&self) -> &str {
        self.name
    }

    /// The fields by number.
    pub(super) fn fields(&self) -> &[Field] {
        self.fields.get_or_init(|| {
            self.words.split_whitespace().filter_map(|word| field(self.package, word)).collect()
        })
    }

    /// The field of this number.
    pub(super) fn field(&self, number: u32) -> Option<&Field> {
        let fields = self.fields();
        fields.get(fields.binary_search_by_key(&number, |field| field.number).ok()?)
    }
}

fn field(package: &'static str, word: &'static str) -> Option<Field> {
    let (word, minors) = word.split_once('@').unwrap_or((word, ""));
    let minors =
        minors.split_once('-').and_then(|(first, last)| Some(first.parse().ok()?..=last.parse().ok()?));
    let at = word.find([':', '+', '*', '>'])?;
    let (number, rest) = word.split_at(at);
    let (mark, rest) = rest.split_at(1);
    let mark = match mark {
        ":" => Mark::LeftOut,
        "+" => Mark::Written,
        "*" => Mark::Pointer,
        _ => Mark::Flat,
    };
    let (name, ty) = rest.split_once('/').unwrap_or((rest, "s"));
    Some(Field { number: number.parse().ok()?, mark, name, ty: type_of(package, ty)?, minors })
}

fn type_of(package: &'static str, text: &'static str) -> Option<Type> {
    if let Some(item) = text.strip_prefix('[') {
        return Some(Type::List(Box::new(type_of(package, item)?)));
    }
    if let Some(item) = text.strip_prefix('{') {
        return Some(Type::Map(Box::new(type_of(package, item)?)));
    }
    let either = |either| Some(Type::Either(either, named(package, "JSONSchemaProps")?));
    Some(match text {
        "s" => Type::Text,
        "b" => Type::Bool,
        "i" => Type::Int,
        "d" => Type::Double,
        "y" => Type::Bytes,
        "q" => Type::Quantity,
        "x" => Type::IntOrString,
        "t" => Type::Time,
        "u" => Type::MicroTime,
        "j" => Type::Json,
        "w" => Type::Texts,
        "a" => return either(Either::Schemas),
        "o" => return either(Either::Bool),
        "p" => return either(Either::Texts),
        name => Type::Message(named(package, name)?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_word_of_the_table_is_understood() {
        assert!(TABLE.messages.len() > 700);
        for message in &TABLE.messages {
            let (fields, words) = (message.fields(), message.words.split_whitespace().count());
            assert_eq!(fields.len(), words, "{}.{}", message.package, message.name);
            assert!(fields.is_sorted_by_key(|field| field.number));
        }
    }

    #[test]
    fn a_kind_is_found_by_what_objects_say() {
        let found = |version, name| kind(version, name).map(|message| (message.package, message.name));
        assert_eq!(found("v1", "Pod"), Some(("core.v1", "Pod")));
        assert_eq!(found("apps/v1", "DeploymentList"), Some(("apps.v1", "DeploymentList")));
        assert_eq!(found("v1", "Status"), Some(("meta.v1", "Status")));
        assert_eq!(found("meta.k8s.io/v1", "PartialObjectMetadata"), Some((META, "PartialObjectMetadata")));
        for (version, name) in [("v1", "PodSpec"), ("example.com/v1", "Status"), ("apps/v1", "Pod"), ("", "")]
        {
            assert_eq!(found(version, name), None, "{version} {name}");
        }
    }
}
