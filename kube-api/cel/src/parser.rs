//! From tokens to an expression whose names are resolved.

use std::sync::Arc;

use crate::Text;
use crate::ast::{Access, Expr, Kind, Operator};
use crate::environment::Environment;
use crate::error::Fault;
use crate::lexer::{Token, tokens};
use crate::types;
use crate::value::Value;

/// How deep brackets may be nested, and how deep an expression may be.
const MAX_NESTING: usize = 40;
pub(crate) const MAX_DEPTH: usize = 150;
const TOO_DEEP: &str = "expression recursion limit exceeded";

/// An expression and how deep it is.
pub(crate) type Node = (Expr, usize);

/// An expression and what it uses of its environment, by place.
pub(crate) struct Parsed {
    pub(crate) expr: Expr,
    pub(crate) depth: usize,
    pub(crate) variables: Vec<usize>,
    pub(crate) definitions: Vec<usize>,
}

pub(crate) fn parse(text: &str, environment: &Environment) -> Result<Parsed, Fault> {
    let (tokens, places) = tokens(text)?.into_iter().unzip();
    let mut parser = Parser {
        environment,
        tokens,
        places,
        end: text.trim_end().len(),
        at: 0,
        nesting: 0,
        blame: None,
        variables: Vec::new(),
        patterns: 0,
        used: (Vec::new(), Vec::new()),
    };
    match parser.whole() {
        Ok((expr, depth)) => {
            let (variables, definitions) = parser.used;
            Ok(Parsed { expr, depth, variables, definitions })
        }
        Err(message) => Err(Fault::new(parser.blame.unwrap_or_else(|| parser.place(parser.at)), message)),
    }
}

pub(crate) struct Parser<'e> {
    pub(crate) environment: &'e Environment,
    tokens: Vec<Token>,
    /// Where the tokens stand, in bytes.
    places: Vec<usize>,
    end: usize,
    at: usize,
    nesting: usize,
    /// Where the mistake is that was found, if not at the next token.
    blame: Option<usize>,
    /// The variables of macros that are visible, in the order of their places.
    pub(crate) variables: Vec<Arc<str>>,
    /// How many regular expressions have been compiled to be kept.
    pub(crate) patterns: usize,
    /// The environment's variables and definitions that occur.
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
        Some(Token::Name(name)) => name.to_string(),
        Some(Token::Sign(sign)) => (*sign).to_owned(),
    };
    format!("Syntax error: extraneous input '{text}'")
}

