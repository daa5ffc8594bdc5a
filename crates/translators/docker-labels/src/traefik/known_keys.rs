//! The keys that Traefik 3 reads from labels, in lower case, and their values. With any other, it
//! drops the whole container.

use std::time::Duration;

use evenkeel_translation::syntax::go_duration;
/// Traefik reserves the higher priorities for itself.
const MAX_PRIORITY: i64 = i64::MAX - 1_000;

/// The options of these are not used, so they are not checked.
const UNTRANSLATED_MIDDLEWARES: &str = "circuitbreaker contenttype digestauth encodedcharacters \
    errors grpcweb passtlsclientcert plugin";

/// The options of the other middlewares, as `NAME` for a text or `NAME:TYPE`. Any key may follow a
/// final dot.
const OPTIONS: [(&str, &str); 18] = [
    ("addprefix", "prefix"),
    ("basicauth", "users usersfile realm removeheader:flag headerfield"),
    (
        "buffering",
        "maxrequestbodybytes:integer memrequestbodybytes:integer maxresponsebodybytes:integer \
         memresponsebodybytes:integer retryexpression",
    ),
    ("chain", "middlewares"),
    (
        "compress",
        "excludedcontenttypes includedcontenttypes minresponsebodybytes:integer encodings \
         defaultencoding",
    ),
    (
        "forwardauth",
        "address tls. trustforwardheader:flag authresponseheaders authresponseheadersregex \
         authrequestheaders maxresponsebodysize:integer addauthcookiestoresponse headerfield \
         forwardbody:flag maxbodysize:integer preservelocationheader:flag \
         preserverequestmethod:flag authsigninurl",
    ),
    (
        "headers",
        "customrequestheaders. customresponseheaders. accesscontrolallowcredentials:flag \
         accesscontrolallowheaders accesscontrolallowmethods accesscontrolalloworiginlist \
         accesscontrolalloworiginlistregex accesscontrolexposeheaders accesscontrolmaxage:integer \
         addvaryheader:flag allowedhosts hostsproxyheaders sslproxyheaders. stsseconds:integer \
         stsincludesubdomains:flag stspreload:flag forcestsheader:flag framedeny:flag \
         customframeoptionsvalue contenttypenosniff:flag browserxssfilter:flag \
         custombrowserxssvalue contentsecuritypolicy contentsecuritypolicyreportonly publickey \
         referrerpolicy permissionspolicy isdevelopment:flag featurepolicy sslredirect:flag \
         ssltemporaryredirect:flag sslhost sslforcehost:flag",
    ),
    ("inflightreq", "amount:integer sourcecriterion."),
    ("ipallowlist", "sourcerange ipstrategy:flag ipstrategy. rejectstatuscode:integer"),
    ("ipwhitelist", "sourcerange ipstrategy:flag ipstrategy."),
    ("ratelimit", "average:integer period:duration burst:integer sourcecriterion. redis."),
    ("redirectregex", "regex replacement permanent:flag"),
    ("redirectscheme", "scheme port permanent:flag"),
    ("replacepath", "path"),
    ("replacepathregex", "regex replacement"),
    (
        "retry",
        "attempts:integer timeout:duration initialinterval:duration maxrequestbodybytes:integer \
         status disableretryonnetworkerror:flag retrynonidempotentmethod:flag",
    ),
    ("stripprefix", "prefixes forceslash:flag"),
    ("stripprefixregex", "regex"),
];

pub(super) fn of_router(key: &str, value: &str) -> bool {
    match key.split('.').collect::<Vec<_>>()[..] {
        ["rule" | "service" | "middlewares"]
        | ["tls", "options" | "certresolver"]
        | ["observability", "traceverbosity"] => true,
        ["entrypoints"] => value
            .split(',')
            .all(|name| name.trim().chars().all(|c| c.is_alphanumeric() || "-_.".contains(c))),
        ["rulesyntax"] => matches!(value, "v2" | "v3" | "default"),
        ["priority"] => integer(value).is_some_and(|priority| priority <= MAX_PRIORITY),
        ["tls"] | ["observability", "accesslogs" | "metrics" | "tracing"] => flag(value).is_some(),
        ["tls", list, "main" | "sans"] => list.starts_with("domains[") && list.ends_with(']'),
        _ => false,
    }
}

pub(super) fn of_service(key: &str, value: &str) -> bool {
    let Some(key) = key.strip_prefix("loadbalancer.") else { return key == "middlewares" };
    match key.split('.').collect::<Vec<_>>()[..] {
        ["server", "port" | "url"]
        | ["serverstransport"]
        | ["sticky", "cookie", "name" | "samesite" | "path" | "domain"]
        | ["healthcheck", "scheme" | "mode" | "path" | "method" | "hostname"]
        | ["healthcheck", "headers", _] => true,
        ["server", "scheme"] => matches!(value, "" | "http" | "https" | "h2c"),
        // A server with the weight 0 gets no requests.
        ["server", "weight"] => integer(value).is_some_and(|weight| weight > 0),
        ["strategy"] => matches!(value, "wrr" | "p2c" | "hrw" | "leasttime"),
        ["passhostheader" | "sticky"]
        | ["server", "preservepath"]
        | ["sticky", "cookie"]
        | ["sticky", "cookie", "secure" | "httponly"]
        | ["healthcheck", "followredirects"] => flag(value).is_some(),
        ["sticky", "cookie", "maxage"]
        | ["healthcheck", "status" | "port"]
        | ["passivehealthcheck", "maxfailedattempts"] => integer(value).is_some(),
        ["healthcheck", "interval" | "unhealthyinterval" | "timeout"]
        | ["passivehealthcheck", "failurewindow"]
        | ["responseforwarding", "flushinterval"] => is_duration(value),
        _ => false,
    }
}

pub(super) fn of_middleware(key: &str, value: &str) -> bool {
    if key == "compress" {
        return flag(value).is_some();
    }

    let (kind, option) = key.split_once('.').unwrap_or((key, ""));
    let Some((_, options)) = OPTIONS.iter().find(|(known, _)| *known == kind) else {
        return UNTRANSLATED_MIDDLEWARES.split(' ').any(|known| known == kind);
    };
    options.split(' ').any(|known| match known.split_once(':') {
        None => known == option || (known.ends_with('.') && option.starts_with(known)),
        Some((name, _)) if name != option => false,
        Some((_, "flag")) => flag(value).is_some(),
        Some((_, "integer")) => integer(value).is_some(),
        Some(_) => is_duration(value),
    })
}

/// Like Go's `strconv.ParseBool`.
pub(super) fn flag(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

/// Only plain decimal numbers: Traefik reads `010` as octal.
pub(super) fn integer(text: &str) -> Option<i64> {
    text.parse().ok().filter(|number: &i64| number.to_string() == text)
}

/// A number of seconds, or a Go duration such as `1m30s`.
pub(super) fn duration(text: &str) -> Option<Duration> {
    text.parse().ok().map(Duration::from_secs).or_else(|| go_duration(text))
}

fn is_duration(text: &str) -> bool {
    duration(text.strip_prefix('-').unwrap_or(text)).is_some()
}
