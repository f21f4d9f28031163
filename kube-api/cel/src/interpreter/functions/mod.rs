//! The functions of CEL and of Kubernetes' CEL libraries.

mod authorizer;
mod convert;
mod list;
mod net;
mod number;
mod optional;
mod regex;
mod text;
mod time;

pub(crate) use list::sort_by_keys;

use crate::error::Failure;
use crate::interpreter::evaluate::{EvalResult, Evaluator, no_overload};
use crate::program::builtin::BuiltinFunction;
use crate::values::size::value_size;
use crate::values::value::Value;

/// The result of a function call; `Ok(None)` if no overload matches the argument types.
pub(crate) type FunctionCallResult<'d> = Result<Option<Value<'d>>, Failure>;

/// The way in which a function is charged for the size of its arguments.
#[derive(Clone, Copy)]
enum ArgumentCost {
    /// The function does not read a list's elements, so only a string is charged for.
    ReadIfText,
    /// The function scans its arguments, and returns a boolean or an index.
    Read,
    /// The function may copy its arguments into its result.
    Allocate,
}

impl BuiltinFunction {
    fn argument_cost(self) -> ArgumentCost {
        match self {
            Self::Size | Self::SizeOf | Self::TypeOf | Self::Dyn | Self::First | Self::Last => {
                ArgumentCost::ReadIfText
            }
            Self::Matches
            | Self::MatchesOf
            | Self::Contains
            | Self::StartsWith
            | Self::EndsWith
            | Self::IndexOf
            | Self::LastIndexOf
            | Self::IsSorted
            | Self::SetsContains
            | Self::SetsEquivalent
            | Self::SetsIntersects => ArgumentCost::Read,
            _ => ArgumentCost::Allocate,
        }
    }

    /// Charges for the arguments, and calls the overload that the type of the first one selects.
    pub(crate) fn call<'d>(self, evaluator: &mut Evaluator<'d, '_>, args: &[Value<'d>]) -> EvalResult<'d> {
        let cost = self.argument_cost();
        for arg in args {
            match (cost, arg) {
                (ArgumentCost::Allocate, _) => evaluator.charge_alloc(value_size(arg))?,
                (ArgumentCost::Read, _) | (ArgumentCost::ReadIfText, Value::Text(_)) => {
                    evaluator.charge_read(value_size(arg))?;
                }
                (ArgumentCost::ReadIfText, _) => {}
            }
        }

        // The only function without arguments is `optional.none`.
        let Some((first, rest)) = args.split_first() else { return Ok(Value::Optional(None)) };
        if rest.is_empty()
            && let Some(converted) = convert::call(self, evaluator, first)?
        {
            return Ok(converted);
        }
        let result = match first {
            Value::Text(text) => self.call_on_string(evaluator, text, rest)?,
            Value::Bytes(bytes) if matches!(self, Self::Size | Self::SizeOf) => {
                Some(Value::Int(to_cel_int(bytes.len())))
            }
            Value::Int(number) if self == Self::Range => Some(list::range(evaluator, *number)?),
            Value::Authorizer(check, stage) => authorizer::call(self, evaluator, check, *stage, rest)?,
            Value::Decision(decision) if rest.is_empty() => authorizer::call_decision_method(self, decision),
            Value::Quantity(amount) => number::call_on_quantity(self, *amount, rest)?,
            Value::Version(version) => number::call_on_semver(self, version, rest),
            Value::Duration(nanos) if rest.is_empty() => time::call_on_duration(self, *nanos),
            Value::Timestamp(timestamp) => time::call_on_timestamp(self, *timestamp, rest)?,
            Value::Ip(address) => net::call_on_ip(self, *address),
            Value::Cidr(range) => net::call_on_cidr(self, *range, rest)?,
            Value::Url(url) => net::call_on_url(self, url),
            Value::Format(format) => text::validate_format(self, *format, rest),
            Value::Optional(inner) => optional::call(self, inner.as_ref(), rest)?,
            first if first.is_list() || first.is_map() => list::call(self, evaluator, first, rest)?,
            _ => None,
        };
        result.ok_or_else(no_overload)
    }

    fn call_on_string<'d>(
        self,
        evaluator: &mut Evaluator<'d, '_>,
        text: &str,
        rest: &[Value<'d>],
    ) -> FunctionCallResult<'d> {
        if let Some(result) = text::call(self, evaluator, text, rest)? {
            return Ok(Some(result));
        }
        match net::call_on_string(self, text)? {
            Some(result) if rest.is_empty() => Ok(Some(result)),
            _ => number::call_on_string(self, text, rest),
        }
    }
}

fn to_cel_int(length: usize) -> i64 {
    i64::try_from(length).unwrap_or(i64::MAX)
}
