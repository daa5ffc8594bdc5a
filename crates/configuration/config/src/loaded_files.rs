//! Recognises the files from which a configuration was loaded, without parsing them.

use std::collections::HashSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use evenkeel_schema::limits::{MAX_INCLUDED_BYTES, MAX_INCLUDED_FILES};
use evenkeel_schema::source::Source;

/// Identifies the texts of a configuration. The default matches no text.
#[derive(Debug, Clone, Default)]
pub struct LoadedFiles {
    /// The entries of `include`, with their variables expanded.
    patterns: Vec<String>,
    main_digest: Option<u64>,
    included_digest: u64,
}

impl LoadedFiles {
    pub(crate) fn new(text: &str, patterns: Vec<String>, included: &[(String, String)]) -> Self {
        Self { patterns, main_digest: Some(digest(text)), included_digest: digest(included) }
    }

    /// The entries of `include`.
    pub fn patterns(&self) -> &[String] {
        &self.patterns
    }

    /// The names and texts of the included files, if these and the `text` of the main file, whose
    /// name is `origin`, are still those that were loaded.
    pub fn read_unchanged(
        &self,
        text: &str,
        origin: &str,
        source: &dyn Source,
    ) -> Option<Vec<(String, String)>> {
        if self.main_digest != Some(digest(text)) {
            return None;
        }

        let mut seen = HashSet::from([origin.to_owned()]);
        let mut included = Vec::new();
        let mut bytes = 0;
        for pattern in &self.patterns {
            for file in source.include(pattern).ok()? {
                let (name, text) = file.ok()?;
                if seen.insert(name.clone()) {
                    bytes += text.len();
                    included.push((name, text));
                }
                if included.len() > MAX_INCLUDED_FILES || bytes > MAX_INCLUDED_BYTES {
                    return None;
                }
            }
        }
        (digest(&included[..]) == self.included_digest).then_some(included)
    }
}

/// Configurations are compared by their meaning, not by their texts.
impl PartialEq for LoadedFiles {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for LoadedFiles {}

fn digest(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}
