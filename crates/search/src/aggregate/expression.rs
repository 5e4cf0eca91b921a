//! The expressions of FILTER and APPLY.
//!
//! Arithmetic with a missing value, or with a text that is no number, has no value. A comparison with a missing value is false,
//! unless it is for equality.

use std::cmp::Ordering;

use bytes::Bytes;

use super::functions::{self, Function, is_true, truth};
use crate::arguments::parse_number;
use crate::cell::Cell;
use crate::error::{Result, invalid, not_offered, quoted, syntax_error};
use crate::query::DEPTH_MAX;
use crate::rows::reserve_for_one_row;
use crate::words::{is_in_word, take_until, take_word};
use crate::work::Work;

const BYTES_MAX: usize = 1 << 20;
/// The steps for one part of an expression.
const PART_STEPS: usize = 30;

/// The operators, those that bind least first.
const LEVELS: [&[(&str, Operator)]; 6] = [
    &[("||", Operator::Or)],
    &[("&&", Operator::And)],
    &[
        ("==", Operator::Equal(true)),
        ("!=", Operator::Equal(false)),
        ("<=", Operator::Compare(Ordering::is_le)),
        (">=", Operator::Compare(Ordering::is_ge)),
        ("<", Operator::Compare(Ordering::is_lt)),
        (">", Operator::Compare(Ordering::is_gt)),
    ],
    &[("+", Operator::Compute(|one, other| one + other)), ("-", Operator::Compute(|one, other| one - other))],
    &[
        ("*", Operator::Compute(|one, other| one * other)),
        ("/", Operator::Compute(|one, other| one / other)),
        ("%", Operator::Compute(|one, other| one % other)),
    ],
    &[("^", Operator::Compute(f64::powf))],
];

#[derive(Debug)]
pub(crate) enum Expression {
    Constant(Cell),
    Column(usize),
    Call(Function, Vec<Self>),
    /// Operators of one level, from left to right. They are a list, so that many of them make no deep tree.
    Chain(Box<Self>, Vec<(Operator, Self)>),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Operator {
    Or,
    And,
    Equal(bool),
    Compare(fn(Ordering) -> bool),
    Compute(fn(f64, f64) -> f64),
}

impl Expression {
    /// Parses an expression. `column_of` gives the position of a property.
    pub(crate) fn parse(text: &[u8], column_of: &mut dyn FnMut(&Bytes) -> Result<usize>) -> Result<Self> {
        if text.len() > BYTES_MAX {
            return invalid(format_args!("An expression may have {BYTES_MAX} bytes"));
        }
        let mut parser = Parser { text, rest: text, depth: 0, column_of };
        let expression = parser.chain(0)?;
        if parser.rest.trim_ascii().is_empty() { Ok(expression) } else { parser.fail("expected an operator") }
    }

    /// Whether its value can be far larger than the row.
    pub(crate) fn may_grow(&self) -> bool {
        match self {
            Self::Constant(_) | Self::Column(_) => false,
            Self::Call(function, arguments) => function.growth.is_some() || arguments.iter().any(Self::may_grow),
            Self::Chain(first, others) => first.may_grow() || others.iter().any(|(_, other)| other.may_grow()),
        }
    }

    pub(crate) fn evaluate(&self, cells: &[Cell], work: &mut Work<'_>) -> Result<Cell> {
        let value = match self {
            Self::Constant(value) => value.clone(),
            Self::Column(column) => cells[*column].clone(),
            Self::Call(function, arguments) => {
                let (mut values, mut bytes) = (Vec::with_capacity(arguments.len()), 0);
                for argument in arguments {
                    let value = argument.evaluate(cells, work)?;
                    if let Some(growth) = function.growth {
                        work.spend(growth * value.byte_len())?;
                        bytes += (1 + growth) * value.byte_len();
                        reserve_for_one_row(bytes)?;
                    }
                    values.push(value);
                }
                (function.call)(&values).unwrap_or_default()
            }
            Self::Chain(first, others) => {
                let mut value = first.evaluate(cells, work)?;
                for (operator, other) in others {
                    value = operator.apply(&value, &other.evaluate(cells, work)?);
                }
                value
            }
        };
        work.spend(PART_STEPS + value.byte_len()).map(|()| value)
    }
}

impl Operator {
    fn apply(self, one: &Cell, other: &Cell) -> Cell {
        let order = || match (one, other) {
            (Cell::Text(one), Cell::Text(other)) => Some(one.cmp(other)),
            _ => one.to_number()?.partial_cmp(&other.to_number()?),
        };
        match self {
            Self::Or => truth(is_true(one) || is_true(other)),
            Self::And => truth(is_true(one) && is_true(other)),
            Self::Equal(is_wanted) => truth(order().map_or_else(|| one == other, Ordering::is_eq) == is_wanted),
            Self::Compare(holds) => truth(order().is_some_and(holds)),
            Self::Compute(compute) => {
                one.to_number().zip(other.to_number()).map(|(one, other)| compute(one, other)).into()
            }
        }
    }
}

struct Parser<'a> {
    text: &'a [u8],
    rest: &'a [u8],
    depth: usize,
    column_of: &'a mut dyn FnMut(&Bytes) -> Result<usize>,
}

