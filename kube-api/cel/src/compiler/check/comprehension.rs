//! Infers the types of macros such as `all` and `map`.
//!
//! Upstream checks what a macro expands to, so its errors name `_?_:_` and other functions that the user has not
//! written. The calls here are those of the expansions.

use super::TypedExpr;
use super::infer::{ResolvedCall, TypeChecker};
use crate::program::ast::{Comprehension, MacroKind};
use crate::type_system::types::{CelTypeKind as Kind, Type};

impl TypeChecker<'_> {
    /// Adds the range, the filter if there is one, and the body to `operands`.
    pub(super) fn comprehension<'e>(
        &mut self,
        at: usize,
        comprehension: &'e Comprehension,
        operands: &mut Vec<TypedExpr<'e>>,
    ) -> ResolvedCall {
        let range = self.infer(&comprehension.range);
        let locals = match comprehension.kind {
            MacroKind::OptMap | MacroKind::OptFlatMap => vec![self.optional_value(at, &range.ty)],
            _ => self.iteration_types(&range, comprehension.has_two_variables),
        };
        let filter = comprehension.condition.as_ref().map(|filter| self.infer_with_locals(&locals, filter));
        let body = self.infer_with_locals(&locals, &comprehension.body);

        let first = locals.into_iter().next().unwrap_or_else(Type::dynamic);
        let mut result = self.macro_result(at, comprehension.kind, &range.ty, first, &body);
        if let Some(filter) = &filter {
            result.ty = self.guard(at, filter, result.ty);
        }

        operands.push(range);
        if let Some(filter) = filter {
            operands.push(filter);
        }
        operands.push(body);
        result
    }

    /// `first` is the type of the macro's first variable.
    fn macro_result(
        &mut self,
        at: usize,
        kind: MacroKind,
        range: &Type,
        first: Type,
        body: &TypedExpr<'_>,
    ) -> ResolvedCall {
        let value = body.ty.clone();
        ResolvedCall::from(match kind {
            MacroKind::All | MacroKind::Exists => {
                self.conjunction(std::slice::from_ref(body));
                Type::bool()
            }
            MacroKind::ExistsOne => {
                self.guard(at, body, Type::int());
                Type::bool()
            }
            MacroKind::Filter => self.guard(at, body, Type::list(first)),
            MacroKind::Map => Type::list(value),
            MacroKind::TransformMap => Type::map_of(first, value),
            MacroKind::OptMap => Type::optional(value),
            MacroKind::SortBy if !self.is_strict() => Type::list(first),
            MacroKind::TransformMapEntry | MacroKind::OptFlatMap if !self.is_strict() => value,
            MacroKind::SortBy => {
                return self.call(at, ".@sortByAssociatedKeys", &[range.clone(), Type::list(value)]);
            }
            MacroKind::TransformMapEntry => {
                let entries = Type::map_of(self.variables.fresh(), self.variables.fresh());
                self.call(at, "cel.@mapInsert", &[entries.clone(), value]);
                entries
            }
            MacroKind::OptFlatMap => {
                let none = Type::optional(self.variables.fresh());
                self.call(at, "_?_:_", &[Type::bool(), value, none]).ty
            }
        })
    }

    /// Checks a predicate that decides whether an accumulator changes, and returns the accumulator's type.
    fn guard(&mut self, at: usize, predicate: &TypedExpr<'_>, accumulator: Type) -> Type {
        self.call(at, "_?_:_", &[predicate.ty.clone(), accumulator.clone(), accumulator.clone()]);
        accumulator
    }

    fn optional_value(&mut self, at: usize, optional: &Type) -> Type {
        if !self.is_strict() {
            return optional.unwrap_optional().0.clone();
        }

        let receiver = std::slice::from_ref(optional);
        self.call(at, ".hasValue", receiver);
        self.call(at, ".value", receiver).ty
    }

    /// Returns the types of a macro's variables. A single one is a list's element or a map's key.
    fn iteration_types(&mut self, range: &TypedExpr<'_>, has_two_variables: bool) -> Vec<Type> {
        let ty = self.variables.resolve(&range.ty);
        let (key, value) = match &ty.kind {
            Kind::List(element, _) if !has_two_variables => return vec![(**element).clone()],
            Kind::List(element, _) => (Type::int(), (**element).clone()),
            Kind::Map(map) => (map.key().clone(), map.value().clone()),
            _ if self.treat_as_dynamic(&ty) => (Type::dynamic(), Type::dynamic()),
            _ => {
                let rule = "cannot be range of a comprehension (must be list, map, or dynamic)";
                let error = self.report(range.expr.offset, format!("expression of type '{ty}' {rule}"));
                (error.clone(), error)
            }
        };
        if has_two_variables { vec![key, value] } else { vec![key] }
    }
}
