//! Public crate: the Common Expression Language (CEL) as used by Kubernetes v1.35.
//!
//! An [`Environment`] declares variables and compiles expressions; a [`Scope`] binds the variables and
//! evaluates the expressions. The crate borrows [`serde_json::Value`]s without copying, does no I/O and uses
//! no Kubernetes API types.
//!
//! ```
//! use kube_api_cel::{Environment, MAX_COST, Scope, Type, Value};
//! use serde_json::json;
//!
//! let environment = Environment::new().with("object", Type::dynamic());
//! let program = environment.compile("object.spec.replicas <= 5 && !has(object.spec.paused)")?;
//! let object = json!({"spec": {"replicas": 3}});
//! let mut scope = Scope::new(&environment, vec![Value::json(&object)]);
//! assert!(matches!(scope.evaluate(&program, &mut MAX_COST.clone())?, Value::Bool(true)));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Start here
//! - [`Environment`] declares variables, each with a [`Type`], and compiles an expression into a [`Program`].
//! - [`Scope`] binds the variables to [`Value`]s and evaluates programs.
//! - [`CompileError`] and [`Failure`] are the errors of those two steps.
//!
//! # Supported features
//! The crate supports the core language, [`cel.bind`](Environment::with_bindings), optional types, one- and two-variable comprehensions,
//! and the libraries of a v1.35 API server: strings, lists, sets, regex, quantity, semver, IP and CIDR, URL,
//! format, JSON Patch and authorizer. Struct literals (`Object{…}`, `JSONPatch{…}`) are available if the
//! environment [enables them](Environment::with_patches).
//!
//! - [`Environment::compile`] type-checks: it reports unknown fields and type errors with their position, where the
//!   variables' types are known, and estimates the cost. [`Environment::parse`] only parses, so adding a string to a
//!   number then fails at evaluation.
//! - The checker gives upstream's verdict on a new expression. [`Environment::lenient`] accepts more, as is right for a
//!   stored one.
//! - Runtime cost follows the work that this implementation does: one unit for evaluating four AST nodes, for
//!   reading 100 bytes, or for allocating ten bytes or one element. This is meant to stay below upstream's
//!   cost, so that data that upstream accepts is within the limits here.
//! - An expression that calls the authorizer stops with [`Failure::NeedsAuthorization`]; the caller obtains the decision and
//!   evaluates again. Authorization checks therefore never block a thread.
//! - The estimated cost is upstream's.
//! - An expression has at most 100,000 characters, and builds values that nest at most 200 levels deeper than its input.
//! - Regular expressions are Go's, from `kube-api-values`.
//!
//! # Why not the `cel` crate
//! Expressions are untrusted input and are evaluated while requests wait, so each needs a cost budget and a
//! nesting limit. The `cel` crate (and `kube-cel`, which adds Kubernetes' libraries to it) has neither a cost
//! budget nor a type checker, overflows its stack on 200 nested parentheses, and copies the input data.
//!
//! # Map
//! The layers, lowest first. Each uses only earlier ones.
//!
//! | layer | what belongs there |
//! |---|---|
//! | `type_system` | types, their names, and their conversion from OpenAPI schemas |
//! | `scalars` | strings, timestamps, URLs, semantic versions, named formats and authorization checks |
//! | `error` | compile errors and evaluation errors |
//! | `values` | runtime values: equality, sizes, and conversion to strings and JSON |
//! | `program` | the syntax tree, the table of functions, environments and Kubernetes' variables |
//! | `interpreter` | the evaluator and its cost budget, operators, macros, and the libraries (`functions`) |
//! | `compiler` | the lexer, the parser, the type checker (`check`) and the cost estimate (`cost`) |
//!
//! A new function needs a row in `program::builtin`, a signature in `compiler::check`, and its code in
//! `interpreter::functions`.

mod compiler;
mod error;
mod interpreter;
mod program;
mod scalars;
mod type_system;
mod values;

#[cfg(test)]
mod tests;

pub use error::{CompileError, Failure};
pub use interpreter::scope::Scope;
pub use program::environment::{Environment, Program};
pub use scalars::authorizer::{AuthorizerCheck, AuthorizerDecision, AuthorizerDecisions};
pub use scalars::text::Text;
pub use type_system::escape::{escape, is_identifier};
pub use type_system::types::Type;
pub use values::value::{ForeignObject, ForeignPosition, Value};

/// The cost limit for evaluating one expression (upstream's `PerCallLimit`).
pub const MAX_COST: u64 = 1_000_000;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;
