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
    let all = SIGNATURES.get(name).map(Vec::as_slice).unwrap_or_default();
    all.iter()
        .filter(move |signature| signature.args.len() == count)
        .filter(move |signature| strictness == Strictness::Lenient || !signature.is_lenient_only)
}

impl Signature {
    /// Replaces the type parameters by new type variables.
    pub(super) fn instantiate(&self, mut fresh: impl FnMut() -> Type) -> Self {
        let mut variables = Vec::new();
        let args = self.args.iter().map(|arg| replace_parameters(arg, &mut variables, &mut fresh)).collect();
        Self { args, result: replace_parameters(&self.result, &mut variables, &mut fresh), ..*self }
    }
}

/// `variables` has the variable of each parameter that has occurred so far.
fn replace_parameters(ty: &Type, variables: &mut Vec<Type>, fresh: &mut impl FnMut() -> Type) -> Type {
    let CelTypeKind::Param(index) = ty.kind else {
        return ty.map_parameters(|parameter| replace_parameters(parameter, variables, fresh));
    };
    while variables.len() <= index {
        variables.push(fresh());
    }
    variables[index].clone()
}

/// Returns the type that an identifier such as `int` denotes.
pub(super) fn named_type(name: &'static str) -> Type {
    match name {
        "list" => Type::list(Type::dynamic()),
        "map" => Type::map_of(Type::dynamic(), Type::dynamic()),
        "null_type" => Type::new(CelTypeKind::Null),
        DURATION => Type::new(CelTypeKind::Duration),
        TIMESTAMP => Type::timestamp(),
        _ => {
            let ty = parse_type(name);
            if ty.is_dynamic() { Type::new(CelTypeKind::Opaque(name)) } else { ty }
        }
    }
}

/// Returns the function's name, and a signature for each combination of its arguments' alternatives.
fn parse_line(line: &str) -> Option<(&str, Vec<Signature>)> {
    let is_lenient_only = line.starts_with('~');
    let (call, result) = line.trim_start_matches('~').rsplit_once(')')?;
    let (name, args) = call.split_once('(')?;

    let mut signatures = vec![Signature { args: Vec::new(), result: parse_type(result), is_lenient_only }];
    for arg in split_top_level(args, ',') {
        let mut extended = Vec::new();
        for start in &signatures {
            for alternative in split_top_level(arg, '|') {
                let mut signature = start.clone();
                signature.args.push(parse_type(alternative));
                extended.push(signature);
            }
        }
        signatures = extended;
    }
    Some((name, signatures))
}

/// Splits `text` at each `separator` outside angle brackets.
fn split_top_level(text: &str, separator: char) -> Vec<&str> {
    let mut depth = 0;
    let parts = text.split(|char| {
        match char {
            '<' => depth += 1,
            '>' => depth -= 1,
            _ => {}
        }
        char == separator && depth == 0
    });
    parts.map(str::trim).filter(|part| !part.is_empty()).collect()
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
