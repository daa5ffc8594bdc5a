//! The intended differences from the releases, each with the reason why the old result was wrong.

use std::fmt;

const BOTH: &[&str] = &["0.5.0", "0.6.0"];
const FORBIDDEN: &str = "403 rewrite-forbidden";
/// What the guarded routes with prefixes of their own deliver for `/admin/x`, under other URLs.
const FIRST_URLS: [&str; 3] = ["/posts/x", "/app/admin/x", "/api/public/app/admin/x"];

/// Keep each condition as narrow as its reason, above all if the request is now served.
pub(super) const KINDS: &[Kind] = &[
    Kind {
        why: "A site's prefix led past a guard that was written for the target's path.",
        releases: &["0.6.0"],
        applies: |it| {
            it.is_closed()
                && it.url.starts_with("/admin")
                && it.hints.contains("also protects /app/admin")
        },
    },
    Kind {
        why: "A route's rewrite led past a guard that was written for the target's path.",
        releases: &["0.6.0"],
        applies: |it| it.is_closed() && it.hints.contains("also protects"),
    },
    Kind {
        why: "`jwt = true` admitted clients without a token, because a snippet had `jwt.optional`.",
        releases: &["0.6.0"],
        applies: |it| it.new.starts_with("401") && it.hints.contains("snippet's `jwt.optional`"),
    },
    Kind {
        why: "`cache = true` shared personal responses, because a snippet had `store_despite`.",
        releases: &["0.6.0"],
        applies: |it| it.old.ends_with('|') && it.hints.contains("snippet's `cache.store_despite`"),
    },
    Kind {
        why: "With a script on the route, the service saw the guesses beyond a limit by a header.",
        releases: &["0.6.0"],
        applies: |it| {
            it.new.starts_with("429") && it.old.contains("| auth") && it.has(&["scripts"])
        },
    },
    Kind {
        why: "The value that the client had sent did not count if a script replaced it.",
        releases: &["0.6.0"],
        applies: |it| it.new.starts_with("429") && it.has(&["scripts = 'account'"]),
    },
    Kind {
        why: "A guarded listing under a second URL closed the files under their first URL.",
        releases: &["0.6.0"],
        applies: |it| {
            it.is_first_url_opened() && it.hints.contains("only the listing is protected")
        },
    },
    Kind {
        why: "A guarded preview under a second URL closed the page without its header too.",
        releases: &["0.6.0"],
        applies: |it| {
            it.is_first_url_opened() && it.hints.contains("this route's `headers.request`")
        },
    },
    Kind {
        why: "A script under a second URL closed the first URL, although it rejects nothing.",
        releases: &["0.6.0"],
        applies: |it| {
            it.is_first_url_opened() && it.hints.contains("these scripts reject no request")
        },
    },
    Kind {
        why: "The address rule of a second URL closed the first URL for clients that it admits.",
        releases: &["0.6.0"],
        applies: |it| {
            let is_admitted =
                if it.has(&["allow ="]) { it.client == "token" } else { it.client != "guest" };
            it.is_first_url_opened()
                && is_admitted
                && it.hints.contains("clients that this route rejects")
        },
    },
    Kind {
        why: "The operator's own `Cache-Control` was changed.",
        releases: &["0.6.0"],
        applies: |it| {
            it.old.replace("private, max-age=60 ", "max-age=60 ") == it.new
                && it.hints.contains("lets a CDN")
        },
    },
    Kind {
        why: "A CDN could give a response behind `forward_auth` to anyone.",
        releases: &["0.5.0"],
        applies: |it| {
            let unmarked = it.new.replace("private, ", "").replace("cache-control=private ", "");
            unmarked == it.old && it.has(&["forward_auth"])
        },
    },
    Kind {
        why: "`true` dropped the restrictions that a snippet had in that table.",
        releases: &["0.5.0"],
        applies: |it| {
            let lost_claims = it.has(&["jwt = true", "]\njwt.require"]) && it.new.starts_with('4');
            let lost_origins =
                it.has(&["cors = true", "]\ncors.origins"]) && it.old.contains("origin=*");
            lost_claims || lost_origins
        },
    },
    Kind {
        why: "What a guarded route delivers after its prefixes was open under another URL.",
        releases: &["0.5.0"],
        applies: |it| it.is_closed() && FIRST_URLS.contains(&it.url) && it.has(&["add_prefix"]),
    },
    Kind {
        why: "A rewrite could set a guarded query.",
        releases: &["0.5.0"],
        applies: |it| it.is_closed() && it.url == "/p/x" && it.has(&["when.query.page"]),
    },
    Kind {
        why: "A guard on `/app/**` closed the whole of a site that adds `/app`.",
        releases: &["0.5.0"],
        applies: |it| {
            it.old.starts_with(FORBIDDEN) && it.has(&["add_prefix = '/app'", "path = '/app/**'"])
        },
    },
    Kind {
        why: "An exception to one listed path counted as an exception to the others.",
        releases: BOTH,
        applies: |it| it.is_closed() && it.url.starts_with("/api/public/") && it.has(&["path = ["]),
    },
    Kind {
        why: "A header was set twice if a snippet wrote its name in another case.",
        releases: BOTH,
        applies: |it| {
            [" x-preview=1", " x-preview=2"].iter().any(|field| {
                it.old.strip_suffix(field) == Some(it.new) && it.new.contains("x-preview")
            })
        },
    },
    Kind {
        why: "A site's route for `/**` was ignored, with all its keys.",
        releases: BOTH,
        applies: |it| it.has(&["path = '/**'"]) && !it.is_opened(),
    },
];

pub(super) struct Kind {
    pub(super) why: &'static str,
    /// The releases that were wrong. If only one was, the new result must be that of the other.
    releases: &'static [&'static str],
    applies: fn(&Difference<'_>) -> bool,
}

/// One request whose result is not the recorded one.
pub(super) struct Difference<'d> {
    pub(super) release: &'d str,
    pub(super) config: &'d str,
    pub(super) hints: &'d str,
    pub(super) client: &'d str,
    pub(super) url: &'d str,
    pub(super) old: &'d str,
    pub(super) new: &'d str,
    /// Another release had the new result.
    pub(super) is_released: bool,
}

impl Kind {
    pub(super) fn explains(&self, difference: &Difference<'_>) -> bool {
        self.releases.contains(&difference.release)
            && (difference.is_released || self.releases.len() > 1)
            && (self.applies)(difference)
    }
}

impl Difference<'_> {
    fn has(&self, texts: &[&str]) -> bool {
        texts.iter().all(|text| self.config.contains(text))
    }

    fn is_closed(&self) -> bool {
        self.new.starts_with(FORBIDDEN)
    }

    fn is_opened(&self) -> bool {
        (self.old.starts_with("401") || self.old.starts_with("403")) && self.new.starts_with('2')
    }

    fn is_first_url_opened(&self) -> bool {
        self.old.starts_with(FORBIDDEN) && FIRST_URLS.contains(&self.url)
    }
}

impl fmt::Display for Difference<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { release, client, url, old, new, .. } = self;
        write!(f, "> {release}, {client}, {url}: {old}  =>  {new}")
    }
}
