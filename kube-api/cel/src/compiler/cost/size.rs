//! The sizes that a cost estimate assumes for values: characters, bytes or elements.

use super::Estimate;
use crate::type_system::types::{CelTypeKind as Kind, Type, UNKNOWN_SIZE};
use crate::values::value::Value;

#[derive(Clone, Copy)]
pub(super) struct Size {
    pub(super) min: u64,
    pub(super) max: u64,
}

impl Size {
    pub(super) const UNKNOWN: Self = Self::at_most(UNKNOWN_SIZE);

    pub(super) const fn at_most(max: u64) -> Self {
        Self { min: 0, max }
    }

    pub(super) fn exactly(size: u64) -> Self {
        Self { min: size, max: size }
    }

    pub(super) fn of_literal(value: &Value<'_>) -> Self {
        Self::exactly(match value {
            Value::Text(text) => text.chars().count(),
            Value::Pattern(regex) => regex.as_str().chars().count(),
            Value::Bytes(bytes) => bytes.len(),
            _ => 1,
        } as u64)
    }

    pub(super) fn of_scalar(ty: &Type) -> Option<Self> {
        match &ty.kind {
            Kind::Bool | Kind::Int | Kind::Uint | Kind::Double | Kind::Duration | Kind::Timestamp => {
                Some(Self::exactly(1))
            }
            Kind::Optional(inner) => Self::of_scalar(inner),
            _ => None,
        }
    }

    pub(super) fn union(self, other: Self) -> Self {
        Self { min: self.min.min(other.min), max: self.max.max(other.max) }
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self { min: self.min.saturating_add(other.min), max: self.max.saturating_add(other.max) }
    }
}

/// The sizes of the keys and values of a map, or of the indices and elements of a list.
#[derive(Clone, Copy)]
pub(super) struct EntrySizes {
    pub(super) is_list: bool,
    pub(super) key: Size,
    pub(super) value: Size,
}

impl EntrySizes {
    pub(super) fn of_list(elements: &[Estimate<'_>]) -> Self {
        Self { is_list: true, key: Size::exactly(1), value: union_of(elements.iter()) }
    }

    /// `parts` alternates between keys and values.
    pub(super) fn of_map(parts: &[Estimate<'_>]) -> Self {
        Self {
            is_list: false,
            key: union_of(parts.iter().step_by(2)),
            value: union_of(parts.iter().skip(1).step_by(2)),
        }
    }

    pub(super) fn with_value(self, value: Size) -> Self {
        Self { value: self.value.union(value), ..self }
    }

    pub(super) fn union(one: Option<Self>, other: Option<Self>) -> Option<Self> {
        let one = one?;
        let other = other?;
        Some(Self { key: one.key.union(other.key), ..one.with_value(other.value) })
    }
}

fn union_of<'p, 't: 'p>(parts: impl Iterator<Item = &'p Estimate<'t>>) -> Size {
    parts.map(Estimate::size).reduce(Size::union).unwrap_or(Size::exactly(0))
}

/// The place in a schema that an expression's chain of fields and indices leads to.
#[derive(Clone, Copy, Default)]
pub(super) enum Path<'t> {
    /// The value is computed.
    #[default]
    None,
    At(&'t Type),
    /// The chain has left the schema.
    Lost,
}

#[derive(Clone, Copy)]
pub(super) enum Step<'n> {
    Field(&'n str),
    Index,
    Key,
    Value,
}

impl<'t> Path<'t> {
    /// Upstream ignores the first element of a path. So the first step from a computed value, as in
    /// `self.split('/')[0]`, leads to `root`, the type of `self`. Released CRDs fit their budgets only because of this.
    pub(super) fn join(self, step: Step<'_>, root: Option<&'t Type>) -> Self {
        let found = match self {
            Self::None => root,
            Self::At(ty) => child(ty, step),
            Self::Lost => None,
        };
        found.map_or(Self::Lost, Self::At)
    }

    pub(super) fn size(self) -> Option<Size> {
        let Self::At(ty) = self else { return None };
        if ty.max_size == UNKNOWN_SIZE {
            return None;
        }
        Some(Size::at_most(ty.max_size))
    }
}

fn child<'t>(ty: &'t Type, step: Step<'_>) -> Option<&'t Type> {
    match (&ty.kind, step) {
        (Kind::ObjectType(object), Step::Field(name)) => object.fields.get(name).map(|field| &field.ty),
        (Kind::List(element, _), Step::Value) => Some(element),
        (Kind::Map(map), Step::Key) => Some(map.key()),
        (Kind::Map(map), Step::Value) => Some(map.value()),
        // A device's attributes are the only map whose entries upstream finds as fields.
        (Kind::Map(map), Step::Field(_)) if matches!(map.value().kind, Kind::Any) => Some(map.value()),
        _ => None,
    }
}
