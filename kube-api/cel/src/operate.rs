//! Operators with two sides.

use std::cmp::Ordering;

use crate::ast::Operator;
use crate::error::Failure;
use crate::evaluate::{Evaluated, Run, no_overload, size_of};
use crate::types::Merge;
use crate::value::Value;

impl<'d> Run<'d, '_> {
    pub(crate) fn binary(
        &mut self,
        operator: Operator,
        left: &Value<'d>,
        right: &Value<'d>,
    ) -> Evaluated<'d> {
        match operator {
            Operator::Equal | Operator::NotEqual => {
                self.work(size_of(left).saturating_add(size_of(right)))?;
                Ok(Value::Bool(left.equals(right) == (operator == Operator::Equal)))
            }
            Operator::Less => ordered(left, right, Ordering::is_lt),
            Operator::LessOrEqual => ordered(left, right, Ordering::is_le),
            Operator::Greater => ordered(left, right, Ordering::is_gt),
            Operator::GreaterOrEqual => ordered(left, right, Ordering::is_ge),
            Operator::In => self.contains(right, left).map(Value::Bool),
            Operator::Add => self.add(left, right),
            _ => arithmetic(operator, left, right),
        }
    }

    pub(crate) fn contains(&mut self, whole: &Value<'d>, element: &Value<'d>) -> Result<bool, Failure> {
        match whole {
            // A key is found without looking at the others.
            Value::Fields(fields) => Ok(matches!(element, Value::Text(key) if fields.get(key).is_some())),
            whole if whole.is_list() || whole.is_map() => {
                let elements = whole.elements().unwrap_or_default();
                self.work(size_of(whole).saturating_add(10 * elements.len()))?;
                Ok(elements.iter().any(|other| other.equals(element)))
            }
            _ => Err(no_overload()),
        }
    }

    pub(crate) fn add(&mut self, left: &Value<'d>, right: &Value<'d>) -> Evaluated<'d> {
        Ok(match (left, right) {
            (Value::Text(a), Value::Text(b)) => {
                self.pay(a.len() + b.len())?;
                Value::text(format!("{a}{b}"))
            }
            (Value::Bytes(a), Value::Bytes(b)) => {
                self.pay(a.len() + b.len())?;
                Value::Bytes(a.iter().chain(b.iter()).copied().collect())
            }
            (a, b) if a.is_list() && b.is_list() => self.joined(a, b)?,
            (Value::Timestamp(moment), Value::Duration(span))
            | (Value::Duration(span), Value::Timestamp(moment)) => {
                Value::Timestamp(moment.plus(i128::from(*span))?)
            }
            _ => arithmetic(Operator::Add, left, right)?,
        })
    }

    /// The elements of both lists; those that are the same by the first one's schema once, as they are in the second.
    fn joined(&mut self, a: &Value<'d>, b: &Value<'d>) -> Evaluated<'d> {
        let (mut all, more) = (a.elements().unwrap_or_default(), b.elements().unwrap_or_default());
        self.pay(10 * (all.len() + more.len()))?;
        let merge = match a {
            Value::Items(list) => list.merge(),
            _ => &Merge::Atomic,
        };
        if *merge == Merge::Atomic {
            all.extend(more);
            return Ok(Value::list(all));
        }
        for element in more {
            self.work(size_of(&element).saturating_add(10).saturating_mul(all.len()))?;
            match all.iter_mut().find(|other| is_same(merge, other, &element)) {
                Some(other) => *other = element,
                None => all.push(element),
            }
        }
        Ok(Value::list(all))
    }
}

fn is_same(merge: &Merge, a: &Value<'_>, b: &Value<'_>) -> bool {
    let Merge::Map(keys) = merge else { return a.equals(b) };
    keys.iter().all(|key| {
        let key = Value::text(key.as_str());
        match (a.at(&key), b.at(&key)) {
            (Ok(Some(a)), Ok(Some(b))) => a.equals(&b),
            (Ok(a), Ok(b)) => a.is_none() && b.is_none(),
            _ => false,
        }
    })
}

fn ordered<'d>(left: &Value<'d>, right: &Value<'d>, wanted: fn(Ordering) -> bool) -> Evaluated<'d> {
    // What is not a number is not in any order, and no error.
    let undefined = matches!((left, right), (Value::Double(_), _) | (_, Value::Double(_)));
    match left.compare(right) {
        Some(order) if left.is_comparable() => Ok(Value::Bool(wanted(order))),
        None if undefined && left.is_number() && right.is_number() => Ok(Value::Bool(false)),
        _ => Err(no_overload()),
    }
}

/// The same for all types of whole numbers.
macro_rules! checked {
    ($operator:expr, $a:expr, $b:expr) => {
        match $operator {
            Operator::Add => $a.checked_add(*$b),
            Operator::Subtract => $a.checked_sub(*$b),
            Operator::Multiply => $a.checked_mul(*$b),
            Operator::Divide => $a.checked_div(*$b),
            _ => $a.checked_rem(*$b),
        }
    };
}

fn arithmetic<'d>(operator: Operator, left: &Value<'d>, right: &Value<'d>) -> Evaluated<'d> {
    match (left, right) {
        (Value::Int(a), Value::Int(b)) => {
            let result = checked!(operator, a, b);
            whole(operator, *b == 0, result, "integer overflow").map(Value::Int)
        }
        (Value::Uint(a), Value::Uint(b)) => {
            let result = checked!(operator, a, b);
            whole(operator, *b == 0, result, "unsigned integer overflow").map(Value::Uint)
        }
        (Value::Double(a), Value::Double(b)) => Ok(Value::Double(match operator {
            Operator::Add => a + b,
            Operator::Subtract => a - b,
            Operator::Multiply => a * b,
            Operator::Divide => a / b,
            _ => return Err(no_overload()),
        })),
        _ => in_time(operator, left, right),
    }
}

fn in_time<'d>(operator: Operator, left: &Value<'d>, right: &Value<'d>) -> Evaluated<'d> {
    let span = |span: Option<i64>| {
        span.map(Value::Duration).ok_or_else(|| Failure::Error("duration overflow".to_owned()))
    };
    match (operator, left, right) {
        (Operator::Add, Value::Duration(a), Value::Duration(b)) => span(a.checked_add(*b)),
        (Operator::Subtract, Value::Duration(a), Value::Duration(b)) => span(a.checked_sub(*b)),
        (Operator::Subtract, Value::Timestamp(a), Value::Timestamp(b)) => Ok(Value::Duration(a.since(*b)?)),
        (Operator::Subtract, Value::Timestamp(moment), Value::Duration(span)) => {
            Ok(Value::Timestamp(moment.plus(-i128::from(*span))?))
        }
        _ => Err(no_overload()),
    }
}

/// What became of two whole numbers: nothing if that is divided by zero, or too large.
fn whole<T>(operator: Operator, by_zero: bool, result: Option<T>, overflow: &str) -> Result<T, Failure> {
    let error = match operator {
        Operator::Divide if by_zero => "division by zero",
        Operator::Remainder if by_zero => "modulus by zero",
        _ => overflow,
    };
    result.ok_or_else(|| error.to_owned().into())
}
