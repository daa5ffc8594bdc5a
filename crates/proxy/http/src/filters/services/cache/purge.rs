//! The method `PURGE`, by which plug-ins of content management systems remove a page that has changed.

use evenkeel_cache::{Purge, PurgeKind, split_host};
use evenkeel_config::Caching;
use evenkeel_types::Reason;
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};

use crate::filters::{Interrupt, RequestContext, SuspendedRequest};

/// What a purge would read as something else than a part of its URL.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'#').add(b'%').add(b'*');

/// By these, plug-ins select responses by tags that we do not keep. So they purge the whole host.
const TAG_FIELDS: [&str; 5] =
    ["x-magento-tags-pattern", "x-cache-tags", "cache-tags", "xkey", "xkey-purge"];

/// Whether the route handles this request itself, instead of forwarding it.
pub(super) fn is_purge(ctx: &RequestContext<'_>, config: &Caching) -> bool {
    !config.purge_from.is_empty() && ctx.request.method_text == "PURGE"
}

/// What a request removes. `url` is the form under which its responses are stored.
///
/// # Errors
/// The client may not purge, or the request names no URL.
pub(super) fn read(
    ctx: &RequestContext<'_>,
    config: &Caching,
    url: &[u8],
) -> Result<Purge, Reason> {
    // A client on a Unix socket may be a proxy that forwards anybody's requests.
    let client = ctx.client_ip().ok_or(Reason::AddressDenied)?.to_canonical();
    if !config.purge_from.iter().any(|network| network.contains(&client)) {
        return Err(Reason::AddressDenied);
    }

    // Without a host, a purge would apply to all sites.
    let (host, target) = split_host(url);
    if host.is_empty() {
        return Err(Reason::BadHost);
    }

    let method = ctx.request.fields.find("x-purge-method");
    let is_regex = method.is_some_and(|method| method.eq_ignore_ascii_case(b"regex"));
    let has_tags = TAG_FIELDS.iter().any(|name| ctx.request.fields.find(name).is_some());
    let (kind, target) =
        if has_tags { (PurgeKind::Prefix, &b"/"[..]) } else { select(target, is_regex) };

    let text = format!("{}{}", String::from_utf8_lossy(host), percent_encode(target, ESCAPED));
    Purge::new(kind, &text).map_err(|_| Reason::BadTarget)
}

/// A final `*` asks for a prefix, as in `ngx_cache_purge`. Plug-ins for Varnish send a regular
/// expression for that. For any other expression, purging the whole host is never too little.
fn select(target: &[u8], is_regex: bool) -> (PurgeKind, &[u8]) {
    if is_regex || target.ends_with(b".*") {
        let is_literal = |text: &&[u8]| !text.iter().any(|byte| br".*+?()[]{}|^$\".contains(byte));
        return (PurgeKind::Prefix, target.strip_suffix(b".*").filter(is_literal).unwrap_or(b"/"));
    }

    match target.strip_suffix(b"*") {
        Some(prefix) => (PurgeKind::Prefix, prefix),
        None => (PurgeKind::Url, target),
    }
}

/// Has the control plane apply the purge, since that may search the cache and tells the other nodes.
pub(super) async fn execute(request: &mut SuspendedRequest<'_>) -> Result<(), Interrupt> {
    let purge = request.state.take::<Purge>().ok_or(Interrupt::Reject(Reason::Internal))?;
    let purges = &request.worker.purges;
    let has_disk = request.worker.cache.second_level().is_some();
    let also_on_disk = has_disk && purge.kind() != PurgeKind::Url;
    let removed = purges.execute(purge).await.ok_or(Interrupt::Reject(Reason::Overloaded))?;

    let on_disk = if also_on_disk { " in memory, and all that match on the disk" } else { "" };
    let body = format!("purged {removed} stored responses{on_disk}\n");
    Err(Interrupt::Respond { reason: Reason::RouteResponse, status: 200, body })
}
