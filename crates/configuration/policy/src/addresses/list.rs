//! `[list.NAME]`: addresses from a file, from URLs or from host names.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_types::ListName;

use super::list_host::{HostLookup, HostState, ListHost, widened};
use super::live::Live;
use super::ranges::{AddressRanges, ListCopy, ListError};
use crate::redirects::{is_local, redirect_tls};
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::service_url::{
    ServiceUrl, ServiceUrlTls, has_credentials, service_url_without_token,
};

const URL: ValueKind =
    ValueKind::Text { what: "a URL such as \"https://example.com/list.txt\"", max: MAX_URL_BYTES };
const LABEL: ValueKind = ValueKind::Text { what: "a name or a value in the JSON", max: 256 };
const HOST: ValueKind =
    ValueKind::CustomSyntax { what: "a host name such as \"home.example.net\"" };

section! {
    /// A [list of addresses](../guides/address-lists.md), which `allow`, `deny`, `trusted` and
    /// `http.trust_forwarded` name as `list:NAME`. It is refreshed without a reload, and keeps its last
    /// valid content. It needs one of `file`, `url` and `hosts`.
    LIST: ListKeys = "list.NAME";
    pub struct AddressList, read(reader, name: Option<ListName>, running: &[Arc<Self>]);

    /// A file with an address or a network on each line, or with JSON. `#` and `;` begin a comment. It is
    /// read again when it changes.
    pub file: Option<String> = text("a file name", MAX_PATH_BYTES).privileged();
    /// The URLs of such texts, which together make the list.
    pub url as urls: Vec<ServiceUrl> = one_or_list(&URL, 8),
        read reader.entries(LIST.url).iter().filter_map(|item| url(reader, item)).collect::<Vec<_>>(),
        print |list, out| out.texts(LIST.url, list.urls.iter().map(|url| &url.url));
    /// For a list in JSON: take only the addresses that have [all of these labels](../guides/address-lists.md#formats),
    /// such as `"CLOUDFRONT"`.
    pub select: Vec<String> = one_or_list(&LABEL, 8);
    /// Reject a fetched copy that has [other addresses in another place](../guides/address-lists.md#errors-that-name-an-address)
    /// than the last copy from its URL, unless it is longer.
    /// Why this default: An error with status 200 that names an address would otherwise end all bans.
    pub check_shape: bool = flag(true);
    /// How often the URLs are fetched.
    /// Why this default: Block lists change within minutes, and their servers are shared by many.
    pub refresh: Duration = time(seconds(1), seconds(7 * 86_400), seconds(300));
    /// For `https://`: files with the certificates of trusted authorities. Without this key, those that
    /// the system trusts.
    pub ca: Vec<String> = one_or_list(&ValueKind::CustomSyntax { what: "a file with certificates" }, MAX_ENTRIES).privileged(),
        read reader.entries(LIST.ca).iter().filter_map(Item::text).map(str::to_owned).collect();
    /// [Host names](../guides/address-lists.md#host-names), whose addresses make the list. They are looked
    /// up as `[resolver]` says, but without search domains. Such a list cannot name trusted proxies.
    pub hosts: Vec<ListHost> = one_or_list(&HOST, 64);
    /// For `hosts`: an IPv6 address stands for its whole network with this prefix length, such as 64 or 56.
    /// Why this default: At a hosting provider, the neighbouring addresses may belong to other customers.
    pub ipv6_prefix: u8 = count(32, 128).or(128);
    /// For `hosts`: how long a name keeps its last addresses while no name server gives a valid response.
    /// Why this default: It outlasts a short outage, while a dynamic address rarely gets a new owner that soon.
    pub max_stale: Duration = time(seconds(1), seconds(7 * 86_400), seconds(3_600));

    let () = check_source_keys(reader);
    let running = running.iter().find(|own| Some(&own.name) == name.as_ref() && own.file == file && own.select == select);
    let (path, content) = file.as_ref().map(|file| read_file(reader, file, &select, running.map(Arc::as_ref))).unzip();
    let is_plain = urls.iter().any(|url| url.tls.is_none());
    /// The table's name.
    pub name: ListName => name?;
    /// The path by which the process opens `file`.
    pub path: Option<PathBuf> => path;
    /// For an `http://` URL: how to verify the server if it redirects to `https://`.
    pub redirect_tls: Option<ServiceUrlTls> => if is_plain { redirect_tls(reader, LIST.ca) } else { None };
    /// The addresses.
    pub content: Live<AddressRanges> => Live::new(content.flatten());
}

