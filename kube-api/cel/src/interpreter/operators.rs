//! Evaluates CEL's binary operators.

use std::cmp::Ordering;

use crate::error::Failure;
use crate::interpreter::evaluate::{ELEMENT_BYTES, EvalResult, Evaluator, no_overload};
use crate::program::ast::BinaryOperator;
use crate::scalars::timestamp::TimeError;
use crate::type_system::types::ListType;
use crate::values::size::value_size;
use crate::values::value::Value;

impl<'d> Evaluator<'d, '_> {
    pub(crate) fn eval_binary(
        &mut self,
        operator: BinaryOperator,
        left: &Value<'d>,
        right: &Value<'d>,
    ) -> EvalResult<'d> {
        match operator {
            BinaryOperator::Equal | BinaryOperator::NotEqual => {
                self.charge_read(value_size(left).saturating_add(value_size(right)))?;
                Ok(Value::Bool(left.equals(right) == (operator == BinaryOperator::Equal)))
            }
            BinaryOperator::Less => self.order(left, right, Ordering::is_lt),
            BinaryOperator::LessOrEqual => self.order(left, right, Ordering::is_le),
            BinaryOperator::Greater => self.order(left, right, Ordering::is_gt),
            BinaryOperator::GreaterOrEqual => self.order(left, right, Ordering::is_ge),
            BinaryOperator::In => self.contains(right, left).map(Value::Bool),
            BinaryOperator::Add => self.add(left, right),
            BinaryOperator::Subtract
            | BinaryOperator::Multiply
            | BinaryOperator::Divide
            | BinaryOperator::Remainder => arithmetic(operator, left, right),
        }
    }

    fn order(
        &mut self,
        left: &Value<'d>,
        right: &Value<'d>,
        predicate: fn(Ordering) -> bool,
    ) -> EvalResult<'d> {
        if !left.is_comparable() || !right.is_comparable() {
            return Err(no_overload());
        }
        self.charge_read(value_size(left).min(value_size(right)))?;
        compare_with(left, right, predicate)
    }

    pub(crate) fn contains(&mut self, container: &Value<'d>, element: &Value<'d>) -> Result<bool, Failure> {
        match container {
            // A JSON object looks up its key directly, without a scan.
            Value::Fields(_) => Ok(self.lookup(container, element)??.is_some()),
            container if container.is_list() || container.is_map() => {
                let elements = container.elements().unwrap_or_default();
                self.charge_read(value_size(container).saturating_add(ELEMENT_BYTES * elements.len()))?;
                Ok(elements.iter().any(|other| other.equals(element)))
            }
            _ => Err(no_overload()),
        }
    }

    pub(crate) fn add(&mut self, left: &Value<'d>, right: &Value<'d>) -> EvalResult<'d> {
        Ok(match (left, right) {
            (Value::Text(a), Value::Text(b)) => {
                self.charge_alloc(a.len() + b.len())?;
                Value::text(format!("{a}{b}"))
            }
            (Value::Bytes(a), Value::Bytes(b)) => {
                self.charge_alloc(a.len() + b.len())?;
                Value::Bytes(a.iter().chain(b.iter()).copied().collect())
            }
            (a, b) if a.is_list() && b.is_list() => self.concat_lists(a, b)?,
            (Value::Timestamp(timestamp), Value::Duration(nanos))
            | (Value::Duration(nanos), Value::Timestamp(timestamp)) => {
                Value::Timestamp(timestamp.add_nanos(i128::from(*nanos))?)
            }
            _ => arithmetic(BinaryOperator::Add, left, right)?,
        })
    }

    /// Concatenates two lists. If the first has the list type `set` or `map`, an element of the second
    /// replaces the matching element of the first.
    fn concat_lists(&mut self, a: &Value<'d>, b: &Value<'d>) -> EvalResult<'d> {
        self.charge_decoding(a)?;
        self.charge_decoding(b)?;
        let mut all = a.elements().unwrap_or_default();
        let more = b.elements().unwrap_or_default();
        self.charge_alloc(ELEMENT_BYTES * (all.len() + more.len()))?;

        let list_type = match a {
            Value::Items(list) => list.list_type(),
            _ => &ListType::Atomic,
        };
        if *list_type == ListType::Atomic {
            all.extend(more);
            return Ok(Value::list(all));
        }

        for element in more {
            // The search for a matching element is a linear scan.
            let comparison_bytes = value_size(&element).saturating_add(ELEMENT_BYTES);
            self.charge_read(comparison_bytes.saturating_mul(all.len().max(1)))?;
            match all.iter_mut().find(|other| is_same_element(list_type, other, &element)) {
                Some(other) => *other = element,
                None => all.push(element),
            }
        }
        Ok(Value::list(all))
    }
}

