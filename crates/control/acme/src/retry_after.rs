//! Reads the header `Retry-After`.

use std::time::SystemTime;

use http::HeaderMap;

use crate::schedule::MAX_RETRY_AFTER;

/// The seconds to wait. A date is taken relative to the server's own clock.
pub(crate) fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<i64> {
    let seconds = evenkeel_http_client::retry_after(headers, now)?.as_secs();
    Some(i64::try_from(seconds).unwrap_or(i64::MAX).min(MAX_RETRY_AFTER))
}

#[cfg(test)]
mod tests {
    use http::header::RETRY_AFTER;

    use super::*;
    use crate::schedule::HOUR;

    #[test]
    fn retry_after_is_seconds_or_a_date_and_is_bounded() {
        for (value, seconds) in [
            ("120", Some(120)),
            ("Thu, 01 Jan 1970 01:00:00 GMT", Some(HOUR)),
            ("18446744073709551615", Some(MAX_RETRY_AFTER)),
            ("-1", None),
            ("soon", None),
        ] {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, value.parse().unwrap())]);
            assert_eq!(retry_after(&headers, SystemTime::UNIX_EPOCH), seconds, "{value}");
        }
    }
}
