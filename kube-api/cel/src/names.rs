//! What a name stands for: a variable, a type, a function, a macro, a structure.

use std::sync::Arc;

use kube_api_compat::regexp::Regex;

use crate::ast::{Access, Comprehension, Expr, Kind, Macro};
use crate::evaluate::is_constant;
use crate::functions::Function;
use crate::lexer::Token;
use crate::parser::{Node, Parser, deeper, if_present};
use crate::value::{DURATION, TIMESTAMP, Value};

/// What may stand before a function's name.
const NAMESPACES: [&str; 8] = ["cel", "format", "ip", "jsonpatch", "lists", "optional", "sets", "strings"];
/// The types that have a name.
const TYPES: [&str; 16] = [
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
/// Names that other languages like to have for themselves.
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
const MAX_PATTERNS: usize = 20_000;

fn undeclared(name: &str) -> String {
    format!("undeclared reference to '{name}' (in container '')")
}

impl Parser<'_> {
    /// What begins with a name: a constant, a variable, a function.
    pub(crate) fn named(&mut self, name: Arc<str>) -> Result<Node, String> {
        let at = self.last();
        let node = |kind| Ok((Expr { at, kind }, 1));
        if let Some(place) = self.variables.iter().rposition(|other| *other == name) {
            return node(Kind::Variable(place));
        }
        match &*name {
            "true" => return Ok(self.constant(Value::Bool(true))),
            "false" => return Ok(self.constant(Value::Bool(false))),
            "null" => return Ok(self.constant(Value::Null)),
            reserved if RESERVED.contains(&reserved) => {
                return Err(self.wrong_at(at, format!("reserved identifier: {name}")));
            }
            _ => {}
        }
        if self.skip("(") {
            return if &*name == "has" { self.has() } else { self.call(&name, None) };
        }
        if let Some(place) = self.declared(&name) {
            self.used.0.push(place);
            return node(Kind::Global(place));
        }
        if let Some(found) = TYPES.into_iter().find(|known| self.is_qualified(&name, known)) {
            self.pass(2 * found.matches('.').count());
            return Ok(self.constant(Value::Type(found)));
        }
        self.special(at, &name)
    }

    /// A variable of the environment, the name of which may have dots in it. The longest counts.
    fn declared(&mut self, first: &str) -> Option<usize> {
        let known = self.environment.variables.iter().enumerate();
        let found = known.filter(|(_, (name, _))| self.is_qualified(first, name));
        let (place, (name, _)) = found.max_by_key(|(_, (name, _))| name.len())?;
        let dots = name.matches('.').count();
        self.pass(2 * dots);
        Some(place)
    }

    /// A name that means something only together with what follows.
    fn special(&mut self, at: usize, name: &str) -> Result<Node, String> {
        if NAMESPACES.contains(&name) && self.skip(".") {
            return self.qualified(name);
        }
        if name == "variables" && !self.environment.definitions.is_empty() && self.skip(".") {
            let at = self.last();
            let name = self.name()?;
            let place = self.environment.definition(&name).map_err(|error| self.wrong_at(at, error))?;
            self.used.1.push(place);
            return Ok((Expr { at, kind: Kind::Defined(place) }, 1));
        }
        if self.environment.patches && matches!(name, "Object" | "JSONPatch") {
            let mut path = name.to_owned();
            while self.skip(".") {
                path = format!("{path}.{}", self.name()?);
            }
            if self.skip("{") {
                return self.structure(&path);
            }
        }
        Err(self.wrong_at(at, undeclared(name)))
    }

    /// A function of a namespace.
    fn qualified(&mut self, namespace: &str) -> Result<Node, String> {
        let full = format!("{namespace}.{}", self.name()?);
        self.expect("(")?;
        if let Some(format) = full.strip_prefix("format.").and_then(crate::named::NamedFormat::find) {
            self.expect(")")?;
            return Ok(self.constant(Value::Format(format)));
        }
        if full == "cel.bind" { self.bind() } else { self.call(&full, None) }
    }

    /// The fields of a structure, the opening brace of which has been read.
    fn structure(&mut self, path: &str) -> Result<Node, String> {
        let at = self.last();
        let (fields, depth) = self.several("}", |parser| {
            let optional = parser.skip("?");
            let name = parser.name()?;
            let place = parser.last();
            if path == "JSONPatch" && !["op", "path", "from", "value"].contains(&&*name) {
                return Err(parser.wrong_at(place, format!("undefined field '{name}'")));
            }
            parser.expect(":")?;
            let value = parser.expression()?;
            let (value, depth) = if_present(optional, value)?;
            Ok(((name, value), depth))
        })?;
        deeper(at, Kind::Struct(path.into(), fields), [depth])
    }

    /// Whether a name and what follows it are these names with dots between them.
    fn is_qualified(&self, first: &str, known: &str) -> bool {
        let mut parts = known.split('.');
        let rest = |(place, part): (usize, &str)| {
            let is_name = |token: &Token| matches!(token, Token::Name(name) if **name == *part);
            self.ahead(2 * place) == Some(&Token::Sign(".")) && self.ahead(2 * place + 1).is_some_and(is_name)
        };
        parts.next() == Some(first) && parts.enumerate().all(rest)
    }

    /// A function with its arguments, the opening parenthesis of which has been read.
    fn call(&mut self, name: &str, receiver: Option<Node>) -> Result<Node, String> {
        let (at, method) = (self.last(), receiver.is_some());
        let (mut args, mut depth) = receiver.map_or((Vec::new(), 0), |(expr, depth)| (vec![expr], depth));
        let (more, depth_of_more) = self.list(")")?;
        depth = depth.max(depth_of_more);
        args.extend(more);
        let Some(function) = Function::find(name, method, args.len()) else {
            return Err(self.wrong_at(at, undeclared(name)));
        };
        self.look_at_constants(at, function, name, &mut args)?;
        deeper(at, Kind::Call(function, args), [depth])
    }

    /// Refuses what cannot be right whatever the data is, and compiles regular expressions.
    fn look_at_constants(
        &mut self,
        at: usize,
        function: Function,
        name: &str,
        args: &mut [Expr],
    ) -> Result<(), String> {
        let invalid = || format!("invalid {name} argument");
        match (function, args) {
            (Function::ToDuration | Function::ToTimestamp, [text])
                if matches!(text.kind, Kind::Constant(Value::Text(_)))
                    && !is_constant(&Expr { at, kind: Kind::Call(function, vec![text.clone()]) }) =>
            {
                return Err(self.wrong_at(text.at, invalid()));
            }
            (
                Function::Matches | Function::MatchesOf | Function::Find | Function::FindAll,
                [_, Expr { at, kind: Kind::Constant(pattern) }, ..],
            ) => {
                let Value::Text(text) = &*pattern else { return Ok(()) };
                let matches = matches!(function, Function::Matches | Function::MatchesOf);
                let regex =
                    Regex::new(text).map_err(|error| if matches { invalid() } else { error.to_string() });
                let regex = regex.map_err(|error| self.wrong_at(*at, error))?;
                if self.patterns + regex.size() <= MAX_PATTERNS {
                    self.patterns += regex.size();
                    *pattern = Value::Pattern(Arc::new(regex));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn has(&mut self) -> Result<Node, String> {
        let at = self.last();
        let (arg, depth) = self.expression()?;
        self.expect(")")?;
        let place = arg.at;
        let field = match arg.kind {
            Kind::Get(Access { of, key, optional: false, .. }) => match key.kind {
                Kind::Constant(Value::Text(field)) => Some((of, field.to_string().into())),
                _ => None,
            },
            _ => None,
        };
        let Some((of, field)) = field else {
            return Err(self.wrong_at(place, "invalid argument to has() macro".to_owned()));
        };
        deeper(at, Kind::Has(of, field), [depth])
    }

    fn bind(&mut self) -> Result<Node, String> {
        let at = self.last();
        let name = self.variable()?;
        let value = self.expression()?;
        self.expect(",")?;
        self.variables.push(name);
        let body = self.expression()?;
        self.variables.pop();
        self.expect(")")?;
        let depths = [value.1, body.1];
        deeper(at, Kind::Bind(Box::new([value.0, body.0])), depths)
    }

    /// The name of a variable and the comma behind it.
    fn variable(&mut self) -> Result<Arc<str>, String> {
        let is_name = matches!(self.peek(), Some(Token::Name(_))) && self.ahead(1) == Some(&Token::Sign(","));
        if !is_name {
            return Err("argument must be a simple name".to_owned());
        }
        let name = self.name()?;
        self.expect(",")?;
        Ok(name)
    }

    /// A method or macro of what stands before it, the opening parenthesis of which has been read.
    pub(crate) fn method(&mut self, receiver: Node, name: &str) -> Result<Node, String> {
        let (kind, pairs) = match name {
            "all" => (Macro::All, None),
            "exists" => (Macro::Exists, None),
            "exists_one" | "existsOne" => (Macro::ExistsOne, None),
            "filter" => (Macro::Filter, Some(false)),
            "map" => (Macro::Map, Some(false)),
            "sortBy" => (Macro::SortBy, Some(false)),
            "transformList" => (Macro::Map, Some(true)),
            "transformMap" => (Macro::TransformMap, Some(true)),
            "transformMapEntry" => (Macro::TransformMapEntry, Some(true)),
            "optMap" => (Macro::OptMap, Some(false)),
            "optFlatMap" => (Macro::OptFlatMap, Some(false)),
            _ => return self.call(name, Some(receiver)),
        };
        let at = self.last();
        let names = self.variables_of(pairs)?;
        self.comprehension(at, kind, receiver, names)
    }

    /// The names of a macro's variables. Where both numbers of them are possible, a second name tells, if a comma follows it.
    fn variables_of(&mut self, pairs: Option<bool>) -> Result<Vec<Arc<str>>, String> {
        let first = self.variable()?;
        let another = matches!(self.peek(), Some(Token::Name(_))) && self.ahead(1) == Some(&Token::Sign(","));
        if !pairs.unwrap_or(another) {
            return Ok(vec![first]);
        }
        let second = self.variable()?;
        if first == second {
            return Err(format!("duplicate variable name: {second}"));
        }
        Ok(vec![first, second])
    }

    fn comprehension(
        &mut self,
        at: usize,
        kind: Macro,
        over: Node,
        names: Vec<Arc<str>>,
    ) -> Result<Node, String> {
        let visible = self.variables.len();
        let pairs = names.len() == 2;
        self.variables.extend(names);
        let first = self.expression()?;
        let conditional = matches!(kind, Macro::Map | Macro::TransformMap | Macro::TransformMapEntry);
        let second = if conditional && self.skip(",") { Some(self.expression()?) } else { None };
        self.variables.truncate(visible);
        self.expect(")")?;
        let depths = [over.1, first.1, second.as_ref().map_or(0, |second| second.1)];
        let (condition, body) = match second {
            Some(second) => (Some(first.0), second.0),
            None => (None, first.0),
        };
        let comprehension = Comprehension { kind, over: over.0, condition, body, pairs };
        deeper(at, Kind::Comprehension(Box::new(comprehension)), depths)
    }
}