fn is_same_element(list_type: &ListType, a: &Value<'_>, b: &Value<'_>) -> bool {
    let ListType::Map(keys) = list_type else { return a.equals(b) };
    keys.iter().all(|key| {
        let key = Value::text(key.as_str());
        match (a.lookup(&key), b.lookup(&key)) {
            (Ok(Some(a)), Ok(Some(b))) => a.equals(&b),
            (Ok(a), Ok(b)) => a.is_none() && b.is_none(),
            _ => false,
        }
    })
}

fn compare_with<'d>(left: &Value<'d>, right: &Value<'d>, predicate: fn(Ordering) -> bool) -> EvalResult<'d> {
    match left.compare(right) {
        Some(order) => Ok(Value::Bool(predicate(order))),
        // Two numbers are unordered only if one is NaN. That comparison is false, not an error.
        None if left.is_number() && right.is_number() => Ok(Value::Bool(false)),
        None => Err(no_overload()),
    }
}

/// Applies a checked arithmetic operator to any integer type.
macro_rules! checked {
    ($operator:expr, $a:expr, $b:expr) => {
        match $operator {
            BinaryOperator::Add => $a.checked_add(*$b),
            BinaryOperator::Subtract => $a.checked_sub(*$b),
            BinaryOperator::Multiply => $a.checked_mul(*$b),
            BinaryOperator::Divide => $a.checked_div(*$b),
            BinaryOperator::Remainder => $a.checked_rem(*$b),
            _ => return Err(no_overload()),
        }
    };
}

fn arithmetic<'d>(operator: BinaryOperator, left: &Value<'d>, right: &Value<'d>) -> EvalResult<'d> {
    match (left, right) {
        (Value::Int(a), Value::Int(b)) => {
            let result = checked!(operator, a, b);
            integer_result(operator, *b == 0, result, "integer overflow").map(Value::Int)
        }
        (Value::Uint(a), Value::Uint(b)) => {
            let result = checked!(operator, a, b);
            integer_result(operator, *b == 0, result, "unsigned integer overflow").map(Value::Uint)
        }
        (Value::Double(a), Value::Double(b)) => Ok(Value::Double(match operator {
            BinaryOperator::Add => a + b,
            BinaryOperator::Subtract => a - b,
            BinaryOperator::Multiply => a * b,
            BinaryOperator::Divide => a / b,
            _ => return Err(no_overload()),
        })),
        _ => time_arithmetic(operator, left, right),
    }
}

fn time_arithmetic<'d>(operator: BinaryOperator, left: &Value<'d>, right: &Value<'d>) -> EvalResult<'d> {
    match (operator, left, right) {
        (BinaryOperator::Add, Value::Duration(a), Value::Duration(b)) => checked_duration(a.checked_add(*b)),
        (BinaryOperator::Subtract, Value::Duration(a), Value::Duration(b)) => {
            checked_duration(a.checked_sub(*b))
        }
        (BinaryOperator::Subtract, Value::Timestamp(a), Value::Timestamp(b)) => {
            Ok(Value::Duration(a.nanos_since(*b)?))
        }
        (BinaryOperator::Subtract, Value::Timestamp(timestamp), Value::Duration(span)) => {
            Ok(Value::Timestamp(timestamp.add_nanos(-i128::from(*span))?))
        }
        _ => Err(no_overload()),
    }
}

fn checked_duration<'d>(nanos: Option<i64>) -> EvalResult<'d> {
    nanos.map(Value::Duration).ok_or_else(|| TimeError::DurationOverflow.into())
}

/// Converts the result of checked integer arithmetic: `None` becomes a division-by-zero or overflow error.
fn integer_result<T>(
    operator: BinaryOperator,
    by_zero: bool,
    result: Option<T>,
    overflow: &str,
) -> Result<T, Failure> {
    let error = match operator {
        BinaryOperator::Divide if by_zero => "division by zero",
        BinaryOperator::Remainder if by_zero => "modulus by zero",
        _ => overflow,
    };
    result.ok_or_else(|| error.to_owned().into())
}
