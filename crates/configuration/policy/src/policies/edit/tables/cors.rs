//! `cors`: which other sites may use a route.

use std::time::Duration;

use evenkeel_http_filters::field_name;
use evenkeel_http_filters::{Cors, CorsOrigin};

use crate::policies::edit::tables::headers::HEADER;
use crate::policies::inheritance::SettingTable;
use evenkeel_schema::prelude::*;

table! {
    /// Lets scripts of other sites use this route (CORS). Preflight requests (`OPTIONS`) get a
    /// local response, and the target's own `Access-Control-*` headers are replaced. `cors = true`
    /// allows everything but credentials to all sites.
    CORS: CorsKeys = "listener.NAME.route.cors", alone origins;

    /// The sites, such as `https://app.example.com` or `https://*.example.com`. Without it, all.
    /// `*://*` allows `credentials` for every site, which lets any of them act for your users.
    origins: Vec<CorsOrigin> = one_or_list(&ValueKind::CustomSyntax { what: "an origin such as \"https://app.example.com\"" }, MAX_ENTRIES);
    /// The methods that scripts may use. Without it, all.
    methods: Vec<Box<str>> = one_or_list(&ValueKind::CustomSyntax { what: "a method such as \"PUT\"" }, MAX_ENTRIES);
    /// The request headers that scripts may set. Without it, all.
    headers: Vec<Box<str>> = one_or_list(&HEADER, MAX_ENTRIES);
    /// The response headers that scripts may read, besides those that are always readable and
    /// those that explain an error, such as `retry-after` and `grpc-status`.
    expose: Vec<Box<str>> = one_or_list(&HEADER, MAX_ENTRIES);
    /// Whether scripts may send cookies and other credentials. Needs `origins`.
    /// Why this default: With cookies, a script acts on behalf of the user, so its origin must be
    /// trusted explicitly.
    credentials: bool = flag(false);
    /// How long browsers may cache a preflight response.
    /// Why this default: It saves most preflight requests, and a change still reaches every browser
    /// within minutes.
    max_age: Duration = keep(seconds(600));
}

impl SettingTable for Cors {
    type Keys = CorsKeys;

    fn read_table(reader: &Reader<'_, CorsKeys>) -> Option<Self> {
        let name =
            |text| field_name(text).map_err(|error| ValueError::without_advice(error.to_string()));
        let names = |key| -> Vec<Box<str>> { reader.get_with(key, |item| item.read(name)) };
        let credentials = reader.get(CORS.credentials);
        if credentials && !reader.has(CORS.origins) {
            let message = "any site could send requests with its visitors' credentials";
            reader.conflict(
                CORS.credentials,
                message,
                "add `origins` with the sites that you trust",
            );
        }
        Some(Self {
            origins: reader.get(CORS.origins),
            methods: names(CORS.methods)
                .iter()
                .map(|name| name.to_ascii_uppercase().into())
                .collect(),
            headers: names(CORS.headers),
            expose: names(CORS.expose),
            credentials,
            max_age_s: reader.get(CORS.max_age).as_secs(),
        })
    }

    fn print_table(&self, out: &mut TableEntries) {
        out.put(CORS.origins, &self.origins);
        out.put(CORS.methods, &self.methods);
        out.put(CORS.headers, &self.headers);
        out.put(CORS.expose, &self.expose);
        out.put(CORS.credentials, &self.credentials);
        out.put(CORS.max_age, &Duration::from_secs(self.max_age_s));
    }
}
