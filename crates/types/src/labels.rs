//! The labels of targets, and the subsets that they define.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::unsafe_chars::is_unsafe_char;

// These are the limits of Consul's service metadata, so all of that fits.
const MAX_LABELS: usize = 64;
const MAX_NAME_BYTES: usize = 128;
const MAX_VALUE_BYTES: usize = 512;

/// Names with a value each, such as `shard = "a"`. Both are compared exactly.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Labels(Arc<[(Box<str>, Box<str>)]>);

/// Why a label is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LabelError {
    /// The name is empty, too long, or has a character that is not allowed.
    #[error("the name of a label has 1 to 128 bytes, without `=` and control characters")]
    Name,
    /// The value is too long, or has a control character.
    #[error("the value of a label has at most 512 bytes, without control characters")]
    Value,
    /// There are too many.
    #[error("there can be at most 64 labels")]
    Count,
}

/// Which targets of a pool may get a request. The default includes all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Subset {
    /// A target must have all of these.
    pub labels: Labels,
    /// The name or the address that a target must have.
    pub target: Option<Box<str>>,
}

impl Labels {
    /// Of two pairs with the same name, the later one counts.
    ///
    /// # Errors
    /// The first problem.
    pub fn new<'p>(
        pairs: impl IntoIterator<Item = (&'p str, &'p str)>,
    ) -> Result<Self, LabelError> {
        let mut sorted = BTreeMap::new();
        for (name, value) in pairs {
            Self::check(name, value)?;
            sorted.insert(name, value);
        }

        if sorted.len() > MAX_LABELS {
            return Err(LabelError::Count);
        }
        Ok(Self::of_sorted(sorted))
    }

    /// Leaves out what [`Labels::new`] would reject. Another system's metadata has other uses too,
    /// and must not cost a target.
    pub fn of_metadata<'p>(pairs: impl IntoIterator<Item = (&'p str, &'p str)>) -> Self {
        let valid = pairs.into_iter().filter(|(name, value)| Self::check(name, value).is_ok());
        Self::of_sorted(valid.take(MAX_LABELS).collect())
    }

    /// Whether one label is valid.
    ///
    /// # Errors
    /// [`LabelError::Name`] or [`LabelError::Value`].
    pub fn check(name: &str, value: &str) -> Result<(), LabelError> {
        let has_valid_length = (1..=MAX_NAME_BYTES).contains(&name.len());
        if !has_valid_length || name.contains('=') || name.contains(is_unsafe_char) {
            return Err(LabelError::Name);
        }
        if value.len() > MAX_VALUE_BYTES || value.contains(is_unsafe_char) {
            return Err(LabelError::Value);
        }
        Ok(())
    }

    /// The value of the label with this name.
    pub fn get(&self, name: &str) -> Option<&str> {
        let index = self.0.binary_search_by(|(own, _)| (**own).cmp(name)).ok()?;
        Some(&self.0[index].1)
    }

    /// The names and values, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether each of the `wanted` labels is among these, with the same value.
    pub fn includes(&self, wanted: &Self) -> bool {
        wanted.iter().all(|(name, value)| self.get(name) == Some(value))
    }

    fn of_sorted(pairs: BTreeMap<&str, &str>) -> Self {
        if pairs.is_empty() {
            return Self::default();
        }
        Self(pairs.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
    }
}

/// As in `shard=a, zone=west`.
impl fmt::Display for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (name, value)) in self.iter().enumerate() {
            let separator = if index == 0 { "" } else { ", " };
            write!(f, "{separator}{name}={value}")?;
        }
        Ok(())
    }
}

impl Subset {
    /// Whether it includes every target.
    pub fn is_whole(&self) -> bool {
        self.labels.is_empty() && self.target.is_none()
    }

    /// Adds the conditions of `later`, which replace those for the same label, or for the target.
    #[must_use]
    pub fn overridden_by(&self, later: &Self) -> Self {
        let labels = Labels::of_sorted(self.labels.iter().chain(later.labels.iter()).collect());
        Self { labels, target: later.target.clone().or_else(|| self.target.clone()) }
    }
}

impl From<Labels> for Subset {
    fn from(labels: Labels) -> Self {
        Self { labels, target: None }
    }
}

/// As in `web1, shard=a`.
impl fmt::Display for Subset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.target {
            None => write!(f, "{}", self.labels),
            Some(target) if self.labels.is_empty() => f.write_str(target),
            Some(target) => write!(f, "{target}, {}", self.labels),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_the_same_in_any_order_and_include_their_parts() {
        let both = Labels::new([("zone", "x"), ("shard", "a"), ("zone", "west")]).unwrap();
        assert_eq!(both, Labels::new([("shard", "a"), ("zone", "west")]).unwrap());
        assert_eq!(both.to_string(), "shard=a, zone=west");

        let one = Labels::new([("shard", "a")]).unwrap();
        assert!(both.includes(&one) && !one.includes(&both));
        assert!(!both.includes(&Labels::new([("shard", "A")]).unwrap()));
        assert!(!both.includes(&Labels::new([("rack", "")]).unwrap()));
    }

    #[test]
    fn an_invalid_label_is_an_error_but_is_left_out_of_metadata() {
        let long = "x".repeat(MAX_VALUE_BYTES + 1);
        for (name, value, error) in [
            ("", "a", LabelError::Name),
            ("a=b", "c", LabelError::Name),
            ("a", "b\nc", LabelError::Value),
            ("a", &long, LabelError::Value),
        ] {
            let pairs = [("shard", "a"), (name, value)];
            assert_eq!(Labels::new(pairs), Err(error));
            assert_eq!(Labels::of_metadata(pairs).to_string(), "shard=a");
        }

        let names: Vec<_> = (0..=MAX_LABELS).map(|number| number.to_string()).collect();
        assert_eq!(Labels::new(names.iter().map(|name| (&**name, ""))), Err(LabelError::Count));
    }
}
