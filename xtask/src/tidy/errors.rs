//! Rule `error`: what crosses the boundary of a crate fails with an error type, not with text, so
//! that callers can match on the cause and follow its source.

use proc_macro2::{TokenStream, TokenTree};
use quote::ToTokens;
use syn::parse::{ParseStream, Parser};
use syn::{Ident, ImplItem, Item, Token, TraitItem, Type, Visibility};

use super::source::File;
use super::violation;

/// These files pass on the cause of an unreadable file or a skipped entry. That cause is a phrase within
/// a diagnostic, and is only ever shown.
const EXEMPT_FILES: [&str; 4] = [
    "crates/configuration/config/src/contribution/merge.rs",
    "crates/configuration/config/src/target_list/listing.rs",
    "crates/configuration/schema/src/read/context.rs",
    "crates/configuration/schema/src/source.rs",
];

pub(super) fn check(files: &[File]) -> Vec<String> {
    let is_checked = |file: &&File| {
        file.crate_name().is_some()
            && !EXEMPT_FILES.contains(&file.path.as_str())
            && file.words.iter().any(|word| word == "Result")
    };
    let mut found = Vec::new();
    for file in files.iter().filter(is_checked) {
        let items = syn::parse_file(&file.text).map(|parsed| parsed.items).unwrap_or_default();
        for name in items_with_text_errors(&items) {
            let place = format!("{}:{}", file.path, name.span().start().line);
            let message = format!("{name} fails with text: derive an error type");
            found.push(violation("error", place, message));
        }
    }
    found
}

/// The names of the public items that have a text error anywhere in their interface.
fn items_with_text_errors(items: &[Item]) -> Vec<&Ident> {
    let mut names = Vec::new();
    for item in items {
        for (name, tokens) in public_parts(item) {
            if has_text_error(tokens) {
                names.push(name);
            }
        }

        match item {
            Item::Mod(syn::ItemMod { content: Some((_, inner)), .. }) => {
                names.extend(items_with_text_errors(inner));
            }
            Item::Impl(block) if is_public_type(&block.self_ty, items) => {
                names.extend(block.items.iter().filter_map(associated_text_error));
            }
            _ => {}
        }
    }
    names
}

/// The signatures, fields and aliased types that other crates see of an item.
fn public_parts(item: &Item) -> Vec<(&Ident, TokenStream)> {
    let mut parts = Vec::new();
    let mut add = |name, part: &dyn ToTokens| parts.push((name, part.to_token_stream()));
    match item {
        Item::Fn(function) if is_public(&function.vis) => add(&function.sig.ident, &function.sig),
        Item::Type(alias) if is_public(&alias.vis) => add(&alias.ident, &alias.ty),
        Item::Enum(block) if is_public(&block.vis) => add(&block.ident, &block.variants),
        Item::Struct(block) if is_public(&block.vis) => {
            for field in block.fields.iter().filter(|field| is_public(&field.vis)) {
                add(field.ident.as_ref().unwrap_or(&block.ident), &field.ty);
            }
        }
        Item::Impl(block) => {
            for member in &block.items {
                if let ImplItem::Fn(method) = member
                    && is_public(&method.vis)
                {
                    add(&method.sig.ident, &method.sig);
                }
            }
        }
        Item::Trait(block) if is_public(&block.vis) => {
            for member in &block.items {
                if let TraitItem::Fn(method) = member {
                    add(&method.sig.ident, &method.sig);
                }
            }
        }
        _ => {}
    }
    parts
}

/// The lint `unreachable_pub` ensures that only exported items are `pub`.
fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

/// Whether one of `items` declares this type as public.
fn is_public_type(own: &Type, items: &[Item]) -> bool {
    let Type::Path(own) = own else { return false };
    let Some(name) = own.path.segments.last() else { return false };

    items.iter().any(|item| match item {
        Item::Struct(block) => is_public(&block.vis) && block.ident == name.ident,
        Item::Enum(block) => is_public(&block.vis) && block.ident == name.ident,
        _ => false,
    })
}

/// Finds `type Err = String`, as in an implementation of `FromStr`.
fn associated_text_error(member: &ImplItem) -> Option<&Ident> {
    let ImplItem::Type(alias) = member else { return None };
    let is_error = alias.ident == "Err" || alias.ident == "Error";
    (is_error && is_text(&alias.ty)).then_some(&alias.ident)
}

/// Whether the tokens contain a `Result` whose error is a string, however deeply nested.
fn has_text_error(tokens: TokenStream) -> bool {
    let mut rest = tokens.into_iter();
    while let Some(token) = rest.next() {
        let is_found = match token {
            TokenTree::Group(group) => has_text_error(group.stream()),
            TokenTree::Ident(name) if name == "Result" => {
                error_argument.parse2(rest.clone().collect()).is_ok_and(|error| is_text(&error))
            }
            _ => false,
        };
        if is_found {
            return true;
        }
    }
    false
}

/// Takes `E` from input that begins with `<T, E`.
fn error_argument(input: ParseStream<'_>) -> syn::Result<Type> {
    input.parse::<Token![<]>()?;
    input.parse::<Type>()?;
    input.parse::<Token![,]>()?;
    let error = input.parse()?;

    // A parser must consume all of its input.
    input.parse::<TokenStream>()?;
    Ok(error)
}

fn is_text(error: &Type) -> bool {
    let text = error.to_token_stream().to_string();
    text == "String" || text.starts_with('&') && text.ends_with(" str")
}

#[cfg(test)]
mod tests {
    use super::super::source::tests::files;
    use super::*;

    #[test]
    fn only_public_items_with_text_errors_are_rejected() {
        for (code, is_rejected) in [
            ("pub fn a() -> Result<u8, String> {}", true),
            ("impl A { pub async fn a() -> Option<Result<(), &'static str>> {} }", true),
            ("pub trait A { fn a() -> Result<(), String>; }", true),
            ("pub(crate) fn a() -> Result<u8, String> {}", false),
            ("pub fn a(b: Result<u8, String>) {}", true),
            ("pub fn a() -> impl Future<Output = (u8, Result<(), String>)> {}", true),
            ("pub fn a<F>(f: F) where F: Fn() -> Result<fn() -> u8, String,> {}", true),
            ("pub type A = fn(&Path) -> Result<Vec<u8>, String>;", true),
            ("pub struct A(pub Arc<dyn Fn() -> Result<(), String>>);", true),
            ("pub enum A { B(Sender<Result<(), String>>) }", true),
            ("pub mod a { pub struct A { pub b: Result<u8, &str> } }", true),
            ("pub struct A; impl FromStr for A { type Err = String; fn a() -> Result {} }", true),
            ("struct A; impl FromStr for A { type Err = String; fn a() -> Result {} }", false),
            ("pub struct A { b: Result<u8, String> }", false),
            ("pub fn a(b: String) -> Result<String, Error> {}", false),
            ("pub fn a() -> io::Result<HashMap<u8, String>> {}", false),
        ] {
            let found = |path| check(&files(&[(path, code)])).len();
            assert_eq!(found("crates/core/net/src/a.rs"), usize::from(is_rejected), "{code}");
            assert_eq!(found(EXEMPT_FILES[0]) + found("xtask/src/a.rs"), 0);
        }
    }
}
