//! A rule's expression as a typed tree, and its evaluation for one request.
//!
//! Only `lower` creates the tree, after checking all types, so evaluation never
//! meets an unexpected type. Evaluation allocates only for new strings and
//! lists. Its run time is proportional to the length of the expression and of
//! the request's headers and parameters.

use std::borrow::Cow;
use std::cmp::Ordering;

use regex::Regex;

use crate::rule::error::RuleFailure;
use crate::rule::names::{Table, Text};
use crate::rule::variables::RequestVariables;
use crate::scope::Unit;

#[derive(Clone, Debug)]
pub(super) enum Value<'a> {
    Bool(bool),
    Int(i64),
    Double(f64),
    Text(Cow<'a, str>),
    List(Vec<Value<'a>>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    Equal,
    Unequal,
    Less,
    AtMost,
    Greater,
    AtLeast,
}

/// An operator on two numbers, or on two texts for `Add`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Arithmetic {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

/// A test of whether a string contains, starts with or ends with another string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TextTest {
    Contains,
    StartsWith,
    EndsWith,
}

/// How many elements must pass the test of a loop: `all`, `exists` or `exists_one` in CEL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Quantifier {
    All,
    Any,
    One,
}

/// A type to convert to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Conversion {
    Int,
    Double,
    Text,
}

/// The collection that a loop iterates over.
#[derive(Clone, Debug)]
pub(super) enum Over {
    Names(Table),
    Elements(Box<TypedExpr>),
}

/// A node of a type-checked expression.
#[derive(Clone, Debug)]
pub(super) enum TypedExpr {
    Constant(Value<'static>),
    Text(Text),
    Percent(Unit),
    /// The variable of the enclosing loop.
    Item,
    List(Vec<TypedExpr>),
    Not(Box<TypedExpr>),
    And(Box<(TypedExpr, TypedExpr)>),
    Or(Box<(TypedExpr, TypedExpr)>),
    Choose(Box<(TypedExpr, TypedExpr, TypedExpr)>),
    Compare(Relation, Box<(TypedExpr, TypedExpr)>),
    Compute(Arithmetic, Box<(TypedExpr, TypedExpr)>),
    Negate(Box<TypedExpr>),
    In(Box<(TypedExpr, TypedExpr)>),
    Has(Table, Box<TypedExpr>),
    Lookup(Table, Box<TypedExpr>),
    Element(Box<(TypedExpr, TypedExpr)>),
    Size(Box<TypedExpr>),
    Entries(Table),
    TextTest(TextTest, Box<(TypedExpr, TypedExpr)>),
    Matches(Box<TypedExpr>, Box<Regex>),
    Convert(Conversion, Box<TypedExpr>),
    Ask(Quantifier, Over, Box<TypedExpr>),
    Collect {
        over: Over,
        kept: Option<Box<TypedExpr>>,
        made: Box<TypedExpr>,
    },
}

/// The request's variables and the current loop element, against which a node is evaluated.
#[derive(Clone, Copy)]
struct EvalContext<'a, 'i> {
    variables: &'a RequestVariables<'a>,
    item: Option<&'i Value<'a>>,
}

type EvalResult<'a> = Result<Value<'a>, RuleFailure>;

/// Evaluates a condition for one request.
pub(super) fn holds<'a>(
    node: &'a TypedExpr,
    variables: &'a RequestVariables<'a>,
) -> Result<bool, RuleFailure> {
    truth(
        node,
        EvalContext {
            variables,
            item: None,
        },
    )
}

