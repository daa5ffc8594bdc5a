//! Rule `error`: the public functions of libraries fail with an error type, not with text, so that
//! callers can match on the cause and follow its source.

use quote::ToTokens;
use syn::{GenericArgument, ImplItem, Item, PathArguments, ReturnType, Signature, TraitItem, Type};

use super::source::File;
use super::violation;

/// Their errors are parts of diagnostics, which are only ever shown.
const EXEMPT_CRATES: [&str; 3] = ["config", "policy", "schema"];

pub(super) fn check(files: &[File]) -> Vec<String> {
    let is_checked = |file: &&File| {
        file.crate_name().is_some_and(|name| !EXEMPT_CRATES.contains(&name))
            && file.words.iter().any(|word| word == "Result")
    };
    let mut found = Vec::new();
    for file in files.iter().filter(is_checked) {
        let items = syn::parse_file(&file.text).map(|parsed| parsed.items).unwrap_or_default();
        for function in items.iter().flat_map(public_functions) {
            if matches!(&function.output, ReturnType::Type(_, output) if has_text_error(output)) {
                let place = format!("{}:{}", file.path, function.ident.span().start().line);
                let message = format!("{} fails with text: derive an error type", function.ident);
                found.push(violation("error", place, message));
            }
        }
    }
    found
}

/// The lint `unreachable_pub` ensures that only exported items are `pub`.
fn public_functions(item: &Item) -> Vec<&Signature> {
    let is_public = |visibility: &syn::Visibility| matches!(visibility, syn::Visibility::Public(_));
    match item {
        Item::Fn(function) if is_public(&function.vis) => vec![&function.sig],
        Item::Impl(block) => {
            let methods = block.items.iter().filter_map(|item| match item {
                ImplItem::Fn(method) if is_public(&method.vis) => Some(&method.sig),
                _ => None,
            });
            methods.collect()
        }
        Item::Trait(block) if is_public(&block.vis) => {
            let methods = block.items.iter().filter_map(|item| match item {
                TraitItem::Fn(method) => Some(&method.sig),
                _ => None,
            });
            methods.collect()
        }
        _ => Vec::new(),
    }
}

/// Whether the type is or contains a `Result` whose error is a string.
fn has_text_error(output: &Type) -> bool {
    let Type::Path(path) = output else { return false };
    let Some(last) = path.path.segments.last() else { return false };
    let PathArguments::AngleBracketed(arguments) = &last.arguments else { return false };
    let is_text = |error: &GenericArgument| {
        let text = error.to_token_stream().to_string();
        text == "String" || text.starts_with('&') && text.ends_with(" str")
    };
    let contains = |argument: &GenericArgument| matches!(argument, GenericArgument::Type(inner) if has_text_error(inner));
    last.ident == "Result" && arguments.args.iter().nth(1).is_some_and(is_text)
        || arguments.args.iter().any(contains)
}

#[cfg(test)]
mod tests {
    use super::super::source::tests::files;
    use super::*;

    #[test]
    fn only_public_functions_with_text_errors_are_rejected() {
        for (code, is_rejected) in [
            ("pub fn a() -> Result<u8, String> {}", true),
            ("impl A { pub async fn a() -> Option<Result<(), &'static str>> {} }", true),
            ("pub trait A { fn a() -> Result<(), String>; }", true),
            ("pub(crate) fn a() -> Result<u8, String> {}", false),
            ("pub fn a(b: Result<u8, String>) -> Result<String, Error> {}", false),
            ("pub fn a() -> io::Result<HashMap<u8, String>> {}", false),
        ] {
            let found = |path| check(&files(&[(path, code)])).len();
            assert_eq!(found("crates/core/net/src/a.rs"), usize::from(is_rejected), "{code}");
            assert_eq!(found("crates/configuration/config/src/a.rs") + found("xtask/src/a.rs"), 0);
        }
    }
}
