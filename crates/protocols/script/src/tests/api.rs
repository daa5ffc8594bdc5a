//! The functions of scripts.

use super::*;

/// The head after these statements, in which `fields` is the header object.
#[track_caller]
fn edited(head: &str, statements: &str) -> String {
    let outcome =
        call(&script(&format!("local fields = h:headers() {statements}"), Clock::STOPPED), head);
    outcome.step.unwrap();
    outcome.head.to_string().trim_end().replace("\r\n", " | ")
}

#[test]
fn headers_are_read_as_in_envoy() {
    let head = "GET /a?b HTTP/1.1 | Host: a.test | X-A: 1 | x-a: 2 | cookie: a=1 | cookie: b=2 | forwarded: by=x";
    let statements = "local f = h:headers()
        print(f:get('X-a'), f:getAtIndex('x-a', 1), f:getNumValues('x-a'), f:get('cookie'), f:get('none'))
        for name, value in pairs(f) do print(name .. '=' .. value) end";

    let log = call(&script(statements, Clock::STOPPED), head).log.join(" ");
    let listed =
        ":authority=a.test :path=/a?b :method=GET :scheme=http x-a=1 x-a=2 cookie=a=1 cookie=b=2";
    assert_eq!(log, format!("1,2\t2\t2\ta=1; b=2\tnil {listed}"));
}

#[test]
fn edits_keep_the_message_valid() {
    const POST: &str = "POST / HTTP/1.1 | host: a.test | content-length: 1 | x_user: eve";
    for (head, statements, expected) in [
        (
            GET,
            "fields:replace(':path', '/c') fields:replace(':method', 'PUT')",
            "PUT /c HTTP/1.1 | host: a.test",
        ),
        (
            GET,
            "fields:replace('Host', 'b.test:81') fields:add('x', 4 / 2)",
            "GET /a?b HTTP/1.1 | host: b.test:81 | x: 2",
        ),
        (
            POST,
            "fields:replace('content-length', 9) fields:add('transfer-encoding', 'chunked')",
            POST,
        ),
        (
            POST,
            "fields:remove('content_length') fields:remove('x*') fields:remove('upgrade')",
            POST,
        ),
        (
            POST,
            "fields:replace('x-user', '')",
            "POST / HTTP/1.1 | host: a.test | content-length: 1 | x-user:",
        ),
        (
            POST,
            "fields:add('x-user', fields:get('x_user')) fields:remove('x_user')",
            "POST / HTTP/1.1 | host: a.test | content-length: 1 | x-user: eve",
        ),
        (
            "HTTP/1.1 200 OK | a: b",
            "fields:replace(':status', 404)",
            "HTTP/1.1 404 Not Found | a: b",
        ),
        ("HTTP/1.1 200 OK", "fields:setHttp1ReasonPhrase('Fine')", "HTTP/1.1 200 Fine"),
    ] {
        assert_eq!(edited(head, statements), expected, "{statements}");
    }
}

#[test]
fn a_mistake_is_an_error_with_its_line() {
    const OK: &str = "HTTP/1.1 200 OK";
    const CALL: &str = "[':method'] = 'GET', [':authority'] = 'a'";
    for (head, statements, expected) in [
        (GET, "h:headers():add('x', 'a\\r\\nb: c')", "has a line break"),
        (GET, "h:headers():add('x y', 'a')", "not a valid header name"),
        (GET, "h:headers():add('x', nil)", "expected a string, got nil"),
        (GET, "h:headers():add('connection', 'close')", "belongs to the proxy"),
        (GET, "h:headers():replace(':path', '/a b')", "percent-encoded"),
        (GET, "h:headers():replace(':path', 'http://b/')", "must begin with a slash"),
        (GET, "h:headers():replace(':authority', 'a/b')", "not a valid host"),
        (GET, "h:headers():remove('host')", "cannot be removed"),
        (GET, "h:respond({ [':status'] = 100 })", "from 200 to 599"),
        (GET, "h:respond({ [':status'] = 200, x = { 'a', 'b\\n' } })", "has a line break"),
        (GET, "h:setPool('admin')", "add it to `pools` in [script.main]"),
        (
            GET,
            &format!("h:httpCall('admin', {{ {CALL}, [':path'] = '/' }})"),
            "may not use the pool",
        ),
        (GET, &format!("h:httpCall('auth', {{ {CALL} }})"), "needs :path"),
        (
            GET,
            &format!("h:httpCall('auth', {{ {CALL}, [':path'] = '/ HTTP/1.1' }})"),
            "percent-encoded",
        ),
        (GET, "h:streamInfo():filterState()", "filterState() is not supported"),
        (GET, "h.user = 'anna'", "cannot store values"),
        (GET, "evenkeel.hmac('sha256', evenkeel.secret, '')", "needs `secret`"),
        (GET, "error({})", "table: "),
        (GET, "local x = nil + 1", "arithmetic on a nil value"),
        (OK, "h:respond({ [':status'] = 200 })", "only for envoy_on_request"),
        (OK, "h:requestHeaders():add('a', 'b')", "has been forwarded"),
        (OK, "h:setPool('auth')", "too late"),
        ("HTTP/1.1 101 Switching", "h:headers():replace(':status', 200)", "cannot be changed"),
    ] {
        let error = error_of(statements, head).to_string();
        assert!(
            error.starts_with("main.lua:2: ") && error.contains(expected),
            "{statements}: {error}"
        );
    }
}