fn truth<'a>(node: &'a TypedExpr, context: EvalContext<'a, '_>) -> Result<bool, RuleFailure> {
    match node {
        TypedExpr::Not(inner) => Ok(!truth(inner, context)?),
        TypedExpr::And(parts) => connect(parts, false, context),
        TypedExpr::Or(parts) => connect(parts, true, context),
        TypedExpr::Compare(relation, sides) => compare(*relation, sides, context),
        TypedExpr::In(sides) => is_in(sides, context),
        TypedExpr::Has(table, name) => {
            let name = text(name, context)?;
            Ok(context.variables.entry(*table, &name).is_some())
        }
        TypedExpr::TextTest(test, sides) => {
            let (whole, part) = (text(&sides.0, context)?, text(&sides.1, context)?);
            Ok(match test {
                TextTest::Contains => whole.contains(&*part),
                TextTest::StartsWith => whole.starts_with(&*part),
                TextTest::EndsWith => whole.ends_with(&*part),
            })
        }
        TypedExpr::Matches(whole, pattern) => Ok(pattern.is_match(&text(whole, context)?)),
        TypedExpr::Ask(quantifier, over, test) => ask(*quantifier, over, test, context),
        _ => match value(node, context)? {
            Value::Bool(truth) => Ok(truth),
            _ => Err(RuleFailure::Mistyped),
        },
    }
}

fn value<'a>(node: &'a TypedExpr, context: EvalContext<'a, '_>) -> EvalResult<'a> {
    match node {
        TypedExpr::Constant(constant) => Ok(constant.borrowed()),
        TypedExpr::Text(text) => Ok(Value::Text(Cow::Borrowed(context.variables.text(*text)))),
        TypedExpr::Percent(unit) => Ok(Value::Double(context.variables.percent(*unit))),
        TypedExpr::Item => context.item.cloned().ok_or(RuleFailure::Mistyped),
        TypedExpr::List(parts) => parts
            .iter()
            .map(|part| value(part, context))
            .collect::<Result<_, _>>()
            .map(Value::List),
        TypedExpr::Choose(parts) => {
            if truth(&parts.0, context)? {
                value(&parts.1, context)
            } else {
                value(&parts.2, context)
            }
        }
        TypedExpr::Compute(operator, sides) => compute(
            *operator,
            value(&sides.0, context)?,
            value(&sides.1, context)?,
        ),
        TypedExpr::Negate(inner) => match value(inner, context)? {
            Value::Int(number) => number
                .checked_neg()
                .map(Value::Int)
                .ok_or(RuleFailure::Overflow),
            Value::Double(number) => Ok(Value::Double(-number)),
            _ => Err(RuleFailure::Mistyped),
        },
        TypedExpr::Lookup(table, name) => {
            let name = text(name, context)?;
            // A missing entry reads as an empty string. CEL would fail, which would let a client skip a rule
            // by omitting a header. Only `in` and `has` distinguish missing from empty.
            let found = context.variables.entry(*table, &name);
            Ok(Value::Text(Cow::Borrowed(found.unwrap_or_default())))
        }
        TypedExpr::Element(sides) => element(value(&sides.0, context)?, value(&sides.1, context)?),
        TypedExpr::Size(inner) => Ok(size(match value(inner, context)? {
            Value::Text(text) => text.chars().count(),
            Value::List(list) => list.len(),
            _ => return Err(RuleFailure::Mistyped),
        })),
        TypedExpr::Entries(table) => Ok(size(context.variables.names(*table).count())),
        TypedExpr::Convert(to, inner) => convert(*to, value(inner, context)?),
        TypedExpr::Collect { over, kept, made } => collect(over, kept.as_deref(), made, context),
        _ => truth(node, context).map(Value::Bool),
    }
}

fn text<'a>(
    node: &'a TypedExpr,
    context: EvalContext<'a, '_>,
) -> Result<Cow<'a, str>, RuleFailure> {
    match value(node, context)? {
        Value::Text(text) => Ok(text),
        _ => Err(RuleFailure::Mistyped),
    }
}

fn size(count: usize) -> Value<'static> {
    Value::Int(i64::try_from(count).unwrap_or(i64::MAX))
}

/// Evaluates `&&` (decided by false) or `||` (decided by true). If one side
/// decides, a failure of the other is ignored, as in CEL.
fn connect<'a>(
    parts: &'a (TypedExpr, TypedExpr),
    decider: bool,
    context: EvalContext<'a, '_>,
) -> Result<bool, RuleFailure> {
    let left = truth(&parts.0, context);
    if left == Ok(decider) {
        return left;
    }
    let right = truth(&parts.1, context)?;
    if right == decider { Ok(right) } else { left }
}

