//! Tells a list from an error message that names an address, which a server may send with status 200.
//!
//! A short text with the usual words of errors is never a list. Other errors are recognised because
//! their shape differs from that of the last copy: no entry is written as before, or there is a new
//! sentence beside a few entries. A publisher may change its format, so a copy of another shape still
//! counts if it has most of the last copy's addresses, or if it is as long, and either has only
//! addresses or is too long for a message.

use std::collections::BTreeSet;

use evenkeel_balance::hash_bytes;
use serde::{Deserialize, Serialize};

/// A text with more networks is no error message.
const MAX_MESSAGE_NETWORKS: usize = 9;
/// The same for an error in plain words, which may name its client and its server.
const MAX_SENTENCE_NETWORKS: usize = 2;
/// The names of members may be data, and so be countless.
const MAX_FORMS: usize = 32;
/// How much of a line is examined.
const MAX_SENTENCE_BYTES: usize = 512;
const ERROR_PHRASES: [&str; 11] = [
    "error",
    "access denied",
    "forbidden",
    "unauthorized",
    "not allowed",
    "not authorized",
    "exceeded",
    "too many requests",
    "rate limited",
    "try again",
    "unavailable",
];

/// The form of a line that has only entries.
pub(super) const PLAIN_FORM: u64 = 0;

/// How one copy of a list is written. It is stored with the list, so its hashes must stay the same.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListShape {
    /// Hashes of the separators of columns, or of the names of the members that lead to entries.
    forms: BTreeSet<u64>,
    /// The same for members with an empty list, which may have the entries of the next copy.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    empty_forms: BTreeSet<u64>,
    /// A hash of the words in the first sentence, such as the heading of a table.
    sentence: Option<u64>,
    /// How many separate networks and ranges the copy has.
    pub(super) networks: usize,
    #[serde(skip)]
    has_error_phrase: bool,
    #[serde(skip)]
    pub(super) has_error_member: bool,
    /// The copy says "you" or "your".
    #[serde(skip)]
    addresses_reader: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CopyOrigin {
    File,
    Url,
}

impl ListShape {
    /// People write notes such as "your office" into a file, so only a fetched copy must not address
    /// its reader.
    pub(super) fn is_error_message(&self, origin: CopyOrigin) -> bool {
        let has_error_words =
            self.has_error_phrase || (self.addresses_reader && origin == CopyOrigin::Url);

        self.has_error_member && self.networks <= MAX_MESSAGE_NETWORKS
            || has_error_words && self.networks <= MAX_SENTENCE_NETWORKS
    }

    /// `kept` is the number of this copy's networks that are in the list already.
    pub(super) fn may_follow(&self, last: &Self, kept: usize) -> bool {
        let has_new_sentence = self.networks <= MAX_MESSAGE_NETWORKS
            && self.sentence.is_some()
            && self.sentence != last.sentence;
        let has_known_form =
            !self.forms.is_disjoint(&last.forms) || !self.forms.is_disjoint(&last.empty_forms);
        let is_alike = has_known_form && !has_new_sentence;

        is_alike
            || kept > last.networks / 2
            || self.is_clearly_list() && self.networks >= last.networks
    }

    pub(super) fn is_clearly_list(&self) -> bool {
        let is_plain = self.sentence.is_none() && self.forms.iter().all(|form| *form == PLAIN_FORM);
        is_plain || self.networks > MAX_MESSAGE_NETWORKS
    }

    pub(super) fn note_form(&mut self, form: u64) {
        if self.forms.insert(form) && self.forms.len() > MAX_FORMS {
            self.forms.pop_last();
        }
    }

    pub(super) fn note_empty_list(&mut self, form: u64) {
        if self.empty_forms.len() < MAX_FORMS {
            self.empty_forms.insert(form);
        }
    }

    /// Notes a line with an entry and further columns.
    pub(super) fn note_row(&mut self, line: &str) {
        let separator = ["\t", ", "].into_iter().find(|own| line.contains(own)).unwrap_or(",");
        self.note_form(hash_bytes(separator.as_bytes()));

        // A column may give an error as the reason for a ban, but does not address the reader.
        if separator == ", " {
            self.has_error_phrase |= has_phrase(line, &["try again"]);
            self.note_pronouns(line);
        }
    }

    /// Notes a text where an entry was expected.
    pub(super) fn note_invalid(&mut self, text: &str) {
        // Some people write comments this way, but no server writes its errors so.
        if text.starts_with("//") {
            return;
        }

        self.note_sentence(text);
        self.has_error_phrase = self.has_error_phrase || has_error_phrase(text);
        self.note_pronouns(text);
    }

    pub(super) fn note_pronouns(&mut self, text: &str) {
        self.addresses_reader = self.addresses_reader || has_phrase(text, &["you", "your"]);
    }

    /// A mistyped entry has no words, and so is no sentence.
    pub(super) fn note_sentence(&mut self, text: &str) {
        if self.sentence.is_none() {
            let words = words(text, &[',', '=', '_']);
            let words: String = words.split(' ').filter(|word| !is_part_of_date(word)).collect();
            self.sentence = (!words.is_empty()).then(|| hash_bytes(words.as_bytes()));
        }
    }
}

pub(super) fn has_error_phrase(text: &str) -> bool {
    has_phrase(text, &ERROR_PHRASES)
}

/// A heading may say when its list was made.
fn is_part_of_date(word: &str) -> bool {
    const NAMES: &str = "monday tuesday wednesday thursday friday saturday sunday am pm january \
        february march april may june july august september october november december";

    NAMES.split(' ').any(|name| name == word || name.get(..3) == Some(word))
}