#[test]
fn a_response_ends_the_script_however_it_is_made() {
    let respond = "h:respond({ [':status'] = '403', ['set-cookie'] = { 'a', 'b' } }, 'no')";
    for statements in [
        format!("{respond} print('after')"),
        format!("pcall(function() {respond} end) print('after')"),
        format!("pcall(string.gsub, 'a', '.', function() {respond} end)"),
    ] {
        let outcome = call(&script(&statements, Clock::STOPPED), GET);
        let Ok(Step::Respond(response)) = outcome.step else { panic!("{statements}") };

        let head = "HTTP/1.1 403 Forbidden\r\nset-cookie: a\r\nset-cookie: b\r\ncontent-type: text/plain\r\n\r\n";
        assert_eq!((&*response.head.to_string(), &*response.body), (head, &b"no"[..]));
        assert!(outcome.log.is_empty());
    }
}

#[test]
fn calls_that_wait_together_keep_their_own_messages() {
    let statements = "local f = h:headers() local body = h:body() f:add('x', f:get(':path') .. body:getBytes(0, 1))";
    let instance = script(statements, Clock::STOPPED);

    let mut calls = ["/a", "/b"].map(|path| {
        let request = Rc::new(RequestState::new(RequestFacts::default(), TestHost::default()));
        let head = Head::from_text(format!("PUT {path} HTTP/1.1\r\n\r\n"));
        let mut message = Message { head, ..Message::default() };

        let mut call = Call::new(Rc::clone(&instance), request, Direction::Request);
        assert!(matches!(call.resume(&mut message, &Input::Start), Ok(Step::Body)));
        (call, message)
    });

    for ((call, message), (body, expected)) in calls.iter_mut().zip([("1", "/a1"), ("2", "/b2")]) {
        message.body = Some(body.into());
        assert!(matches!(call.resume(message, &Input::Body), Ok(Step::Done)));
        assert_eq!(message.head.get("x"), Some(expected.as_bytes()));
    }
}

#[test]
fn the_libraries_give_known_results() {
    for (expressions, expected) in [
        // RFC 4231, case 2.
        (
            "evenkeel.hex_encode(evenkeel.hmac('sha256', 'Jefe', 'what do ya want for nothing?'))",
            "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843",
        ),
        ("evenkeel.hex_encode(evenkeel.hash('md5', 'abc'))", "900150983cd24fb0d6963f7d28e17f72"),
        ("evenkeel.base64_encode(evenkeel.hash('sha1', 'abc'))", "qZk+NkcGgWq6PiVxeFDCbJzQ2J0="),
        (
            "evenkeel.base64url_decode('Pz8-'), h:base64Decode('YQ=='), h:base64Decode('!')",
            "??> a nil",
        ),
        ("evenkeel.url_encode('a b/~'), evenkeel.url_decode('%41+')", "a%20b%2F~ A+"),
        (
            "evenkeel.equal('a', 'a'), evenkeel.equal('a', 'ab'), evenkeel.equal(nil, nil)",
            "true false false",
        ),
        (
            r#"evenkeel.json.encode(evenkeel.json.decode('{"b": [], "a": [1.0, 2.5, null, {}, "\\u00e4"]}'))"#,
            r#"{"a":[1,2.5,null,{},"ä"],"b":[]}"#,
        ),
        (
            "require('cjson.safe').decode('{')",
            "nil main.lua:2: invalid JSON: EOF while parsing an object at line 1 column 1",
        ),
        (
            "bit.band(0xff, 0x0f, 6), bit.lshift(1, 31), bit.arshift(-8, 1), bit.tohex(-1, -2), bit.bnot(0)",
            "6 -2147483648 -4 FF -1",
        ),
        ("4 / 2, 0.1, unpack({ 1, 2 })", "2 0.1 1 2"),
        ("os.time(), os.date('!%F'), h:timestamp(), h:timestampString(1)", "0 1970-01-01 0 0"),
        ("require('lib.numbers').twice(2), require('./lib/numbers').twice(3)", "4 6"),
        (
            "select(2, xpcall(error, string.upper, 'a')), type(select(2, pcall(h.setPool)))",
            "A string",
        ),
        ("h:connection():ssl(), h:streamInfo():downstreamRemoteAddress()", "nil 192.0.2.1:50000"),
    ] {
        assert_eq!(printed(expressions), expected);
    }
}

