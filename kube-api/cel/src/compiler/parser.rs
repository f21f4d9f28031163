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

/// An expression with its AST depth, which is limited because later passes are recursive.
pub(crate) struct Node {
    pub(crate) expr: Expr,
    pub(crate) depth: usize,
}

impl Node {
    pub(crate) fn leaf(at: usize, kind: ExprKind) -> Self {
        Self { expr: Expr { offset: at, kind }, depth: 1 }
    }
}

/// The `condition ? then :` of a conditional expression.
struct Branch {
    offset: usize,
    condition: Node,
    then: Node,
}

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
        locals: Vec::new(),
        precompiled_regex_size: 0,
        used_variables: Vec::new(),
        used_definitions: Vec::new(),
    };
    let Node { expr, depth } = parser.parse_expression()?;
    if parser.peek().is_some() {
        return Err(parser.unexpected_next());
    }

    let value_nesting = value_nesting(&expr, environment)?;
    let mut definitions = parser.used_definitions;
    definitions.sort_unstable();
    definitions.dedup();
    Ok(ParsedExpr { expr, depth, value_nesting, variables: parser.used_variables, definitions })
}

/// A recursive descent parser, which stops at the first error.
pub(crate) struct Parser<'e> {
    pub(crate) environment: &'e Environment,
    pub(crate) empty_sums: EmptySums,
    tokens: Vec<Token>,
    /// The byte offset of each token.
    offsets: Vec<usize>,
    end: usize,
    position: usize,
    nesting: usize,
    /// The comprehension and `cel.bind` variables in scope, in the order of their variable indices.
    pub(crate) locals: Vec<Arc<str>>,
    /// The total size of the regular expressions precompiled so far.
    pub(crate) precompiled_regex_size: usize,
    /// The indices of the environment's variables and composited variables referenced so far.
    pub(crate) used_variables: Vec<usize>,
    pub(crate) used_definitions: Vec<usize>,
}

fn unexpected_message(token: Option<&Token>) -> String {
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

/// The precedence levels of binary operators, from the loosest binding to the tightest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Precedence {
    /// Below every operator, for an expression that is not the operand of one.
    Lowest,
    Or,
    And,
    Relation,
    Addition,
    Multiplication,
}

/// An operator between two operands. The logical ones short-circuit, so they have AST nodes of their own.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Infix {
    Or,
    And,
    Binary(BinaryOperator),
}

impl Infix {
    fn from_token(token: &Token) -> Option<Self> {
        let symbol: &str = match token {
            Token::Ident(name) => name,
            Token::Punct(punct) => punct,
            _ => return None,
        };
        Some(match symbol {
            "||" => Self::Or,
            "&&" => Self::And,
            "in" => Self::Binary(BinaryOperator::In),
            "==" => Self::Binary(BinaryOperator::Equal),
            "!=" => Self::Binary(BinaryOperator::NotEqual),
            "<" => Self::Binary(BinaryOperator::Less),
            "<=" => Self::Binary(BinaryOperator::LessOrEqual),
            ">" => Self::Binary(BinaryOperator::Greater),
            ">=" => Self::Binary(BinaryOperator::GreaterOrEqual),
            "+" => Self::Binary(BinaryOperator::Add),
            "-" => Self::Binary(BinaryOperator::Subtract),
            "*" => Self::Binary(BinaryOperator::Multiply),
            "/" => Self::Binary(BinaryOperator::Divide),
            "%" => Self::Binary(BinaryOperator::Remainder),
            _ => return None,
        })
    }

    fn precedence(self) -> Precedence {
        match self {
            Self::Or => Precedence::Or,
            Self::And => Precedence::And,
            Self::Binary(operator) => match operator {
                BinaryOperator::In
                | BinaryOperator::Equal
                | BinaryOperator::NotEqual
                | BinaryOperator::Less
                | BinaryOperator::LessOrEqual
                | BinaryOperator::Greater
                | BinaryOperator::GreaterOrEqual => Precedence::Relation,
                BinaryOperator::Add | BinaryOperator::Subtract => Precedence::Addition,
                BinaryOperator::Multiply | BinaryOperator::Divide | BinaryOperator::Remainder => {
                    Precedence::Multiplication
                }
            },
        }
    }
}