/// A heading such as `ip,error` has none.
fn has_phrase(text: &str, phrases: &[&str]) -> bool {
    let words = format!(" {} ", words(text, &[]));
    phrases.iter().any(|phrase| words.contains(phrase) && words.contains(&format!(" {phrase} ")))
}

/// The words that have only letters, in lower case, with spaces between them.
fn words(text: &str, separators: &[char]) -> String {
    let start = &text[..text.floor_char_boundary(MAX_SENTENCE_BYTES)];
    let words = start
        .split(|own: char| own.is_whitespace() || separators.contains(&own))
        .map(|word| word.trim_matches(|own: char| !own.is_alphanumeric()))
        .filter(|word| word.len() > 1 && word.chars().all(char::is_alphabetic));
    words.collect::<Vec<_>>().join(" ").to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::CopyOrigin;
    use crate::{AddressRanges, ListCopy, ListError};

    const LISTS: [&str; 6] = [
        "10.0.0.1\n10.0.0.2",
        "ip,error\n10.0.0.1,rate limit exceeded\n10.0.0.2,ssh",
        "10.0.0.1\t7\n10.0.0.2\t3",
        r#"["10.0.0.1", "10.0.0.2"]"#,
        r#"{"error": null, "errors": [], "success": true, "bans": ["10.0.0.1", "10.0.0.2"]}"#,
        r#"[{"ip": "10.0.0.1", "error": "wrong password"}, {"ip": "10.0.0.2"}]"#,
    ];

    /// Each copy follows a restart.
    fn follow(stored: &str, text: &str) -> Result<String, ListError> {
        let copy = ListCopy::parse(text.as_bytes(), &[])?;
        copy.check_content(CopyOrigin::Url)?;

        let last = AddressRanges::parse(stored.as_bytes()).unwrap();
        let shape = last.next_shape(0, &copy)?;
        let next = copy.ranges.with_shapes(vec![shape]);
        last.check_unknown_shapes(&next)?;
        Ok(next.to_string())
    }

    #[test]
    fn a_usual_error_is_no_list_even_as_the_first_copy() {
        for text in [
            "Rate limit exceeded for\n192.0.2.9",
            "192.0.2.9, you have asked too often",
            r#"{"errors": [{"ip": "192.0.2.9"}]}"#,
            r#"{"net": "192.0.2.0/24", "Error": "quota"}"#,
            r#"{"success": false, "ips": ["192.0.2.9"]}"#,
            r#"{"status": 429, "ips": ["192.0.2.9"]}"#,
            r#"{"message": "Access denied.", "ips": ["192.0.2.9"]}"#,
            r#"["Forbidden", "192.0.2.9"]"#,
        ] {
            assert_eq!(follow("", text), Err(ListError::ErrorMessage), "{text}");
        }
    }

    #[test]
    fn only_a_file_may_address_its_reader() {
        for text in ["10.0.0.1, your office", r#"{"message": "Your VPN", "ips": ["10.0.0.1"]}"#] {
            let copy = ListCopy::parse(text.as_bytes(), &[]).unwrap();
            assert_eq!(copy.check_content(CopyOrigin::File), Ok(()), "{text}");
            assert_eq!(copy.check_content(CopyOrigin::Url), Err(ListError::ErrorMessage), "{text}");
        }

        let error = ListCopy::parse(b"Rate limit exceeded for\n192.0.2.9", &[]).unwrap();
        assert_eq!(error.check_content(CopyOrigin::File), Err(ListError::ErrorMessage));
    }

    #[test]
    fn a_comment_with_slashes_is_no_error() {
        assert!(
            follow("", "// add your office here\n10.0.0.1\n10.0.0.3").unwrap().contains("10.0.0.3")
        );
    }

    #[test]
    fn any_other_error_does_not_replace_a_list() {
        let stored = LISTS.map(|list| follow("", list).unwrap());
        let emptied = follow(&stored[0], "").unwrap();
        let without_shape = "10.0.0.1/32\n10.0.0.2/32\n".to_owned();

        for stored in stored.iter().chain([&emptied, &without_shape]) {
            for text in [
                "Zu viele Anfragen\n10.0.0.1",
                "192.0.2.9, slow down",
                r#"{"quota": ["192.0.2.9"]}"#,
            ] {
                assert_eq!(follow(stored, text), Err(ListError::OtherShape), "{stored}{text}");
            }
        }
    }

    #[test]
    fn dates_and_filled_members_are_no_other_shape() {
        for (first, second) in [
            (r#"{"sshd": ["10.0.0.1"], "web": []}"#, r#"{"sshd": [], "web": ["10.0.0.9"]}"#),
            (r#"{"2027-01-01": ["10.0.0.1"]}"#, r#"{"2027-01-02": ["10.0.0.9"]}"#),
            ("Updated Fri Jan 1\n10.0.0.1\n10.0.0.3", "Updated Sat Jan 2\n10.0.0.7\n10.0.0.9"),
        ] {
            let stored = follow("", first).unwrap();
            assert!(follow(&stored, second).unwrap().contains("10.0.0.9"), "{second}");
        }
    }

    #[test]
    fn a_list_may_change_either_its_addresses_or_its_format() {
        for list in LISTS {
            let stored = follow("", list).unwrap();
            follow(&stored, &list.replace("10.0.", "10.1.")).unwrap();
            follow("10.0.0.1/32\n10.0.0.2/32\n", list).unwrap();
            for other in LISTS {
                follow(&stored, other).unwrap();
            }
        }

        let unrecognised_error = follow("", "192.0.2.9, slow down").unwrap();
        follow(&unrecognised_error, LISTS[0]).unwrap();
    }
}
