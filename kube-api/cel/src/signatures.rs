//! The type signatures of CEL functions and operators, and overload resolution.

use std::collections::HashMap;
use std::sync::LazyLock;

use crate::types::{Kind, Type};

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

struct Signature {
    /// The allowed types of each argument.
    args: Vec<Vec<Type>>,
    result: Type,
}

static SIGNATURES: LazyLock<HashMap<&'static str, Vec<Signature>>> = LazyLock::new(|| {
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
        all.entry(name).or_default().push(Signature { args: args.collect(), result: parse_type(result) });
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
            ("map", Some(value)) => Type::new(Kind::Map([first, value].into())),
            ("optional", _) => Type::optional(first),
            _ => Type::list(first),
        };
    }
    Type::new(match text {
        "A" => Kind::Param(0),
        "B" => Kind::Param(1),
        "bool" => Kind::Bool,
        "int" => Kind::Int,
        "uint" => Kind::Uint,
        "double" => Kind::Double,
        "string" => Kind::Text,
        "bytes" => Kind::Bytes,
        "duration" => Kind::Duration,
        "timestamp" => Kind::Timestamp,
        "type" => Kind::Type,
        "ip" => Kind::Opaque("net.IP"),
        "cidr" => Kind::Opaque("net.CIDR"),
        "url" => Kind::Opaque(URL),
        "format" => Kind::Opaque(FORMAT),
        "quantity" => Kind::Opaque(QUANTITY),
        "semver" => Kind::Opaque(SEMVER),
        "authorizer" => Kind::Opaque(AUTHORIZER),
        "path" => Kind::Opaque(PATH),
        "group" => Kind::Opaque(GROUP),
        "resource" => Kind::Opaque(RESOURCE),
        "decision" => Kind::Opaque(DECISION),
        _ => Kind::Dyn,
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
        (Kind::Param(index), _) => match bindings.get_mut(*index) {
            Some(Some(bound_type)) => bound_type.is_compatible_with(arg),
            Some(free) => {
                *free = Some(arg.clone());
                true
            }
            None => false,
        },
        (Kind::List(param, _), Kind::List(arg, _)) | (Kind::Optional(param), Kind::Optional(arg)) => {
            unify(param, arg, bindings)
        }
        (Kind::Map(param), Kind::Map(arg)) => {
            unify(&param[0], &arg[0], bindings) && unify(&param[1], &arg[1], bindings)
        }
        _ => param.is_compatible_with(arg),
    }
}

fn substitute(result: &Type, bindings: &TypeBindings) -> Type {
    let kind = match &result.kind {
        Kind::Param(index) => {
            return bindings.get(*index).cloned().flatten().unwrap_or_else(Type::dynamic);
        }
        Kind::List(of, list_type) => Kind::List(substitute(of, bindings).into(), list_type.clone()),
        Kind::Optional(of) => Kind::Optional(substitute(of, bindings).into()),
        Kind::Map(of) => Kind::Map([substitute(&of[0], bindings), substitute(&of[1], bindings)].into()),
        _ => return result.clone(),
    };
    Type::new(kind)
}

impl Type {
    /// Whether the two types are assignable to each other, as far as is known statically.
    pub(crate) fn is_compatible_with(&self, other: &Self) -> bool {
        match (&self.kind, &other.kind) {
            (Kind::Dyn | Kind::Error | Kind::Param(_), _) | (_, Kind::Dyn | Kind::Error | Kind::Param(_)) => {
                true
            }
            (Kind::Null, kind) | (kind, Kind::Null) => matches!(
                kind,
                Kind::Null
                    | Kind::Duration
                    | Kind::Timestamp
                    | Kind::ObjectType(_)
                    | Kind::Opaque(_)
                    | Kind::Struct(_)
                    | Kind::Optional(_)
            ),
            (Kind::List(a, _), Kind::List(b, _)) | (Kind::Optional(a), Kind::Optional(b)) => {
                a.is_compatible_with(b)
            }
            (Kind::Map(a), Kind::Map(b)) => a[0].is_compatible_with(&b[0]) && a[1].is_compatible_with(&b[1]),
            (Kind::ObjectType(a), Kind::ObjectType(b)) => a.name == b.name,
            (Kind::Opaque(a), Kind::Opaque(b)) => a == b,
            (Kind::Struct(a), Kind::Struct(b)) => a == b,
            (a, b) => std::mem::discriminant(a) == std::mem::discriminant(b),
        }
    }

    fn is_same(&self, other: &Self) -> bool {
        self.is_dynamic() == other.is_dynamic() && self.is_compatible_with(other)
    }
}