/// The precedence of an operator with two sides; higher binds more tightly.
fn precedence(token: &Token) -> Option<u8> {
    Some(match token {
        Token::Name(name) if &**name == "in" => 3,
        Token::Sign(sign) => match *sign {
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

fn operator(token: &Token) -> Option<Operator> {
    Some(match token {
        Token::Name(_) => Operator::In,
        Token::Sign(sign) => match *sign {
            "==" => Operator::Equal,
            "!=" => Operator::NotEqual,
            "<" => Operator::Less,
            "<=" => Operator::LessOrEqual,
            ">" => Operator::Greater,
            ">=" => Operator::GreaterOrEqual,
            "+" => Operator::Add,
            "-" => Operator::Subtract,
            "*" => Operator::Multiply,
            "/" => Operator::Divide,
            "%" => Operator::Remainder,
            _ => return None,
        },
        _ => return None,
    })
}

pub(crate) fn deeper(at: usize, kind: Kind, depths: impl IntoIterator<Item = usize>) -> Result<Node, String> {
    let depth = depths.into_iter().max().unwrap_or_default() + 1;
    if depth > MAX_DEPTH {
        return Err(TOO_DEEP.to_owned());
    }
    Ok((Expr { at, kind }, depth))
}

impl Parser<'_> {
    fn whole(&mut self) -> Result<Node, String> {
        let node = self.expression()?;
        match self.peek() {
            None => Ok(node),
            Some(token) => Err(unexpected(Some(token))),
        }
    }

    fn place(&self, token: usize) -> usize {
        self.places.get(token).copied().unwrap_or(self.end)
    }

    /// Where the token stands that was read last.
    pub(crate) fn last(&self) -> usize {
        self.place(self.at.saturating_sub(1))
    }

    /// Says where the mistake is that is about to be returned.
    pub(crate) fn wrong_at(&mut self, place: usize, message: String) -> String {
        self.blame = Some(place);
        message
    }

    pub(crate) fn constant(&self, value: Value<'static>) -> Node {
        (Expr { at: self.last(), kind: Kind::Constant(value) }, 1)
    }

    pub(crate) fn peek(&self) -> Option<&Token> {
        self.tokens.get(self.at)
    }

    /// What stands so many tokens further.
    pub(crate) fn ahead(&self, tokens: usize) -> Option<&Token> {
        self.tokens.get(self.at + tokens)
    }

    /// Passes so many tokens.
    pub(crate) fn pass(&mut self, tokens: usize) {
        self.at += tokens;
    }

    fn next(&mut self) -> Option<Token> {
        let token = self.tokens.get(self.at).cloned();
        self.at += 1;
        token
    }

    fn unexpected(&mut self, token: Option<&Token>) -> String {
        self.wrong_at(self.last(), unexpected(token))
    }

    pub(crate) fn skip(&mut self, sign: &'static str) -> bool {
        let found = self.peek() == Some(&Token::Sign(sign));
        self.at += usize::from(found);
        found
    }

    pub(crate) fn expect(&mut self, sign: &'static str) -> Result<(), String> {
        if self.skip(sign) { Ok(()) } else { Err(unexpected(self.peek())) }
    }

    pub(crate) fn name(&mut self) -> Result<Arc<str>, String> {
        match self.next() {
            Some(Token::Name(name)) => Ok(name),
            other => Err(self.unexpected(other.as_ref())),
        }
    }

    pub(crate) fn expression(&mut self) -> Result<Node, String> {
        self.nesting += 1;
        if self.nesting > MAX_NESTING {
            return Err(TOO_DEEP.to_owned());
        }
        let mut node = self.binary(1)?;
        if self.skip("?") {
            let at = self.last();
            let then = self.binary(1)?;
            self.expect(":")?;
            let otherwise = self.expression()?;
            let depths = [node.1, then.1, otherwise.1];
            node = deeper(at, Kind::Conditional(Box::new([node.0, then.0, otherwise.0])), depths)?;
        }
        self.nesting -= 1;
        Ok(node)
    }

    /// Operands and operators of this precedence and higher ones.
    fn binary(&mut self, lowest: u8) -> Result<Node, String> {
        let mut left = self.unary()?;
        loop {
            let Some(token) = self.peek().cloned() else { return Ok(left) };
            let Some(precedence) = precedence(&token).filter(|precedence| *precedence >= lowest) else {
                return Ok(left);
            };
            self.at += 1;
            let at = self.last();
            let right = self.binary(precedence + 1)?;
            left = join(at, &token, left, right)?;
        }
    }

    fn unary(&mut self) -> Result<Node, String> {
        let start = self.place(self.at);
        let (mut nots, mut minuses) = (0_usize, 0_usize);
        while self.skip("!") {
            nots += 1;
        }
        while nots == 0 && self.skip("-") {
            minuses += 1;
        }
        // A sign before a number belongs to it, so that the smallest integer can be written.
        if minuses > 0 {
            minuses -= match self.tokens.get_mut(self.at) {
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
        let mut node = self.member()?;
        // Every further pair changes nothing but the demand on the type, which the first makes already.
        let wraps = if nots > 0 { 2 - nots % 2 } else { minuses % 2 };
        for _ in 0..wraps {
            let (expr, depth) = (Box::new(node.0), node.1);
            node = deeper(start, if nots > 0 { Kind::Not(expr) } else { Kind::Negate(expr) }, [depth])?;
        }
        Ok(node)
    }

    fn member(&mut self) -> Result<Node, String> {
        let mut node = self.primary()?;
        loop {
            if self.skip(".") {
                let at = self.last();
                let optional = self.skip("?");
                let name = self.name()?;
                node = if !optional && self.skip("(") {
                    self.method(node, &name)?
                } else {
                    self.field(at, node, name, optional)?
                };
            } else if self.skip("[") {
                let at = self.last();
                let optional = self.skip("?");
                let key = self.expression()?;
                self.expect("]")?;
                let depths = [node.1, key.1];
                let (of, key) = (Box::new(node.0), Box::new(key.0));
                node = deeper(at, Kind::Get(Access { of, key, optional, field: false }), depths)?;
            } else {
                return Ok(node);
            }
        }
    }

    fn field(
        &mut self,
        at: usize,
        (of, depth): Node,
        name: Arc<str>,
        optional: bool,
    ) -> Result<Node, String> {
        if let Kind::Global(place) = &of.kind
            && let Some((_, declared)) = self.environment.variables.get(*place)
            && let types::Kind::Object(object) = &declared.kind
            && object.field(&name).is_none()
        {
            return Err(self.wrong_at(at, format!("undefined field '{name}'")));
        }
        let key = Kind::Constant(Value::Text(Text::Shared(name)));
        let key = Box::new(Expr { at, kind: key });
        deeper(at, Kind::Get(Access { of: Box::new(of), key, optional, field: true }), [depth])
    }

    fn primary(&mut self) -> Result<Node, String> {
        let token = self.next();
        let at = self.last();
        Ok(match token {
            Some(Token::Int(value)) => {
                let value = i64::try_from(value).map_err(|_| "invalid int literal")?;
                self.constant(Value::Int(value))
            }
            Some(Token::Uint(value)) => self.constant(Value::Uint(value)),
            Some(Token::Double(value)) => self.constant(Value::Double(value)),
            Some(Token::Text(text)) => self.constant(Value::text(text)),
            Some(Token::Bytes(bytes)) => self.constant(Value::Bytes(bytes)),
            Some(Token::Name(name)) => self.named(name)?,
            // A name from the root, which is where all are.
            Some(Token::Sign(".")) => {
                let name = self.name()?;
                self.named(name)?
            }
            Some(Token::Sign("(")) => {
                let node = self.expression()?;
                self.expect(")")?;
                node
            }
            Some(Token::Sign("[")) => {
                let (items, depth) = self.items("]")?;
                deeper(at, Kind::List(items), [depth])?
            }
            Some(Token::Sign("{")) => self.map(at)?,
            other => return Err(self.unexpected(other.as_ref())),
        })
    }

    /// Expressions up to a closing bracket, and how deep the deepest is.
    pub(crate) fn list(&mut self, end: &'static str) -> Result<(Vec<Expr>, usize), String> {
        self.several(end, Self::expression)
    }

    /// The same, each of which may be optional.
    fn items(&mut self, end: &'static str) -> Result<(Vec<Expr>, usize), String> {
        self.several(end, |parser| {
            let optional = parser.skip("?");
            let item = parser.expression()?;
            if_present(optional, item)
        })
    }

    pub(crate) fn several<T>(
        &mut self,
        end: &'static str,
        mut item: impl FnMut(&mut Self) -> Result<(T, usize), String>,
    ) -> Result<(Vec<T>, usize), String> {
        let (mut items, mut depth) = (Vec::new(), 0);
        while !self.skip(end) {
            let (item, its_depth) = item(self)?;
            items.push(item);
            depth = depth.max(its_depth);
            if !self.skip(",") {
                self.expect(end)?;
                break;
            }
        }
        Ok((items, depth))
    }

    fn map(&mut self, at: usize) -> Result<Node, String> {
        let (entries, depth) = self.several("}", |parser| {
            let optional = parser.skip("?");
            let (key, depth_of_key) = parser.expression()?;
            parser.expect(":")?;
            let value = parser.expression()?;
            let (value, depth) = if_present(optional, value)?;
            Ok(((key, value), depth.max(depth_of_key)))
        })?;
        deeper(at, Kind::Map(entries), [depth])
    }
}

pub(crate) fn if_present(optional: bool, (expr, depth): Node) -> Result<Node, String> {
    if optional { deeper(expr.at, Kind::IfPresent(Box::new(expr)), [depth]) } else { Ok((expr, depth)) }
}

/// Joins two sides. Chains of `&&` and of `||` are flat, so that long ones are not deep.
fn join(at: usize, token: &Token, left: Node, right: Node) -> Result<Node, String> {
    let depths = [left.1, right.1];
    let Expr { at: start, kind } = left.0;
    let (all, depth) = match (token, operator(token), kind) {
        (_, Some(operator), kind) => {
            let sides = Box::new([Expr { at: start, kind }, right.0]);
            return deeper(at, Kind::Binary(operator, sides), depths);
        }
        (Token::Sign("&&"), _, Kind::And(mut all)) | (Token::Sign("||"), _, Kind::Or(mut all)) => {
            all.push(right.0);
            (all, depths[0].max(depths[1] + 1))
        }
        (_, _, kind) => (vec![Expr { at: start, kind }, right.0], depths[0].max(depths[1]) + 1),
    };
    let kind = if *token == Token::Sign("&&") { Kind::And(all) } else { Kind::Or(all) };
    deeper(at, kind, [depth - 1])
}