impl AddressList {
    /// Its table, to print or to compare.
    pub fn tables(&self) -> Vec<TableEntries> {
        TableEntries::all(&["list", self.name.as_str()], |out| self.print(out))
    }

    /// Reads the content of its file, or of one of its URLs.
    ///
    /// # Errors
    /// If that is no list.
    pub fn parse_copy(&self, bytes: &[u8]) -> Result<ListCopy, ListError> {
        ListCopy::parse(bytes, &self.select)
    }

    /// The file or the URLs of the list, as written, and the labels that it selects; or else its host
    /// names and their prefix length.
    pub fn source(&self) -> String {
        if self.has_hosts() {
            let names: Vec<_> = self.hosts.iter().map(|host| &*host.name).collect();
            return format!("hosts {} /{}", names.join(" "), self.ipv6_prefix);
        }

        let urls = self.urls.iter().map(|url| url.url.as_str());
        let labels = self.select.iter().map(String::as_str);
        self.file.as_deref().into_iter().chain(urls).chain(labels).collect::<Vec<_>>().join(" ")
    }

    /// Whether both have the same name, and the same source.
    pub fn is_same_source(&self, other: &Self) -> bool {
        self.name == other.name && self.source() == other.source()
    }

    /// Takes the content of its predecessor, if that has the same source. A host name keeps its
    /// addresses even if the other names have changed.
    pub fn continue_from(&self, before: &[Arc<Self>]) {
        if let Some(previous) = before.iter().find(|own| own.is_same_source(self)) {
            self.content.continue_from(&previous.content);
        }

        if self.has_hosts()
            && let Some(previous) = before.iter().find(|own| own.name == self.name)
        {
            for host in &self.hosts {
                if let Some(same) = previous.hosts.iter().find(|own| own.name == host.name) {
                    host.state.continue_from(&same.state);
                }
            }
            self.update_from_hosts();
        }
    }

    /// Whether its addresses are those of host names.
    pub fn has_hosts(&self) -> bool {
        !self.hosts.is_empty()
    }

    /// Applies a look-up of one of its `hosts`. `now_s` is the time in seconds since 1970.
    pub fn handle_lookup(&self, host: &ListHost, lookup: HostLookup, now_s: i64) {
        let mut state = host.state.with(HostState::clone).unwrap_or_default();
        state.handle_lookup(lookup, self.max_stale, now_s);
        host.state.set(state);
        self.update_from_hosts();
    }

    /// The state of its host names in JSON, for an upgrade.
    pub fn export_hosts(&self) -> String {
        let states: BTreeMap<_, _> = (self.hosts.iter())
            .filter_map(|host| Some((&*host.name, host.state.with(HostState::clone)?)))
            .collect();
        serde_json::to_string(&states).unwrap_or_default()
    }

    /// Applies the result of [`Self::export_hosts`] to the names that this list has too.
    pub fn inherit_hosts(&self, json: &str) {
        let states: BTreeMap<String, HostState> = serde_json::from_str(json).unwrap_or_default();
        for host in &self.hosts {
            if let Some(state) = states.get(&*host.name) {
                host.state.set(state.clone());
            }
        }
        self.update_from_hosts();
    }

    /// The list has content from the first answer on, so that one failing name locks out no other.
    fn update_from_hosts(&self) {
        if self.hosts.iter().any(ListHost::is_answered) {
            let addresses = self.hosts.iter().flat_map(ListHost::addresses);
            self.content.set(addresses.map(|ip| widened(ip, self.ipv6_prefix)).collect());
        }

        let errors: Vec<_> = self
            .hosts
            .iter()
            .filter_map(|host| Some(format!("{host} {}", host.error()?)))
            .collect();
        self.content.set_error((!errors.is_empty()).then(|| errors.join("; ")));
    }
}

