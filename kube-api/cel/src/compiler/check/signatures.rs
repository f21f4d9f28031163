//! The type signatures of CEL's functions and operators.

use std::collections::HashMap;
use std::sync::LazyLock;

use super::Strictness;
use crate::type_system::type_names::{
    AUTHORIZER, CIDR, DECISION, DURATION, FORMAT, GROUP, IP, PATH, QUANTITY, RESOURCE, SEMVER, TIMESTAMP, URL,
};
use crate::type_system::types::{CelTypeKind, Type};

/// One signature per line: the name (with a leading dot for methods), the argument types and the result type.
/// `A` and `B` are type parameters, and `a|b` stands for one signature with each. Upstream lacks those after a `~`.
///
/// The order is upstream's, since the first overload that fits binds the type variables of the arguments.
const SIGNATURE_TABLE: &str = include_str!("signatures.txt");

#[derive(Clone)]
pub(crate) struct Signature {
    pub(crate) args: Vec<Type>,
    pub(super) result: Type,
    is_lenient_only: bool,
}

static SIGNATURES: LazyLock<HashMap<&'static str, Vec<Signature>>> = LazyLock::new(|| {
    let mut all: HashMap<_, Vec<_>> = HashMap::new();
    for (name, signatures) in SIGNATURE_TABLE.lines().filter_map(parse_line) {
        all.entry(name).or_default().extend(signatures);
    }
    all
});

/// Returns a function's signatures with this number of arguments. A method's name has a leading dot.
pub(crate) fn overloads(
    name: &str,
    count: usize,
    strictness: Strictness,
) -> impl Iterator<Item = &'static Signature> + use<> {
    // All ordering operators share the signatures of `<`.
    let name = if matches!(name, "_<=_" | "_>_" | "_>=_") { "_<_" } else { name };
    let all = SIGNATURES.get(name).into_iter().flatten();
    all.filter(move |it| it.args.len() == count && (strictness == Strictness::Lenient || !it.is_lenient_only))
}

impl Signature {
    /// Replaces the type parameters by new type variables.
    pub(super) fn instantiate(&self, mut fresh: impl FnMut() -> Type) -> Self {
        let mut variables: Vec<Type> = Vec::new();
        let mut variable = |index: usize| {
            variables.resize_with(variables.len().max(index + 1), &mut fresh);
            variables.get(index).cloned().unwrap_or_else(Type::dynamic)
        };

        let args = self.args.iter().map(|arg| replace_parameters(arg, &mut variable)).collect();
        Self { args, result: replace_parameters(&self.result, &mut variable), ..*self }
    }
}

fn replace_parameters(ty: &Type, variable: &mut impl FnMut(usize) -> Type) -> Type {
    match ty.kind {
        CelTypeKind::Param(index) => variable(index),
        _ => ty.map_parameters(|parameter| replace_parameters(parameter, variable)),
    }
}

/// Returns the type that an identifier such as `int` denotes.
pub(super) fn named_type(name: &'static str) -> Type {
    match name {
        "list" => Type::list(Type::dynamic()),
        "map" => Type::map_of(Type::dynamic(), Type::dynamic()),
        "null_type" => Type::new(CelTypeKind::Null),
        DURATION => Type::new(CelTypeKind::Duration),
        TIMESTAMP => Type::timestamp(),
        _ => Some(parse_type(name))
            .filter(|ty| !ty.is_dynamic())
            .unwrap_or(Type::new(CelTypeKind::Opaque(name))),
    }
}

fn parse_line(line: &str) -> Option<(&str, impl Iterator<Item = Signature>)> {
    let is_lenient_only = line.starts_with('~');
    let (call, result) = line.trim_start_matches('~').rsplit_once(')')?;
    let (name, args) = call.split_once('(')?;

    let mut combinations = vec![Vec::new()];
    for arg in split_top_level(args, ',') {
        let choices = Vec::from_iter(split_top_level(arg, '|').into_iter().map(parse_type));
        let extend =
            |start: &Vec<Type>| Vec::from_iter(choices.iter().map(|ty| [start, &[ty.clone()][..]].concat()));
        combinations = combinations.iter().flat_map(extend).collect();
    }

    let result = parse_type(result);
    Some((
        name,
        combinations.into_iter().map(move |args| Signature { args, result: result.clone(), is_lenient_only }),
    ))
}

/// Splits `text` at each `separator` outside angle brackets.
fn split_top_level(text: &str, separator: char) -> Vec<&str> {
    let mut depth = 0;
    let split = |char: char| {
        depth += i32::from(char == '<') - i32::from(char == '>');
        char == separator && depth == 0
    };
    text.split(split).map(str::trim).filter(|part| !part.is_empty()).collect()
}

fn parse_type(text: &str) -> Type {
    let text = text.trim();
    if let Some((outer, inner)) = text.strip_suffix('>').and_then(|text| text.split_once('<')) {
        let mut inner = split_top_level(inner, ',').into_iter().map(parse_type);
        let first = inner.next().unwrap_or_else(Type::dynamic);
        return match (outer, inner.next()) {
            ("map", Some(value)) => Type::map_of(first, value),
            ("type", _) => Type::new(CelTypeKind::Type(first.into())),
            ("optional", _) => Type::optional(first),
            _ => Type::list(first),
        };
    }
    Type::new(match text {
        "A" => CelTypeKind::Param(0),
        "B" => CelTypeKind::Param(1),
        "bool" => CelTypeKind::Bool,
        "int" => CelTypeKind::Int,
        "uint" => CelTypeKind::Uint,
        "double" => CelTypeKind::Double,
        "string" => CelTypeKind::Text,
        "bytes" => CelTypeKind::Bytes,
        "duration" => CelTypeKind::Duration,
        "timestamp" => CelTypeKind::Timestamp,
        "ip" => CelTypeKind::Opaque(IP),
        "cidr" => CelTypeKind::Opaque(CIDR),
        "url" => CelTypeKind::Opaque(URL),
        "format" => CelTypeKind::Opaque(FORMAT),
        "quantity" => CelTypeKind::Opaque(QUANTITY),
        "semver" => CelTypeKind::Opaque(SEMVER),
        "authorizer" => CelTypeKind::Opaque(AUTHORIZER),
        "path" => CelTypeKind::Opaque(PATH),
        "group" => CelTypeKind::Opaque(GROUP),
        "resource" => CelTypeKind::Opaque(RESOURCE),
        "decision" => CelTypeKind::Opaque(DECISION),
        _ => CelTypeKind::Dyn,
    })
}