fn compare<'a>(
    relation: Relation,
    sides: &'a (TypedExpr, TypedExpr),
    context: EvalContext<'a, '_>,
) -> Result<bool, RuleFailure> {
    let (left, right) = (value(&sides.0, context)?, value(&sides.1, context)?);
    Ok(match (relation, left.order(&right)) {
        (Relation::Equal, order) => order == Some(Ordering::Equal),
        (Relation::Unequal, order) => order != Some(Ordering::Equal),
        (_, None) => return Err(RuleFailure::NotANumber),
        (Relation::Less, Some(order)) => order.is_lt(),
        (Relation::AtMost, Some(order)) => order.is_le(),
        (Relation::Greater, Some(order)) => order.is_gt(),
        (Relation::AtLeast, Some(order)) => order.is_ge(),
    })
}

fn is_in<'a>(
    sides: &'a (TypedExpr, TypedExpr),
    context: EvalContext<'a, '_>,
) -> Result<bool, RuleFailure> {
    let wanted = value(&sides.0, context)?;
    let is_wanted = |found: &Value<'_>| found.order(&wanted) == Some(Ordering::Equal);
    if let TypedExpr::List(parts) = &sides.1 {
        // Does not allocate the list. Every element is evaluated, because any of
        // them may fail.
        return parts.iter().try_fold(false, |found, part| {
            Ok(is_wanted(&value(part, context)?) || found)
        });
    }
    match value(&sides.1, context)? {
        Value::List(list) => Ok(list.iter().any(is_wanted)),
        _ => Err(RuleFailure::Mistyped),
    }
}

fn compute<'a>(operator: Arithmetic, left: Value<'a>, right: Value<'a>) -> EvalResult<'a> {
    use Arithmetic::{Add, Divide, Multiply, Remainder, Subtract};
    match (left, right) {
        (Value::Int(left), Value::Int(right)) => {
            if right == 0 && matches!(operator, Divide | Remainder) {
                return Err(RuleFailure::DivisionByZero);
            }
            match operator {
                Add => left.checked_add(right),
                Subtract => left.checked_sub(right),
                Multiply => left.checked_mul(right),
                Divide => left.checked_div(right),
                Remainder => left.checked_rem(right),
            }
            .map(Value::Int)
            .ok_or(RuleFailure::Overflow)
        }
        (Value::Double(left), Value::Double(right)) => match operator {
            Add => Ok(Value::Double(left + right)),
            Subtract => Ok(Value::Double(left - right)),
            Multiply => Ok(Value::Double(left * right)),
            Divide => Ok(Value::Double(left / right)),
            Remainder => Err(RuleFailure::Mistyped),
        },
        (Value::Text(left), Value::Text(right)) if operator == Add => {
            Ok(Value::Text(Cow::Owned(format!("{left}{right}"))))
        }
        _ => Err(RuleFailure::Mistyped),
    }
}

fn element<'a>(list: Value<'a>, index: Value<'a>) -> EvalResult<'a> {
    let (Value::List(mut list), Value::Int(index)) = (list, index) else {
        return Err(RuleFailure::Mistyped);
    };
    match usize::try_from(index) {
        Ok(position) if position < list.len() => Ok(list.swap_remove(position)),
        _ => Err(RuleFailure::Index(index)),
    }
}

