//! Tells the syntax of JSON within a text from its leaves, while the text may still be arriving.
//!
//! Tool arguments, tool results and structured output are JSON in a string, and their strings may hold
//! JSON again. Each such level has a state machine, which passes the decoded characters of its strings
//! to the next one.
//!
//! No field says reliably that a text is JSON, and a stream cannot wait for its end. So a level counts
//! as JSON from a leading bracket or quote up to the first character that the grammar forbids. From
//! there on it is plain text, which for prose is from the first character.

use std::ops::Range;

/// JSON within more strings than this is plain text. Each of its quotes would have 511 backslashes.
pub(super) const DEPTH_MAX: usize = 8;

/// Characters with one role. It never begins or ends within an escape.
#[derive(Clone, Debug)]
pub(super) struct Token {
    pub(super) range: Range<usize>,
    /// The number of strings around it.
    pub(super) depth: usize,
    pub(super) role: Role,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// Brackets, quotes, separators and the white space between them.
    Syntax,
    /// A part of the number, `true`, `false` or `null` that begins at `start`.
    Scalar {
        start: usize,
    },
    Text,
}

#[derive(Clone, Debug, Default)]
pub(super) struct JsonLexer {
    offset: usize,
    /// An edit of later characters changes nothing before this offset.
    pub(super) settled_offset: usize,
    outermost: Level,
}

impl JsonLexer {
    /// Returns the next token that ends within `text`. All calls must pass prefixes of the same text.
    pub(super) fn next_token(&mut self, text: &str) -> Option<Token> {
        let token = text.get(self.offset..)?.chars().find_map(|character| {
            let start = self.offset;
            self.offset = match self.outermost.state {
                State::PlainText => text.len(),
                _ => start + character.len_utf8(),
            };
            self.outermost.read(character, start..self.offset, 0)
        })?;
        self.settled_offset = match token.role {
            Role::Scalar { start } => start,
            _ => token.range.end,
        };
        Some(token)
    }

    pub(super) fn skip_to_end(&mut self, text: &str) {
        while self.next_token(text).is_some() {}
    }

    /// Returns the remaining tokens of `text`, joined so that each leaf is one token. If the lexer
    /// stands within an escape, that escape stays a token of its own.
    pub(super) fn joined_tokens(&mut self, text: &str) -> Vec<Token> {
        let start = self.offset;
        let mut tokens = Vec::<Token>::new();
        while let Some(mut token) = self.next_token(text) {
            while let Some(previous) =
                tokens.pop_if(|previous| previous.range.start >= start && token.continues(previous))
            {
                token.range.start = previous.range.start;
            }
            tokens.push(token);
        }
        tokens
    }
}

impl Token {
    fn continues(&self, previous: &Self) -> bool {
        match self.role {
            // This includes what only looked like JSON, such as the `10.1` of `[10.1.2.3]`.
            Role::Text => previous.depth >= self.depth,
            role => previous.depth == self.depth && previous.role == role,
        }
    }
}

/// The whole text, or the content of one string.
#[derive(Clone, Debug, Default)]
struct Level {
    state: State,
    /// A bit for each open container, the innermost lowest. It is set for an object.
    containers: u128,
    open_containers: u32,
    is_in_name: bool,
    /// Where the current scalar or escape begins.
    token_start: usize,
    high_surrogate_start: Option<usize>,
    inner: Option<Box<Level>>,
}

#[derive(Clone, Copy, Debug, Default)]
enum State {
    /// Before a document. JSON Lines has several.
    #[default]
    BeforeDocument,
    BeforeValue,
    BeforeName,
    BeforeColon,
    AfterValue,
    Number(NumberPart),
    /// Has the letters that are still missing.
    Literal(&'static str),
    String,
    Escape,
    UnicodeEscape {
        digits: u8,
        unit: u32,
    },
    PlainText,
}

#[derive(Clone, Copy, Debug)]
enum NumberPart {
    Integer,
    Fraction,
    ExponentSign,
    Exponent,
}

impl Level {
    /// Takes a character that is written at `range`. Returns `None` within an escape.
    fn read(&mut self, character: char, range: Range<usize>, depth: usize) -> Option<Token> {
        self.state = match (self.state, character) {
            (State::String, '"') if self.is_in_name => State::BeforeColon,
            (State::String, '"') => self.after_value(),
            (State::String, '\\') => {
                self.token_start = range.start;
                State::Escape
            }
            (State::String, ' '..) => return self.read_content(character, range, depth),
            (State::Escape, 'u') => State::UnicodeEscape { digits: 0, unit: 0 },
            (State::Escape, letter) => match escaped_character(letter) {
                Some(decoded) => return self.end_escape(decoded.into(), range.end, depth),
                None => State::PlainText,
            },
            (State::UnicodeEscape { digits, unit }, digit) => {
                match digit.to_digit(16).map(|digit| unit << 4 | digit) {
                    Some(unit) if digits == 3 => return self.end_escape(unit, range.end, depth),
                    Some(unit) => State::UnicodeEscape {
                        digits: digits + 1,
                        unit,
                    },
                    None => State::PlainText,
                }
            }
            (State::String | State::PlainText, _) => State::PlainText,
            (state, _) => continue_scalar(state, character).unwrap_or_else(|| {
                self.token_start = range.start;
                self.read_syntax(character)
            }),
        };
        let role = match self.state {
            State::Escape | State::UnicodeEscape { .. } => return None,
            State::Number(_) | State::Literal(_) => Role::Scalar {
                start: self.token_start,
            },
            State::PlainText => Role::Text,
            _ => Role::Syntax,
        };
        Some(Token { range, depth, role })
    }

