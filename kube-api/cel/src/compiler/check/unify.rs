//! Type variables, and CEL's rules for which types fit together.

use std::mem::discriminant;

use crate::type_system::types::{CelTypeKind as Kind, Type};

/// The number of nodes that one operation visits. The rest of a type counts as `dyn`, since each `.map(a, {a: a})`
/// doubles its size.
const MAX_TYPE_NODES: usize = 256;
/// The number of nodes that one unification visits, over all its pairs of types and their occurs checks.
const MAX_UNIFIED_NODES: usize = 4 * MAX_TYPE_NODES;
/// The number of bytes of a struct's name that count as one more node.
const NAME_BYTES_PER_NODE: usize = 8;

/// The types that the variables of one expression stand for.
#[derive(Default)]
pub(super) struct TypeVariables {
    bindings: Vec<Option<Type>>,
    /// The bindings that the current attempt has replaced.
    undo: Vec<(usize, Option<Type>)>,
    remaining_nodes: usize,
}

impl TypeVariables {
    pub(super) fn fresh(&mut self) -> Type {
        self.bindings.push(None);
        Type::new(Kind::Param(self.bindings.len() - 1))
    }

    /// Whether each pair is assignable. Variables are bound only if all are.
    pub(super) fn unify<'t>(&mut self, pairs: impl IntoIterator<Item = (&'t Type, &'t Type)>) -> bool {
        self.remaining_nodes = MAX_UNIFIED_NODES;
        if pairs.into_iter().all(|(one, other)| self.assign(one, other)) {
            self.undo.clear();
            return true;
        }

        // A variable may have been bound twice, so the oldest binding is restored last.
        while let Some((index, earlier)) = self.undo.pop() {
            if let Some(binding) = self.bindings.get_mut(index) {
                *binding = earlier;
            }
        }
        false
    }

    /// Replaces the variables that are bound.
    pub(super) fn resolve(&mut self, ty: &Type) -> Type {
        self.remaining_nodes = MAX_TYPE_NODES;
        self.substitute(ty, Type::clone)
    }

    /// Replaces all variables, the unbound ones by `dyn`.
    pub(super) fn finish(&mut self, ty: &Type) -> Type {
        self.remaining_nodes = MAX_TYPE_NODES;
        self.substitute(ty, |_| Type::dynamic())
    }

    fn substitute(&mut self, ty: &Type, unbound: fn(&Type) -> Type) -> Type {
        if !self.count_node(ty) {
            return Type::dynamic();
        }

        match (&ty.kind, self.binding(ty)) {
            (_, Some(bound)) => self.substitute(&bound, unbound),
            (Kind::Param(_), None) => unbound(ty),
            _ => ty.map_parameters(|parameter| self.substitute(parameter, unbound)),
        }
    }

    /// Returns `false` once the operation has visited too many. A long name counts as several nodes.
    fn count_node(&mut self, ty: &Type) -> bool {
        let name_length = if let Kind::Struct(name) = &ty.kind { name.len() } else { 0 };
        self.remaining_nodes = self.remaining_nodes.saturating_sub(1 + name_length / NAME_BYTES_PER_NODE);
        self.remaining_nodes > 0
    }

    fn binding(&self, ty: &Type) -> Option<Type> {
        let Kind::Param(index) = ty.kind else { return None };
        self.bindings.get(index)?.clone()
    }

    /// Returns whether two types fit together, and binds the variables in them so that they do.
    fn assign(&mut self, one: &Type, other: &Type) -> bool {
        // Beyond the limit a type counts as `dyn`, which fits everything.
        if !self.count_node(one) {
            return true;
        }

        // A variable that is bound decides. If an unbound one cannot be bound, `one` may still be a variable that can.
        if let Kind::Param(index) = other.kind {
            let was_bound = self.binding(other).is_some();
            let fits = self.constrain(index, one);
            if fits || was_bound {
                return fits;
            }
        }

        match (&one.kind, &other.kind) {
            (Kind::Param(index), _) => self.constrain(*index, other),
            _ if one.is_dynamic() || other.is_dynamic() => true,
            (Kind::Null, kind) | (kind, Kind::Null) => is_nullable(kind),
            (Kind::Type(_), Kind::Type(_)) => true,
            _ => has_same_name(one, other) && parameter_pairs(one, other).all(|(a, b)| self.assign(a, b)),
        }
    }

    /// Binds a variable to `ty`, or widens its binding to it.
    fn constrain(&mut self, index: usize, ty: &Type) -> bool {
        let variable = Type::new(Kind::Param(index));
        let bound = self.binding(&variable);
        if is_identical(ty, &variable) || bound.as_ref().is_some_and(|bound| is_identical(ty, bound)) {
            return true;
        }

        let widened = match &bound {
            Some(bound) if self.assign(ty, bound) => most_general(ty, bound),
            Some(_) => return false,
            None => ty,
        };

        // Binding a variable to a type that contains it would make an infinite type. An earlier binding is known to fit
        // by now, so it stays.
        if self.occurs(index, widened) {
            return bound.is_some();
        }

        if let Some(binding) = self.bindings.get_mut(index) {
            self.undo.push((index, binding.replace(widened.clone())));
        }
        true
    }

    /// The occurs check: whether `ty` contains the variable `index`, directly or through other variables.
    fn occurs(&mut self, index: usize, ty: &Type) -> bool {
        if !self.count_node(ty) {
            return false;
        }

        matches!(ty.kind, Kind::Param(other) if other == index)
            || self.binding(ty).is_some_and(|bound| self.occurs(index, &bound))
            || ty.parameters().iter().any(|parameter| self.occurs(index, parameter))
    }
}

/// Returns the type that stands for both of two assignable ones. Of `null` and an object, that is the second.
pub(super) fn most_general<'t>(one: &'t Type, other: &'t Type) -> &'t Type {
    if covers(one, other) { one } else { other }
}

pub(super) fn is_identical(one: &Type, other: &Type) -> bool {
    has_same_name(one, other) && parameter_pairs(one, other).all(|(a, b)| is_identical(a, b))
}

/// Whether `general` equals `specific`, or is less specific than it.
fn covers(general: &Type, specific: &Type) -> bool {
    match (&general.kind, &specific.kind) {
        (Kind::Dyn | Kind::Any | Kind::Param(_), _) | (Kind::Type(_), Kind::Type(_)) => true,
        _ => {
            has_same_name(general, specific) && parameter_pairs(general, specific).all(|(a, b)| covers(a, b))
        }
    }
}

/// Compares two types without their parameters.
fn has_same_name(one: &Type, other: &Type) -> bool {
    match (&one.kind, &other.kind) {
        (Kind::ObjectType(a), Kind::ObjectType(b)) => a.name == b.name,
        (Kind::Opaque(a), Kind::Opaque(b)) => a == b,
        (Kind::Struct(a), Kind::Struct(b)) => a == b,
        (Kind::Param(a), Kind::Param(b)) => a == b,
        (a, b) => discriminant(a) == discriminant(b),
    }
}

fn parameter_pairs<'t>(one: &'t Type, other: &'t Type) -> impl Iterator<Item = (&'t Type, &'t Type)> {
    one.parameters().iter().zip(other.parameters())
}

fn is_nullable(kind: &Kind) -> bool {
    matches!(
        kind,
        Kind::Null
            | Kind::Duration
            | Kind::Timestamp
            | Kind::Optional(_)
            | Kind::ObjectType(_)
            | Kind::Opaque(_)
            | Kind::Struct(_)
    )
}
