//! Resolves identifiers while parsing: variables, types, functions, macros and struct literals.

use std::sync::Arc;

use kube_api_values::regexp::Regex;

use crate::compiler::lexer::Token;
use crate::compiler::parser::{Node, Parser};
use crate::error::CompileIssue;
use crate::interpreter::evaluate::evaluate_constant;
use crate::program::ast::{Comprehension, Expr, ExprKind, MacroKind, MemberAccess};
use crate::program::builtin::{BuiltinFunction, CallStyle};
use crate::scalars::named_format::NamedFormat;
use crate::type_system::escape::RESERVED;
use crate::type_system::type_names::{DURATION, TIMESTAMP};
use crate::values::value::Value;

/// The namespaces of qualified function names that every environment has, such as `sets` in `sets.contains`.
const NAMESPACES: [&str; 6] = ["format", "ip", "lists", "optional", "sets", "strings"];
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

/// How many iteration variables a macro takes.
#[derive(Clone, Copy)]
enum Variables {
    One,
    Two,
    OneOrTwo,
}

fn optional_of(value: Expr) -> ExprKind {
    ExprKind::Call(BuiltinFunction::OptionalOf, vec![value])
}

fn undeclared_reference(at: usize, name: &str) -> CompileIssue {
    CompileIssue::new(at, format!("undeclared reference to '{name}' (in container '')"))
}

