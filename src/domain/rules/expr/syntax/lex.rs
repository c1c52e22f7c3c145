//! The lexer. It yields one token at a time, so that a template can find the end of a `${…}` by the same rules as the
//! parser.

use std::ops::Range;

use crate::rules::expr::CompileProblem;

/// A token. `in`, `true`, `false` and `null` are names here.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ExprToken<'s> {
    Name(&'s str),
    /// An integer of at most 2^63. That maximum is valid only after a minus sign.
    Int(u64),
    Double(f64),
    /// A string literal, with its escape sequences decoded.
    Text(String),
    /// An operator or punctuation mark from [`SYMBOLS`].
    Sign(&'static str),
    End,
}

/// Operators and punctuation. Longer symbols precede their prefixes, so that the longest match wins.
const SYMBOLS: [&str; 24] = [
    "==", "!=", "<=", ">=", "&&", "||", "(", ")", "[", "]", "{", "}", ".", ",", "?", ":", "<", ">",
    "+", "-", "*", "/", "%", "!",
];

/// Reads tokens from a text.
#[derive(Debug)]
pub(crate) struct Lexer<'s> {
    source: &'s str,
    at: usize,
}

impl<'s> Lexer<'s> {
    /// Starts at byte `at` of `source`.
    pub(crate) fn new(source: &'s str, at: usize) -> Self {
        Self { source, at }
    }

    /// Returns the next token and its byte range. At the end of the input, keeps returning [`ExprToken::End`].
    pub(crate) fn next_token(&mut self) -> Result<(ExprToken<'s>, Range<usize>), CompileProblem> {
        self.skip_whitespace_and_comments();
        let from = self.at;
        let token = match self.peek(0) {
            None => ExprToken::End,
            Some(b'r' | b'R') if matches!(self.peek(1), Some(b'"' | b'\'')) => {
                self.at += 1;
                self.read_string(true)?
            }
            Some(b'"' | b'\'') => self.read_string(false)?,
            Some(b'_' | b'a'..=b'z' | b'A'..=b'Z') => {
                self.skip_while(|byte| byte == b'_' || byte.is_ascii_alphanumeric());
                ExprToken::Name(&self.source[from..self.at])
            }
            Some(b'0'..=b'9') => self.read_number()?,
            Some(b'.') if self.is_digit(1) => self.read_number()?,
            Some(_) => self.read_symbol()?,
        };
        Ok((token, from..self.at))
    }

