//! Rule `channel`: the product creates no unbounded channel (invariant 6).
//!
//! Those of tokio, futures and crossbeam say so in their names. That of `std` is `channel()`, which
//! differs from the bounded ones of tokio in having no argument.

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use quote::ToTokens;

use super::source::{File, is_test};
use super::violation;

const UNBOUNDED: &[&str] = &["unbounded", "unbounded_channel"];

pub(super) fn check(files: &[File]) -> Vec<String> {
    let is_relevant = |word: &String| word == "channel" || UNBOUNDED.contains(&word.as_str());

    let mut found = Vec::new();
    for file in files {
        if file.crate_name().is_none() || !file.words.iter().any(is_relevant) {
            continue;
        }

        // The file's words lack literals, so there `channel(1)` looks like `channel()`.
        let items = syn::parse_file(&file.text).map(|parsed| parsed.items).unwrap_or_default();
        let code = items.iter().map(ToTokens::to_token_stream).filter(|item| !is_test(item));
        for line in code.flat_map(unbounded_lines) {
            if !is_in_test_module(file, files) {
                let message = "unbounded channel: give it a capacity, and handle a full one";
                found.push(violation("channel", format!("{}:{line}", file.path), message));
            }
        }
    }
    found
}

fn unbounded_lines(code: TokenStream) -> Vec<usize> {
    let tokens: Vec<TokenTree> = code.into_iter().collect();

    let mut lines = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        match token {
            TokenTree::Group(group) => lines.extend(unbounded_lines(group.stream())),
            TokenTree::Ident(name) => {
                let may_be_unbounded = UNBOUNDED.iter().any(|unbounded| name == unbounded)
                    || name == "channel" && !is_other_channel(&tokens[..at]);
                if may_be_unbounded && is_call_without_arguments(&tokens[at + 1..]) {
                    lines.push(name.span().start().line);
                }
            }
            _ => {}
        }
    }
    lines
}

/// Whether the word `channel` after these tokens is a method, a definition or a one-shot channel.
fn is_other_channel(before: &[TokenTree]) -> bool {
    match before {
        [.., TokenTree::Ident(module), _, _] if module == "oneshot" => true,
        [.., TokenTree::Ident(keyword)] => keyword == "fn",
        [.., last] => is_sign(last, '.'),
        [] => false,
    }
}

/// Whether the tokens after a name are `()` or `::<…>()`.
fn is_call_without_arguments(after: &[TokenTree]) -> bool {
    let mut depth = 0;
    for token in after {
        if is_sign(token, '<') {
            depth += 1;
        } else if is_sign(token, '>') {
            depth -= 1;
        } else if depth <= 0 && !is_sign(token, ':') {
            let TokenTree::Group(group) = token else { return false };
            return group.delimiter() == Delimiter::Parenthesis && group.stream().is_empty();
        }
    }
    false
}

fn is_sign(token: &TokenTree, sign: char) -> bool {
    matches!(token, TokenTree::Punct(found) if found.as_char() == sign)
}

/// Whether its module, or one that contains it, is declared with `#[cfg(test)]`.
fn is_in_test_module(file: &File, files: &[File]) -> bool {
    let mut module = file.path.trim_end_matches(".rs");
    while let Some((parent, name)) = module.rsplit_once('/') {
        let declaration = format!("#[cfg(test)]\nmod {name};");
        let declares = |end| super::text(files, &format!("{parent}{end}")).contains(&declaration);
        if [".rs", "/mod.rs", "/lib.rs", "/main.rs"].into_iter().any(declares) {
            return true;
        }
        module = parent;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::super::source::tests::files;
    use super::*;

    #[test]
    fn only_unbounded_channels_are_rejected() {
        for (call, is_rejected) in [
            ("mpsc::unbounded_channel()", true),
            ("m!(unbounded_channel::<u8>())", true),
            ("crossbeam_channel::unbounded()", true),
            ("std::sync::mpsc::channel()", true),
            ("mpsc::channel::<Vec<(u8, u8)>>()", true),
            ("channel()", true),
            ("mpsc::channel(1)", false),
            ("mpsc::channel::<()>(MAX)", false),
            ("mpsc::sync_channel(0)", false),
            ("oneshot::channel()", false),
            ("watch::channel(())", false),
            ("channel::open()", false),
            ("self.channel()", false),
        ] {
            let code = format!("fn a() {{\n let b = {call}; }}");
            let found = check(&files(&[("crates/sdk/src/a.rs", &code)]));

            assert_eq!(found.len(), usize::from(is_rejected), "{call}");
            assert!(found.iter().all(|one| one.starts_with("crates/sdk/src/a.rs:2: ")));
        }
    }

    #[test]
    fn tests_and_tools_may_use_them() {
        let code = "fn a() { channel() }";
        let found = check(&files(&[
            ("crates/sdk/src/lib.rs", "#[cfg(test)]\nmod fake;\nmod real;"),
            ("crates/sdk/src/fake/a.rs", code),
            ("crates/sdk/src/real.rs", &format!("{code}\n#[cfg(test)] mod tests {{ {code} }}")),
            ("crates/sdk/tests/a.rs", code),
            ("bench/load/src/a.rs", code),
        ]));

        assert!(matches!(&found[..], [one] if one.contains("real.rs:1: ")), "{found:?}");
    }
}
