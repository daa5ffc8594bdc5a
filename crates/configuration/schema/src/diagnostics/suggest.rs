//! "Did you mean …?"

use strsim::osa_distance;

/// The most candidates compared, so that ten thousand pools and a hundred mistakes do not take
/// seconds.
const MAX_CANDIDATES: usize = 2_000;
const MAX_WORD_CHARS: usize = 64;

/// Words of other proxies, and what they may be called here: the first one that is known in this
/// place.
const OTHER_PROXY_TERMS: &[(&str, &[&str])] = &[
    ("address", &["bind", "address"]),
    ("addr", &["bind", "address"]),
    ("backend", &["pool"]),
    ("backends", &["pool", "targets"]),
    ("cert", &["certificates", "certificate", "cert"]),
    ("cluster", &["pool"]),
    ("clusters", &["pool"]),
    ("endpoints", &["targets"]),
    ("frontend", &["listener"]),
    ("frontends", &["listener"]),
    ("h2", &["http2"]),
    ("h2c", &["http2"]),
    ("host", &["address"]),
    ("hosts", &["targets"]),
    ("least_conn", &["least-connections"]),
    ("least_request", &["least-connections"]),
    ("leastconn", &["least-connections"]),
    ("listen", &["bind", "listener"]),
    ("max_concurrent_streams", &["max_streams"]),
    ("members", &["targets"]),
    ("nodes", &["targets"]),
    ("server", &["address", "listener", "targets"]),
    ("servers", &["targets"]),
    ("source", &["ip-hash"]),
    ("upstream", &["pool"]),
    ("upstreams", &["pool", "targets"]),
    ("url", &["address"]),
];

/// Keys of other proxies whose values are written differently here: the key that replaces them, and
/// how to write it. `N` stands for the number that was written.
const OTHER_PROXY_KEYS: &[(&str, &str, &str)] = &[
    ("acme", "automatic", "automatic.names = \"example.com\""),
    ("acme", "tls", "tls.automatic.names = \"example.com\""),
    ("acme", "issuer", "issuer.letsencrypt.accept_terms = true, and `tls.automatic` in a listener"),
    ("backup", "priority", "priority = 1"),
    ("max_retries", "retry", "retry = { attempts = N }"),
    ("retries", "retry", "retry = { attempts = N }"),
    ("session_affinity", "affinity", "affinity = true"),
    ("sticky", "affinity", "affinity = true"),
    ("sticky_sessions", "affinity", "affinity = true"),
];

/// What to write instead of another proxy's key, in a table with these keys.
pub fn rewritten<'c>(
    word: &str,
    number: Option<&str>,
    keys: impl Iterator<Item = &'c str>,
) -> Option<String> {
    let keys: Vec<_> = keys.collect();
    let (.., line) = OTHER_PROXY_KEYS
        .iter()
        .find(|(elsewhere, key, _)| *elsewhere == plain(word) && keys.contains(key))?;
    Some(format!("write {}", line.replace('N', number.unwrap_or("2"))))
}

/// The candidate closest to `word`, if it is close enough to be what was meant, or the one that
/// other proxies call so. Case is ignored, and `-` equals `_`.
pub fn nearest<'c>(word: &str, candidates: impl IntoIterator<Item = &'c str>) -> Option<&'c str> {
    nearest_of(word, &mut candidates.into_iter())
}

/// Not generic, because it has many callers.
fn nearest_of<'c>(word: &str, candidates: &mut dyn Iterator<Item = &'c str>) -> Option<&'c str> {
    let candidates: Vec<_> = candidates.collect();
    by_edit_distance(word, &candidates).or_else(|| {
        let (_, names) =
            OTHER_PROXY_TERMS.iter().find(|(elsewhere, _)| *elsewhere == plain(word))?;
        names.iter().copied().find(|name| candidates.contains(name))
    })
}

fn by_edit_distance<'c>(word: &str, candidates: &[&'c str]) -> Option<&'c str> {
    let length = word.chars().take(MAX_WORD_CHARS + 1).count();
    if length > MAX_WORD_CHARS {
        return None;
    }
    let word = plain(word);
    let max = 1 + length / 4;
    candidates
        .iter()
        .copied()
        .take(MAX_CANDIDATES)
        .filter(|candidate| candidate.len().abs_diff(length) <= max)
        .map(|candidate| (osa_distance(&word, &plain(candidate)), candidate))
        .filter(|(distance, candidate)| *distance <= max && *distance < candidate.len())
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, candidate)| candidate)
}

fn plain(word: &str) -> String {
    word.to_ascii_lowercase().replace('-', "_")
}

#[cfg(test)]
mod tests {
    use super::nearest;

    #[test]
    fn typos_are_recognised_and_other_words_are_not() {
        let keys = ["algorithm", "targets", "connect_timeout", "max_idle", "on"];
        assert_eq!(nearest("algoritm", keys), Some("algorithm"));
        assert_eq!(nearest("tragets", keys), Some("targets"));
        assert_eq!(nearest("connect-timeout", keys), Some("connect_timeout"));
        assert_eq!(nearest("Max_Idle", keys), Some("max_idle"));
        assert_eq!(nearest("surfers", keys), None);
        assert_eq!(nearest("x", keys), None);
        assert_eq!(nearest(&"x".repeat(10_000), keys), None);
    }

    #[test]
    fn words_of_other_proxies_are_understood() {
        for (word, known, meant) in [
            ("servers", &["algorithm", "targets"][..], Some("targets")),
            ("backend", &["bind", "pool"], Some("pool")),
            ("Listen", &["bind", "pool"], Some("bind")),
            ("addr", &["address", "weight"], Some("address")),
            ("least-conn", &["round-robin", "least-connections"], Some("least-connections")),
            ("servers", &["bind", "pool"], None),
        ] {
            assert_eq!(nearest(word, known.iter().copied()), meant, "{word}");
        }
    }
}
