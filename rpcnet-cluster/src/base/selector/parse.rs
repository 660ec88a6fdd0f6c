//! The parser for selectors.
//!
//! ```text
//! selector    = requirement { "," requirement }
//! requirement = "!" word | word [ "=" word | "!=" word | "in" "(" word { "," word } ")" ]
//! word        = one or more characters other than white space , = ! ( )
//! ```

use std::{iter::Peekable, str::Chars};

use super::{Requirement, SelectorError};

pub(super) fn parse_requirements(text: &str) -> Result<Vec<Requirement>, SelectorError> {
    let mut scanner = Scanner { text, remaining: text.chars().peekable(), position: 1 };
    let mut requirements = vec![parse_requirement(&mut scanner)?];
    while scanner.peek().is_some() {
        scanner.expect_char(',', "`,` or the end")?;
        requirements.push(parse_requirement(&mut scanner)?);
    }
    Ok(requirements)
}

fn parse_requirement(scanner: &mut Scanner<'_>) -> Result<Requirement, SelectorError> {
    if scanner.peek() == Some('!') {
        scanner.advance();
        return Ok(Requirement::DoesNotExist { tag: scanner.parse_word("a tag name")? });
    }
    let tag = scanner.parse_word("a tag name or `!`")?;
    match scanner.peek() {
        Some('=') => {
            scanner.advance();
            Ok(Requirement::Equals { tag, value: scanner.parse_word("a value")? })
        }
        Some('!') => {
            scanner.advance();
            scanner.expect_char('=', "`=` to complete `!=`")?;
            Ok(Requirement::NotEquals { tag, value: scanner.parse_word("a value")? })
        }
        Some(',') | None => Ok(Requirement::Exists { tag }),
        Some(_) => Ok(Requirement::In { tag, values: parse_value_list(scanner)? }),
    }
}

fn parse_value_list(scanner: &mut Scanner<'_>) -> Result<Vec<String>, SelectorError> {
    const OPERATOR: &str = "`=`, `!=`, `in (…)`, `,` or the end";
    let operator = scanner.clone();
    if scanner.parse_word(OPERATOR)? != "in" {
        return Err(operator.syntax_error(OPERATOR));
    }
    scanner.expect_char('(', "`(` after `in`")?;
    let mut values = vec![scanner.parse_word("a value")?];
    while scanner.peek() == Some(',') {
        scanner.advance();
        values.push(scanner.parse_word("a value")?);
    }
    scanner.expect_char(')', "`,` or `)`")?;
    Ok(values)
}

/// The rest of the selector. `position` is the position of the next character, in characters and starting at 1.
#[derive(Clone)]
struct Scanner<'a> {
    text: &'a str,
    remaining: Peekable<Chars<'a>>,
    position: usize,
}

impl Scanner<'_> {
    fn peek(&mut self) -> Option<char> {
        while self.remaining.next_if(|character| character.is_whitespace()).is_some() {
            self.position += 1;
        }
        self.remaining.peek().copied()
    }

    fn advance(&mut self) {
        self.position += usize::from(self.remaining.next().is_some());
    }

    fn expect_char(&mut self, character: char, expected: &'static str) -> Result<(), SelectorError> {
        if self.peek() != Some(character) {
            return Err(self.clone().syntax_error(expected));
        }
        self.advance();
        Ok(())
    }

    fn parse_word(&mut self, expected: &'static str) -> Result<String, SelectorError> {
        if !self.peek().is_some_and(is_word_char) {
            return Err(self.clone().syntax_error(expected));
        }
        let mut word = String::new();
        while let Some(character) = self.remaining.next_if(|character| is_word_char(*character)) {
            word.push(character);
            self.position += 1;
        }
        Ok(word)
    }

    fn syntax_error(mut self, expected: &'static str) -> SelectorError {
        let found = self.peek();
        SelectorError::Syntax { selector: self.text.to_owned(), position: self.position, expected, found }
    }
}

pub(super) fn is_word_char(character: char) -> bool {
    !character.is_whitespace() && !matches!(character, ',' | '=' | '!' | '(' | ')')
}
