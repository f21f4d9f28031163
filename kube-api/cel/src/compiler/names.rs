//! Resolves identifiers while parsing: variables, types, functions, macros and struct literals.

use std::sync::Arc;

use kube_api_values::regexp::Regex;

use crate::compiler::lexer::Token;
use crate::compiler::parser::{ExprWithDepth, Parser, parent_node, wrap_if_optional};
use crate::interpreter::evaluate::evaluate_constant;
use crate::program::ast::{Comprehension, Expr, ExprKind, MacroKind, MemberAccess};
use crate::program::builtin::BuiltinFunction;
use crate::program::environment::CompositedVariable;
use crate::type_system::escape::RESERVED;
use crate::type_system::type_names::{DURATION, TIMESTAMP};
use crate::values::value::Value;

/// The namespaces of qualified function names, such as `sets` in `sets.contains`.
const NAMESPACES: [&str; 8] = ["cel", "format", "ip", "jsonpatch", "lists", "optional", "sets", "strings"];
/// The type names that expressions can reference.
const TYPE_NAMES: [&str; 16] = [
    "bool",
    "bytes",
    "double",
    "int",
    "list",
    "map",
    "null_type",
    "optional_type",
    "string",
    "type",
    "uint",
    DURATION,
    TIMESTAMP,
    "net.IP",
    "net.CIDR",
    "google.protobuf.NullValue",
];
/// The total size of the regular expressions that one program keeps compiled: about 2 MB once all are used.
const MAX_PRECOMPILED_REGEX_SIZE: usize = 20_000;

const VARIABLES_TYPE: &str = "kubernetes.variables";

fn optional_of(value: Expr) -> ExprKind {
    ExprKind::Call(BuiltinFunction::OptionalOf, vec![value])
}

fn undeclared_reference_error(name: &str) -> String {
    format!("undeclared reference to '{name}' (in container '')")
}

