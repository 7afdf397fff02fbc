//! Operators and functions.

use cel::common::ast::{CallExpr, operators};
use cel::parser::Expression;
use regex::RegexBuilder;

use super::{Lowering, MAX_JOINS, Typed, check_name, mismatch, mismatch_with, unknown_function};
use crate::rule::error::RuleError;
use crate::rule::names::FUNCTIONS;
use crate::rule::typed_expr::{Arithmetic, Conversion, Relation, TextTest, TypedExpr, Value};
use crate::rule::value_type::ValueType;

/// The most memory a compiled pattern may take, in bytes.
const MAX_PATTERN: usize = 256 * 1024;

impl<'s> Lowering<'s> {
    pub(super) fn call(&mut self, call: &'s CallExpr) -> Typed {
        let arguments: Vec<&Expression> = call
            .target
            .as_deref()
            .into_iter()
            .chain(&call.args)
            .collect();
        let name = call.func_name.as_str();
        match (name, arguments.as_slice()) {
            (operators::LOGICAL_AND | operators::LOGICAL_OR, [left, right]) => {
                let sides = Box::new((self.truth(name, left)?, self.truth(name, right)?));
                Ok(match name {
                    operators::LOGICAL_AND => (TypedExpr::And(sides), ValueType::Bool),
                    _ => (TypedExpr::Or(sides), ValueType::Bool),
                })
            }
            (operators::LOGICAL_NOT, [inner]) => Ok((
                TypedExpr::Not(Box::new(self.truth(name, inner)?)),
                ValueType::Bool,
            )),
            (operators::CONDITIONAL, [test, yes, no]) => self.choose(test, yes, no),
            (operators::NEGATE, [inner]) => match self.part(inner)? {
                (node, kind) if kind.is_number() => Ok((TypedExpr::Negate(Box::new(node)), kind)),
                (_, kind) => Err(mismatch("-", &[&kind])),
            },
            (operators::INDEX, [whole, index]) => self.index(whole, index),
            (operators::IN, [item, whole]) => self.within(item, whole),
            (_, [left, right]) if relation(name).is_some() => self.compare(name, left, right),
            (_, [left, right]) if arithmetic(name).is_some() => self.compute(name, left, right),
            _ => self.function(call, &arguments),
        }
    }

    fn truth(&mut self, operator: &str, part: &'s Expression) -> Result<TypedExpr, RuleError> {
        match self.part(part)? {
            (node, ValueType::Bool) => Ok(node),
            (_, kind) => Err(mismatch(written(operator), &[&kind])),
        }
    }

    fn choose(&mut self, test: &'s Expression, yes: &'s Expression, no: &'s Expression) -> Typed {
        let test = self.truth(operators::CONDITIONAL, test)?;
        let (yes, yes_kind) = self.part(yes)?;
        let (no, no_kind) = self.part(no)?;
        let refused = || mismatch("?:", &[&yes_kind, &no_kind]);
        let kind = yes_kind.joined(&no_kind).ok_or_else(refused)?;
        match kind {
            ValueType::Table(_) => Err(refused()),
            kind => Ok((TypedExpr::Choose(Box::new((test, yes, no))), kind)),
        }
    }

    fn index(&mut self, whole: &'s Expression, index: &'s Expression) -> Typed {
        let (whole, whole_kind) = self.part(whole)?;
        let (index, index_kind) = self.part(index)?;
        match (whole_kind, index_kind) {
            (ValueType::Table(table), ValueType::Text) => {
                check_name(table, &index)?;
                Ok((TypedExpr::Lookup(table, Box::new(index)), ValueType::Text))
            }
            (ValueType::List(of), ValueType::Int) => {
                Ok((TypedExpr::Element(Box::new((whole, index))), *of))
            }
            (whole, index) => Err(mismatch("[]", &[&whole, &index])),
        }
    }

