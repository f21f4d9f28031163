//! The type signatures of CEL functions and operators, and overload resolution.

use std::collections::HashMap;
use std::sync::LazyLock;

use crate::types::{CelTypeKind, Type};

pub(crate) const AUTHORIZER: &str = "kubernetes.authorization.Authorizer";
pub(crate) const PATH: &str = "kubernetes.authorization.PathCheck";
pub(crate) const GROUP: &str = "kubernetes.authorization.GroupCheck";
pub(crate) const RESOURCE: &str = "kubernetes.authorization.ResourceCheck";
pub(crate) const DECISION: &str = "kubernetes.authorization.Decision";
pub(crate) const QUANTITY: &str = "kubernetes.Quantity";
pub(crate) const SEMVER: &str = "kubernetes.Semver";
pub(crate) const URL: &str = "kubernetes.URL";
pub(crate) const FORMAT: &str = "kubernetes.NamedFormat";

/// One signature per line: the name (with a leading dot for methods), the argument types and the result type.
/// `A` and `B` are type parameters.
const SIGNATURE_TABLE: &str = include_str!("signatures.txt");

struct FunctionSignature {
    /// The allowed types of each argument.
    args: Vec<Vec<Type>>,
    result: Type,
}

static SIGNATURES: LazyLock<HashMap<&'static str, Vec<FunctionSignature>>> = LazyLock::new(|| {
    let mut all: HashMap<_, Vec<_>> = HashMap::new();
    for line in SIGNATURE_TABLE.lines() {
        let Some(((name, args), result)) =
            line.rsplit_once(')').and_then(|(left, result)| Some((left.split_once('(')?, result)))
        else {
            continue;
        };
        let args = split_top_level(args, ',')
            .into_iter()
            .map(|arg| split_top_level(arg, '|').into_iter().map(parse_type).collect());
        all.entry(name)
            .or_default()
            .push(FunctionSignature { args: args.collect(), result: parse_type(result) });
    }
    all
});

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
            ("map", Some(value)) => Type::new(CelTypeKind::Map([first, value].into())),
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
        "type" => CelTypeKind::Type,
        "ip" => CelTypeKind::Opaque("net.IP"),
        "cidr" => CelTypeKind::Opaque("net.CIDR"),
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

/// The types bound to the type parameters `A` and `B`.
type TypeBindings = [Option<Type>; 2];

/// Returns the result type of a call with these argument types; `None` if no overload matches. Method names
/// have a leading dot.
pub(crate) fn resolve_overload(name: &str, args: &[&Type]) -> Option<Type> {
    // All ordering operators share the signatures of `<`.
    let name = if matches!(name, "_<=_" | "_>_" | "_>=_") { "_<_" } else { name };
    let mut found: Option<Type> = None;
    for signature in SIGNATURES.get(name)?.iter().filter(|signature| signature.args.len() == args.len()) {
        let mut bindings = TypeBindings::default();
        let fits = signature.args.iter().zip(args).all(|(allowed, arg)| {
            allowed.iter().any(|param| {
                let mut attempt = bindings.clone();
                let fits = unify(param, arg, &mut attempt);
                if fits {
                    bindings = attempt;
                }
                fits
            })
        });
        if fits {
            let result = substitute(&signature.result, &bindings);
            found = Some(match found {
                Some(other) if !other.is_same(&result) => Type::dynamic(),
                _ => result,
            });
        }
    }
    found
}

fn unify(param: &Type, arg: &Type, bindings: &mut TypeBindings) -> bool {
    match (&param.kind, &arg.kind) {
        (CelTypeKind::Param(index), _) => match bindings.get_mut(*index) {
            Some(Some(bound_type)) => bound_type.is_compatible_with(arg),
            Some(free) => {
                *free = Some(arg.clone());
                true
            }
            None => false,
        },
        (CelTypeKind::List(param, _), CelTypeKind::List(arg, _))
        | (CelTypeKind::Optional(param), CelTypeKind::Optional(arg)) => unify(param, arg, bindings),
        (CelTypeKind::Map(param), CelTypeKind::Map(arg)) => {
            unify(&param[0], &arg[0], bindings) && unify(&param[1], &arg[1], bindings)
        }
        _ => param.is_compatible_with(arg),
    }
}

fn substitute(result: &Type, bindings: &TypeBindings) -> Type {
    let kind = match &result.kind {
        CelTypeKind::Param(index) => {
            return bindings.get(*index).cloned().flatten().unwrap_or_else(Type::dynamic);
        }
        CelTypeKind::List(of, list_type) => {
            CelTypeKind::List(substitute(of, bindings).into(), list_type.clone())
        }
        CelTypeKind::Optional(of) => CelTypeKind::Optional(substitute(of, bindings).into()),
        CelTypeKind::Map(of) => {
            CelTypeKind::Map([substitute(&of[0], bindings), substitute(&of[1], bindings)].into())
        }
        _ => return result.clone(),
    };
    Type::new(kind)
}

impl Type {
    /// Whether the two types are assignable to each other, as far as is known statically.
    pub(crate) fn is_compatible_with(&self, other: &Self) -> bool {
        match (&self.kind, &other.kind) {
            (CelTypeKind::Dyn | CelTypeKind::Error | CelTypeKind::Param(_), _)
            | (_, CelTypeKind::Dyn | CelTypeKind::Error | CelTypeKind::Param(_)) => true,
            (CelTypeKind::Null, kind) | (kind, CelTypeKind::Null) => matches!(
                kind,
                CelTypeKind::Null
                    | CelTypeKind::Duration
                    | CelTypeKind::Timestamp
                    | CelTypeKind::ObjectType(_)
                    | CelTypeKind::Opaque(_)
                    | CelTypeKind::Struct(_)
                    | CelTypeKind::Optional(_)
            ),
            (CelTypeKind::List(a, _), CelTypeKind::List(b, _))
            | (CelTypeKind::Optional(a), CelTypeKind::Optional(b)) => a.is_compatible_with(b),
            (CelTypeKind::Map(a), CelTypeKind::Map(b)) => {
                a[0].is_compatible_with(&b[0]) && a[1].is_compatible_with(&b[1])
            }
            (CelTypeKind::ObjectType(a), CelTypeKind::ObjectType(b)) => a.name == b.name,
            (CelTypeKind::Opaque(a), CelTypeKind::Opaque(b)) => a == b,
            (CelTypeKind::Struct(a), CelTypeKind::Struct(b)) => a == b,
            (a, b) => std::mem::discriminant(a) == std::mem::discriminant(b),
        }
    }

    fn is_same(&self, other: &Self) -> bool {
        self.is_dynamic() == other.is_dynamic() && self.is_compatible_with(other)
    }
}
