//! The CEL parser: turns tokens into an AST with resolved names.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::compiler::lexer::{Token, tokenize};
use crate::compiler::nesting::{RECURSION_LIMIT_ERROR, value_nesting};
use crate::error::CompileIssue;
use crate::program::ast::{BinaryOperator, Expr, ExprKind, MAX_DEPTH, MemberAccess};
use crate::program::environment::Environment;
use crate::scalars::text::Text;
use crate::type_system::types;
use crate::values::value::Value;

/// The maximum nesting of brackets.
const MAX_NESTING: usize = 40;
/// The maximum length of an expression in characters, as upstream.
const MAX_LENGTH: usize = 100_000;

/// An expression with its AST depth.
pub(crate) type ExprWithDepth = (Expr, usize);

/// A parsed expression, with the indices of the environment's variables and composited variables that it
/// references.
pub(crate) struct ParsedExpr {
    pub(crate) expr: Expr,
    pub(crate) depth: usize,
    pub(crate) value_nesting: usize,
    pub(crate) variables: Vec<usize>,
    pub(crate) definitions: Vec<usize>,
}

/// The values of `sum` on an empty list, by the offset of the call. Only the type checker knows them.
pub(crate) type EmptySums = BTreeMap<usize, Value<'static>>;

pub(crate) fn parse(
    text: &str,
    environment: &Environment,
    empty_sums: EmptySums,
) -> Result<ParsedExpr, CompileIssue> {
    let length = text.chars().count();
    if length > MAX_LENGTH {
        let message = format!("expression code point size exceeds limit: size: {length}, limit {MAX_LENGTH}");
        return Err(CompileIssue::new(0, message));
    }

    let (tokens, offsets) = tokenize(text)?.into_iter().unzip();
    let mut parser = Parser {
        environment,
        empty_sums,
        tokens,
        offsets,
        end: text.trim_end().len(),
        position: 0,
        nesting: 0,
        error_offset: None,
        locals: Vec::new(),
        precompiled_regex_size: 0,
        used: (Vec::new(), Vec::new()),
    };
    match parser.parse_to_end() {
        Ok((expr, depth)) => {
            let value_nesting = value_nesting(&expr, environment)?;
            let (variables, mut definitions) = parser.used;
            definitions.sort_unstable();
            definitions.dedup();
            Ok(ParsedExpr { expr, depth, value_nesting, variables, definitions })
        }
        Err(message) => Err(CompileIssue::new(
            parser.error_offset.unwrap_or_else(|| parser.token_offset(parser.position)),
            message,
        )),
    }
}

pub(crate) struct Parser<'e> {
    pub(crate) environment: &'e Environment,
    pub(crate) empty_sums: EmptySums,
    tokens: Vec<Token>,
    /// The byte offset of each token.
    offsets: Vec<usize>,
    end: usize,
    position: usize,
    nesting: usize,
    /// The byte offset of the error being returned, if it is not at the next token.
    error_offset: Option<usize>,
    /// The comprehension and `cel.bind` variables in scope, in the order of their variable indices.
    pub(crate) locals: Vec<Arc<str>>,
    /// The total size of the regular expressions precompiled so far.
    pub(crate) precompiled_regex_size: usize,
    /// The indices of the environment's variables and composited variables referenced so far.
    pub(crate) used: (Vec<usize>, Vec<usize>),
}

fn unexpected(token: Option<&Token>) -> String {
    let text = match token {
        None => return "Syntax error: mismatched input '<EOF>'".to_owned(),
        Some(Token::Int(value)) => value.to_string(),
        Some(Token::Uint(value)) => value.to_string(),
        Some(Token::Double(value)) => value.to_string(),
        Some(Token::Text(text)) => format!("{text:?}"),
        Some(Token::Bytes(bytes)) => format!("b{:?}", String::from_utf8_lossy(bytes)),
        Some(Token::Ident(name)) => name.to_string(),
        Some(Token::Punct(punct)) => (*punct).to_owned(),
    };
    format!("Syntax error: extraneous input '{text}'")
}

/// Returns the precedence of a binary operator; higher binds more tightly.
fn precedence(token: &Token) -> Option<u8> {
    Some(match token {
        Token::Ident(name) if &**name == "in" => 3,
        Token::Punct(punct) => match *punct {
            "||" => 1,
            "&&" => 2,
            "==" | "!=" | "<" | "<=" | ">" | ">=" => 3,
            "+" | "-" => 4,
            "*" | "/" | "%" => 5,
            _ => return None,
        },
        _ => return None,
    })
}

