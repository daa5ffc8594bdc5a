//! The texts that a regular expression is tried on, for a server that ignores letter case and a final slash.

use std::cell::OnceCell;

use evenkeel_types::Regex;

use super::case::any_lower_case;
use super::variants::{decoded_text, with_single_slashes};

/// A canonical path, which is decoded once for any number of expressions.
pub(crate) struct LoosePath<'p> {
    path: &'p str,
    /// `None` for a path without escapes and repeated slashes, which needs no allocation.
    readings: OnceCell<Option<Readings>>,
}

/// Each list has its texts once, both with their escapes and decoded.
#[derive(Default)]
struct Readings {
    own_case: Vec<Vec<u8>>,
    lower_case: Vec<Vec<u8>>,
}

impl<'p> LoosePath<'p> {
    pub(crate) fn new(path: &'p str) -> Self {
        Self { path, readings: OnceCell::new() }
    }

    /// `lower_case` is `regex` for paths in lower case, if that differs.
    pub(crate) fn matches(&self, regex: &Regex, lower_case: Option<&Regex>) -> bool {
        let for_lower_case = lower_case.unwrap_or(regex);
        let Some(readings) = self.readings.get_or_init(|| Readings::of(self.path)) else {
            return regex.matches(self.path.as_bytes())
                || any_lower_case(self.path, |path| for_lower_case.matches(path.as_bytes()));
        };

        let is_untried =
            |text: &&Vec<u8>| lower_case.is_some() || !readings.own_case.contains(text);
        readings.own_case.iter().any(|text| regex.matches(text))
            || readings
                .lower_case
                .iter()
                .filter(is_untried)
                .any(|text| for_lower_case.matches(text))
    }

    /// Whether `test` holds for any of the texts that [`Self::matches`] tries.
    pub(crate) fn any_text(&self, test: impl Fn(&[u8]) -> bool) -> bool {
        match self.readings.get_or_init(|| Readings::of(self.path)) {
            Some(Readings { own_case, lower_case }) => {
                own_case.iter().chain(lower_case).any(|text| test(text))
            }
            None => {
                test(self.path.as_bytes())
                    || any_lower_case(self.path, |path| test(path.as_bytes()))
            }
        }
    }
}

impl Readings {
    fn of(path: &str) -> Option<Self> {
        if !path.contains('%') && !path.contains("//") {
            return None;
        }

        let mut readings = Self::default();
        add_texts(&mut readings.own_case, path);
        any_lower_case(path, |path| {
            add_texts(&mut readings.lower_case, path);
            false
        });
        Some(readings)
    }
}

fn add_texts(texts: &mut Vec<Vec<u8>>, path: &str) {
    let path = with_single_slashes(path);
    for text in [path.as_bytes().to_vec(), decoded_text(&path)] {
        if !texts.contains(&text) {
            texts.push(text);
        }
    }
}
