//! Evaluates CEL's comprehension macros, such as `all`, `map` and `filter`.

use std::sync::Arc;

use crate::error::Failure;
use crate::interpreter::evaluate::{ELEMENT_BYTES, EvalResult, Evaluator, no_overload};
use crate::interpreter::functions::sort_by_keys;
use crate::program::ast::{Comprehension, Expr, MacroKind};
use crate::values::size::value_size;
use crate::values::value::Value;

/// The cost of one iteration of `all` or `exists`, in hundredths of a cost unit.
const PREDICATE_COST: usize = 200;

/// The variables of one iteration of a comprehension: an element, or an index or key with its value.
type IterationVariables<'d> = (Value<'d>, Option<Value<'d>>);

impl<'d> Evaluator<'d, '_> {
    pub(crate) fn eval_comprehension(&mut self, comprehension: &Comprehension) -> EvalResult<'d> {
        let Comprehension { kind, range, condition, body, has_two_variables } = comprehension;
        let range = self.eval(range)?;
        if matches!(kind, MacroKind::OptMap | MacroKind::OptFlatMap) {
            return self.map_optional(range, *kind, body);
        }

        // A single variable takes only the keys of a map, which need no decoding.
        if *has_two_variables || range.is_list() {
            self.charge_decoding(&range)?;
        }
        let mut iterations = collect_iterations(&range, *has_two_variables)?;

        // The predicates build no list, and `filter` is charged below for the elements that it keeps.
        let bytes_per_iteration = match kind {
            MacroKind::All | MacroKind::Exists | MacroKind::ExistsOne | MacroKind::Filter => 1,
            _ => ELEMENT_BYTES,
        };
        self.charge_alloc(bytes_per_iteration * iterations.len())?;

        if let Some(condition) = condition {
            iterations = self.filter_iterations(iterations, condition)?;
        }

        match kind {
            MacroKind::All => self.short_circuit(iterations.into_iter(), false, |evaluator, iteration| {
                evaluator.eval_predicate(iteration, body)
            }),
            MacroKind::Exists => self.short_circuit(iterations.into_iter(), true, |evaluator, iteration| {
                evaluator.eval_predicate(iteration, body)
            }),
            MacroKind::ExistsOne => Ok(Value::Bool(self.filter_iterations(iterations, body)?.len() == 1)),
            MacroKind::Filter => {
                let matching = self.filter_iterations(iterations, body)?;
                self.charge_alloc(ELEMENT_BYTES * matching.len())?;
                Ok(Value::list(matching.into_iter().map(|(element, _)| element).collect()))
            }
            MacroKind::Map => Ok(Value::list(self.map_iterations(iterations, body)?)),
            MacroKind::SortBy => {
                let elements = iterations.iter().map(|(element, _)| element.clone()).collect();
                let keys = self.map_iterations(iterations, body)?;
                sort_by_keys(self, elements, keys)
            }
            MacroKind::TransformMap => {
                let keys: Vec<_> = iterations.iter().map(|(key, _)| key.clone()).collect();
                let values = self.map_iterations(iterations, body)?;
                Ok(Value::Map(Arc::new(keys.into_iter().zip(values).collect())))
            }
            MacroKind::TransformMapEntry => self.transform_map_entries(iterations, body),
            MacroKind::OptMap | MacroKind::OptFlatMap => Err(no_overload()),
        }
    }

    /// Evaluates `body` with the variables of one iteration.
    fn eval_iteration(&mut self, (first, second): IterationVariables<'d>, body: &Expr) -> EvalResult<'d> {
        match second {
            Some(second) => self.eval_with_locals([first, second], body),
            None => self.eval_with_locals([first], body),
        }
    }

    /// Evaluates one iteration of `all` or `exists`. Upstream charges 3 units or more per iteration, and this
    /// charges slightly less: expressions that upstream accepts stay within the limit, and those far above
    /// its limit are rejected here too.
    fn eval_predicate(&mut self, iteration: IterationVariables<'d>, body: &Expr) -> EvalResult<'d> {
        self.charge_read(PREDICATE_COST)?;
        self.eval_iteration(iteration, body)
    }

    fn map_iterations(
        &mut self,
        iterations: Vec<IterationVariables<'d>>,
        body: &Expr,
    ) -> Result<Vec<Value<'d>>, Failure> {
        iterations.into_iter().map(|iteration| self.eval_iteration(iteration, body)).collect()
    }

    fn filter_iterations(
        &mut self,
        iterations: Vec<IterationVariables<'d>>,
        condition: &Expr,
    ) -> Result<Vec<IterationVariables<'d>>, Failure> {
        let mut matching = Vec::new();
        for iteration in iterations {
            match self.eval_iteration(iteration.clone(), condition)? {
                Value::Bool(true) => matching.push(iteration),
                Value::Bool(false) => {}
                _ => return Err(no_overload()),
            }
        }
        Ok(matching)
    }

    /// Implements `transformMapEntry`: merges the maps that the iterations produce. A duplicate key is an error.
    fn transform_map_entries(
        &mut self,
        iterations: Vec<IterationVariables<'d>>,
        body: &Expr,
    ) -> EvalResult<'d> {
        let mut entries: Vec<(Value<'d>, Value<'d>)> = Vec::new();
        for iteration in iterations {
            let more = self.eval_iteration(iteration, body)?;
            self.charge_decoding(&more)?;
            let Some(pairs) = more.pairs()? else { return Err(no_overload()) };
            // A list has pairs too.
            if !more.is_map() {
                return Err(no_overload());
            }

            for (key, value) in &pairs {
                // Each key is compared with all earlier ones.
                let comparison_bytes = value_size(key).saturating_add(ELEMENT_BYTES);
                self.charge_alloc(comparison_bytes.saturating_mul(entries.len()))?;
                if entries.iter().any(|(other, _)| other.equals(key)) {
                    let key = crate::interpreter::format::format_as_string(key)?;
                    return Err(format!("insert failed: key {key} already exists").into());
                }
                entries.push((key.clone(), value.clone()));
            }
        }
        Ok(Value::Map(Arc::new(entries)))
    }

    /// Implements `optMap`, and `optFlatMap`, whose `body` must itself yield an optional.
    fn map_optional(&mut self, optional: Value<'d>, kind: MacroKind, body: &Expr) -> EvalResult<'d> {
        let Value::Optional(inner) = optional else { return Err(no_overload()) };
        let Some(inner) = inner else { return Ok(Value::Optional(None)) };

        let result = self.eval_with_locals([(*inner).clone()], body)?;
        if kind == MacroKind::OptMap {
            return Ok(Value::Optional(Some(Arc::new(result))));
        }
        if matches!(result, Value::Optional(_)) { Ok(result) } else { Err(no_overload()) }
    }
}

fn collect_iterations<'d>(
    over: &Value<'d>,
    has_two_variables: bool,
) -> Result<Vec<IterationVariables<'d>>, Failure> {
    if has_two_variables {
        let pairs = over.pairs()?.ok_or_else(no_overload)?;
        return Ok(pairs.into_iter().map(|(key, value)| (key, Some(value))).collect());
    }
    let elements = over.elements().ok_or_else(no_overload)?;
    Ok(elements.into_iter().map(|element| (element, None)).collect())
}
