//! `headers`: custom headers, security headers and CORS.
//!
//! Our key `cors` replaces the target's own headers, and runs before all guards. Traefik does neither,
//! so its CORS options become header rules.

use evenkeel_config::contribution::{escape_regex, escape_template};
use evenkeel_config::key;

use super::super::known_keys::flag;
use super::super::options::Options;
use super::super::regexes;
use super::super::terms::Test;
use super::super::unsupported::Unsupported;
use super::branch::Branch;
use super::context::Context;
use super::forward_auth::describes_request;

/// Options whose value is that of a response header.
const VALUES: [(&str, &str); 6] = [
    ("customframeoptionsvalue", "x-frame-options"),
    ("custombrowserxssvalue", "x-xss-protection"),
    ("contentsecuritypolicy", "content-security-policy"),
    ("contentsecuritypolicyreportonly", "content-security-policy-report-only"),
    ("referrerpolicy", "referrer-policy"),
    ("permissionspolicy", "permissions-policy"),
];
/// Options that switch on a response header with a fixed value.
const FLAGS: [(&str, &str, &str); 3] = [
    ("framedeny", "x-frame-options", "DENY"),
    ("contenttypenosniff", "x-content-type-options", "nosniff"),
    ("browserxssfilter", "x-xss-protection", "1; mode=block"),
];
const REMOVED_IN_VERSION_3: [&str; 5] =
    ["featurepolicy", "sslredirect", "ssltemporaryredirect", "sslhost", "sslforcehost"];

pub(super) fn apply(
    options: &Options<'_>,
    branch: Branch,
    cx: &mut Context<'_>,
) -> Result<Vec<Branch>, Unsupported> {
    for key in options.0.keys() {
        if key == "allowedhosts" || key == "publickey" || key.contains('*') {
            return Err(Unsupported::Feature(format!("the option `{key}`")));
        }
        if REMOVED_IN_VERSION_3.contains(&key.as_str()) {
            cx.effects.differs(&format!("`{key}` has no effect, as in Traefik 3 and unlike 2"));
        }
        if key.starts_with("sslproxyheaders.") && cx.scheme() == "http" {
            cx.effects.differs("`sslproxyheaders` has no effect; use `forcestsheader`");
        }
    }

    let earlier_headers = branch.response.len();
    let mut all = cors(options, branch)?;
    for branch in all.iter_mut().filter(|branch| !branch.has_action) {
        for (name, value) in Options::below(&options.0, "customrequestheaders").0 {
            set_request_header(branch, name, value, cx)?;
        }
        for (name, value) in Options::below(&options.0, "customresponseheaders").0 {
            set_response_header(branch, &name, value);
        }
        add_security_headers(options, branch, cx);

        if branch.is_guarded() && branch.response.len() > earlier_headers {
            cx.effects.differs("response headers are also added if an earlier guard rejects");
        }
    }
    Ok(all)
}

fn set_request_header(
    branch: &mut Branch,
    name: String,
    value: &str,
    cx: &Context<'_>,
) -> Result<(), Unsupported> {
    if branch.guard_headers.contains(&name) {
        return Err(Unsupported::Order("a guard that uses the same header"));
    }

    // The service must get the header as it was before this rule. It gets these two in any case.
    if branch.has_guard(key!("forward_auth")) && name != "host" && name != "x-forwarded-proto" {
        if describes_request(&name, value, cx) || branch.request.contains_key(&name) {
            return Err(Unsupported::Order("`forwardauth`, which would get the changed header"));
        }
        branch.credentials.insert(name.clone());
    }

    branch.request.insert(name, escape_template(value));
    Ok(())
}

/// Responses pass the middlewares in reverse, so the first rule for a header wins.
fn set_response_header(branch: &mut Branch, name: &str, value: &str) {
    branch.response.entry(name.to_owned()).or_insert_with(|| escape_template(value.trim()));
}

fn add_security_headers(options: &Options<'_>, branch: &mut Branch, cx: &Context<'_>) {
    for (key, name) in VALUES {
        if let Some(value) = options.text(key) {
            set_response_header(branch, name, value);
        }
    }
    for (key, name, value) in FLAGS {
        if options.flag(key) {
            set_response_header(branch, name, value);
        }
    }

    let is_secure = cx.scheme() == "https" || options.flag("forcestsheader");
    if let Some(seconds) = options.positive("stsseconds")
        && is_secure
        && !options.flag("isdevelopment")
    {
        let subdomains =
            if options.flag("stsincludesubdomains") { "; includeSubDomains" } else { "" };
        let preload = if options.flag("stspreload") { "; preload" } else { "" };
        let value = format!("max-age={seconds}{subdomains}{preload}");
        set_response_header(branch, "strict-transport-security", &value);
    }
}

fn cors(options: &Options<'_>, mut branch: Branch) -> Result<Vec<Branch>, Unsupported> {
    let is_set = |(key, value): (&String, &&str)| {
        key.starts_with("accesscontrol") && flag(value) != Some(false)
    };
    if !options.0.iter().any(is_set) && !options.flag("addvaryheader") {
        return Ok(vec![branch]);
    }
    if branch.request.contains_key("origin")
        || options.text("customrequestheaders.origin").is_some()
    {
        return Err(Unsupported::Order("a change of `origin`"));
    }

    let set_list = |branch: &mut Branch, name: &str| {
        let list = options.list(&name.replace('-', ""));
        if !list.is_empty() {
            set_response_header(branch, name, &list.join(","));
        }
    };
    if options.flag("accesscontrolallowcredentials") {
        set_response_header(&mut branch, "access-control-allow-credentials", "true");
    }

    let mut preflight = branch.split_off(Test::Preflight);
    preflight.has_action = true;
    preflight.set(key!("respond.status"), 200);
    set_list(&mut preflight, "access-control-allow-headers");
    set_list(&mut preflight, "access-control-allow-methods");
    let max_age = options.text("accesscontrolmaxage").unwrap_or("0");
    set_response_header(&mut preflight, "access-control-max-age", max_age);

    set_list(&mut branch, "access-control-expose-headers");
    if options.flag("addvaryheader") {
        branch.set(key!("headers.response.add.vary"), "Origin");
    }
    Ok([by_origin(options, branch)?, by_origin(options, preflight)?].concat())
}

fn by_origin(options: &Options<'_>, mut branch: Branch) -> Result<Vec<Branch>, Unsupported> {
    let name = "access-control-allow-origin";
    let listed = options.list("accesscontrolalloworiginlist");
    let allows_all = listed.contains(&"*");

    // The first entry that matches decides, and expressions come last.
    let named = listed.into_iter().take_while(|origin| *origin != "*");
    let mut patterns: Vec<_> = named.map(escape_regex).collect();
    if !allows_all {
        for regex in options.list("accesscontrolalloworiginlistregex") {
            patterns.push(format!(".*(?:{}).*", regexes::compile(regex)?));
        }
    }

    let mut all = Vec::new();
    if !patterns.is_empty() {
        let test = Test::Header("origin".to_owned(), format!("~{}", patterns.join("|")));
        let mut allowed = branch.split_off(test);
        allowed.response.entry(name.to_owned()).or_insert_with(|| "{header:origin}".to_owned());
        all.push(allowed);
    }
    if allows_all {
        set_response_header(&mut branch, name, "*");
    }

    all.push(branch);
    Ok(all)
}
