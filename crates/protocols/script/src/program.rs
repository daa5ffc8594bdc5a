//! The code of a script, with the modules that it requires and its settings.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use aws_lc_rs::digest;
use evenkeel_types::PoolName;

/// `require` finds these without a file.
const BUILT_IN_MODULES: [&str; 11] = [
    "bit",
    "cjson",
    "cjson.safe",
    "debug",
    "math",
    "os",
    "string",
    "table",
    "table.clear",
    "table.new",
    "utf8",
];
const MAX_MODULES: usize = 256;

/// A script that is ready to be instantiated.
#[derive(Clone, PartialEq, Eq)]
pub struct Program {
    pub(crate) name: String,
    pub(crate) main: SourceFile,
    pub(crate) modules: BTreeMap<String, SourceFile>,
    pub(crate) settings: Settings,
    id: u128,
}

/// A file of Lua code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceFile {
    /// What messages call it.
    pub path: String,
    /// Its content.
    pub text: String,
}

/// What a script is given, and its limits.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    /// The most memory of one instance.
    pub memory_bytes: usize,
    /// The most CPU time of one call.
    pub cpu_time: Duration,
    /// The largest body that it can read or make.
    pub max_body_bytes: usize,
    /// `bodyChunks()` ends with an empty chunk.
    pub has_final_chunk: bool,
    /// The pools that it may use, each under the name by which it knows the pool.
    pub pools: Vec<(String, PoolName)>,
    /// What `handle:metadata()` has, as a JSON object.
    pub metadata: Option<String>,
    /// The key under which the dynamic metadata has the claims of a token.
    pub payload_key: String,
    /// The variables that `os.getenv` may read.
    pub variables: Vec<(String, Option<String>)>,
    /// The value of `evenkeel.secret`.
    pub secret: Option<String>,
}

impl Settings {
    /// Checks a value for [`Settings::metadata`].
    ///
    /// # Errors
    /// It is not a JSON object.
    pub fn check_metadata(text: &str) -> Result<(), serde_json::Error> {
        serde_json::from_str::<serde_json::Map<_, _>>(text).map(drop)
    }
}

impl Program {
    /// Adds the modules that the code names in a `require`, since a running script cannot read files.
    /// `read` gets a path relative to the script's folder, and returns `None` if there is no such file.
    pub fn new(
        name: &str,
        main: SourceFile,
        settings: Settings,
        read: &mut dyn FnMut(&str) -> Option<SourceFile>,
    ) -> Self {
        let mut wanted = required_modules(&main.text);
        let mut seen: BTreeSet<_> = BUILT_IN_MODULES.map(str::to_owned).into();
        let mut modules = BTreeMap::new();

        while let Some(name) = wanted.pop().filter(|_| modules.len() < MAX_MODULES) {
            if !seen.insert(name.clone()) {
                continue;
            }

            // The name may be in a comment, or the script may do without the module.
            let path = module_path(&name);
            let file = read(&format!("{path}.lua")).or_else(|| read(&format!("{path}/init.lua")));
            if let Some(file) = file {
                wanted.extend(required_modules(&file.text));
                modules.insert(name, file);
            }
        }

        let all = format!("{name:?} {main:?} {modules:?} {settings:?}");
        let hash = digest::digest(&digest::SHA256, all.as_bytes());
        let id = hash.as_ref().first_chunk().copied().map_or(0, u128::from_le_bytes);
        Self { name: name.to_owned(), main, modules, settings, id }
    }

    /// Equal for programs with the same name, code and settings.
    pub fn id(&self) -> u128 {
        self.id
    }

    /// Its settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The file of the script, and then those of its modules.
    pub fn files(&self) -> impl Iterator<Item = &SourceFile> {
        std::iter::once(&self.main).chain(self.modules.values())
    }

    /// The code in its [files](Self::files).
    pub fn texts(&self) -> impl Iterator<Item = &str> {
        self.files().map(|file| file.text.as_str())
    }

    /// Whether this text is anywhere in its code.
    pub fn mentions(&self, word: &str) -> bool {
        self.texts().any(|text| text.contains(word))
    }

    /// Whether its code has a call of `remove` with this header name. This is only a guess, for hints.
    pub fn seems_to_remove(&self, header: &str) -> bool {
        self.texts().flat_map(|text| text.split(":remove").skip(1)).any(|arguments| {
            let quoted = arguments.trim_start_matches([' ', '(']).strip_prefix(['"', '\'']);
            let name = quoted.and_then(|rest| rest.split(['"', '\'']).next());
            name.is_some_and(|name| name.eq_ignore_ascii_case(header))
        })
    }
}

impl fmt::Debug for Program {
    /// Leaves out the code and the settings, which may have secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Program").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The file of a module in the script's folder, without `.lua`. Scripts also write `./a` and `/a`.
pub(crate) fn module_path(name: &str) -> String {
    name.trim_start_matches("./").trim_start_matches('/').replace('.', "/")
}

/// The names in `require "a"`, `require("a")` and `pcall(require, "a")`.
fn required_modules(text: &str) -> Vec<String> {
    let name_after = |rest: &str| {
        let rest =
            rest.trim_start_matches(|char: char| char.is_whitespace() || "(,".contains(char));
        let (name, _) = rest.strip_prefix(['"', '\''])?.split_once(['"', '\''])?;

        // No part is empty, so the name cannot lead out of the script's folder.
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
        let is_part = |part: &str| !part.is_empty() && part.bytes().all(is_plain);
        module_path(name).split('/').all(is_part).then(|| name.to_owned())
    };
    text.split("require").skip(1).filter_map(name_after).collect()
}