impl Parser<'_> {
    /// Parses an expression that starts with an identifier: a literal, a variable, a type or a function call.
    pub(crate) fn parse_identifier(&mut self, name: Arc<str>) -> Result<Node, CompileIssue> {
        let at = self.last_offset();
        // The innermost variable shadows everything else.
        if let Some(index) = self.locals.iter().rposition(|other| *other == name) {
            return Ok(Node::leaf(at, ExprKind::Variable(index)));
        }
        match &*name {
            "true" => return Ok(self.constant(Value::Bool(true))),
            "false" => return Ok(self.constant(Value::Bool(false))),
            "null" => return Ok(self.constant(Value::Null)),
            reserved if RESERVED.contains(&reserved) => {
                return Err(CompileIssue::new(at, format!("reserved identifier: {name}")));
            }
            _ => {}
        }

        if self.eat("(") {
            return if &*name == "has" { self.parse_has() } else { self.parse_call(&name, None) };
        }
        if let Some(index) = self.resolve_global(&name) {
            self.used_variables.push(index);
            return Ok(Node::leaf(at, ExprKind::Global(index)));
        }
        if let Some(found) =
            TYPE_NAMES.into_iter().find(|type_name| self.matches_qualified_name(&name, type_name))
        {
            self.skip_qualified_name(found);
            return Ok(self.constant(Value::Type(found)));
        }
        self.parse_qualified_name(at, &name)
    }

    /// Resolves a variable of the environment, whose name may contain dots. The longest match wins.
    fn resolve_global(&mut self, first: &str) -> Option<usize> {
        let variables = self.environment.variables.iter().enumerate();
        let found = variables.filter(|(_, (name, _))| self.matches_qualified_name(first, name));
        let (index, (name, _)) = found.max_by_key(|(_, (name, _))| name.len())?;
        self.skip_qualified_name(name);
        Some(index)
    }

    /// Whether `first` and the following tokens spell the dotted name `qualified`.
    fn matches_qualified_name(&self, first: &str, qualified: &str) -> bool {
        let mut parts = qualified.split('.');
        if parts.next() != Some(first) {
            return false;
        }
        parts.enumerate().all(|(index, part)| {
            self.peek_nth(2 * index) == Some(&Token::Punct("."))
                && matches!(self.peek_nth(2 * index + 1), Some(Token::Ident(name)) if **name == *part)
        })
    }

    /// Consumes the dot and the identifier of each part of `qualified` but the first.
    fn skip_qualified_name(&mut self, qualified: &str) {
        self.advance(2 * qualified.matches('.').count());
    }

    /// Parses a namespaced function call, a `variables.NAME` reference or a struct literal.
    fn parse_qualified_name(&mut self, at: usize, name: &str) -> Result<Node, CompileIssue> {
        // A lenient environment has the optional libraries too, so that stored expressions keep working.
        let is_available = match name {
            "cel" => self.environment.bindings_enabled || !self.environment.is_strict(),
            "jsonpatch" => self.environment.patches_enabled || !self.environment.is_strict(),
            _ => NAMESPACES.contains(&name),
        };
        if is_available && self.eat(".") {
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
        Err(undeclared_reference(at, name))
    }

    /// Parses what follows `variables`. Selecting one of them does not evaluate the others.
    fn parse_composited_variables(&mut self, at: usize) -> Result<Node, CompileIssue> {
        let is_method = self.peek_nth(2) == Some(&Token::Punct("("));
        if is_method || !self.eat(".") {
            // `variables` is used as a value, which has all of them as fields.
            let mut fields = Vec::new();
            for (index, definition) in self.environment.definitions.iter().enumerate() {
                self.used_definitions.push(index);
                fields.push((definition.name.clone(), Expr { offset: at, kind: ExprKind::Defined(index) }));
            }
            return self.parent_node(at, ExprKind::Struct(VARIABLES_TYPE.into(), fields), 1);
        }

        let at = self.last_offset();
        let is_optional = self.eat("?");
        let name = self.expect_identifier()?;
        let index = self.environment.definition_index(at, &name)?;
        self.used_definitions.push(index);

        let variable = Node::leaf(at, ExprKind::Defined(index));
        if is_optional {
            self.parent_node(at, optional_of(variable.expr), variable.depth)
        } else {
            Ok(variable)
        }
    }

    /// Parses a call of a namespaced function, such as `sets.contains`.
    fn parse_namespaced_call(&mut self, namespace: &str) -> Result<Node, CompileIssue> {
        let full = format!("{namespace}.{}", self.expect_identifier()?);
        self.expect("(")?;
        if let Some(format) = full.strip_prefix("format.").and_then(NamedFormat::from_name) {
            self.expect(")")?;
            return Ok(self.constant(Value::Format(format)));
        }
        if full == "cel.bind" { self.parse_bind() } else { self.parse_call(&full, None) }
    }

    /// Parses the fields of a struct literal, after its opening brace.
    fn parse_struct(&mut self, path: &str) -> Result<Node, CompileIssue> {
        let at = self.last_offset();
        let mut fields = Vec::new();
        let mut depth = 0;
        self.parse_comma_separated("}", |parser| {
            let is_optional = parser.eat("?");
            let name = parser.expect_identifier()?;
            if path == "JSONPatch" && !["op", "path", "from", "value"].contains(&&*name) {
                return Err(CompileIssue::new(parser.last_offset(), format!("undefined field '{name}'")));
            }
            parser.expect(":")?;

            let value = parser.parse_entry_value(is_optional)?;
            depth = value.depth.max(depth);
            fields.push((name, value.expr));
            Ok(())
        })?;
        self.parent_node(at, ExprKind::Struct(path.into(), fields), depth)
    }

    /// Parses the arguments of a function call, after its opening parenthesis.
    fn parse_call(&mut self, name: &str, receiver: Option<Node>) -> Result<Node, CompileIssue> {
        let at = self.last_offset();
        let style = if receiver.is_some() { CallStyle::Method } else { CallStyle::Global };
        let mut args = Vec::new();
        let mut depth = 0;
        if let Some(receiver) = receiver {
            depth = receiver.depth;
            args.push(receiver.expr);
        }
        self.parse_comma_separated(")", |parser| {
            let arg = parser.parse_expression()?;
            depth = arg.depth.max(depth);
            args.push(arg.expr);
            Ok(())
        })?;

        let Some(function) = BuiltinFunction::find(name, style, args.len()) else {
            if BuiltinFunction::ALL.iter().any(|function| function.name() == name) {
                let message = format!("found no matching overload for '{name}' applied to these arguments");
                return Err(CompileIssue::new(at, message));
            }
            return Err(undeclared_reference(at, name));
        };

        // An empty list has no element type at run time, so `sum` gets its typed zero as an extra argument.
        if let Some(zero) = self.empty_sums.remove(&at) {
            args.push(self.constant(zero).expr);
        }
        self.precompile_pattern(function, &mut args)?;
        let call = self.parent_node(at, ExprKind::Call(function, args), depth)?;

        // A malformed duration or timestamp literal would fail every evaluation.
        if let ExprKind::Call(BuiltinFunction::ToDuration | BuiltinFunction::ToTimestamp, args) =
            &call.expr.kind
            && let [Expr { offset, kind: ExprKind::Constant(Value::Text(_)) }] = args.as_slice()
            && evaluate_constant(&call.expr).is_err()
        {
            return Err(CompileIssue::new(*offset, format!("invalid {name} argument")));
        }
        Ok(call)
    }

    /// Replaces a constant pattern among `args` with its compiled form.
    fn precompile_pattern(
        &mut self,
        function: BuiltinFunction,
        args: &mut [Expr],
    ) -> Result<(), CompileIssue> {
        if !function.takes_pattern() {
            return Ok(());
        }
        let [_, Expr { offset, kind: ExprKind::Constant(pattern) }, ..] = args else { return Ok(()) };
        let Value::Text(text) = &*pattern else { return Ok(()) };

        let regex = match Regex::new(text) {
            Ok(regex) => regex,
            // Under strict checks, an invalid pattern is reported after the type errors instead.
            Err(_) if self.environment.is_strict() => return Ok(()),
            Err(error) => {
                let message = match function {
                    BuiltinFunction::Matches | BuiltinFunction::MatchesOf => {
                        "invalid matches argument".to_owned()
                    }
                    _ => error.to_string(),
                };
                return Err(CompileIssue::new(*offset, message));
            }
        };

        // Past the limit, the pattern stays a string, which each evaluation compiles and is charged for.
        let total_size = self.precompiled_regex_size + regex.size();
        if total_size <= MAX_PRECOMPILED_REGEX_SIZE {
            self.precompiled_regex_size = total_size;
            *pattern = Value::Pattern(Arc::new(regex));
        }
        Ok(())
    }

    fn parse_has(&mut self) -> Result<Node, CompileIssue> {
        let at = self.last_offset();
        let Node { expr: arg, depth } = self.parse_expression()?;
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
        let test = test.ok_or_else(|| CompileIssue::new(offset, "invalid argument to has() macro"))?;
        self.parent_node(at, test, depth)
    }

    fn parse_bind(&mut self) -> Result<Node, CompileIssue> {
        let at = self.last_offset();
        let name = self.parse_macro_variable()?;
        let value = self.parse_expression()?;
        self.expect(",")?;

        self.locals.push(name);
        let body = self.parse_expression()?;
        self.locals.pop();
        self.expect(")")?;

        let depth = value.depth.max(body.depth);
        self.parent_node(at, ExprKind::Bind(Box::new([value.expr, body.expr])), depth)
    }

    fn is_at_macro_variable(&self) -> bool {
        matches!(self.peek(), Some(Token::Ident(_))) && self.peek_nth(1) == Some(&Token::Punct(","))
    }

    /// Parses a macro's variable name and the comma after it.
    fn parse_macro_variable(&mut self) -> Result<Arc<str>, CompileIssue> {
        if !self.is_at_macro_variable() {
            return Err(self.error("argument must be a simple name"));
        }
        let name = self.expect_identifier()?;
        self.expect(",")?;
        Ok(name)
    }

    /// Parses a method call or macro on `receiver`, after its opening parenthesis.
    pub(crate) fn parse_method_call(&mut self, receiver: Node, name: &str) -> Result<Node, CompileIssue> {
        let (kind, variables) = match name {
            "all" => (MacroKind::All, Variables::OneOrTwo),
            "exists" => (MacroKind::Exists, Variables::OneOrTwo),
            "exists_one" | "existsOne" => (MacroKind::ExistsOne, Variables::OneOrTwo),
            "filter" => (MacroKind::Filter, Variables::One),
            "map" => (MacroKind::Map, Variables::One),
            "sortBy" => (MacroKind::SortBy, Variables::One),
            "transformList" => (MacroKind::Map, Variables::Two),
            "transformMap" => (MacroKind::TransformMap, Variables::Two),
            "transformMapEntry" => (MacroKind::TransformMapEntry, Variables::Two),
            "optMap" => (MacroKind::OptMap, Variables::One),
            "optFlatMap" => (MacroKind::OptFlatMap, Variables::One),
            _ => return self.parse_call(name, Some(receiver)),
        };

        let at = self.last_offset();
        let names = self.parse_macro_variables(variables)?;
        // Upstream has this spelling only for two variables.
        if name == "existsOne" && names.len() == 1 && self.environment.is_strict() {
            return Err(undeclared_reference(at, name));
        }
        self.parse_comprehension(at, kind, receiver, names)
    }

    /// Parses a macro's one or two variable names. If the macro allows both forms, a second identifier
    /// followed by a comma selects the two-variable form.
    fn parse_macro_variables(&mut self, variables: Variables) -> Result<Vec<Arc<str>>, CompileIssue> {
        let first = self.parse_macro_variable()?;
        let has_second = match variables {
            Variables::One => false,
            Variables::Two => true,
            Variables::OneOrTwo => self.is_at_macro_variable(),
        };
        if !has_second {
            return Ok(vec![first]);
        }

        let second = self.parse_macro_variable()?;
        if first == second {
            return Err(self.error(format!("duplicate variable name: {second}")));
        }
        Ok(vec![first, second])
    }

    fn parse_comprehension(
        &mut self,
        at: usize,
        kind: MacroKind,
        range: Node,
        names: Vec<Arc<str>>,
    ) -> Result<Node, CompileIssue> {
        let visible = self.locals.len();
        let has_two_variables = names.len() == 2;
        self.locals.extend(names);

        let mut body = self.parse_expression()?;
        let mut depth = range.depth.max(body.depth);

        // If another argument follows, the first was a filter.
        let mut condition = None;
        let takes_filter =
            matches!(kind, MacroKind::Map | MacroKind::TransformMap | MacroKind::TransformMapEntry);
        if takes_filter && self.eat(",") {
            condition = Some(body.expr);
            body = self.parse_expression()?;
            depth = depth.max(body.depth);
        }
        self.locals.truncate(visible);
        self.expect(")")?;

        let comprehension =
            Comprehension { kind, range: range.expr, condition, body: body.expr, has_two_variables };
        self.parent_node(at, ExprKind::Comprehension(Box::new(comprehension)), depth)
    }
}