impl Parser<'_> {
    fn fail<T>(&self, problem: &str) -> Result<T> {
        syntax_error(self.text, self.text.len() - self.rest.trim_ascii_start().len(), problem)
    }

    fn take(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_ascii_start();
        self.rest.starts_with(token.as_bytes()) && self.rest.split_off(..token.len()).is_some()
    }

    fn expect(&mut self, token: &str) -> Result<()> {
        if self.take(token) { Ok(()) } else { self.fail(&format!("expected `{token}`")) }
    }

    /// Operands with the operators of this level and of those that bind more.
    fn chain(&mut self, level: usize) -> Result<Expression> {
        let Some(operators) = LEVELS.get(level) else { return self.operand() };
        let (first, mut others) = (self.chain(level + 1)?, Vec::new());
        while let Some(&(_, operator)) = operators.iter().find(|(token, _)| self.take(token)) {
            others.push((operator, self.chain(level + 1)?));
        }
        Ok(if others.is_empty() { first } else { Expression::Chain(first.into(), others) })
    }

    fn operand(&mut self) -> Result<Expression> {
        if self.depth == DEPTH_MAX {
            return self.fail("the expression has too many levels");
        }
        self.depth += 1;
        let operand = if self.take("(") {
            let inner = self.chain(0)?;
            self.expect(")").map(|()| inner)?
        } else if self.take("!") {
            Expression::Call(Function::new(1, |cells| Some(truth(!is_true(&cells[0])))), vec![self.operand()?])
        } else if self.take("-") {
            let negate = Function::new(1, |cells| Some(Cell::Number(-cells[0].to_number()?)));
            Expression::Call(negate, vec![self.operand()?])
        } else if self.take("@") {
            Expression::Column((self.column_of)(&take_word(&mut self.rest).into_owned().into())?)
        } else {
            self.literal_or_call()?
        };
        self.depth -= 1;
        Ok(operand)
    }

    fn literal_or_call(&mut self) -> Result<Expression> {
        if let Some(quote) = ["\"", "'"].into_iter().find(|quote| self.take(quote)) {
            let text = Cell::text(&take_until(&mut self.rest, |byte| quote.as_bytes() == [byte]));
            return self.expect(quote).map(|()| Expression::Constant(text));
        }
        let is_exponent_sign =
            |at: usize| at > 1 && matches!(self.rest[at - 2..=at], [b'0'..=b'9' | b'.', b'e' | b'E', b'+' | b'-']);
        let is_in_token = |&at: &usize| is_in_word(self.rest[at]) || self.rest[at] == b'.' || is_exponent_sign(at);
        let (token, rest) = self.rest.split_at((0..self.rest.len()).take_while(is_in_token).count());
        let constant = if token.eq_ignore_ascii_case(b"NULL") {
            Some(Cell::Missing)
        } else {
            parse_number(token).map(Cell::Number)
        };
        if constant.is_none() && (token.is_empty() || !rest.trim_ascii_start().starts_with(b"(")) {
            return self.fail("expected a number, a text in quotes, a property with `@`, or a function");
        }
        self.rest = rest;
        constant.map_or_else(|| self.call(token), |constant| Ok(Expression::Constant(constant)))
    }

    fn call(&mut self, name: &[u8]) -> Result<Expression> {
        let Some(function) = functions::named(&name.to_ascii_lowercase()) else {
            return not_offered(format_args!("the function {}", quoted(name)));
        };
        let mut arguments = Vec::new();
        for position in 0..*function.arity.end() {
            if function.arity.contains(&position) && !self.rest.trim_ascii_start().starts_with(b",") {
                break;
            }
            self.expect(if position == 0 { "(" } else { "," })?;
            arguments.push(self.chain(0)?);
        }
        self.expect(")").map(|()| Expression::Call(function, arguments))
    }
}