    fn rest(&self) -> &'s str {
        &self.source[self.at..]
    }

    fn peek(&self, ahead: usize) -> Option<u8> {
        self.source.as_bytes().get(self.at + ahead).copied()
    }

    fn is_digit(&self, ahead: usize) -> bool {
        self.peek(ahead).is_some_and(|byte| byte.is_ascii_digit())
    }

    /// `wanted` must accept only ASCII bytes, so that the position stays on a character boundary.
    fn skip_while(&mut self, wanted: impl Fn(u8) -> bool) {
        while self.peek(0).is_some_and(&wanted) {
            self.at += 1;
        }
    }

    fn skip_whitespace_and_comments(&mut self) {
        loop {
            self.skip_while(|byte| matches!(byte, b' ' | b'\t' | b'\r' | b'\n' | b'\x0c'));
            if !self.rest().starts_with("//") {
                return;
            }
            self.at += self.rest().find('\n').unwrap_or(self.rest().len());
        }
    }

    fn read_symbol(&mut self) -> Result<ExprToken<'s>, CompileProblem> {
        let rest = self.rest();
        if let Some(sign) = SYMBOLS.iter().find(|sign| rest.starts_with(**sign)) {
            self.at += sign.len();
            return Ok(ExprToken::Sign(sign));
        }
        let length = rest.chars().next().map_or(0, char::len_utf8);
        let problem = CompileProblem::new(self.at..self.at + length, "unexpected character");
        Err(match rest.as_bytes().first() {
            Some(b'=') => problem.with_help("use == to compare"),
            Some(b'&') => problem.with_help("use && for \"and\""),
            Some(b'|') => problem.with_help("use || for \"or\""),
            _ => problem,
        })
    }

    fn read_number(&mut self) -> Result<ExprToken<'s>, CompileProblem> {
        let from = self.at;
        let is_hex = self.rest().starts_with("0x")
            && self.peek(2).is_some_and(|byte| byte.is_ascii_hexdigit());
        if is_hex {
            self.at += 2;
            self.skip_while(|byte| byte.is_ascii_hexdigit());
            return self
                .int_token(from, u64::from_str_radix(&self.source[from + 2..self.at], 16).ok());
        }
        self.skip_while(|byte| byte.is_ascii_digit());
        let mut is_double = false;
        if self.peek(0) == Some(b'.') && self.is_digit(1) {
            is_double = true;
            self.at += 1;
            self.skip_while(|byte| byte.is_ascii_digit());
        }
        if matches!(self.peek(0), Some(b'e' | b'E')) {
            let sign = usize::from(matches!(self.peek(1), Some(b'+' | b'-')));
            if self.is_digit(1 + sign) {
                is_double = true;
                self.at += 1 + sign;
                self.skip_while(|byte| byte.is_ascii_digit());
            }
        }
        let text = &self.source[from..self.at];
        if !is_double {
            return self.int_token(from, text.parse().ok());
        }
        match text.parse::<f64>() {
            Ok(number) if number.is_finite() => Ok(ExprToken::Double(number)),
            _ => Err(CompileProblem::new(from..self.at, "number out of range")),
        }
    }

    fn int_token(&self, from: usize, number: Option<u64>) -> Result<ExprToken<'s>, CompileProblem> {
        if matches!(self.peek(0), Some(b'u' | b'U')) {
            let problem =
                CompileProblem::new(from..self.at + 1, "unsigned numbers are not supported");
            return Err(problem.with_help("remove the u suffix"));
        }
        match number {
            Some(number) if number <= i64::MIN.unsigned_abs() => Ok(ExprToken::Int(number)),
            _ => Err(CompileProblem::new(from..self.at, "number out of range")),
        }
    }

    /// Reads a string literal, starting at its opening quote. A raw string has no escape sequences.
    fn read_string(&mut self, raw: bool) -> Result<ExprToken<'s>, CompileProblem> {
        let from = self.at;
        let quote = if self.peek(0) == Some(b'"') { '"' } else { '\'' };
        let triple_quote = if quote == '"' { "\"\"\"" } else { "'''" };
        let is_triple_quoted = self.rest().starts_with(triple_quote);
        let closing_quote = if is_triple_quoted { triple_quote } else { &triple_quote[..1] };
        self.at += closing_quote.len();
        let mut text = String::new();
        loop {
            let start = self.at;
            if self.rest().starts_with(closing_quote) {
                self.at += closing_quote.len();
                return Ok(ExprToken::Text(text));
            }
            let Some(letter) =
                self.next_char().filter(|c| is_triple_quoted || !matches!(c, '\n' | '\r'))
            else {
                return Err(CompileProblem::new(from..start, "string not closed"));
            };
            match letter {
                '\r' => {
                    // Normalise line endings to \n.
                    self.at += usize::from(self.peek(0) == Some(b'\n'));
                    text.push('\n');
                }
                '\\' if !raw => text.push(self.read_escape(start)?),
                letter => text.push(letter),
            }
        }
    }

    fn next_char(&mut self) -> Option<char> {
        let letter = self.rest().chars().next()?;
        self.at += letter.len_utf8();
        Some(letter)
    }

    /// Decodes the escape sequence whose backslash is at `start`.
    fn read_escape(&mut self, start: usize) -> Result<char, CompileProblem> {
        let character = match self.next_char() {
            Some('a') => Some('\x07'),
            Some('b') => Some('\x08'),
            Some('f') => Some('\x0c'),
            Some('n') => Some('\n'),
            Some('r') => Some('\r'),
            Some('t') => Some('\t'),
            Some('v') => Some('\x0b'),
            Some(same @ ('\\' | '\'' | '"' | '`' | '?')) => Some(same),
            Some('x' | 'X') => self.read_code_point(2, 16),
            Some('u') => self.read_code_point(4, 16),
            Some('U') => self.read_code_point(8, 16),
            Some('0'..='3') => {
                self.at -= 1;
                self.read_code_point(3, 8)
            }
            _ => None,
        };
        character.ok_or_else(|| {
            CompileProblem::new(start..self.at, "invalid escape sequence")
                .with_help("write a backslash as \\\\, or use a raw string: r'…'")
        })
    }

    fn read_code_point(&mut self, digits: usize, radix: u32) -> Option<char> {
        let text = self.source.get(self.at..self.at + digits)?;
        if !text.chars().all(|c| c.is_digit(radix)) {
            return None;
        }
        self.at += digits;
        char::from_u32(u32::from_str_radix(text, radix).ok()?)
    }
}
