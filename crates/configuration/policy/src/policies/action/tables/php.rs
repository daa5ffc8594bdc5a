//! `php` and `fastcgi`: which scripts a route runs, and where.

use std::fmt;

use evenkeel_http_filters::Template;
use evenkeel_types::{PoolName, Regex, TargetAddr};

use crate::policies::action::tables::files;
use evenkeel_schema::prelude::*;
use evenkeel_schema::tree::Data;

pub(crate) const PHP: ValueKind = ValueKind::CustomSyntax {
    what: "an address such as \"unix:/run/php/php-fpm.sock\", or the name of a pool",
};

section! {
    /// The parameters for a pool with `protocol = "fastcgi"`. See [PHP](../guides/php.md).
    FASTCGI: FastCgiKeys = "listener.NAME.route.fastcgi", alone root;
    pub struct FastCgi, read(reader, regex: Option<&Regex>);

    /// The absolute path of the document root as the target sees it, for example in its container.
    /// Without this key, `files.root`.
    pub root: Option<String> = text("a folder such as \"/var/www/html\"", MAX_PATH_BYTES).privileged(),
        parse absolute_folder;
    /// The script that gets the requests for which there is no file, or `"none"`. Its `PATH_INFO` and
    /// a query may follow, with the variables of `headers`: `/index.php{path}`, `/doku.php?id=$1`. The
    /// client's query is appended. Without this key, `/index.php` with `php`; otherwise no script is
    /// named, and `PATH_INFO` has the whole path.
    pub script: Option<FrontScript> = text("a path such as \"/app.php\"", MAX_PATH_BYTES),
        read reader.item(FASTCGI.script).and_then(|item| item.read(|text| FrontScript::parse(text, regex))),
        print |fastcgi, out| out.maybe_text(FASTCGI.script, fastcgi.script.as_ref());
    /// Parameters that are added, or replace the usual ones. Values may contain the variables of
    /// `headers`.
    pub params: Vec<(Box<str>, Template)> = map(),
        read reader.texts(FASTCGI.params, |name, item, _| param_name(item, name).zip(item.read(|text| template(text, regex)))),
        print |fastcgi, out| out.pairs(FASTCGI.params, &fastcgi.params);
}

/// `fastcgi.script`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FrontScript {
    /// In the document root, from its slash on. `None` for `"none"`.
    pub path: Option<Box<str>>,
    /// Its `PATH_INFO` and query, as in a URL.
    pub suffix: Template,
}

impl FrontScript {
    fn parse(text: &str, regex: Option<&Regex>) -> Result<Self, ValueError> {
        let fixed = text.split(['{', '$', '?']).next().unwrap_or(text);
        let name = evenkeel_route::split_at_script(fixed).map_or(fixed, |(script, _)| script);
        let path = format!("/{}", files::file_path(name)?.trim_start_matches('/'));

        let suffix = template(&text[name.len()..], regex)?;
        Ok(Self { path: (text != "none").then(|| path.into()), suffix })
    }
}

impl fmt::Display for FrontScript {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.path.as_deref().unwrap_or("none"), self.suffix)
    }
}

/// Which pool runs the scripts of a route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Php {
    /// That of the route's `pool` or `split`.
    OwnPool,
    /// The one with this name.
    Pool(PoolName),
    /// One that is added for this address.
    Address(Box<str>),
}

impl Php {
    pub(crate) fn read(item: &Item<'_>) -> Option<Self> {
        let php = match item.value {
            Data::Boolean(is_on) => is_on.then_some(Self::OwnPool),
            _ => item.read(Self::parse),
        }?;

        if let Some(pool) = php.pool() {
            item.cx.refer_to_pool(pool.as_str(), &item.position);
        }
        Some(php)
    }

    fn parse(text: &str) -> Result<Self, ValueError> {
        if is_address(text) {
            return Ok(Self::Address(text.into()));
        }
        let advice = "write \"unix:/path\", \"HOST:PORT\", or the name of a pool";
        let invalid =
            |_| ValueError::new(format!("{text:?} is neither an address nor a pool"), advice);
        PoolName::new(text).map(Self::Pool).map_err(invalid)
    }

    /// The pool that it names.
    pub fn pool(&self) -> Option<PoolName> {
        match self {
            Self::OwnPool => None,
            Self::Pool(name) => Some(name.clone()),
            Self::Address(address) => PoolName::new(&pool_name(address)).ok(),
        }
    }

    pub(crate) fn value(&self) -> Value {
        match self {
            Self::OwnPool => Value::Plain("true".to_owned()),
            Self::Pool(name) => Value::Text(name.to_string()),
            Self::Address(address) => Value::Text(address.to_string()),
        }
    }
}

/// Whether this value of `php` needs a pool to be added.
pub fn is_address(text: &str) -> bool {
    text.parse::<TargetAddr>().is_ok()
}

/// The name of the pool for an address, outside of sites.
pub fn pool_name(address: &str) -> String {
    format!("php-{:012x}", evenkeel_balance::hash_bytes(address.as_bytes()) >> 16)
}

fn absolute_folder(text: &str) -> Result<String, ValueError> {
    if !text.starts_with('/') {
        return Err(ValueError::new(format!("{text:?} is not absolute"), "begin it with /"));
    }
    Ok(text.to_owned())
}

/// Unlike a header, a parameter can have several lines, as `PHP_VALUE` does.
fn template(text: &str, regex: Option<&Regex>) -> Result<Template, ValueError> {
    Template::parse(text, regex).map_err(|error| ValueError::new(error.to_string(), error.advice()))
}

fn param_name(item: &Item<'_>, name: &str) -> Option<Box<str>> {
    if name.is_empty()
        || name == "CONTENT_LENGTH"
        || !name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'=')
    {
        item.problem(format!("the parameter {name:?} cannot be set"), None);
        return None;
    }
    Some(name.into())
}