impl Parser<'_> {
    /// Creates a node above children whose greatest depth is `child_depth`.
    pub(crate) fn parent_node(
        &self,
        at: usize,
        kind: ExprKind,
        child_depth: usize,
    ) -> Result<Node, CompileIssue> {
        let depth = child_depth + 1;
        if depth > MAX_DEPTH {
            return Err(self.error(RECURSION_LIMIT_ERROR));
        }
        Ok(Node { expr: Expr { offset: at, kind }, depth })
    }

    fn token_offset(&self, token: usize) -> usize {
        self.offsets.get(token).copied().unwrap_or(self.end)
    }

    /// Returns the byte offset of the last consumed token.
    pub(crate) fn last_offset(&self) -> usize {
        self.token_offset(self.position.saturating_sub(1))
    }

    /// Returns an error at the next token.
    pub(crate) fn error(&self, message: impl Into<String>) -> CompileIssue {
        CompileIssue::new(self.token_offset(self.position), message)
    }

    pub(crate) fn constant(&self, value: Value<'static>) -> Node {
        Node::leaf(self.last_offset(), ExprKind::Constant(value))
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

    /// Returns the error for a token that has just been consumed.
    fn unexpected(&self, token: Option<&Token>) -> CompileIssue {
        CompileIssue::new(self.last_offset(), unexpected_message(token))
    }

    fn unexpected_next(&self) -> CompileIssue {
        self.error(unexpected_message(self.peek()))
    }

    /// Consumes the next token if it is `punct`, and returns whether it was.
    pub(crate) fn eat(&mut self, punct: &'static str) -> bool {
        let found = self.peek() == Some(&Token::Punct(punct));
        if found {
            self.position += 1;
        }
        found
    }

    pub(crate) fn expect(&mut self, punct: &'static str) -> Result<(), CompileIssue> {
        if self.eat(punct) { Ok(()) } else { Err(self.unexpected_next()) }
    }

    pub(crate) fn expect_identifier(&mut self) -> Result<Arc<str>, CompileIssue> {
        match self.next_token() {
            Some(Token::Ident(name)) => Ok(name),
            other => Err(self.unexpected(other.as_ref())),
        }
    }

    pub(crate) fn parse_expression(&mut self) -> Result<Node, CompileIssue> {
        self.nesting += 1;
        if self.nesting > MAX_NESTING {
            return Err(self.error(RECURSION_LIMIT_ERROR));
        }

        // A chain of conditionals is parsed in a loop, so that it does not count as nested brackets.
        let mut node = self.parse_binary(Precedence::Lowest)?;
        let mut branches = Vec::new();
        while self.eat("?") {
            let offset = self.last_offset();
            let then = self.parse_binary(Precedence::Lowest)?;
            branches.push(Branch { offset, condition: node, then });
            self.expect(":")?;
            node = self.parse_binary(Precedence::Lowest)?;
        }
        for Branch { offset, condition, then } in branches.into_iter().rev() {
            let depth = condition.depth.max(then.depth).max(node.depth);
            let parts = Box::new([condition.expr, then.expr, node.expr]);
            node = self.parent_node(offset, ExprKind::Conditional(parts), depth)?;
        }

        self.nesting -= 1;
        Ok(node)
    }

    /// Parses a binary expression whose operators bind more tightly than `outer`. An operator of the same
    /// precedence is left to the caller, which makes all of them left-associative.
    fn parse_binary(&mut self, outer: Precedence) -> Result<Node, CompileIssue> {
        let mut left = self.parse_unary()?;
        while let Some(infix) = self.peek().and_then(Infix::from_token)
            && infix.precedence() > outer
        {
            self.position += 1;
            let at = self.last_offset();
            let right = self.parse_binary(infix.precedence())?;
            left = self.binary_node(at, infix, left, right)?;
        }
        Ok(left)
    }

    /// Builds a binary expression. Chains of `&&` and of `||` are flattened, so that long chains do not add depth.
    fn binary_node(&self, at: usize, infix: Infix, left: Node, right: Node) -> Result<Node, CompileIssue> {
        if let Infix::Binary(operator) = infix {
            let depth = left.depth.max(right.depth);
            let kind = ExprKind::Binary(operator, Box::new([left.expr, right.expr]));
            return self.parent_node(at, kind, depth);
        }

        let is_and = infix == Infix::And;
        let (mut operands, left_depth) = match left.expr.kind {
            ExprKind::And(operands) if is_and => (operands, left.depth - 1),
            ExprKind::Or(operands) if !is_and => (operands, left.depth - 1),
            _ => (vec![left.expr], left.depth),
        };
        operands.push(right.expr);
        let kind = if is_and { ExprKind::And(operands) } else { ExprKind::Or(operands) };
        self.parent_node(at, kind, left_depth.max(right.depth))
    }

    fn parse_unary(&mut self) -> Result<Node, CompileIssue> {
        let start = self.token_offset(self.position);
        let is_not = self.peek() == Some(&Token::Punct("!"));
        let mut count = 0_usize;
        while self.eat(if is_not { "!" } else { "-" }) {
            count += 1;
        }
        // Fold a minus sign into a numeric literal, so that `i64::MIN` can be written.
        if count > 0 && !is_not && self.negate_literal() {
            count -= 1;
        }

        let operand = self.parse_member()?;
        // Repeated operators cancel in pairs, whatever their operand.
        if count.is_multiple_of(2) {
            return Ok(operand);
        }
        let expr = Box::new(operand.expr);
        let kind = if is_not { ExprKind::Not(expr) } else { ExprKind::Negate(expr) };
        self.parent_node(start, kind, operand.depth)
    }

    /// Negates the next token if it is a signed number, and returns whether it is.
    fn negate_literal(&mut self) -> bool {
        match self.tokens.get_mut(self.position) {
            Some(Token::Int(value)) => *value = -*value,
            Some(Token::Double(value)) => *value = -*value,
            _ => return false,
        }
        true
    }

    /// Parses a primary expression with the fields, methods and indices after it.
    fn parse_member(&mut self) -> Result<Node, CompileIssue> {
        let mut node = self.parse_primary()?;
        loop {
            if self.eat(".") {
                node = self.parse_selection(node)?;
            } else if self.eat("[") {
                node = self.parse_index(node)?;
            } else {
                return Ok(node);
            }
        }
    }

    /// Parses a field or a method call, after its dot.
    fn parse_selection(&mut self, target: Node) -> Result<Node, CompileIssue> {
        let at = self.last_offset();
        let optional = self.eat("?");
        let name = self.expect_identifier()?;
        // In upstream's grammar these are keywords, and not identifiers.
        if self.environment.is_strict() && matches!(&*name, "in" | "true" | "false" | "null") {
            return Err(self.unexpected(Some(&Token::Ident(name))));
        }
        if !optional && self.eat("(") {
            return self.parse_method_call(target, &name);
        }

        if let ExprKind::Global(index) = &target.expr.kind
            && let Some((_, declared)) = self.environment.variables.get(*index)
            && let types::CelTypeKind::ObjectType(object) = &declared.kind
            && object.field(&name).is_none()
        {
            return Err(CompileIssue::new(at, format!("undefined field '{name}'")));
        }

        let key = Box::new(Expr { offset: at, kind: ExprKind::Constant(Value::Text(Text::Shared(name))) });
        let access = MemberAccess { target: Box::new(target.expr), key, optional, is_field: true };
        self.parent_node(at, ExprKind::Get(access), target.depth)
    }

    /// Parses an index, after its opening bracket.
    fn parse_index(&mut self, target: Node) -> Result<Node, CompileIssue> {
        let at = self.last_offset();
        let optional = self.eat("?");
        let key = self.parse_expression()?;
        self.expect("]")?;

        let depth = target.depth.max(key.depth);
        let access = MemberAccess {
            target: Box::new(target.expr),
            key: Box::new(key.expr),
            optional,
            is_field: false,
        };
        self.parent_node(at, ExprKind::Get(access), depth)
    }

    fn parse_primary(&mut self) -> Result<Node, CompileIssue> {
        match self.next_token() {
            Some(Token::Int(value)) => {
                let value = i64::try_from(value).map_err(|_| self.error("invalid int literal"))?;
                Ok(self.constant(Value::Int(value)))
            }
            Some(Token::Uint(value)) => Ok(self.constant(Value::Uint(value))),
            Some(Token::Double(value)) => Ok(self.constant(Value::Double(value))),
            Some(Token::Text(text)) => Ok(self.constant(Value::text(text))),
            Some(Token::Bytes(bytes)) => Ok(self.constant(Value::Bytes(bytes))),
            Some(Token::Ident(name)) => self.parse_identifier(name),
            // A leading dot resolves a name in the root scope, which is the only scope.
            Some(Token::Punct(".")) => {
                let name = self.expect_identifier()?;
                self.parse_identifier(name)
            }
            Some(Token::Punct("(")) => {
                let node = self.parse_expression()?;
                self.expect(")")?;
                Ok(node)
            }
            Some(Token::Punct("[")) => self.parse_list(),
            Some(Token::Punct("{")) => self.parse_map(),
            other => Err(self.unexpected(other.as_ref())),
        }
    }

    /// Calls `parse_item` for each item up to the closing bracket `end`.
    pub(crate) fn parse_comma_separated(
        &mut self,
        end: &'static str,
        mut parse_item: impl FnMut(&mut Self) -> Result<(), CompileIssue>,
    ) -> Result<(), CompileIssue> {
        while !self.eat(end) {
            parse_item(self)?;
            if !self.eat(",") {
                return self.expect(end);
            }

            // Only lists, maps and structs may have a trailing comma.
            if self.environment.is_strict() && self.peek() == Some(&Token::Punct(")")) {
                return Err(self.unexpected_next());
            }
        }
        Ok(())
    }

    /// Parses the elements of a list literal, after its opening bracket.
    fn parse_list(&mut self) -> Result<Node, CompileIssue> {
        let at = self.last_offset();
        let mut items = Vec::new();
        let mut depth = 0;
        self.parse_comma_separated("]", |parser| {
            let is_optional = parser.eat("?");
            let item = parser.parse_entry_value(is_optional)?;
            depth = item.depth.max(depth);
            items.push(item.expr);
            Ok(())
        })?;
        self.parent_node(at, ExprKind::List(items), depth)
    }

    /// Parses the entries of a map literal, after its opening brace.
    fn parse_map(&mut self) -> Result<Node, CompileIssue> {
        let at = self.last_offset();
        let mut entries = Vec::new();
        let mut depth = 0;
        self.parse_comma_separated("}", |parser| {
            let is_optional = parser.eat("?");
            let key = parser.parse_expression()?;
            parser.expect(":")?;
            let value = parser.parse_entry_value(is_optional)?;
            depth = key.depth.max(value.depth).max(depth);
            entries.push((key.expr, value.expr));
            Ok(())
        })?;
        self.parent_node(at, ExprKind::Map(entries), depth)
    }

    /// Parses a value in a list, map or struct literal. An entry that began with `?` is left out if it has none.
    pub(crate) fn parse_entry_value(&mut self, is_optional: bool) -> Result<Node, CompileIssue> {
        let value = self.parse_expression()?;
        if !is_optional {
            return Ok(value);
        }
        self.parent_node(value.expr.offset, ExprKind::IfPresent(Box::new(value.expr)), value.depth)
    }
}
