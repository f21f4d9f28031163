//! Resolves identifiers while parsing: variables, types, functions, macros and struct literals.

use std::sync::Arc;

use kube_api_compat::regexp::Regex;

use crate::ast::{Comprehension, Expr, ExprKind, MacroKind, MemberAccess};
use crate::evaluate::is_constant;
use crate::functions::BuiltinFunction;
use crate::lexer::Token;
use crate::parser::{ExprWithDepth, Parser, parent_node, wrap_if_optional};
use crate::value::{DURATION, TIMESTAMP, Value};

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
/// CEL's reserved words, which cannot be used as identifiers.
const RESERVED: [&str; 17] = [
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "let",
    "loop",
    "package",
    "namespace",
    "return",
    "var",
    "void",
    "while",
];
/// The total size of the regular expressions that one program keeps compiled: about 2 MB once all are used.
const MAX_PRECOMPILED_REGEX_SIZE: usize = 20_000;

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
        if NAMESPACES.contains(&name) && self.eat(".") {
            return self.parse_namespaced_call(name);
        }
        if name == "variables" && !self.environment.definitions.is_empty() && self.eat(".") {
            let at = self.last_offset();
            let name = self.expect_identifier()?;
            let index = self.environment.definition_index(&name).map_err(|error| self.error_at(at, error))?;
            self.used.1.push(index);
            return Ok((Expr { offset: at, kind: ExprKind::Defined(index) }, 1));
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

    /// Parses a call of a namespaced function, such as `sets.contains`.
    fn parse_namespaced_call(&mut self, namespace: &str) -> Result<ExprWithDepth, String> {
        let full = format!("{namespace}.{}", self.expect_identifier()?);
        self.expect("(")?;
        if let Some(format) =
            full.strip_prefix("format.").and_then(crate::named_format::NamedFormat::from_name)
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
            return Err(self.error_at(at, undeclared_reference_error(name)));
        };
        self.check_literal_args(at, function, name, &mut args)?;
        parent_node(at, ExprKind::Call(function, args), [depth])
    }

    /// Rejects invalid duration, timestamp and regex literals, and precompiles regular expressions.
    fn check_literal_args(
        &mut self,
        at: usize,
        function: BuiltinFunction,
        name: &str,
        args: &mut [Expr],
    ) -> Result<(), String> {
        let invalid = || format!("invalid {name} argument");
        match (function, args) {
            (BuiltinFunction::ToDuration | BuiltinFunction::ToTimestamp, [text])
                if matches!(text.kind, ExprKind::Constant(Value::Text(_)))
                    && !is_constant(&Expr {
                        offset: at,
                        kind: ExprKind::Call(function, vec![text.clone()]),
                    }) =>
            {
                return Err(self.error_at(text.offset, invalid()));
            }
            (
                BuiltinFunction::Matches
                | BuiltinFunction::MatchesOf
                | BuiltinFunction::Find
                | BuiltinFunction::FindAll,
                [_, Expr { offset: at, kind: ExprKind::Constant(pattern) }, ..],
            ) => {
                let Value::Text(text) = &*pattern else { return Ok(()) };
                let matches = matches!(function, BuiltinFunction::Matches | BuiltinFunction::MatchesOf);
                let regex =
                    Regex::new(text).map_err(|error| if matches { invalid() } else { error.to_string() });
                let regex = regex.map_err(|error| self.error_at(*at, error))?;
                if self.precompiled_regex_size + regex.size() <= MAX_PRECOMPILED_REGEX_SIZE {
                    self.precompiled_regex_size += regex.size();
                    *pattern = Value::Pattern(Arc::new(regex));
                }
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
        let field = match arg.kind {
            ExprKind::Get(MemberAccess { target: of, key, optional: false, .. }) => match key.kind {
                ExprKind::Constant(Value::Text(field)) => Some((of, field.to_string().into())),
                _ => None,
            },
            _ => None,
        };
        let Some((of, field)) = field else {
            return Err(self.error_at(offset, "invalid argument to has() macro".to_owned()));
        };
        parent_node(at, ExprKind::Has(of, field), [depth])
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