    fn within(&mut self, item: &'s Expression, whole: &'s Expression) -> Typed {
        let (item, item_kind) = self.part(item)?;
        let (whole, whole_kind) = self.part(whole)?;
        match (item_kind, whole_kind) {
            (ValueType::Text, ValueType::Table(table)) => {
                check_name(table, &item)?;
                Ok((TypedExpr::Has(table, Box::new(item)), ValueType::Bool))
            }
            (kind, ValueType::List(of)) if kind.equates(&of) => {
                Ok((TypedExpr::In(Box::new((item, whole))), ValueType::Bool))
            }
            (item, whole) => Err(mismatch("in", &[&item, &whole])),
        }
    }

    fn compare(&mut self, name: &str, left: &'s Expression, right: &'s Expression) -> Typed {
        let (left, left_kind) = self.part(left)?;
        let (right, right_kind) = self.part(right)?;
        let relation = relation(name).unwrap_or(Relation::Equal);
        let fits = match relation {
            Relation::Equal | Relation::Unequal => left_kind.equates(&right_kind),
            _ => left_kind.compares(&right_kind),
        };
        if !fits {
            return Err(mismatch(written(name), &[&left_kind, &right_kind]));
        }
        Ok((
            TypedExpr::Compare(relation, Box::new((left, right))),
            ValueType::Bool,
        ))
    }

    fn compute(&mut self, name: &str, left: &'s Expression, right: &'s Expression) -> Typed {
        let (left, left_kind) = self.part(left)?;
        let (right, right_kind) = self.part(right)?;
        let operator = arithmetic(name).unwrap_or(Arithmetic::Add);
        let kind = match (&left_kind, &right_kind) {
            (ValueType::Int, ValueType::Int) => ValueType::Int,
            (ValueType::Double, ValueType::Double) if operator != Arithmetic::Remainder => {
                ValueType::Double
            }
            (ValueType::Text, ValueType::Text) if operator == Arithmetic::Add => {
                self.joins += 1;
                ValueType::Text
            }
            _ => {
                let mixed = left_kind.is_number() && right_kind.is_number();
                let hint = if mixed && left_kind != right_kind {
                    "; write whole numbers as 5.0, or use double()"
                } else {
                    ""
                };
                return Err(mismatch_with(
                    written(name),
                    &[&left_kind, &right_kind],
                    hint,
                ));
            }
        };
        if self.joins > MAX_JOINS {
            return Err(RuleError::TooComplex {
                what: "joined strings",
                most: MAX_JOINS,
            });
        }
        Ok((TypedExpr::Compute(operator, Box::new((left, right))), kind))
    }

