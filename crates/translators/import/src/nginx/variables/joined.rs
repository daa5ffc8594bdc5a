//! Splits a test of joined variables, such as `"$request_method:$uri"`, into tests of each.

use evenkeel_types::find_at_top_level;

const MAX_SPLITS: usize = 16;

/// Variables, each with the value or expression that it must match.
pub(super) type Split<'s> = Vec<(&'s str, String)>;

/// Every way in which an expanded `subject` can be equal to `value`; `None` if there are too many.
pub(super) fn equal_splits<'s>(
    subject: &'s str,
    value: &str,
    ignore_case: bool,
) -> Option<Vec<Split<'s>>> {
    let mut open = vec![(Split::new(), value)];
    let parts = parts(subject);
    for (at, &part) in parts.iter().enumerate() {
        let mut next = Vec::new();
        for (split, rest) in open {
            for (own, rest) in (0..=rest.len()).filter_map(|end| rest.split_at_checked(end)) {
                let can_follow =
                    parts.get(at + 1).map_or(rest.is_empty(), |next| can_begin(next, rest));
                if !can_follow || !can_be(part, own, ignore_case) {
                    continue;
                }
                let mut split = split.clone();
                split.extend(part.starts_with('$').then(|| (part, own.to_owned())));
                next.push((split, rest));
            }
        }
        open = Some(next).filter(|next| next.len() <= MAX_SPLITS)?;
    }
    Some(open.into_iter().map(|(split, _)| split).collect())
}

/// Divides an expression where it has the separator of `subject`. That misses the matches in which a
/// value has the separator itself.
pub(super) fn regex_split<'s>(subject: &'s str, regex: &str) -> Option<Split<'s>> {
    if find_at_top_level(regex, '|').is_some() || regex.contains("(?i") {
        return None;
    }

    // A path is separated by its own slash.
    let (first, second, separator, width) = match subject.find([':', ',', ';', '#', ' ', '@', '-'])
    {
        Some(at) => (&subject[..at], &subject[at + 1..], subject[at..].chars().next()?, 1),
        None => {
            let (first, path) = subject.split_at(subject.rfind('$')?);
            is_path(path).then_some((first, path, '/', 0))?
        }
    };

    let end = find_at_top_level(regex, separator)?;
    if regex[end + 1..].starts_with(['?', '*', '+', '{']) {
        return None;
    }
    Some(vec![
        (first, format!("{}$", &regex[..end])),
        (second, format!("^{}", &regex[end + width..])),
    ])
}

/// Its variables, and the texts between them.
fn parts(subject: &str) -> Vec<&str> {
    let pieces =
        subject.split_inclusive('}').map(|piece| piece.split_at(piece.find('$').unwrap_or(0)));
    pieces.flat_map(<[_; 2]>::from).filter(|part| !part.is_empty()).collect()
}

fn is_path(part: &str) -> bool {
    matches!(part, "${uri}" | "${request_uri}")
}

fn can_begin(part: &str, text: &str) -> bool {
    match part {
        _ if is_path(part) => text.starts_with('/'),
        _ => {
            part.starts_with('$')
                || text.to_ascii_lowercase().starts_with(&part.to_ascii_lowercase())
        }
    }
}

fn can_be(part: &str, text: &str, ignore_case: bool) -> bool {
    match part {
        "${request_method}" => !text.is_empty() && text.chars().all(|c| c.is_ascii_alphabetic()),
        "${host}" | "${http_host}" => !text.is_empty() && !text.contains('/'),
        _ if part.starts_with('$') => can_begin(part, text),
        _ => part == text || (ignore_case && part.eq_ignore_ascii_case(text)),
    }
}
