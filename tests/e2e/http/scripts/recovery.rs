//! A script whose variables make it fail is loaded again.

use super::*;

#[test]
fn a_batch_that_exceeds_the_cpu_time_is_given_up() {
    let batch = "count = (count or 0) + 1 if count > 2 then while true do end count = 0 end";
    for (on_request, on_response) in [(batch, ""), ("local passes", batch)] {
        let (origin, scripts) = (Origin::start("a"), Scripts::new());
        let proxy = start(through(&origin, &scripts.table("own", on_request, on_response)));

        let statuses = [(); 7].map(|()| get(&proxy, "/", "").status);
        assert_eq!(statuses, [200, 200, 503, 503, 503, 200, 200]);
        assert_logged(&proxy, "it keeps running out of CPU time, so it is loaded again");
    }
}

#[test]
fn full_memory_is_replaced_beside_open_streams_but_in_a_bounded_number_of_copies() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    let code = "local stream = h:headers():get('stream')
        if stream then h:logInfo('opens' .. stream) for _ in h:bodyChunks() do end return end
        kept = kept or {} kept[#kept + 1] = ('x'):rep(200000)";
    let table = scripts.table("own", code, "") + "memory = '2MiB'\ncpu_time = '1s'";
    let proxy = start(through(&origin, &table));
    let fails = || get(&proxy, "/", "").status == 503;

    let mut streams = Vec::new();
    for number in 0..5 {
        let mut stream = Client::connect(proxy.web());
        stream.send(format!(
            "PUT / HTTP/1.1\r\nhost: a\r\nstream: {number}\r\ncontent-length: 1\r\n\r\n"
        ));
        assert_logged(&proxy, &format!("opens{number}"));
        streams.push(stream);

        assert!((0..20).any(|_| fails()));
        assert_eq!([fails(), fails(), fails()], [true, true, number == 4], "copy {number}");
    }

    streams[0].send("x");
    assert_eq!(streams[0].response("PUT").status, 200);
    wait_until("the last copy to be replaced", WAIT_TIMEOUT, || !fails());
}
