//! The request that `evenkeel explain` explains.

use std::path::Path;

use clap::Args;

/// How the words of the command line are read.
pub(super) const USAGE: &str = "evenkeel explain [OPTIONS] [FILE] METHOD URL\n       evenkeel explain [OPTIONS] --live METHOD URL";

#[derive(Debug, Args)]
pub(crate) struct ExplainArgs {
    /// Configuration file, method and URL; by default, the file is evenkeel.toml and the method GET
    #[arg(required = true, num_args = 1..=3, value_names = ["FILE", "METHOD", "URL"])]
    words: Vec<String>,
    /// Query the running process, which knows its targets, instead of a file
    #[arg(long)]
    pub(crate) live: bool,
    /// The client's IP address [default: 127.0.0.1]
    #[arg(long, value_name = "IP")]
    from: Option<String>,
    /// A header of the request; may be repeated
    #[arg(short = 'H', long = "header", value_name = "NAME: VALUE")]
    headers: Vec<String>,
    /// A protocol that the TLS client offers, such as h2; may be repeated
    #[arg(long, value_name = "NAME")]
    alpn: Vec<String>,
    /// The listener that the request comes to [default: the one with its port]
    #[arg(long, value_name = "NAME")]
    listener: Option<String>,
    /// The body of the request, for the route's scripts
    #[arg(long, value_name = "TEXT", conflicts_with = "live")]
    body: Option<String>,
    /// The target's response, for the route's scripts [default: 200]
    #[arg(long, value_name = "STATUS [BODY]", value_parser = sample_response, conflicts_with = "live")]
    response: Option<(u16, Vec<u8>)>,
    /// A header of the target's response; may be repeated
    #[arg(long, value_name = "NAME: VALUE", value_parser = sample_header, conflicts_with = "live")]
    response_header: Vec<(String, String)>,
    /// The response to each httpCall of a script [default: 200]
    #[arg(long, value_name = "STATUS [BODY]", value_parser = sample_response, conflicts_with = "live")]
    call_response: Option<(u16, Vec<u8>)>,
    /// Print JSON for programs
    #[arg(long)]
    pub(crate) json: bool,
}

fn sample_response(text: &str) -> Result<(u16, Vec<u8>), &'static str> {
    let (status, body) = text.split_once(' ').unwrap_or((text, ""));
    match status.parse() {
        Ok(status @ 200..=599) => Ok((status, body.into())),
        _ => Err("write a status from 200 to 599, and then a space and the body if there is one"),
    }
}

fn sample_header(text: &str) -> Result<(String, String), &'static str> {
    let is_name = |name: &str| name.parse::<evenkeel_http_filters::filter::HeaderName>().is_ok();
    match text.split_once(':') {
        Some((name, value)) if is_name(name) && !value.contains(char::is_control) => {
            Ok((name.to_ascii_lowercase(), value.trim().to_owned()))
        }
        _ => Err("write a name, a colon and a value, such as 'content-type: text/html'"),
    }
}

impl ExplainArgs {
    /// What the route's scripts get instead of traffic.
    pub(crate) fn samples(&self) -> evenkeel_server::ScriptSamples {
        evenkeel_server::ScriptSamples {
            body: self.body.clone().unwrap_or_default().into(),
            response: self.response.clone(),
            response_headers: self.response_header.clone(),
            call_response: self.call_response.clone(),
        }
    }

    /// The file, unless the running process is to be queried, and the request to explain.
    ///
    /// # Errors
    /// If a word is missing, or there are too many.
    pub(crate) fn to_request(&self) -> Result<(Option<&str>, evenkeel_admin_api::Explain), String> {
        let is_method = |word: &str| {
            word.bytes().all(|byte| byte.is_ascii_uppercase())
                || ["tcp", "udp", "tls"].contains(&word)
        };
        let is_file = |word: &str| word == "-" || Path::new(word).is_file();
        let (file, request) = match &self.words[..] {
            request if self.live => (None, request),
            request @ [url] if !is_file(url) => (Some(super::DEFAULT_FILE), request),
            request @ [method, _] if is_method(method) && !is_file(method) => {
                (Some(super::DEFAULT_FILE), request)
            }
            [file, request @ ..] => (Some(file.as_str()), request),
            [] => (None, &[][..]),
        };
        let request = match request {
            [url] if !is_method(url) => format!("GET {url}"),
            [method, url] => format!("{method} {url}"),
            _ => return Err("write [FILE] METHOD URL, or with --live only METHOD URL".to_owned()),
        };
        let explain_request = evenkeel_admin_api::Explain {
            request,
            headers: self.headers.clone(),
            from: self.from.clone().unwrap_or_default(),
            alpn: self.alpn.clone(),
            listener: self.listener.clone().unwrap_or_default(),
        };
        Ok((file, explain_request))
    }
}
