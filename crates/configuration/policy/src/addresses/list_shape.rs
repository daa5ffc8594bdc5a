//! Decides whether a fetched copy of a list may replace the last one. A server may send an error with
//! status 200, and name an address in it.
//!
//! A copy is followed if its addresses are where the last copy had them: on lines, or in the same
//! members of JSON. It is also followed if it has most addresses of the last copy, or more addresses, or as
//! many and nothing else. The words in a copy decide nothing.

use std::collections::BTreeSet;

use evenkeel_balance::hash_bytes;
use serde::{Deserialize, Serialize};

/// The names of members may be data, and so be countless.
const MAX_FORMS: usize = 32;
/// The form of an entry on a line of text.
const LINE_FORM: u64 = 0;
/// Version 0.7.0 has stored the hash of a separator as the form of a line with columns.
const SEPARATORS: [&str; 3] = ["\t", ", ", ","];

/// Where one copy of a list has its addresses. It is stored with the list, so its hashes must stay
/// the same.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListShape {
    /// [`LINE_FORM`], or hashes of the names of the members that lead to entries.
    forms: BTreeSet<u64>,
    /// The same for members with an empty list, which may have the entries of the next copy.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    empty_forms: BTreeSet<u64>,
    /// The number of lines that are no entry, such as the heading of a table.
    #[serde(default)]
    invalid_lines: usize,
    /// How many separate networks and ranges the copy has.
    pub(super) networks: usize,
    /// The copy has nothing but addresses and comments.
    #[serde(skip)]
    is_plain: bool,
}

impl ListShape {
    pub(super) fn of_lines(invalid_lines: usize, has_columns: bool) -> Self {
        let is_plain = invalid_lines == 0 && !has_columns;
        Self { forms: [LINE_FORM].into(), invalid_lines, is_plain, ..Self::default() }
    }

    /// `kept` is the number of this copy's networks that are in the list already.
    pub(super) fn may_follow(&self, last: &Self, kept: usize) -> bool {
        let is_in_place = self.forms.iter().any(|form| last.has_form(*form));

        (is_in_place && !self.is_text_in_place_of(last))
            || kept > last.networks / 2
            || self.networks > last.networks
            || (self.networks == last.networks && self.is_plain)
    }

    /// Whether half of this copy is other text, while `last` is a much longer list without any.
    fn is_text_in_place_of(&self, last: &Self) -> bool {
        self.invalid_lines >= self.networks
            && last.invalid_lines == 0
            && 2 * self.networks < last.networks
    }

    fn has_form(&self, form: u64) -> bool {
        let has_columns = |separator: &str| self.forms.contains(&hash_bytes(separator.as_bytes()));

        self.forms.contains(&form)
            || self.empty_forms.contains(&form)
            || (form == LINE_FORM && SEPARATORS.into_iter().any(has_columns))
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
}

#[cfg(test)]
mod tests {
    use super::hash_bytes;
    use crate::{AddressRanges, ListCopy, ListError};

    const LINES: [&str; 3] = [
        "10.0.0.1\n10.0.0.2\n10.0.0.3",
        "ip,error\n10.0.0.1,rate limit exceeded\n10.0.0.2,ssh\n10.0.0.3,try again",
        "10.0.0.1\t7\n10.0.0.2\t3\n10.0.0.3, your office",
    ];
    const JSON: [&str; 3] = [
        r#"["10.0.0.1", "10.0.0.2", "10.0.0.3"]"#,
        r#"{"message": "no error", "code": 404, "bans": ["10.0.0.1", "10.0.0.2", "10.0.0.3"]}"#,
        r#"[{"ip": "10.0.0.1", "error": "forbidden"}, {"ip": "10.0.0.2"}, {"ip": "10.0.0.3"}]"#,
    ];

    /// Each copy follows a restart.
    fn follow(stored: &str, text: &str) -> Result<String, ListError> {
        let copy = ListCopy::parse(text.as_bytes(), &[])?;
        let last = AddressRanges::parse(stored.as_bytes()).unwrap();

        let shape = last.next_shape(0, &copy)?;
        Ok(copy.ranges.with_shapes(vec![shape]).to_string())
    }