    fn function(&mut self, call: &'s CallExpr, arguments: &[&'s Expression]) -> Typed {
        let name = call.func_name.as_str();
        if !FUNCTIONS.contains(&name) {
            return Err(unknown_function(self.text, name));
        }
        // `matches(text, pattern)` is `text.matches(pattern)`.
        let is_member = call.target.is_some();
        match (name, arguments) {
            ("contains", [whole, part]) if is_member => {
                self.text_test(TextTest::Contains, name, whole, part)
            }
            ("startsWith", [whole, part]) if is_member => {
                self.text_test(TextTest::StartsWith, name, whole, part)
            }
            ("endsWith", [whole, part]) if is_member => {
                self.text_test(TextTest::EndsWith, name, whole, part)
            }
            ("matches", [whole, pattern]) => self.matches(whole, pattern),
            ("size", [inner]) => self.size(inner),
            ("int", [inner]) if !is_member => self.convert(Conversion::Int, name, inner),
            ("double", [inner]) if !is_member => self.convert(Conversion::Double, name, inner),
            ("string", [inner]) if !is_member => self.convert(Conversion::Text, name, inner),
            _ => {
                let mut kinds = Vec::with_capacity(arguments.len());
                for argument in arguments {
                    kinds.push(self.part(argument)?.1);
                }
                Err(mismatch(name, &kinds.iter().collect::<Vec<_>>()))
            }
        }
    }

    fn text_test(
        &mut self,
        test: TextTest,
        name: &str,
        whole: &'s Expression,
        part: &'s Expression,
    ) -> Typed {
        let (whole, whole_kind) = self.part(whole)?;
        let (part, part_kind) = self.part(part)?;
        match (&whole_kind, &part_kind) {
            (ValueType::Text, ValueType::Text) => Ok((
                TypedExpr::TextTest(test, Box::new((whole, part))),
                ValueType::Bool,
            )),
            _ => Err(mismatch(name, &[&whole_kind, &part_kind])),
        }
    }

    fn matches(&mut self, whole: &'s Expression, pattern: &'s Expression) -> Typed {
        let (whole, whole_kind) = self.part(whole)?;
        let (pattern, pattern_kind) = self.part(pattern)?;
        if (&whole_kind, &pattern_kind) != (&ValueType::Text, &ValueType::Text) {
            return Err(mismatch("matches", &[&whole_kind, &pattern_kind]));
        }
        let TypedExpr::Constant(Value::Text(pattern)) = pattern else {
            return Err(RuleError::Unsupported("a pattern that is not a constant"));
        };
        let compiled = RegexBuilder::new(&pattern)
            .size_limit(MAX_PATTERN)
            .dfa_size_limit(MAX_PATTERN)
            .build()
            .map_err(|error| RuleError::Pattern {
                pattern: pattern.to_string(),
                message: reason(&error),
            })?;
        Ok((
            TypedExpr::Matches(Box::new(whole), Box::new(compiled)),
            ValueType::Bool,
        ))
    }

    fn size(&mut self, inner: &'s Expression) -> Typed {
        match self.part(inner)? {
            (node, ValueType::Table(_)) => Ok((node, ValueType::Int)),
            (node, ValueType::Text | ValueType::List(_)) => {
                Ok((TypedExpr::Size(Box::new(node)), ValueType::Int))
            }
            (_, kind) => Err(mismatch("size", &[&kind])),
        }
    }

    fn convert(&mut self, to: Conversion, name: &str, inner: &'s Expression) -> Typed {
        let (node, kind) = self.part(inner)?;
        let result = match (to, &kind) {
            (Conversion::Int, ValueType::Int | ValueType::Double | ValueType::Text) => {
                ValueType::Int
            }
            (Conversion::Double, ValueType::Int | ValueType::Double | ValueType::Text) => {
                ValueType::Double
            }
            (
                Conversion::Text,
                ValueType::Bool | ValueType::Int | ValueType::Double | ValueType::Text,
            ) => ValueType::Text,
            _ => return Err(mismatch(name, &[&kind])),
        };
        Ok((TypedExpr::Convert(to, Box::new(node)), result))
    }
}

/// An operator as people write it.
fn written(operator: &str) -> &str {
    match operator {
        operators::CONDITIONAL => "?:",
        operators::IN => "in",
        other => other.trim_matches('_'),
    }
}

fn relation(name: &str) -> Option<Relation> {
    match name {
        operators::EQUALS => Some(Relation::Equal),
        operators::NOT_EQUALS => Some(Relation::Unequal),
        operators::LESS => Some(Relation::Less),
        operators::LESS_EQUALS => Some(Relation::AtMost),
        operators::GREATER => Some(Relation::Greater),
        operators::GREATER_EQUALS => Some(Relation::AtLeast),
        _ => None,
    }
}

fn arithmetic(name: &str) -> Option<Arithmetic> {
    match name {
        operators::ADD => Some(Arithmetic::Add),
        operators::SUBSTRACT => Some(Arithmetic::Subtract),
        operators::MULTIPLY => Some(Arithmetic::Multiply),
        operators::DIVIDE => Some(Arithmetic::Divide),
        operators::MODULO => Some(Arithmetic::Remainder),
        _ => None,
    }
}

/// The reason, which is the last line of the library's message.
fn reason(error: &regex::Error) -> String {
    let text = error.to_string();
    let last = text.lines().last().unwrap_or_default().trim();
    last.trim_start_matches("error: ")
        .trim_end_matches('.')
        .to_lowercase()
}
