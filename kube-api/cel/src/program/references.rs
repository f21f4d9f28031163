//! Finds the fields that an expression references.

use crate::program::ast::{Expr, ExprKind, MemberAccess};
use crate::program::environment::{Environment, Program};
use crate::values::value::Value;

impl Environment {
    /// Whether a program of this environment selects the named field of a variable, or tests for its presence.
    #[must_use]
    pub fn references_field(&self, program: &Program, variable: &str, field: &str) -> bool {
        any_subexpr(&program.expr, &|expr| match &expr.kind {
            ExprKind::Has(operand, name) => **name == *field && self.is_variable(operand, variable),
            ExprKind::Get(MemberAccess { target: operand, key, .. }) => {
                matches!(&key.kind, ExprKind::Constant(Value::Text(name)) if **name == *field)
                    && self.is_variable(operand, variable)
            }
            _ => false,
        })
    }

    fn is_variable(&self, expr: &Expr, variable: &str) -> bool {
        let ExprKind::Global(index) = expr.kind else { return false };
        self.variables.get(index).is_some_and(|(name, _)| **name == *variable)
    }
}

/// Whether `predicate` holds for an expression or any of its subexpressions.
fn any_subexpr(expr: &Expr, predicate: &dyn Fn(&Expr) -> bool) -> bool {
    predicate(expr) || expr.operands().into_iter().any(|operand| any_subexpr(operand, predicate))
}

#[cfg(test)]
mod tests {
    use crate::{Environment, Type};

    #[test]
    fn references_field_detects_selection_and_presence_tests() {
        let environment = Environment::new().with("claims", Type::map(Type::dynamic()));
        for (text, expected) in [
            ("claims.email", true),
            ("claims['email'] + 'x'", true),
            ("claims.?email.orValue('')", true),
            ("has(claims.email) ? 'a' : 'b'", true),
            ("claims.groups.map(g, g + claims.email)", true),
            ("claims.email_verified", false),
            ("'claims.email'", false),
            ("claims.other.email", false),
        ] {
            let program = environment.compile(text).unwrap();
            assert_eq!(environment.references_field(&program, "claims", "email"), expected, "{text}");
        }
    }
}