    #[test]
    fn a_copy_with_its_addresses_in_the_same_place_is_followed() {
        for (first, second) in [
            (
                r#"[{"ip": "10.0.0.1", "message": "ssh scan"}]"#,
                r#"[{"ip": "10.0.0.9", "message": "too many requests"}]"#,
            ),
            (JSON[1], r#"{"message": "no error", "bans": ["10.0.0.9"]}"#),
            (r#"{"sshd": ["10.0.0.1"], "web": []}"#, r#"{"sshd": [], "web": ["10.0.0.9"]}"#),
            (r#"{"2027-01-01": ["10.0.0.1"]}"#, r#"{"2027-01-02": ["10.0.0.9"]}"#),
            (LINES[0], "10.0.0.9,scanner"),
            (r#"["10.0.0.1"]"#, "10.0.0.9"),
            (LINES[1], "ip,error\n10.0.0.9,access denied"),
            ("10.0.0.1", "ip,reason\n10.0.0.9,scanner"),
            ("10.0.0.1", "10.0.0.9\n10.0.0.x"),
            ("Updated Friday\n10.0.0.1\n10.0.0.3\n10.0.0.5", "Updated Monday\n10.0.0.9"),
        ] {
            let stored = follow("", first).unwrap();
            assert!(follow(&stored, second).unwrap().contains("10.0.0.9"), "{second}");
        }
    }

    #[test]
    fn a_short_copy_with_its_addresses_elsewhere_is_rejected() {
        let elsewhere = [r#"{"quota": ["192.0.2.9"]}"#, r#"{"errors": [{"ip": "192.0.2.9"}]}"#];
        let sentence = "Zu viele Anfragen\n192.0.2.9";

        for list in LINES.iter().chain(&JSON) {
            let stored = follow("", list).unwrap();
            let emptied = follow(&stored, "").unwrap();

            for (stored, error) in [(&stored, elsewhere[0]), (&emptied, elsewhere[1])] {
                assert_eq!(follow(stored, error), Err(ListError::OtherShape), "{list}");
            }
        }
        for list in [LINES[0], LINES[2]].iter().chain(&JSON) {
            let stored = follow("", list).unwrap();
            assert_eq!(follow(&stored, sentence), Err(ListError::OtherShape), "{list}");
        }
    }

    #[test]
    fn a_list_may_shrink_whatever_its_heading_says() {
        let bans: String = (0..100).map(|number| format!("10.0.{number}.1\n")).collect();

        for (first, next) in [("Mon Jan 4", "Tue Jan 5"), ("100 entries", "1 entry")] {
            let stored = follow("", &format!("{first}\n{bans}")).unwrap();
            assert!(follow(&stored, &format!("{next}\n192.0.2.7")).is_ok(), "{next}");
        }
    }

    #[test]
    fn a_list_may_change_either_its_addresses_or_its_format() {
        for list in LINES.iter().chain(&JSON) {
            let stored = follow("", list).unwrap();
            follow(&stored, &list.replace("10.0.", "10.1.")).unwrap();

            for other in LINES.iter().chain(&JSON) {
                follow(&stored, other).unwrap();
            }
        }
    }

    #[test]
    fn a_list_replaces_an_error_that_was_the_first_copy() {
        for error in ["Slow down\n192.0.2.9", r#"{"errors": [{"ip": "192.0.2.9"}]}"#] {
            let stored = follow("", error).unwrap();
            for list in LINES.iter().chain(&JSON) {
                assert!(follow(&stored, list).unwrap().contains("10.0.0.1"), "{list}");
            }
        }
    }

    #[test]
    fn the_stored_lists_of_earlier_releases_are_followed() {
        let without_shape = "10.0.0.1/32\n";
        follow(without_shape, r#"["10.0.0.9"]"#).unwrap();

        let shape = format!(r#"{{"forms":[{}],"sentence":null,"networks":1}}"#, hash_bytes(b","));
        let with_columns = format!("# shapes, version 1: [{shape}]\n10.0.0.1/32\n");
        follow(&with_columns, "10.0.0.9,ssh").unwrap();
        assert_eq!(follow(&with_columns, r#"["10.0.0.9"]"#), Err(ListError::OtherShape));
    }
}