fn operator(token: &Token) -> Option<BinaryOperator> {
    Some(match token {
        Token::Ident(_) => BinaryOperator::In,
        Token::Punct(punct) => match *punct {
            "==" => BinaryOperator::Equal,
            "!=" => BinaryOperator::NotEqual,
            "<" => BinaryOperator::Less,
            "<=" => BinaryOperator::LessOrEqual,
            ">" => BinaryOperator::Greater,
            ">=" => BinaryOperator::GreaterOrEqual,
            "+" => BinaryOperator::Add,
            "-" => BinaryOperator::Subtract,
            "*" => BinaryOperator::Multiply,
            "/" => BinaryOperator::Divide,
            "%" => BinaryOperator::Remainder,
            _ => return None,
        },
        _ => return None,
    })
}

pub(crate) fn parent_node(
    at: usize,
    kind: ExprKind,
    depths: impl IntoIterator<Item = usize>,
) -> Result<ExprWithDepth, String> {
    let depth = depths.into_iter().max().unwrap_or_default() + 1;
    if depth > MAX_DEPTH {
        return Err(RECURSION_LIMIT_ERROR.to_owned());
    }
    Ok((Expr { offset: at, kind }, depth))
}

impl Parser<'_> {
    fn parse_to_end(&mut self) -> Result<ExprWithDepth, String> {
        let node = self.parse_expression()?;
        match self.peek() {
            None => Ok(node),
            Some(token) => Err(unexpected(Some(token))),
        }
    }

    fn token_offset(&self, token: usize) -> usize {
        self.offsets.get(token).copied().unwrap_or(self.end)
    }

    /// Returns the byte offset of the last consumed token.
    pub(crate) fn last_offset(&self) -> usize {
        self.token_offset(self.position.saturating_sub(1))
    }

    /// Records the byte offset of an error and returns its message.
    pub(crate) fn error_at(&mut self, offset: usize, message: String) -> String {
        self.error_offset = Some(offset);
        message
    }

    pub(crate) fn constant(&self, value: Value<'static>) -> ExprWithDepth {
        (Expr { offset: self.last_offset(), kind: ExprKind::Constant(value) }, 1)
    }

    pub(crate) fn peek(&self) -> Option<&Token> {
        self.tokens.get(self.position)
    }

    /// Peeks at the token `tokens` positions ahead.
    pub(crate) fn peek_nth(&self, tokens: usize) -> Option<&Token> {
        self.tokens.get(self.position + tokens)
    }

    pub(crate) fn advance(&mut self, tokens: usize) {
        self.position += tokens;
    }

    fn next_token(&mut self) -> Option<Token> {
        let token = self.tokens.get(self.position).cloned();
        self.position += 1;
        token
    }

    fn unexpected(&mut self, token: Option<&Token>) -> String {
        self.error_at(self.last_offset(), unexpected(token))
    }

    pub(crate) fn eat(&mut self, punct: &'static str) -> bool {
        let found = self.peek() == Some(&Token::Punct(punct));
        self.position += usize::from(found);
        found
    }

    pub(crate) fn expect(&mut self, punct: &'static str) -> Result<(), String> {
        if self.eat(punct) { Ok(()) } else { Err(unexpected(self.peek())) }
    }

    pub(crate) fn expect_identifier(&mut self) -> Result<Arc<str>, String> {
        match self.next_token() {
            Some(Token::Ident(name)) => Ok(name),
            other => Err(self.unexpected(other.as_ref())),
        }
    }

    pub(crate) fn parse_expression(&mut self) -> Result<ExprWithDepth, String> {
        self.nesting += 1;
        if self.nesting > MAX_NESTING {
            return Err(RECURSION_LIMIT_ERROR.to_owned());
        }
        // A chain of conditionals is parsed in a loop, so that it does not count as nested brackets.
        let mut node = self.parse_binary(1)?;
        let mut branches = Vec::new();
        while self.eat("?") {
            branches.push((self.last_offset(), node, self.parse_binary(1)?));
            self.expect(":")?;
            node = self.parse_binary(1)?;
        }
        for (at, condition, then) in branches.into_iter().rev() {
            let depths = [condition.1, then.1, node.1];
            node = parent_node(at, ExprKind::Conditional(Box::new([condition.0, then.0, node.0])), depths)?;
        }
        self.nesting -= 1;
        Ok(node)
    }

    /// Parses a binary expression whose operators have at least the precedence `min_precedence`.
    fn parse_binary(&mut self, min_precedence: u8) -> Result<ExprWithDepth, String> {
        let mut left = self.parse_unary()?;
        loop {
            let Some(token) = self.peek().cloned() else { return Ok(left) };
            let Some(precedence) = precedence(&token).filter(|precedence| *precedence >= min_precedence)
            else {
                return Ok(left);
            };
            self.position += 1;
            let at = self.last_offset();
            let right = self.parse_binary(precedence + 1)?;
            left = binary_node(at, &token, left, right)?;
        }
    }

    fn parse_unary(&mut self) -> Result<ExprWithDepth, String> {
        let start = self.token_offset(self.position);
        let mut nots = 0_usize;
        let mut minuses = 0_usize;
        while self.eat("!") {
            nots += 1;
        }
        while nots == 0 && self.eat("-") {
            minuses += 1;
        }
        // Fold a minus sign into a numeric literal, so that `i64::MIN` can be written.
        if minuses > 0 {
            minuses -= match self.tokens.get_mut(self.position) {
                Some(Token::Int(value)) => {
                    *value = -*value;
                    1
                }
                Some(Token::Double(value)) => {
                    *value = -*value;
                    1
                }
                _ => 0,
            };
        }
        let mut node = self.parse_member()?;
        // Repeated operators cancel in pairs, whatever their operand.
        if (nots + minuses) % 2 == 1 {
            let expr = Box::new(node.0);
            let depth = node.1;
            node = parent_node(
                start,
                if nots > 0 { ExprKind::Not(expr) } else { ExprKind::Negate(expr) },
                [depth],
            )?;
        }
        Ok(node)
    }

    fn parse_member(&mut self) -> Result<ExprWithDepth, String> {
        let mut node = self.parse_primary()?;
        loop {
            if self.eat(".") {
                let at = self.last_offset();
                let optional = self.eat("?");
                let name = self.expect_identifier()?;
                if self.environment.is_strict() && matches!(&*name, "in" | "true" | "false" | "null") {
                    return Err(self.unexpected(Some(&Token::Ident(name))));
                }
                node = if !optional && self.eat("(") {
                    self.parse_method_call(node, &name)?
                } else {
                    self.select_field(at, node, name, optional)?
                };
            } else if self.eat("[") {
                let at = self.last_offset();
                let optional = self.eat("?");
                let key = self.parse_expression()?;
                self.expect("]")?;
                let depths = [node.1, key.1];
                let of = Box::new(node.0);
                let key = Box::new(key.0);
                node = parent_node(
                    at,
                    ExprKind::Get(MemberAccess { target: of, key, optional, is_field: false }),
                    depths,
                )?;
            } else {
                return Ok(node);
            }
        }
    }

    fn select_field(
        &mut self,
        at: usize,
        (of, depth): ExprWithDepth,
        name: Arc<str>,
        optional: bool,
    ) -> Result<ExprWithDepth, String> {
        if let ExprKind::Global(index) = &of.kind
            && let Some((_, declared)) = self.environment.variables.get(*index)
            && let types::CelTypeKind::ObjectType(object) = &declared.kind
            && object.field(&name).is_none()
        {
            return Err(self.error_at(at, format!("undefined field '{name}'")));
        }
        let key = ExprKind::Constant(Value::Text(Text::Shared(name)));
        let key = Box::new(Expr { offset: at, kind: key });
        parent_node(
            at,
            ExprKind::Get(MemberAccess { target: Box::new(of), key, optional, is_field: true }),
            [depth],
        )
    }

    fn parse_primary(&mut self) -> Result<ExprWithDepth, String> {
        let token = self.next_token();
        let at = self.last_offset();
        Ok(match token {
            Some(Token::Int(value)) => {
                let value = i64::try_from(value).map_err(|_| "invalid int literal")?;
                self.constant(Value::Int(value))
            }
            Some(Token::Uint(value)) => self.constant(Value::Uint(value)),
            Some(Token::Double(value)) => self.constant(Value::Double(value)),
            Some(Token::Text(text)) => self.constant(Value::text(text)),
            Some(Token::Bytes(bytes)) => self.constant(Value::Bytes(bytes)),
            Some(Token::Ident(name)) => self.parse_identifier(name)?,
            // A leading dot resolves a name in the root scope, which is the only scope.
            Some(Token::Punct(".")) => {
                let name = self.expect_identifier()?;
                self.parse_identifier(name)?
            }
            Some(Token::Punct("(")) => {
                let node = self.parse_expression()?;
                self.expect(")")?;
                node
            }
            Some(Token::Punct("[")) => {
                let (items, depth) = self.parse_list_elements("]")?;
                parent_node(at, ExprKind::List(items), [depth])?
            }
            Some(Token::Punct("{")) => self.parse_map(at)?,
            other => return Err(self.unexpected(other.as_ref())),
        })
    }

    /// Parses comma-separated expressions up to the closing bracket `end`, and returns them with their
    /// maximum depth.
    pub(crate) fn parse_expressions(&mut self, end: &'static str) -> Result<(Vec<Expr>, usize), String> {
        self.parse_comma_separated(end, Self::parse_expression)
    }

    /// Parses the elements of a list literal, each of which may be optional (`?x`).
    fn parse_list_elements(&mut self, end: &'static str) -> Result<(Vec<Expr>, usize), String> {
        self.parse_comma_separated(end, |parser| {
            let optional = parser.eat("?");
            let item = parser.parse_expression()?;
            wrap_if_optional(optional, item)
        })
    }

    pub(crate) fn parse_comma_separated<T>(
        &mut self,
        end: &'static str,
        mut item: impl FnMut(&mut Self) -> Result<(T, usize), String>,
    ) -> Result<(Vec<T>, usize), String> {
        let mut items = Vec::new();
        let mut depth = 0;
        while !self.eat(end) {
            let (item, item_depth) = item(self)?;
            items.push(item);
            depth = depth.max(item_depth);
            if !self.eat(",") {
                self.expect(end)?;
                break;
            }

            // Only lists, maps and structs may have a trailing comma.
            if self.environment.is_strict() && self.peek() == Some(&Token::Punct(")")) {
                return Err(unexpected(self.peek()));
            }
        }
        Ok((items, depth))
    }

    fn parse_map(&mut self, at: usize) -> Result<ExprWithDepth, String> {
        let (entries, depth) = self.parse_comma_separated("}", |parser| {
            let optional = parser.eat("?");
            let (key, key_depth) = parser.parse_expression()?;
            parser.expect(":")?;
            let value = parser.parse_expression()?;
            let (value, depth) = wrap_if_optional(optional, value)?;
            Ok(((key, value), depth.max(key_depth)))
        })?;
        parent_node(at, ExprKind::Map(entries), [depth])
    }
}

