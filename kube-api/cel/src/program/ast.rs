//! The abstract syntax tree of a CEL expression.

use std::borrow::Cow;
use std::sync::Arc;

use crate::program::builtin::{BuiltinFunction, CallStyle};
use crate::values::value::Value;

/// The maximum depth of the AST.
pub(crate) const MAX_DEPTH: usize = 150;

/// An expression and its byte offset in the source text.
#[derive(Debug, Clone)]
pub(crate) struct Expr {
    pub(crate) offset: usize,
    pub(crate) kind: ExprKind,
}

impl Expr {
    /// Returns the subexpressions in source order, except a field's name.
    pub(crate) fn operands(&self) -> Vec<&Self> {
        match &self.kind {
            ExprKind::Constant(_) | ExprKind::Global(_) | ExprKind::Defined(_) | ExprKind::Variable(_) => {
                Vec::new()
            }
            ExprKind::Get(access) if access.is_field => vec![&access.target],
            ExprKind::Get(access) => vec![&access.target, &access.key],
            ExprKind::Has(inner, _)
            | ExprKind::IfPresent(inner)
            | ExprKind::Not(inner)
            | ExprKind::Negate(inner) => {
                vec![inner]
            }
            ExprKind::List(parts) | ExprKind::And(parts) | ExprKind::Or(parts) | ExprKind::Call(_, parts) => {
                parts.iter().collect()
            }
            ExprKind::Map(entries) => entries.iter().flat_map(|(key, value)| [key, value]).collect(),
            ExprKind::Struct(_, fields) => fields.iter().map(|(_, value)| value).collect(),
            ExprKind::Conditional(parts) => parts.iter().collect(),
            ExprKind::Binary(_, parts) | ExprKind::Bind(parts) => parts.iter().collect(),
            ExprKind::Comprehension(comprehension) => match &comprehension.condition {
                Some(condition) => vec![&comprehension.range, condition, &comprehension.body],
                None => vec![&comprehension.range, &comprehension.body],
            },
        }
    }

    /// Returns the name of a function or operator that has signatures. A method's has a leading dot.
    pub(crate) fn function_name(&self) -> Option<Cow<'static, str>> {
        Some(Cow::Borrowed(match &self.kind {
            ExprKind::Get(MemberAccess { is_field: false, optional: false, .. }) => "_[_]",
            ExprKind::Get(MemberAccess { is_field: false, optional: true, .. }) => "_[?_]",
            ExprKind::Not(_) => "!_",
            ExprKind::Negate(_) => "-_",
            ExprKind::Conditional(_) => "_?_:_",
            ExprKind::Binary(operator, _) => operator.name(),
            ExprKind::Call(function, _) => match function.style() {
                CallStyle::Method => return Some(format!(".{}", function.name()).into()),
                CallStyle::Global => function.name(),
            },
            _ => return None,
        }))
    }

    pub(crate) fn is_format_call(&self) -> bool {
        matches!(self.kind, ExprKind::Call(BuiltinFunction::Format, _))
    }
}

/// The kinds of expression nodes. Names are already resolved: a variable is an index into the visible variables.
#[derive(Debug, Clone)]
pub(crate) enum ExprKind {
    /// A literal value.
    Constant(Value<'static>),
    /// A variable declared by the environment.
    Global(usize),
    /// A named expression defined by the environment.
    Defined(usize),
    /// A variable bound by a macro.
    Variable(usize),
    Get(MemberAccess),
    /// The `has()` macro, which tests for a field's presence.
    Has(Box<Expr>, Arc<str>),
    List(Vec<Expr>),
    Map(Vec<(Expr, Expr)>),
    /// A struct literal: the type name and its fields.
    Struct(Arc<str>, Vec<(Arc<str>, Expr)>),
    /// An optional list element or map value, which is omitted if absent.
    IfPresent(Box<Expr>),
    Not(Box<Expr>),
    Negate(Box<Expr>),
    /// Logical AND. A false operand takes precedence over errors.
    And(Vec<Expr>),
    /// Logical OR. A true operand takes precedence over errors.
    Or(Vec<Expr>),
    Conditional(Box<[Expr; 3]>),
    Binary(BinaryOperator, Box<[Expr; 2]>),
    Call(BuiltinFunction, Vec<Expr>),
    Comprehension(Box<Comprehension>),
    /// A variable binding: the value, and the expression that uses it.
    Bind(Box<[Expr; 2]>),
}

/// A field selection or index operation: `target.key` or `target[key]`.
#[derive(Debug, Clone)]
pub(crate) struct MemberAccess {
    pub(crate) target: Box<Expr>,
    pub(crate) key: Box<Expr>,
    /// Whether the access yields an optional value instead of failing on a missing key.
    pub(crate) optional: bool,
    /// Whether the key is a field name written after a dot.
    pub(crate) is_field: bool,
}

impl MemberAccess {
    pub(crate) fn field_name(&self) -> Option<&str> {
        match &self.key.kind {
            ExprKind::Constant(Value::Text(name)) if self.is_field => Some(name),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BinaryOperator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    In,
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

impl BinaryOperator {
    /// Returns the operator's name in signatures and error messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Equal => "_==_",
            Self::NotEqual => "_!=_",
            Self::Less => "_<_",
            Self::LessOrEqual => "_<=_",
            Self::Greater => "_>_",
            Self::GreaterOrEqual => "_>=_",
            Self::In => "@in",
            Self::Add => "_+_",
            Self::Subtract => "_-_",
            Self::Multiply => "_*_",
            Self::Divide => "_/_",
            Self::Remainder => "_%_",
        }
    }
}

/// A macro that iterates over a list, over a map's keys or over an optional value.
#[derive(Debug, Clone)]
pub(crate) struct Comprehension {
    pub(crate) kind: MacroKind,
    pub(crate) range: Expr,
    /// The filter for elements. `None` keeps all of them.
    pub(crate) condition: Option<Expr>,
    /// The expression evaluated for each element.
    pub(crate) body: Expr,
    /// Whether the macro binds two variables: an index or key, and its value.
    pub(crate) has_two_variables: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MacroKind {
    All,
    Exists,
    ExistsOne,
    Filter,
    Map,
    SortBy,
    /// `transformMap`: builds a map with the same keys and new values.
    TransformMap,
    /// `transformMapEntry`: builds a map from the entries that the body returns.
    TransformMapEntry,
    /// `optMap`: transforms an optional value if it is present.
    OptMap,
    /// `optFlatMap`: like `optMap`, for a body that returns an optional value.
    OptFlatMap,
}
