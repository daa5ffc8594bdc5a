use evenkeel_admin_api::{Health, NewTarget};

use super::*;
use crate::exit::Exit;
use crate::fake_api::{FakeApi, FakeResponse};

const SECRET: &str = "s3cr3t-token";

fn failure(reply: FakeResponse) -> CliError {
    let api = FakeApi::start(move |_| reply.clone());
    CliError::from(read(&mut api.client()).unwrap_err())
}

fn read(client: &mut ApiClient) -> Result<Health, ApiError> {
    client.read("/health")
}

fn alive() -> FakeResponse {
    FakeResponse::Json(200, r#"{"status":"alive"}"#.into())
}

#[test]
fn addresses_are_urls_or_unix_paths() {
    let shown = |text: &str| text.parse::<ApiUrl>().map(|url| url.to_string());
    assert_eq!(shown("http://127.0.0.1:9900").unwrap(), "http://127.0.0.1:9900");
    assert_eq!(shown("http://lb-1:9900/").unwrap(), "http://lb-1:9900");
    assert_eq!(shown("[::1]:9900").unwrap(), "http://[::1]:9900");
    assert_eq!(shown("http://lb:80/admin/").unwrap(), "http://lb:80/admin");
    assert_eq!(shown("unix:/run/e.sock").unwrap(), "unix:/run/e.sock");
    for (wrong, cause) in [
        ("", "http://HOST:PORT"),
        ("lb", "port is missing"),
        ("http://lb", "port is missing"),
        ("http://lb:0", "port is missing"),
        ("http://:9900", "http://HOST:PORT"),
        ("https://lb:9900", "not support TLS"),
        ("ftp://lb:1", "http://HOST:PORT"),
        ("http://me:pw@lb:1", "EVENKEEL_ADMIN_TOKEN"),
        ("http://lb:1/?x=1", "http://HOST:PORT"),
        ("http://l b:1", "http://HOST:PORT"),
        ("unix:run/e.sock", "unix:/absolute/path"),
    ] {
        let error = wrong.parse::<ApiUrl>().unwrap_err();
        assert!(error.contains(cause), "{wrong}: {error}");
    }
}

#[test]
fn connection_refused_error_has_advice() {
    let held = evenkeel_testkit::reserve_port();
    let port = held.addr().port();
    let url = format!("http://127.0.0.1:{port}").parse().unwrap();
    let mut client = ApiClient::with_url(url, None, DEFAULT_TIMEOUTS).unwrap();
    let failure = CliError::from(read(&mut client).unwrap_err());
    assert_eq!(failure.exit, Exit::Failed);
    assert_eq!(
        failure.message,
        format!(
            "cannot reach the admin API at http://127.0.0.1:{port}: connection refused; start evenkeel, or set --api or \
             EVENKEEL_ADMIN to its address"
        )
    );
}

#[test]
fn a_unix_socket_is_reached_or_missed() {
    let dir = evenkeel_testkit::TempDir::new();
    let path = dir.path().join("a.sock");
    let url: ApiUrl = format!("unix:{}", path.display()).parse().unwrap();
    let mut client = ApiClient::with_url(url, None, DEFAULT_TIMEOUTS).unwrap();
    let error = read(&mut client).unwrap_err();
    assert!(error.to_string().contains(": no such file; start evenkeel"), "{error}");

    let listener = std::os::unix::net::UnixListener::bind(&path).unwrap();
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut head = vec![0; 1024];
        let read = io::Read::read(&mut stream, &mut head).unwrap();
        io::Write::write_all(
            &mut stream,
            b"HTTP/1.1 200 OK\r\ncontent-length: 18\r\n\r\n{\"status\":\"alive\"}",
        )
        .unwrap();
        String::from_utf8_lossy(&head[..read]).into_owned()
    });
    assert_eq!(read(&mut client).unwrap().status, "alive");
    let head = server.join().unwrap();
    assert!(head.starts_with("GET /health HTTP/1.1\r\nhost: localhost\r\n"), "{head}");
}