#[test]
fn a_fraction_is_cut_off_where_luajit_needs_an_integer() {
    assert_eq!(printed("('%% %.1f %d %02x'):format(1.5, -7 / 2, 10.9)"), "% 1.5 -3 0a");
    assert_eq!(printed("math.randomseed(0.5), 1"), "nil 1");
    assert!(error_of("('%d'):format('a')", GET).to_string().starts_with("main.lua:2: bad arg"));
}

#[test]
fn a_handler_that_would_never_run_is_an_error() {
    const RESPONSE: &str = "\nfunction envoy_on_response() end";
    for (code, expected) in [
        ("function envoy_on_reqeust() end", "main.lua:1: envoy_on_reqeust is never called"),
        ("function envoyOnRequest() end", "did you mean envoy_on_request?"),
        ("local function envoy_on_request() end", "remove `local`"),
    ] {
        let error = load(&format!("{code}{RESPONSE}"), Clock::STOPPED).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }

    let used = "function envoy_on_request2() end envoy_on_request2()";
    load(&format!("{used}{RESPONSE}"), Clock::STOPPED).unwrap();
}

#[test]
fn concatenation_keeps_its_meaning_wherever_it_is_written() {
    for (statements, expected) in [
        ("x = a..a y = 1", "22"),
        ("x = t.b..t['b']..t:f'..'..t.f{a..''}", "3344"),
        ("x = 1 + a * 2 .. -a ^ 2 .. #'a' .. ~0 .. 0xe+1 .. 1e+1 .. .5", "5-41-115100.5"),
        ("x = a .. '' == '2' and a .. 1 ~= 1 and 'b' .. a or 'c'", "b2"),
        ("x = [==[]]..a]==] .. --[[ ' ]] a -- \" ..\n .. '\\'..é'", "]]..a2'..é"),
        ("x = (function(...) return... .. ... end)(a, 1) .. a", "222"),
        ("x = ({ [a .. ''] = a .. 1; a .. 2 })['2'] t.f(x)", "21"),
        ("for i = 1.0, 2 do if i .. '' < '2' then x = i .. '' else x = x .. i end end", "12"),
        ("x = setmetatable({}, { __concat = t.f }) .. function() end x = x .. ''", "4"),
        ("local _ENV = { print = print } x = '' .. a ::last::", "2"),
    ] {
        let values = "local a, t = 2.0, { b = 3.0, f = function() return 4.0, 5 end }";
        let outcome =
            call(&script(&format!("{values} {statements} print(x)"), Clock::STOPPED), GET);
        assert_eq!(outcome.log, [expected], "{statements}: {:?}", outcome.step);
    }

    let error = error_of("local t = {}\nprint('a' .. t.name)", GET);
    assert_eq!(error.to_string(), "main.lua:3: attempt to concatenate a nil value (field 'name')");
}

#[test]
fn a_metamethod_gets_the_operands_of_a_concatenation_unchanged() {
    let object = "setmetatable({}, { __concat = function(a, b) return type(a) .. type(b) end })";
    assert_eq!(printed(&format!("{object} .. 1.5, missing .. {object}")), "tablenumber niltable");
}

#[test]
fn an_error_names_the_function_that_the_script_has_called() {
    for (expression, name) in [
        ("string.sub(nil, 1)", "sub"),
        ("string.byte('a', {})", "byte"),
        ("string.upper(nil)", "upper"),
        ("string.rep('a')", "rep"),
        ("table.insert(nil, 1)", "insert"),
        ("table.remove(nil, 1)", "remove"),
        ("unpack({}, {})", "unpack"),
        ("tonumber(nil, 16)", "tonumber"),
        ("setmetatable(1, {})", "setmetatable"),
        ("os.date({})", "date"),
    ] {
        let error = error_of(expression, GET).to_string();
        assert!(error.starts_with("main.lua:2: bad argument"), "{error}");
        assert!(error.contains(&format!("to '{name}'")), "{error}");

        let caught = printed(&format!("pcall(function() {expression} end)"));
        assert!(!caught.contains("evenkeel"), "{caught}");
    }

    let error = error_of("local function f(text)\nreturn string.lower(text)\nend\nf()", GET);
    assert!(error.to_string().starts_with("main.lua:3: "), "{error}");
}

#[test]
fn only_the_arguments_of_functions_lose_their_fraction() {
    assert_eq!(printed("math.tointeger(1.5), ({ 1 })[1.5], ('abc'):sub(-1.9)"), "nil nil c");
    for statements in ["local a = 1.5 | 1", "string.char(0 / 0)", "string.char(1e100)"] {
        assert!(error_of(statements, GET).to_string().contains("no integer representation"));
    }
}
