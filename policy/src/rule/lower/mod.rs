//! Lowers a parsed expression to the typed tree.
//!
//! All types are checked, even in branches of `&&`, `||` and `?:` that
//! evaluation may never reach, so a compiled rule never meets a wrong type.

mod call;
mod comprehension;

use cel::common::ast::{Expr, ListExpr, LiteralValue, SelectExpr};
use cel::parser::Expression;

use crate::rule::error::RuleError;
use crate::rule::lexer;
use crate::rule::names::{self, FUNCTIONS, Table, Text, VARIABLES, Variable};
use crate::rule::typed_expr::{Relation, TypedExpr, Value};
use crate::rule::value_type::ValueType;
use crate::scope::ScopeKind;

/// The maximum depth of nested brackets in the text.
const MAX_BRACKETS: u16 = 24;
/// The maximum depth of the tree. Evaluation uses stack in proportion to it.
const MAX_DEPTH: usize = 40;
/// The most string concatenations in one expression. Each string can be as long as a header.
const MAX_JOINS: usize = 16;
/// The maximum number of copies that a chain of `map` calls makes of one element. Each call can multiply
/// them, as in `.map(x, [x, x])`.
const MAX_COPIES: usize = 64;

/// What an expression needs of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Needs {
    pub(super) headers: bool,
    pub(super) params: bool,
}

/// A compiled expression, with the request data that it reads and the entities that it names.
#[derive(Clone, Debug)]
pub(super) struct Lowered {
    pub(super) node: TypedExpr,
    pub(super) needs: Needs,
    pub(super) entities: Vec<(ScopeKind, String)>,
}

/// The result of type-checking a subexpression and converting it to a `TypedExpr`: its tree and its type.
type Typed = Result<(TypedExpr, ValueType), RuleError>;

struct Lowering<'s> {
    text: &'s str,
    needs: Needs,
    entities: Vec<(ScopeKind, String)>,
    /// The name and type of the enclosing loop's variable.
    item: Option<(&'s str, ValueType)>,
    /// How often the current loop has read its variable.
    item_reads: usize,
    /// The most copies of one list element that the loops lowered so far can make.
    copies: usize,
    joins: usize,
    depth: usize,
}

/// Parses and type-checks a condition, which must have the type `bool`.
pub(super) fn lower(text: &str) -> Result<Lowered, RuleError> {
    lexer::check(text)?;
    let parsed = cel::parser::PrattParser::new()
        .max_recursion_depth(MAX_BRACKETS)
        .parse(text)
        .map_err(|errors| syntax(text, &errors))?;
    let mut lowering = Lowering {
        text,
        needs: Needs::default(),
        entities: Vec::new(),
        item: None,
        item_reads: 0,
        copies: 1,
        joins: 0,
        depth: 0,
    };
    match lowering.part(&parsed)? {
        (node, ValueType::Bool) => Ok(Lowered {
            node,
            needs: lowering.needs,
            entities: lowering.entities,
        }),
        (_, kind) => Err(RuleError::NotBoolean {
            found: kind.to_string(),
        }),
    }
}

/// Converts the parser's first error to a `RuleError`.
fn syntax(text: &str, errors: &cel::ParseErrors) -> RuleError {
    let Some(first) = errors.errors.first() else {
        return RuleError::Syntax {
            column: 0,
            message: "cannot be parsed".to_owned(),
        };
    };
    if first.msg.contains("recursion limit") {
        return RuleError::TooComplex {
            what: "nested brackets",
            most: usize::from(MAX_BRACKETS),
        };
    }
    let message = first.msg.trim_start_matches("Syntax error: ");
    RuleError::Syntax {
        // Report a column only for errors in the first line. The parser counts bytes from 1.
        column: match first.pos {
            (1, byte) => usize::try_from(byte - 1).map_or(0, |at| lexer::column(text, at)),
            _ => 0,
        },
        message: message.replace("<EOF>", "end of text"),
    }
}

impl<'s> Lowering<'s> {
    fn part(&mut self, expression: &'s Expression) -> Typed {
        if self.depth == MAX_DEPTH {
            return Err(RuleError::TooComplex {
                what: "nested operators",
                most: MAX_DEPTH,
            });
        }
        self.depth += 1;
        let part = match &expression.expr {
            Expr::Literal(literal) => constant(literal),
            Expr::Ident(name) => self.name(name),
            Expr::Select(select) => self.field(select),
            Expr::Call(call) => self.call(call),
            Expr::List(list) => self.list(list),
            Expr::Comprehension(comprehension) => self.comprehension(comprehension),
            Expr::Map(_) => Err(RuleError::Unsupported("a map")),
            Expr::Struct(_) => Err(RuleError::Unsupported("a message")),
            Expr::Unspecified => Err(RuleError::Unsupported("an empty expression")),
        };
        self.depth -= 1;
        part.inspect(|(node, _)| self.note_entities(node))
    }

