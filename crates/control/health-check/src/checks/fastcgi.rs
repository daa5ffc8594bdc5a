//! The HTTP probe of a FastCGI pool. Its path names a script on the target, or php-fpm's `ping.path`.

use evenkeel_config::HttpCheck;
use evenkeel_fastcgi::{
    Event, Params, ResponseDecoder, head_length, write_http_head, write_request, write_stdin,
};
use evenkeel_types::Reason;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::checks::http::{ResponseBody, Transport, headers};

/// More than a head and the part of a body that a probe examines.
const MAX_OUTPUT_BYTES: usize = 128 << 10;

/// The unread response, in HTTP/1 form.
pub(crate) struct FastCgiProbe(Vec<u8>);

impl FastCgiProbe {
    /// Sends the request, and receives the response.
    pub(crate) async fn run(
        mut transport: impl Transport,
        host: &str,
        check: &HttpCheck,
    ) -> Result<Self, Reason> {
        transport.write_all(&request(host, check)).await.map_err(|_| Reason::TargetClosedEarly)?;
        transport.flush().await.map_err(|_| Reason::TargetClosedEarly)?;

        let output = read_output(transport).await?;
        let (head, body) = output.split_at(head_length(&output, 0).ok_or(Reason::BadResponse)?);
        let mut response = Vec::new();
        write_http_head(head, &mut response).map_err(|_| Reason::BadResponse)?;
        response.extend_from_slice(b"\r\n");
        response.extend_from_slice(body);
        Ok(Self(response))
    }
}

impl ResponseBody for FastCgiProbe {
    async fn read(&mut self, into: &mut Vec<u8>) -> Result<usize, Reason> {
        let length = self.0.len();
        into.append(&mut self.0);
        Ok(length)
    }
}

fn request(host: &str, check: &HttpCheck) -> Vec<u8> {
    let (path, query) = check.path.split_once('?').unwrap_or((&check.path, ""));

    let mut pairs = Vec::new();
    let mut params = Params::new(&mut pairs);
    params.add("GATEWAY_INTERFACE", "CGI/1.1");
    params.add("SERVER_PROTOCOL", "HTTP/1.1");
    params.add("REQUEST_METHOD", &*check.method);
    params.add("REQUEST_URI", &*check.path);
    params.add("SCRIPT_NAME", path);
    params.add("SCRIPT_FILENAME", path);
    params.add("QUERY_STRING", query);
    for (name, value) in headers(check).chain([("host", host)]) {
        params.add(format!("HTTP_{}", name.to_ascii_uppercase().replace('-', "_")), value);
    }

    let mut records = Vec::new();
    write_request(&mut records, &pairs);
    write_stdin(&mut records, &[]);
    records
}

async fn read_output(mut transport: impl Transport) -> Result<Vec<u8>, Reason> {
    let mut decoder = ResponseDecoder::default();
    let mut input = Vec::new();
    let mut output = Vec::new();

    while output.len() < MAX_OUTPUT_BYTES {
        let (consumed, event) =
            decoder.decode(&input, usize::MAX).map_err(|_| Reason::BadResponse)?;
        let needs_input = event.is_none();
        match event {
            Some(Event::Stdout(bytes)) => output.extend_from_slice(bytes),
            Some(Event::End) => break,
            Some(Event::Stderr(_)) | None => {}
        }
        input.drain(..consumed);

        input.reserve(4 << 10);
        if needs_input && !matches!(transport.read_buf(&mut input).await, Ok(1..)) {
            return Err(Reason::TargetClosedEarly);
        }
    }
    Ok(output)
}
