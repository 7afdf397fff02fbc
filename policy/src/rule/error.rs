//! Errors of routing rules: when a rule is compiled, and when it is evaluated.

use std::fmt;

/// Why a rule is invalid. Columns count characters from 1; 0 = unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    #[error("the expression is empty")]
    Empty,
    /// The expression is longer than 4,096 bytes.
    #[error("the expression has {found} bytes (at most {most})")]
    TooLong {
        /// The expression's length in bytes.
        found: usize,
        /// The maximum length in bytes.
        most: usize,
    },
    /// Too many operators, nested brackets or nested loops.
    #[error("the expression has too many {what} (at most {most})")]
    TooComplex {
        /// The construct that is used too often.
        what: &'static str,
        /// How many of that construct are allowed.
        most: usize,
    },
    /// The text is not a valid CEL expression.
    #[error("syntax error{}: {message}", At(*.column))]
    Syntax {
        /// The column of the error, counted from 1; 0 if it is unknown.
        column: usize,
        /// The parser's description of what it found or expected.
        message: String,
    },
    /// The expression uses a variable that does not exist.
    #[error("unknown variable '{name}'{}{}", At(*.column), Hint(.nearest))]
    UnknownVariable {
        name: String,
        /// The column of the error, counted from 1; 0 if it is unknown.
        column: usize,
        /// The variable with the most similar name.
        nearest: Option<&'static str>,
    },
    /// The expression calls a function that does not exist.
    #[error("unknown function '{name}'{}{}", At(*.column), Hint(.nearest))]
    UnknownFunction {
        name: String,
        /// The column of the error, counted from 1; 0 if it is unknown.
        column: usize,
        /// The function with the most similar name.
        nearest: Option<&'static str>,
    },
    /// A function or operator does not accept the types of its arguments.
    #[error("'{function}' does not accept {found}{hint}")]
    Mismatch {
        /// The function or operator as written.
        function: String,
        /// The types of the arguments, in parentheses.
        found: String,
        /// Advice on what to write instead; may be empty.
        hint: &'static str,
    },
    /// The expression uses a feature of CEL that rules do not support.
    #[error("{0} cannot be used in a rule")]
    Unsupported(&'static str),
    /// The pattern of `matches` is not a valid regular expression.
    #[error("'{pattern}' is not a valid regular expression: {message}")]
    Pattern {
        pattern: String,
        /// The error message of the regex compiler.
        message: String,
    },
    /// A header name with upper-case letters, which never matches.
    #[error("header names must be lower-case: write '{0}'")]
    HeaderCase(String),
    /// The expression does not return true or false.
    #[error("the expression must return bool, not {found}")]
    NotBoolean { found: String },
    /// The rule's targets or fallbacks are invalid.
    #[error("{0}")]
    Targets(&'static str),
}

/// Why a rule could not be evaluated for one request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleFailure {
    /// A list is shorter than the index.
    #[error("index {0} is out of range")]
    Index(i64),
    /// A number became too large.
    #[error("a number is out of range")]
    Overflow,
    #[error("division by zero")]
    DivisionByZero,
    /// A conversion function, such as `int`, cannot parse its argument.
    #[error("cannot convert '{text}' to {wanted}")]
    Conversion {
        text: String,
        /// The type to convert to.
        wanted: &'static str,
    },
    /// The expression compares a value with NaN (not a number).
    #[error("cannot compare NaN (not a number)")]
    NotANumber,
    /// A value has another type than when the rule was compiled.
    #[error("a value has an unexpected type")]
    Mistyped,
}

/// Writes the column of an error, if it is known.
struct At(usize);

/// Writes the most similar name, if there is one.
struct Hint<'a>(&'a Option<&'static str>);

impl fmt::Display for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            0 => Ok(()),
            column => write!(f, " at column {column}"),
        }
    }
}

impl fmt::Display for Hint<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            None => Ok(()),
            Some(nearest) => write!(f, ", did you mean '{nearest}'?"),
        }
    }
}