    /// Records the names that `node` compares with the request's team, customer or key.
    fn note_entities(&mut self, node: &TypedExpr) {
        let (TypedExpr::Compare(Relation::Equal | Relation::Unequal, sides) | TypedExpr::In(sides)) =
            node
        else {
            return;
        };
        let ((TypedExpr::Text(variable), other) | (other, TypedExpr::Text(variable))) = &**sides
        else {
            return;
        };
        let kind = match variable {
            Text::VirtualKey => ScopeKind::VirtualKey,
            Text::Team => ScopeKind::Team,
            Text::Customer => ScopeKind::Customer,
            _ => return,
        };
        let compared = match other {
            TypedExpr::List(parts) => parts,
            one => std::slice::from_ref(one),
        };
        for part in compared {
            if let TypedExpr::Constant(Value::Text(name)) = part
                && !name.is_empty()
            {
                self.entities.push((kind, name.to_string()));
            }
        }
    }

    fn name(&mut self, name: &str) -> Typed {
        if let Some((item, kind)) = &self.item
            && *item == name
        {
            self.item_reads += 1;
            return Ok((TypedExpr::Item, kind.clone()));
        }
        if name == "complexity_tier" {
            return Err(RuleError::Unsupported("'complexity_tier'"));
        }
        match names::variable(name) {
            Some(Variable::Text(text)) => Ok((TypedExpr::Text(text), ValueType::Text)),
            Some(Variable::Percent(unit)) => Ok((TypedExpr::Percent(unit), ValueType::Double)),
            Some(Variable::Table(table)) => {
                self.needs.headers |= table == Table::Headers;
                self.needs.params |= table == Table::Params;
                Ok((TypedExpr::Entries(table), ValueType::Table(table)))
            }
            None => Err(RuleError::UnknownVariable {
                name: name.to_owned(),
                column: lexer::column_of(self.text, name),
                nearest: names::nearest(name, VARIABLES.iter().map(|(known, _)| *known)),
            }),
        }
    }

    /// Lowers a field access such as `headers.name` or `has(headers.name)`.
    fn field(&mut self, select: &'s SelectExpr) -> Typed {
        let (_, kind) = self.part(&select.operand)?;
        let ValueType::Table(table) = kind else {
            return Err(mismatch(&format!(".{}", select.field), &[&kind]));
        };
        let name = TypedExpr::Constant(Value::Text(select.field.clone().into()));
        check_name(table, &name)?;
        if select.test {
            Ok((TypedExpr::Has(table, Box::new(name)), ValueType::Bool))
        } else {
            Ok((TypedExpr::Lookup(table, Box::new(name)), ValueType::Text))
        }
    }

    fn list(&mut self, list: &'s ListExpr) -> Typed {
        let mut of = ValueType::Any;
        let mut nodes = Vec::with_capacity(list.elements.len());
        for element in &list.elements {
            let (node, kind) = self.part(element)?;
            if matches!(kind, ValueType::Table(_)) {
                return Err(mismatch("[…]", &[&kind]));
            }
            of = of
                .joined(&kind)
                .ok_or_else(|| mismatch("[…]", &[&of, &kind]))?;
            nodes.push(node);
        }
        Ok((TypedExpr::List(nodes), ValueType::List(Box::new(of))))
    }
}

fn constant(literal: &LiteralValue) -> Typed {
    let (value, kind) = match literal {
        LiteralValue::Boolean(truth) => (Value::Bool(*truth.inner()), ValueType::Bool),
        LiteralValue::Int(number) => (Value::Int(*number.inner()), ValueType::Int),
        LiteralValue::Double(number) => (Value::Double(*number.inner()), ValueType::Double),
        LiteralValue::String(text) => {
            (Value::Text(text.inner().to_owned().into()), ValueType::Text)
        }
        LiteralValue::UInt(_) => return Err(RuleError::Unsupported("an unsigned number")),
        LiteralValue::Bytes(_) => return Err(RuleError::Unsupported("a bytes literal")),
        LiteralValue::Null => return Err(RuleError::Unsupported("null")),
    };
    Ok((TypedExpr::Constant(value), kind))
}

/// Rejects a header name with upper-case letters, because it could never match.
fn check_name(table: Table, name: &TypedExpr) -> Result<(), RuleError> {
    match name {
        TypedExpr::Constant(Value::Text(name))
            if table == Table::Headers
                && name.chars().any(|letter| letter.is_ascii_uppercase()) =>
        {
            Err(RuleError::HeaderCase(name.to_ascii_lowercase()))
        }
        _ => Ok(()),
    }
}

fn mismatch(function: &str, found: &[&ValueType]) -> RuleError {
    mismatch_with(function, found, "")
}

fn mismatch_with(function: &str, found: &[&ValueType], hint: &'static str) -> RuleError {
    let found: Vec<String> = found.iter().map(ToString::to_string).collect();
    RuleError::Mismatch {
        function: function.to_owned(),
        found: format!("({})", found.join(", ")),
        hint,
    }
}

fn unknown_function(text: &str, name: &str) -> RuleError {
    RuleError::UnknownFunction {
        name: name.to_owned(),
        column: lexer::column_of(text, name),
        nearest: names::nearest(name, FUNCTIONS.into_iter()),
    }
}