    fn end_escape(&mut self, unit: u32, end: usize, depth: usize) -> Option<Token> {
        self.state = State::String;
        let start = match (unit, self.high_surrogate_start) {
            (0xd800..=0xdbff, _) => {
                self.high_surrogate_start = Some(self.token_start);
                return None;
            }
            (0xdc00..=0xdfff, Some(start)) => start,
            _ => self.token_start,
        };
        // The grammar treats all characters beyond ASCII alike.
        let character = char::from_u32(unit).unwrap_or(char::REPLACEMENT_CHARACTER);
        self.read_content(character, start..end, depth)
    }

    fn read_content(
        &mut self,
        character: char,
        range: Range<usize>,
        depth: usize,
    ) -> Option<Token> {
        self.high_surrogate_start = None;
        let inner = self.inner.get_or_insert_default();
        if depth == DEPTH_MAX {
            inner.state = State::PlainText;
        }
        inner.read(character, range, depth + 1)
    }

    /// Returns the state after a character that continues no string or scalar.
    fn read_syntax(&mut self, character: char) -> State {
        use State::{AfterValue, BeforeColon, BeforeDocument, BeforeName, BeforeValue};
        let state = match self.state {
            State::Number(_) | State::Literal("") => AfterValue,
            State::Literal(_) => return State::PlainText,
            state => state,
        };
        let is_in_object = self.containers & 1 == 1;
        match (state, character) {
            (_, ' ' | '\t' | '\n' | '\r') | (BeforeDocument, '\u{feff}') => state,
            (BeforeDocument | BeforeValue | BeforeName, '"') => {
                self.is_in_name = matches!(state, BeforeName);
                self.high_surrogate_start = None;
                self.inner = None;
                State::String
            }
            (BeforeDocument | BeforeValue, '{' | '[') if self.open_containers < u128::BITS => {
                self.containers = self.containers << 1 | u128::from(character == '{');
                self.open_containers += 1;
                if character == '{' {
                    BeforeName
                } else {
                    BeforeValue
                }
            }
            (BeforeName | BeforeValue | AfterValue, '}' | ']') => {
                self.containers >>= 1;
                self.open_containers -= 1;
                self.after_value()
            }
            (AfterValue, ',') if is_in_object => BeforeName,
            (AfterValue, ',') | (BeforeColon, ':') => BeforeValue,
            (BeforeValue, '-' | '0'..='9') => State::Number(NumberPart::Integer),
            (BeforeValue, 't') => State::Literal("rue"),
            (BeforeValue, 'f') => State::Literal("alse"),
            (BeforeValue, 'n') => State::Literal("ull"),
            _ => State::PlainText,
        }
    }

    fn after_value(&self) -> State {
        match self.open_containers {
            0 => State::BeforeDocument,
            _ => State::AfterValue,
        }
    }
}

fn continue_scalar(state: State, character: char) -> Option<State> {
    use NumberPart::{Exponent, ExponentSign, Fraction, Integer};
    Some(match (state, character) {
        (State::Literal(letters), _) => State::Literal(letters.strip_prefix(character)?),
        (State::Number(Integer), '.') => State::Number(Fraction),
        (State::Number(Integer | Fraction), 'e' | 'E') => State::Number(ExponentSign),
        (State::Number(ExponentSign), '+' | '-' | '0'..='9') => State::Number(Exponent),
        (State::Number(_), '0'..='9') => state,
        _ => return None,
    })
}

fn escaped_character(letter: char) -> Option<char> {
    Some(match letter {
        '"' | '\\' | '/' => letter,
        'b' => '\u{8}',
        'f' => '\u{c}',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        _ => return None,
    })
}
