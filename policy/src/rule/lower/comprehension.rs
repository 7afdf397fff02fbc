//! Loops over lists and over the names of headers and parameters: `all`,
//! `exists`, `exists_one`, `map` and `filter`.
//!
//! The parser expands these macros into comprehensions; this module recognises
//! them by their form.

use cel::common::ast::{ComprehensionExpr, Expr, LiteralValue, operators};
use cel::parser::Expression;

use super::{Lowering, MAX_COPIES, Typed, mismatch};
use crate::rule::error::RuleError;
use crate::rule::names;
use crate::rule::typed_expr::{Over, Quantifier, TypedExpr};
use crate::rule::value_type::ValueType;

/// What a loop does with each item.
enum Loop<'s> {
    Ask(Quantifier, &'s Expression),
    Collect {
        kept: Option<&'s Expression>,
        made: &'s Expression,
    },
}

impl<'s> Lowering<'s> {
    pub(super) fn comprehension(&mut self, parsed: &'s ComprehensionExpr) -> Typed {
        if self.item.is_some() {
            return Err(RuleError::TooComplex {
                what: "nested loops",
                most: 1,
            });
        }
        let form = form(parsed).ok_or(RuleError::Unsupported("this loop"))?;
        // Only the loops that produce the elements of this one multiply with it.
        let copies_elsewhere = std::mem::replace(&mut self.copies, 1);
        let (over, kind) = match self.part(&parsed.iter_range)? {
            (_, ValueType::Table(table)) => (Over::Names(table), ValueType::Text),
            (node, ValueType::List(of)) => (Over::Elements(Box::new(node)), *of),
            (_, kind) => return Err(mismatch("loop", &[&kind])),
        };
        if names::variable(&parsed.iter_var).is_some() {
            return Err(RuleError::Unsupported(
                "a loop variable named like a request variable",
            ));
        }
        self.item = Some((&parsed.iter_var, kind));
        let made = self.looped(form, over);
        self.item = None;
        self.copies = self.copies.max(copies_elsewhere);
        made
    }

    fn looped(&mut self, form: Loop<'s>, over: Over) -> Typed {
        match form {
            Loop::Ask(quantifier, test) => {
                let test = self.test(test)?;
                Ok((
                    TypedExpr::Ask(quantifier, over, Box::new(test)),
                    ValueType::Bool,
                ))
            }
            Loop::Collect { kept, made } => {
                let kept = kept.map(|kept| self.test(kept)).transpose()?;
                self.item_reads = 0;
                let (made, kind) = self.part(made)?;
                self.copies *= self.item_reads.max(1);
                if self.copies > MAX_COPIES {
                    return Err(RuleError::TooComplex {
                        what: "copies of a loop variable",
                        most: MAX_COPIES,
                    });
                }
                if let ValueType::Table(_) = kind {
                    return Err(mismatch("map", &[&kind]));
                }
                let node = TypedExpr::Collect {
                    over,
                    kept: kept.map(Box::new),
                    made: Box::new(made),
                };
                Ok((node, ValueType::List(Box::new(kind))))
            }
        }
    }

    fn test(&mut self, test: &'s Expression) -> Result<TypedExpr, RuleError> {
        match self.part(test)? {
            (node, ValueType::Bool) => Ok(node),
            (_, kind) => Err(mismatch("loop condition", &[&kind])),
        }
    }
}

/// Recognises the macro that the parser expanded.
fn form(parsed: &ComprehensionExpr) -> Option<Loop<'_>> {
    let (name, arguments) = called(&parsed.loop_step)?;
    match (&parsed.accu_init.expr, name, arguments) {
        (Expr::Literal(LiteralValue::Boolean(_)), operators::LOGICAL_OR, [_, test]) => {
            Some(Loop::Ask(Quantifier::Any, test))
        }
        (Expr::Literal(LiteralValue::Boolean(_)), operators::LOGICAL_AND, [_, test]) => {
            Some(Loop::Ask(Quantifier::All, test))
        }
        (Expr::Literal(LiteralValue::Int(_)), operators::CONDITIONAL, [test, _, _]) => {
            Some(Loop::Ask(Quantifier::One, test))
        }
        (Expr::List(_), operators::CONDITIONAL, [kept, step, _]) => Some(Loop::Collect {
            kept: Some(kept),
            made: appended(step)?,
        }),
        (Expr::List(_), operators::ADD, _) => Some(Loop::Collect {
            kept: None,
            made: appended(&parsed.loop_step)?,
        }),
        _ => None,
    }
}

/// The item of `accumulator + [item]`.
fn appended(step: &Expression) -> Option<&Expression> {
    match called(step)? {
        (operators::ADD, [_, list]) => match &list.expr {
            Expr::List(list) => list.elements.first(),
            _ => None,
        },
        _ => None,
    }
}

fn called(expression: &Expression) -> Option<(&str, &[Expression])> {
    match &expression.expr {
        Expr::Call(call) => Some((&call.func_name, &call.args)),
        _ => None,
    }
}