fn convert(to: Conversion, from: Value<'_>) -> EvalResult<'_> {
    let refuse = |text: String, wanted| Err(RuleFailure::Conversion { text, wanted });
    match (to, from) {
        (Conversion::Int, Value::Double(number)) => {
            // Both bounds convert to a power of two, so the comparison is exact. It excludes them, and NaN.
            if number > i64::MIN as f64 && number < i64::MAX as f64 {
                Ok(Value::Int(number as i64))
            } else {
                Err(RuleFailure::Overflow)
            }
        }
        (Conversion::Int, Value::Text(text)) => match text.parse() {
            Ok(number) => Ok(Value::Int(number)),
            Err(_) => refuse(text.into_owned(), "int"),
        },
        (Conversion::Double, Value::Int(number)) => Ok(Value::Double(number as f64)),
        (Conversion::Double, Value::Text(text)) => match text.parse() {
            Ok(number) => Ok(Value::Double(number)),
            Err(_) => refuse(text.into_owned(), "double"),
        },
        (Conversion::Text, Value::Bool(truth)) => Ok(Value::Text(truth.to_string().into())),
        (Conversion::Text, Value::Int(number)) => Ok(Value::Text(number.to_string().into())),
        (Conversion::Text, Value::Double(number)) => Ok(Value::Text(number.to_string().into())),
        (_, same) => Ok(same),
    }
}

/// Evaluates a quantifier, and stops at the first item that decides it. An item's failure is returned only if
/// no item decides.
fn ask<'a>(
    quantifier: Quantifier,
    over: &'a Over,
    test: &'a TypedExpr,
    context: EvalContext<'a, '_>,
) -> Result<bool, RuleFailure> {
    let mut failure = None;
    let mut holding = 0_usize;
    for item in items(over, context)? {
        let item = EvalContext {
            item: Some(&item),
            ..context
        };
        match (quantifier, truth(test, item)) {
            (Quantifier::All, Ok(false)) => return Ok(false),
            (Quantifier::Any, Ok(true)) => return Ok(true),
            (_, Err(found)) => failure = Some(found),
            (_, Ok(truth)) => holding += usize::from(truth),
        }
    }
    match (failure, quantifier) {
        (Some(failure), _) => Err(failure),
        (None, Quantifier::All) => Ok(true),
        (None, Quantifier::Any) => Ok(false),
        (None, Quantifier::One) => Ok(holding == 1),
    }
}

fn collect<'a>(
    over: &'a Over,
    kept: Option<&'a TypedExpr>,
    made: &'a TypedExpr,
    context: EvalContext<'a, '_>,
) -> EvalResult<'a> {
    let mut list = Vec::new();
    for item in items(over, context)? {
        let item = EvalContext {
            item: Some(&item),
            ..context
        };
        if kept.map_or(Ok(true), |kept| truth(kept, item))? {
            list.push(value(made, item)?);
        }
    }
    Ok(Value::List(list))
}

fn items<'a>(over: &'a Over, context: EvalContext<'a, '_>) -> Result<Vec<Value<'a>>, RuleFailure> {
    match over {
        Over::Names(table) => Ok(context
            .variables
            .names(*table)
            .map(|name| Value::Text(Cow::Borrowed(name)))
            .collect()),
        Over::Elements(list) => match value(list, context)? {
            Value::List(list) => Ok(list),
            _ => Err(RuleFailure::Mistyped),
        },
    }
}

impl<'a> Value<'a> {
    /// Returns a copy of the value that borrows its string instead of cloning it.
    fn borrowed(&'a self) -> Self {
        match self {
            Self::Text(text) => Self::Text(Cow::Borrowed(text)),
            other => other.clone(),
        }
    }

    /// Compares two values of one type, or two numbers. Returns `None` if they are not comparable.
    fn order(&self, other: &Value<'_>) -> Option<Ordering> {
        match (self, other) {
            (Value::Bool(left), Value::Bool(right)) => Some(left.cmp(right)),
            (Value::Int(left), Value::Int(right)) => Some(left.cmp(right)),
            (Value::Text(left), Value::Text(right)) => Some(left.as_ref().cmp(right.as_ref())),
            (Value::Double(left), Value::Double(right)) => left.partial_cmp(right),
            (Value::Int(left), Value::Double(right)) => (*left as f64).partial_cmp(right),
            (Value::Double(left), Value::Int(right)) => left.partial_cmp(&(*right as f64)),
            _ => None,
        }
    }
}
