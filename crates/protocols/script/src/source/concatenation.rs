//! Makes `..` write numbers as LuaJIT does.
//!
//! Lua 5.4 turns `"n" .. 2^10` into `n1024.0`, and has no hook for that conversion. So each operand that
//! may be a number is passed through a function of `lua/numbers.lua`. Lines keep their numbers.
//!
//! Only arithmetic and unary operators bind more tightly than `..`. An operand is therefore the longest
//! run of those operators, values, indexes and calls beside it.

use std::mem;

use super::tokens::{Kind, Token, tokens};

const FUNCTION: &str = "__evenkeel_operand";

/// The run of tokens that is being read within one pair of brackets.
#[derive(Default)]
struct Run {
    /// The index of its first token.
    first: usize,
    follows_concatenation: bool,
}

/// The code with wrapped operands; `None` if there are none. The code must have no syntax error.
pub(crate) fn wrap_operands(code: &str) -> Option<String> {
    let tokens = tokens(code);
    let mut insertions = Vec::new();
    for operand in operands(&tokens) {
        let (Some(first), Some(last)) = (operand.first(), operand.last()) else { continue };
        if operand.len() == 1 && first.kind == Kind::String {
            continue;
        }

        insertions.push((first.start, format!(" {FUNCTION}(")));
        insertions.push((last.start + last.text.len(), format!(", '{}')", name_of(operand))));
    }
    if insertions.is_empty() {
        return None;
    }
    insertions.sort_by_key(|(at, _)| *at);

    // A local variable is faster, and works in a module that replaces `_ENV`.
    let mut out = format!("local {FUNCTION} = {FUNCTION}; ");
    let mut copied = 0;
    for (at, text) in insertions {
        out.extend([&code[copied..at], &text]);
        copied = at;
    }
    Some(out + &code[copied..])
}

fn operands<'t, 'c>(tokens: &'t [Token<'c>]) -> Vec<&'t [Token<'c>]> {
    let mut found = Vec::new();
    let mut outer_runs = Vec::new();
    let mut run = Run::default();

    for (index, token) in tokens.iter().enumerate() {
        let follows_value = tokens[..index].last().is_some_and(ends_value);
        let next = match (token.kind, token.text) {
            // A new statement begins.
            (Kind::Name, _) if follows_value => Run { first: index, ..Run::default() },
            (Kind::Name | Kind::Number | Kind::String, _)
            | (_, "+" | "-" | "*" | "/" | "//" | "%" | "^" | "#" | "not" | "." | ":" | "...") => {
                continue;
            }
            (_, "~") if !follows_value => continue,
            (_, "(" | "[" | "{") => {
                outer_runs.push(mem::replace(&mut run, Run { first: index + 1, ..Run::default() }));
                continue;
            }
            (_, ")" | "]" | "}") => outer_runs.pop().unwrap_or_default(),
            (_, symbol) => Run { first: index + 1, follows_concatenation: symbol == ".." },
        };

        if run.follows_concatenation || token.text == ".." {
            found.push(&tokens[run.first..index]);
        }
        run = next;
    }

    if run.follows_concatenation {
        found.push(&tokens[run.first..]);
    }
    found
}

fn ends_value(token: &Token<'_>) -> bool {
    token.kind != Kind::Symbol || matches!(token.text, ")" | "]" | "}" | "...")
}

/// What an error calls an operand such as `claims.sub`; empty for any other expression.
fn name_of(operand: &[Token<'_>]) -> String {
    if operand.iter().all(|token| token.kind == Kind::Name || token.text == ".") {
        return operand.iter().map(|token| token.text).collect();
    }
    String::new()
}