impl Parser<'_> {
    /// Parses an expression that starts with an identifier: a literal, a variable, a type or a function call.
    pub(crate) fn parse_identifier(&mut self, name: Arc<str>) -> Result<ExprWithDepth, String> {
        let at = self.last_offset();
        let node = |kind| Ok((Expr { offset: at, kind }, 1));
        if let Some(index) = self.locals.iter().rposition(|other| *other == name) {
            return node(ExprKind::Variable(index));
        }
        match &*name {
            "true" => return Ok(self.constant(Value::Bool(true))),
            "false" => return Ok(self.constant(Value::Bool(false))),
            "null" => return Ok(self.constant(Value::Null)),
            reserved if RESERVED.contains(&reserved) => {
                return Err(self.error_at(at, format!("reserved identifier: {name}")));
            }
            _ => {}
        }
        if self.eat("(") {
            return if &*name == "has" { self.parse_has() } else { self.parse_call(&name, None) };
        }
        if let Some(index) = self.resolve_global(&name) {
            self.used.0.push(index);
            return node(ExprKind::Global(index));
        }
        if let Some(found) =
            TYPE_NAMES.into_iter().find(|type_name| self.matches_qualified_name(&name, type_name))
        {
            self.advance(2 * found.matches('.').count());
            return Ok(self.constant(Value::Type(found)));
        }
        self.parse_qualified_name(at, &name)
    }

    /// Resolves a variable of the environment, whose name may contain dots. The longest match wins.
    fn resolve_global(&mut self, first: &str) -> Option<usize> {
        let variables = self.environment.variables.iter().enumerate();
        let found = variables.filter(|(_, (name, _))| self.matches_qualified_name(first, name));
        let (index, (name, _)) = found.max_by_key(|(_, (name, _))| name.len())?;
        let dots = name.matches('.').count();
        self.advance(2 * dots);
        Some(index)
    }

    /// Parses a namespaced function call, a `variables.NAME` reference or a struct literal.
    fn parse_qualified_name(&mut self, at: usize, name: &str) -> Result<ExprWithDepth, String> {
        let is_enabled = match name {
            "cel" => self.environment.bindings_enabled,
            "jsonpatch" => self.environment.patches_enabled,
            _ => true,
        };
        if NAMESPACES.contains(&name) && (is_enabled || !self.environment.is_strict()) && self.eat(".") {
            return self.parse_namespaced_call(name);
        }
        if name == "variables" && !self.environment.definitions.is_empty() {
            return self.parse_composited_variables(at);
        }
        if self.environment.patches_enabled && matches!(name, "Object" | "JSONPatch") {
            let mut path = name.to_owned();
            while self.eat(".") {
                path.push('.');
                path.push_str(&self.expect_identifier()?);
            }
            if self.eat("{") {
                return self.parse_struct(&path);
            }
        }
        Err(self.error_at(at, undeclared_reference_error(name)))
    }

    /// Parses what follows `variables`. Selecting one of them does not evaluate the others.
    fn parse_composited_variables(&mut self, at: usize) -> Result<ExprWithDepth, String> {
        let is_method = self.peek_nth(2) == Some(&Token::Punct("("));
        if is_method || !self.eat(".") {
            let definitions = self.environment.definitions.iter().enumerate();
            let field = |(index, it): (usize, &CompositedVariable)| {
                (it.name.clone(), Expr { offset: at, kind: ExprKind::Defined(index) })
            };
            self.used.1.extend(0..definitions.len());
            return parent_node(
                at,
                ExprKind::Struct(VARIABLES_TYPE.into(), definitions.map(field).collect()),
                [1],
            );
        }

        let at = self.last_offset();
        let is_optional = self.eat("?");
        let name = self.expect_identifier()?;
        let index = self.environment.definition_index(&name).map_err(|error| self.error_at(at, error))?;
        self.used.1.push(index);

        let variable = Expr { offset: at, kind: ExprKind::Defined(index) };
        if is_optional { parent_node(at, optional_of(variable), [1]) } else { Ok((variable, 1)) }
    }

    /// Parses a call of a namespaced function, such as `sets.contains`.
    fn parse_namespaced_call(&mut self, namespace: &str) -> Result<ExprWithDepth, String> {
        let full = format!("{namespace}.{}", self.expect_identifier()?);
        self.expect("(")?;
        if let Some(format) =
            full.strip_prefix("format.").and_then(crate::scalars::named_format::NamedFormat::from_name)
        {
            self.expect(")")?;
            return Ok(self.constant(Value::Format(format)));
        }
        if full == "cel.bind" { self.parse_bind() } else { self.parse_call(&full, None) }
    }

    /// Parses the fields of a struct literal, after its opening brace.
    fn parse_struct(&mut self, path: &str) -> Result<ExprWithDepth, String> {
        let at = self.last_offset();
        let (fields, depth) = self.parse_comma_separated("}", |parser| {
            let optional = parser.eat("?");
            let name = parser.expect_identifier()?;
            let offset = parser.last_offset();
            if path == "JSONPatch" && !["op", "path", "from", "value"].contains(&&*name) {
                return Err(parser.error_at(offset, format!("undefined field '{name}'")));
            }
            parser.expect(":")?;
            let value = parser.parse_expression()?;
            let (value, depth) = wrap_if_optional(optional, value)?;
            Ok(((name, value), depth))
        })?;
        parent_node(at, ExprKind::Struct(path.into(), fields), [depth])
    }

    /// Whether `first` and the following tokens spell the dotted name `qualified`.
    fn matches_qualified_name(&self, first: &str, qualified: &str) -> bool {
        let mut parts = qualified.split('.');
        let rest = |(place, part): (usize, &str)| {
            let is_name = |token: &Token| matches!(token, Token::Ident(name) if **name == *part);
            self.peek_nth(2 * place) == Some(&Token::Punct("."))
                && self.peek_nth(2 * place + 1).is_some_and(is_name)
        };
        parts.next() == Some(first) && parts.enumerate().all(rest)
    }

    /// Parses the arguments of a function call, after its opening parenthesis.
    fn parse_call(&mut self, name: &str, receiver: Option<ExprWithDepth>) -> Result<ExprWithDepth, String> {
        let at = self.last_offset();
        let method = receiver.is_some();
        let (mut args, mut depth) = receiver.map_or((Vec::new(), 0), |(expr, depth)| (vec![expr], depth));
        let (more, depth_of_more) = self.parse_expressions(")")?;
        depth = depth.max(depth_of_more);
        args.extend(more);
        let Some(function) = BuiltinFunction::find(name, method, args.len()) else {
            let is_declared = BuiltinFunction::ALL.iter().any(|(_, other, ..)| *other == name);
            let no_overload =
                || format!("found no matching overload for '{name}' applied to these arguments");
            return Err(
                self.error_at(at, if is_declared { no_overload() } else { undeclared_reference_error(name) })
            );
        };

        args.extend(self.empty_sums.remove(&at).map(|zero| self.constant(zero).0));
        self.precompile_pattern(function, &mut args)?;
        let call = parent_node(at, ExprKind::Call(function, args), [depth])?;
        if let ExprKind::Call(BuiltinFunction::ToDuration | BuiltinFunction::ToTimestamp, args) = &call.0.kind
            && let [Expr { offset, kind: ExprKind::Constant(Value::Text(_)) }] = args.as_slice()
            && evaluate_constant(&call.0).is_err()
        {
            return Err(self.error_at(*offset, format!("invalid {name} argument")));
        }
        Ok(call)
    }

    /// Under strict checks, an invalid pattern is reported after the type errors instead.
    fn precompile_pattern(&mut self, function: BuiltinFunction, args: &mut [Expr]) -> Result<(), String> {
        let [_, Expr { offset, kind: ExprKind::Constant(pattern) }, ..] = args else { return Ok(()) };
        let (true, Value::Text(text)) = (function.takes_pattern(), &*pattern) else { return Ok(()) };

        match Regex::new(text) {
            Ok(regex) if self.precompiled_regex_size + regex.size() <= MAX_PRECOMPILED_REGEX_SIZE => {
                self.precompiled_regex_size += regex.size();
                *pattern = Value::Pattern(Arc::new(regex));
            }
            Err(error) if !self.environment.is_strict() => {
                let is_matches = function.name().0 == "matches";
                let message =
                    if is_matches { "invalid matches argument".to_owned() } else { error.to_string() };
                return Err(self.error_at(*offset, message));
            }
            _ => {}
        }
        Ok(())
    }

    fn parse_has(&mut self) -> Result<ExprWithDepth, String> {
        let at = self.last_offset();
        let (arg, depth) = self.parse_expression()?;
        self.expect(")")?;

        let offset = arg.offset;
        let test = match arg.kind {
            // A composited variable is present unless it fails.
            ExprKind::Defined(_) => {
                Some(ExprKind::Call(BuiltinFunction::HasValue, vec![Expr { offset, kind: optional_of(arg) }]))
            }
            ExprKind::Get(MemberAccess { target, key, optional: false, is_field }) => match key.kind {
                ExprKind::Constant(Value::Text(field)) if is_field || !self.environment.is_strict() => {
                    Some(ExprKind::Has(target, field.to_string().into()))
                }
                _ => None,
            },
            _ => None,
        };
        let test = test.ok_or_else(|| self.error_at(offset, "invalid argument to has() macro".to_owned()))?;
        parent_node(at, test, [depth])
    }

    fn parse_bind(&mut self) -> Result<ExprWithDepth, String> {
        let at = self.last_offset();
        let name = self.parse_macro_variable()?;
        let value = self.parse_expression()?;
        self.expect(",")?;
        self.locals.push(name);
        let body = self.parse_expression()?;
        self.locals.pop();
        self.expect(")")?;
        let depths = [value.1, body.1];
        parent_node(at, ExprKind::Bind(Box::new([value.0, body.0])), depths)
    }

    /// Parses a macro's variable name and the comma after it.
    fn parse_macro_variable(&mut self) -> Result<Arc<str>, String> {
        let is_name =
            matches!(self.peek(), Some(Token::Ident(_))) && self.peek_nth(1) == Some(&Token::Punct(","));
        if !is_name {
            return Err("argument must be a simple name".to_owned());
        }
        let name = self.expect_identifier()?;
        self.expect(",")?;
        Ok(name)
    }

    /// Parses a method call or macro on `receiver`, after its opening parenthesis.
    pub(crate) fn parse_method_call(
        &mut self,
        receiver: ExprWithDepth,
        name: &str,
    ) -> Result<ExprWithDepth, String> {
        let (kind, pairs) = match name {
            "all" => (MacroKind::All, None),
            "exists" => (MacroKind::Exists, None),
            "exists_one" | "existsOne" => (MacroKind::ExistsOne, None),
            "filter" => (MacroKind::Filter, Some(false)),
            "map" => (MacroKind::Map, Some(false)),
            "sortBy" => (MacroKind::SortBy, Some(false)),
            "transformList" => (MacroKind::Map, Some(true)),
            "transformMap" => (MacroKind::TransformMap, Some(true)),
            "transformMapEntry" => (MacroKind::TransformMapEntry, Some(true)),
            "optMap" => (MacroKind::OptMap, Some(false)),
            "optFlatMap" => (MacroKind::OptFlatMap, Some(false)),
            _ => return self.parse_call(name, Some(receiver)),
        };
        let at = self.last_offset();
        let names = self.parse_macro_variables(pairs)?;
        if name == "existsOne" && names.len() == 1 && self.environment.is_strict() {
            return Err(self.error_at(at, undeclared_reference_error(name)));
        }
        self.parse_comprehension(at, kind, receiver, names)
    }

    /// Parses a macro's one or two variable names. If the macro allows both forms, a second identifier
    /// followed by a comma selects the two-variable form.
    fn parse_macro_variables(&mut self, pairs: Option<bool>) -> Result<Vec<Arc<str>>, String> {
        let first = self.parse_macro_variable()?;
        let has_second =
            matches!(self.peek(), Some(Token::Ident(_))) && self.peek_nth(1) == Some(&Token::Punct(","));
        if !pairs.unwrap_or(has_second) {
            return Ok(vec![first]);
        }
        let second = self.parse_macro_variable()?;
        if first == second {
            return Err(format!("duplicate variable name: {second}"));
        }
        Ok(vec![first, second])
    }

    fn parse_comprehension(
        &mut self,
        at: usize,
        kind: MacroKind,
        over: ExprWithDepth,
        names: Vec<Arc<str>>,
    ) -> Result<ExprWithDepth, String> {
        let visible = self.locals.len();
        let pairs = names.len() == 2;
        self.locals.extend(names);
        let first = self.parse_expression()?;
        let conditional =
            matches!(kind, MacroKind::Map | MacroKind::TransformMap | MacroKind::TransformMapEntry);
        let second = if conditional && self.eat(",") { Some(self.parse_expression()?) } else { None };
        self.locals.truncate(visible);
        self.expect(")")?;
        let depths = [over.1, first.1, second.as_ref().map_or(0, |second| second.1)];
        let (condition, body) = match second {
            Some(second) => (Some(first.0), second.0),
            None => (None, first.0),
        };
        let comprehension = Comprehension { kind, range: over.0, condition, body, has_two_variables: pairs };
        parent_node(at, ExprKind::Comprehension(Box::new(comprehension)), depths)
    }
}