pub(crate) fn wrap_if_optional(
    optional: bool,
    (expr, depth): ExprWithDepth,
) -> Result<ExprWithDepth, String> {
    if optional {
        parent_node(expr.offset, ExprKind::IfPresent(Box::new(expr)), [depth])
    } else {
        Ok((expr, depth))
    }
}

/// Builds a binary expression. Chains of `&&` and of `||` are flattened, so that long chains do not add depth.
fn binary_node(
    at: usize,
    token: &Token,
    left: ExprWithDepth,
    right: ExprWithDepth,
) -> Result<ExprWithDepth, String> {
    let depths = [left.1, right.1];
    let Expr { offset: start, kind } = left.0;
    let (all, depth) = match (token, operator(token), kind) {
        (_, Some(operator), kind) => {
            let operands = Box::new([Expr { offset: start, kind }, right.0]);
            return parent_node(at, ExprKind::Binary(operator, operands), depths);
        }
        (Token::Punct("&&"), _, ExprKind::And(mut all)) | (Token::Punct("||"), _, ExprKind::Or(mut all)) => {
            all.push(right.0);
            (all, depths[0].max(depths[1] + 1))
        }
        (_, _, kind) => (vec![Expr { offset: start, kind }, right.0], depths[0].max(depths[1]) + 1),
    };
    let kind = if *token == Token::Punct("&&") { ExprKind::And(all) } else { ExprKind::Or(all) };
    parent_node(at, kind, [depth - 1])
}