#[test]
fn connection_is_reused_and_replaced_when_closed() {
    let mut calls = 0;
    let api = FakeApi::start(move |_| {
        calls += 1;
        if calls == 2 {
            FakeResponse::JsonAndClose(r#"{"status":"alive"}"#.into())
        } else {
            alive()
        }
    });
    let mut client = api.client();
    for _ in 0..4 {
        assert_eq!(read(&mut client).unwrap().status, "alive");
    }
    assert_eq!(api.lines(), ["GET /health"; 4]);
}

#[test]
fn changes_carry_their_body_and_a_path_prefix() {
    let api = FakeApi::start(|_| FakeResponse::Json(200, String::new()));
    let url = format!("{}/lb", api.url()).parse().unwrap();
    let mut client = ApiClient::with_url(url, None, DEFAULT_TIMEOUTS).unwrap();
    let new = NewTarget { address: "a:1".into(), ..NewTarget::default() };
    client.change(ChangeRequest::post("/x").with_json(&new)).unwrap();
    client.change(ChangeRequest::delete("/y")).unwrap();
    let requests = api.received();
    assert_eq!(
        (requests[0].line.as_str(), requests[0].body.as_str()),
        ("POST /lb/x", r#"{"address":"a:1"}"#)
    );
    assert!(
        requests[0].fields.contains("content-type: application/json"),
        "{}",
        requests[0].fields
    );
    assert_eq!((requests[1].line.as_str(), requests[1].body.as_str()), ("DELETE /lb/y", ""));
    assert!(!requests[1].fields.contains("content-type"), "{}", requests[1].fields);
}

#[test]
fn the_token_goes_into_its_field_and_nowhere_else() {
    let api = FakeApi::start(|_| FakeResponse::Json(401, "{}".into()));
    let global = api.global(Some(SECRET));
    let mut client = ApiClient::new(&global).unwrap();
    let error = read(&mut client).unwrap_err();
    assert!(api.received()[0].fields.contains(&format!("authorization: Bearer {SECRET}")));
    let output = format!("{error} {error:?} {client:?} {global:?}");
    assert!(
        output.contains("does not accept this token") && output.contains("EVENKEEL_ADMIN_TOKEN"),
        "{output}"
    );
    assert!(!output.contains(SECRET), "{output}");
}

#[test]
fn a_missing_token_is_named() {
    let message = failure(FakeResponse::Json(401, "{}".into())).message;
    assert!(
        message.ends_with("requires a token; set EVENKEEL_ADMIN_TOKEN or --token"),
        "{message}"
    );
}

#[test]
fn invalid_token_is_rejected_without_printing_it() {
    let api = FakeApi::start(|_| alive());
    for token in ["a\nb", "ü"] {
        let failure = ApiClient::new(&api.global(Some(token))).unwrap_err();
        assert_eq!(failure.exit, Exit::Usage);
        assert!(!failure.message.contains(token), "{}", failure.message);
    }
}

#[test]
fn rejections_show_reason_and_problems() {
    let not_found =
        r#"{"error":{"reason":"not-found","message":"there is no pool \"x\"","at":"pool"}}"#;
    let output = failure(FakeResponse::Json(404, not_found.into()));
    assert_eq!(output.message, "there is no pool \"x\" (not-found)");
    assert_eq!(output.exit, Exit::Failed);

    let bad_input = r#"{"error":{"reason":"bad-input","message":"too heavy","at":"weight"}}"#;
    assert_eq!(
        failure(FakeResponse::Json(400, bad_input.into())).message,
        "too heavy (bad-input) at weight"
    );

    let bad = r#"{"error":{"reason":"bad-config","message":"2 problems","at":"1:1","problems":["f:1:1: a","f:2:1: b\u001b[2J"]}}"#;
    let output = failure(FakeResponse::Json(422, bad.into()));
    assert_eq!(output.message, "2 problems (bad-config)\n  f:1:1: a\n  f:2:1: b [2J");
    assert_eq!(output.exit, Exit::BadConfig);
}

#[test]
fn detects_a_server_that_is_not_the_admin_api() {
    let not_ours = |reply| {
        let message = failure(reply).message;
        assert!(message.contains("is not an admin API of this version"), "{message}");
        message
    };
    assert!(not_ours(FakeResponse::Json(502, "<html>".into())).contains("502"));
    assert!(
        not_ours(FakeResponse::Json(200, "<html>".into())).contains("unexpected response body")
    );
    assert!(not_ours(FakeResponse::Raw("SSH-2.0-x\r\n\r\n")).contains("does not speak HTTP"));
    not_ours(FakeResponse::Raw("HTTP/1.1 200 OK\r\ncontent-length: 99\r\n\r\n{"));
}

#[test]
fn reports_a_close_without_response() {
    let message = failure(FakeResponse::Raw("")).message;
    assert!(message.contains("closed the connection without a response"), "{message}");
}

#[test]
fn no_call_waits_for_ever_and_a_late_change_may_have_been_made() {
    let api = FakeApi::start(|_| FakeResponse::NoResponse);
    let limits = Timeouts { read: Duration::from_millis(50), change: Duration::from_millis(200) };
    let mut client = ApiClient::with_url(api.url(), None, limits).unwrap();
    let error = read(&mut client).unwrap_err();
    assert!(error.to_string().contains("did not respond within 0.05 s; try again"), "{error}");
    let error = client.change(ChangeRequest::delete("/y")).unwrap_err();
    assert!(error.to_string().contains("within 0.2 s; the change may still be made"), "{error}");
}
