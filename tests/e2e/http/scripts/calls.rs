//! `httpCall`.

use evenkeel_testkit::{HangPoint, ResponseStyle, ScriptedServer};

use super::*;

/// A call to the pool `service`, with these last arguments.
fn call(method: &str, arguments: &str) -> String {
    format!(
        "h:httpCall('service', {{ [':method'] = '{method}', [':path'] = '/c', [':authority'] = 's' }}, {arguments})"
    )
}

fn with_service(origin: &Origin, service: impl std::fmt::Display, table: &str) -> Config {
    through(origin, &format!("{table}pools = 'service'")).add_pool(
        "service",
        [service],
        "passive = false",
    )
}

#[test]
fn a_call_without_a_response_gets_a_status_and_a_reason() {
    let ([origin, mut service], scripts) = (["a", "s"].map(Origin::start), Scripts::new());
    service.set(|service| service.hang = Some(HangPoint::Respond));
    let relay = format!("local head = {} h:respond(head)", call("GET", "nil, 200"));
    let proxy = start(with_service(&origin, &service, &scripts.table("own", &relay, "")));

    assert_eq!(get(&proxy, "/", "").status_and_reason(), (504, "request-timeout"));
    service.stop();
    assert_eq!(get(&proxy, "/", "").status_and_reason(), (503, "connect-refused"));
}

#[test]
fn a_post_is_not_sent_twice() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    let closing = || ScriptedServer::start(|call| drop(call.into_reader().head()));

    for (method, expected) in [("POST", 1), ("GET", 2)] {
        let services = [closing(), closing()];
        let table = scripts.table("own", &call(method, "nil, 9000"), "") + "pools = 'service'";
        let proxy =
            start(through(&origin, &table).add_pool("service", &services, "passive = false"));

        assert_eq!(get(&proxy, "/", "").status, 200);
        assert_eq!(
            services.iter().map(ScriptedServer::accepted).sum::<u64>(),
            expected,
            "{method}"
        );
    }
}

#[test]
fn a_waiting_script_holds_up_no_other_request_and_ends_with_its_client() {
    let ([origin, service], scripts) = (["a", "s"].map(Origin::start), Scripts::new());
    service.set(|service| service.hang = Some(HangPoint::Respond));
    let waits =
        format!("if h:headers():get(':path') == '/wait' then {} end", call("GET", "nil, 0"));
    let proxy = start(with_service(&origin, &service, &scripts.table("own", &waits, "")));

    let mut waiting = Client::connect(proxy.web());
    waiting.send(evenkeel_testkit::get("/wait"));
    service.wait_requests(1);
    assert_eq!(get(&proxy, "/", "").status, 200);

    waiting.reset();
    proxy.admin.assert_idle();
    assert_eq!(origin.journal().len(), 1);
}

#[test]
fn a_script_can_report_a_response_whether_it_is_streamed_or_not() {
    let ([origin, service], scripts) = (["a", "s"].map(Origin::start), Scripts::new());
    for options in ["{ asynchronous = true }", "9000"] {
        let report = format!(
            "local all = '' for chunk in h:bodyChunks() do all = all .. chunk:getBytes(0, chunk:length()) end {}",
            call("POST", &format!("all, {options}"))
        );
        let proxy = start(with_service(&origin, &service, &scripts.table("own", "", &report)));

        for style in [ResponseStyle::Length, ResponseStyle::Chunked] {
            origin.set(|origin| origin.response_style = style);
            let length = get(&proxy, "/", "").body.len() as u64;

            wait_until("the report", WAIT_TIMEOUT, || {
                service.journal().last().is_some_and(|it| it.complete)
            });
            let [report] = &service.journal().take()[..] else { panic!("not one report") };
            assert_eq!(
                (report.body_bytes, report.header("x-forwarded-for")),
                (length, Some("127.0.0.1"))
            );
        }
    }
}

#[test]
fn a_script_that_calls_its_own_listener_ends() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    let table = scripts.table("own", &format!("h:respond({})", call("GET", "nil, 9000")), "");
    let proxy = start(with_service(&origin, "127.0.0.1:9", &table));

    // The link hides the loop from `check`.
    let link = evenkeel_testkit::Link::start(proxy.web(), evenkeel_testkit::LinkPlan::default());
    proxy.reload(with_service(&origin, &link, &table));
    assert_eq!(get(&proxy, "/", "").status_and_reason().1, "loop");
}

#[test]
fn a_call_keeps_te_trailers_but_no_other_coding() {
    let ([origin, service], scripts) = (["a", "s"].map(Origin::start), Scripts::new());
    let statements = call("POST", "'', 9000").replace('{', "{ TE = h:headers():get('x-te'),");
    let proxy = start(with_service(&origin, &service, &scripts.table("own", &statements, "")));

    for (written, sent) in
        [("trailers", Some("trailers")), ("gzip, Trailers", Some("trailers")), ("gzip", None)]
    {
        assert_eq!(get(&proxy, "/", &format!("x-te: {written}")).status, 200);
        assert_eq!(service.journal().last().unwrap().header("te"), sent);
    }
}