/// A list has one kind of source, and no key that belongs to another kind.
fn check_source_keys(reader: &Reader<'_, ListKeys>) {
    let reject = |key: &str, message: String| {
        if reader.contains(key) {
            reader.problem_at(
                key,
                message,
                "remove it, or move it to a list of its own".to_owned(),
            );
        }
    };

    if reader.has_entries(LIST.hosts) {
        let file_keys = [LIST.file.name(), LIST.select.name()];
        let url_keys =
            [LIST.url.name(), LIST.check_shape.name(), LIST.refresh.name(), LIST.ca.name()];
        for key in file_keys.into_iter().chain(url_keys) {
            reject(key, format!("a list with `hosts` cannot have `{key}`"));
        }
        return;
    }

    for key in [LIST.ipv6_prefix.name(), LIST.max_stale.name()] {
        reject(key, format!("`{key}` has no effect without `hosts`"));
    }
    if reader.has(LIST.file) == reader.has_entries(LIST.url) {
        let advice = "write one of them, or only `hosts`";
        reader.conflict(LIST.url, "a list needs either `file` or `url`", advice);
    }
}

/// `running` is the same list in the running process. It has content, so a broken file must not
/// block a reload.
fn read_file(
    reader: &Reader<'_, ListKeys>,
    file: &str,
    labels: &[String],
    running: Option<&AddressList>,
) -> (PathBuf, Option<Arc<AddressRanges>>) {
    let (path, mut parsed) = reuse_or_parse(reader.cx, file, labels, running);
    let is_running = running.is_some();
    let position = reader.key_position(LIST.file);

    if let Ok(ranges) = &parsed
        && let Some(skipped) = ranges.skipped()
    {
        if is_running || ranges.is_mostly_valid() {
            let message = format!("in the list {file:?}, {skipped}");
            reader.cx.hint(&position, message, "the other lines are used");
        } else {
            parsed = Err(skipped);
        }
    }

    if let Err(cause) = &parsed {
        let message = format!("cannot read the list {file:?}: {cause}");
        if reader.cx.source().is_starting() || running.is_some_and(|list| !list.content.is_known())
        {
            reader.cx.hint(&position, message, "its rules reject every client until it is fixed");
        } else {
            report(reader.cx, &position, message, is_running);
        }
    }
    (path, parsed.ok())
}

/// Parsing a million networks takes much longer than the rest of a reload.
fn reuse_or_parse(
    cx: &ReadContext<'_>,
    file: &str,
    labels: &[String],
    running: Option<&AddressList>,
) -> (PathBuf, Result<Arc<AddressRanges>, String>) {
    // The version comes first, so that a change during the read makes it outdated.
    let version = cx.source().data_file_version(file);
    if version.is_some()
        && let Some(AddressList { path: Some(path), content, .. }) = running
        && let Some(ranges) = content.shared()
        && ranges.file_version == version
    {
        return (path.clone(), Ok(ranges));
    }

    let (path, bytes) = cx.source().data_file(file);
    let copy =
        bytes.and_then(|bytes| ListCopy::parse(&bytes, labels).map_err(|bad| bad.to_string()));
    (path, copy.map(|copy| Arc::new(copy.ranges.with_file_version(version))))
}

pub(super) fn report(cx: &ReadContext<'_>, position: &Position, message: String, is_running: bool) {
    if is_running {
        cx.hint(position, message, "its last valid content stays in use");
    } else {
        cx.problem(position, message, None);
    }
}

fn url(reader: &Reader<'_, ListKeys>, item: &Item<'_>) -> Option<ServiceUrl> {
    // The usual advice for such a URL names the key `token`, which a list does not have.
    if item.value.as_str().is_some_and(has_credentials) {
        let error = ValueError::new("the URL cannot have a user or a password", "remove them");
        return item.read(|_: &str| Err(error.secret()));
    }

    let url = service_url_without_token(reader, LIST.ca, item)?;
    if url.tls.is_none() && !is_local(&url.address) {
        item.cx.hint(
            &item.position,
            "an attacker who can change the response decides who is in the list",
            "use https://, unless you trust the network path",
        );
    }
    Some(url)
}
