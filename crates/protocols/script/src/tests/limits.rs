//! Nothing that a script does holds up its worker, fills its memory or reaches its machine.

use super::*;

#[test]
fn every_endless_computation_ends_with_its_line() {
    for statements in [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "while true do xpcall(function() while true do end end, function() while true do end end) end",
        "local function f() return f() end f()",
        "table.sort({ 3, 2, 1 }, function() while true do pcall(error) end end)",
        "(('a'):rep(9)):gsub('.', function() while true do pcall(string.rep) end end)",
        "(('a'):rep(8000)):match('a(.*)(.*)=')",
        "pcall(string.find, ('a'):rep(40), ('a?'):rep(40) .. ('a'):rep(40) .. 'b') h:logInfo('caught')",
        "for _ in (('('):rep(100000)):gmatch('%b()') do end",
        "(('a'):rep(100000)):gsub('', '')",
        "local t = {} for i = 1, 40 do t = { t, t } end pcall(evenkeel.json.encode, t)",
        "local x = setmetatable({}, {}) getmetatable(x).__close = function() local a <close>, b = x, 1 \
         local c <close> = x while true do end end local y <close> = x while true do end",
        "error(setmetatable({}, { __tostring = function() while true do pcall(error) end end }))",
        "getmetatable('').__close = function() while true do end end \
         for _ in function() return 1 end, nil, nil, 'a' do end",
        "while true do collectgarbage() end",
    ] {
        let instance = script(&format!("if h:headers():get('x') then {statements} end"), TICKING);
        let outcome = call(&instance, "GET / HTTP/1.1 | x: 1");

        let error = outcome.step.expect_err(statements);
        assert_eq!(
            error.to_string(),
            "main.lua:2: out of CPU time; `cpu_time` is 50ms",
            "{statements}"
        );
        assert_eq!((error.kind, outcome.log.len()), (FailureKind::CpuTime, 0));
        assert!(matches!(call(&instance, GET).step, Ok(Step::Done)), "after {statements}");
    }
}

#[test]
fn a_pause_of_the_machine_does_not_count() {
    let clock = Clock { cpu_time: Duration::default, ..TICKING };
    assert!(call(&script("for i = 1, 1e6 do end", clock), GET).step.is_ok());
}

#[test]
fn functions_in_c_cannot_be_made_to_loop() {
    let sparse = "local t = {} for i = 50, 0, -1 do t[1 << i] = 1 end";
    let growing = "local n = 0 local t = setmetatable({}, { __len = function() n = n * 1e15 // 1 + 1 return n end })";
    for (statements, expected) in [
        ("table.move({}, 1, 1e15, 2)".to_owned(), "more than 1048576 items"),
        (
            format!(
                "{sparse} table.insert(setmetatable(t, {{ __len = function() return 1 << 50 end }}), 1, 0)"
            ),
            "items",
        ),
        (format!("{growing} table.insert(t, 1, 0) table.remove(t, 1)"), "items"),
        ("assert(string.rep('', 1e18) == 'x')".to_owned(), "assertion failed"),
        ("setmetatable({}, { __gc = print })".to_owned(), "__gc is not supported"),
        ("setmetatable({}, { __close = print })".to_owned(), "__close is not supported"),
    ] {
        let error = error_of(&statements, GET).to_string();
        assert!(error.starts_with("main.lua:2: ") && error.contains(expected), "{error}");
    }
}

#[test]
fn memory_is_limited_and_comes_back() {
    for statements in [
        "local s = 'x' while true do s = s .. s end",
        "local t = {} for i = 1, 1e9 do t[i] = { i } end",
        "local s = ('x'):rep(10000) s:gsub('.', s)",
        "evenkeel.json.decode('[' .. ('[],'):rep(500000) .. '0]')",
    ] {
        let instance =
            script(&format!("if h:headers():get('x') then {statements} end"), Clock::STOPPED);
        let error = call(&instance, "GET / HTTP/1.1 | x: 1").step.expect_err(statements);

        assert_eq!(error.kind, FailureKind::Memory, "{error}");
        assert!(error.to_string().starts_with("main.lua:"), "{error}");
        assert!(!instance.is_exhausted() && call(&instance, GET).step.is_ok(), "{statements}");
    }

    let leaking = script(
        "kept = kept or {} while true do kept[#kept + 1] = ('x'):rep(99999) end",
        Clock::STOPPED,
    );
    assert!(call(&leaking, GET).step.is_err() && leaking.is_exhausted());
}

#[test]
fn what_lives_outside_of_lua_is_limited_too() {
    for (statements, expected) in [
        ("for i = 1, 99 do h:headers():add('x', ('y'):rep(999)) end", "at most 64 KiB"),
        ("h:respond({ [':status'] = 200, x = ('y'):rep(99999) })", "larger than 64 KiB"),
        ("for i = 1, 300 do h:streamInfo():dynamicMetadata():set('a', i, 1) end", "256 values"),
        ("local t = {} t.t = t evenkeel.json.encode(t)", "nested too deeply"),
        ("evenkeel.json.decode(('['):rep(9999))", "recursion limit"),
        ("local function f() ('a'):gsub('.', f) end f()", "stack overflow"),
        ("local function f() error(select(2, pcall(f)), 0) end f()", "stack overflow"),
        ("local function f() table.sort({ 1, 2 }, f) end f()", "stack overflow"),
        (
            "local function f(t) return ('%s'):format(t) end f(setmetatable({}, { __tostring = f }))",
            "stack overflow",
        ),
        (
            "local function f(t) return ('a'):gsub('.', t) end f(setmetatable({}, { __index = f }))",
            "stack overflow",
        ),
    ] {
        let error = call(&script(statements, Clock::STOPPED), GET).step.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_machine_is_out_of_reach() {
    for statements in [
        "io.open('/etc/passwd')",
        "os.execute('true')",
        "os.exit()",
        "os.remove('a')",
        "require('os').tmpname()",
        "dofile('a')",
        "load('return 1')",
        "debug.sethook()",
        "coroutine.wrap(print)",
    ] {
        let error = error_of(statements, GET).to_string();
        assert!(error.starts_with("main.lua:2: ") && error.contains("is not available"), "{error}");
    }

    assert!(error_of("os.getenv('PATH')", GET).to_string().contains("add it to `env`"));
    assert!(error_of("require('ffi')", GET).to_string().contains("module 'ffi' not found"));
    assert_eq!(printed("string.dump, package.loadlib, os.getenv('STAGE')"), "nil nil test");
}

#[test]
fn a_module_is_read_only_from_the_folder_of_its_script() {
    let text =
        "require '../a' require('b..c') require \"/d/../e\" require('./f.g') pcall(require, 'h')";
    let main = SourceFile { path: String::new(), text: text.to_owned() };

    let mut asked = Vec::new();
    Program::new("", main, Settings::default(), &mut |path| {
        asked.push(path.to_owned());
        None
    });
    assert_eq!(asked, ["h.lua", "h/init.lua", "f/g.lua", "f/g/init.lua"]);
}

#[test]
fn a_script_that_cannot_work_does_not_load() {
    for (code, expected) in [
        ("\nfunction envoy_on_request(", "main.lua:2: <name> or '...' expected near <eof>"),
        ("#!/bin/lua\nwhile true do end", "main.lua:2: out of CPU time; `cpu_time` is 50ms"),
        (
            "function on_request() end",
            "main.lua: the script defines neither envoy_on_request nor envoy_on_response",
        ),
        ("envoy_on_request = 1", "main.lua: envoy_on_request is not a function"),
        ("\x1bLuaT", "main.lua: attempt to load a binary chunk (mode is 't')"),
    ] {
        assert_eq!(load(code, TICKING).unwrap_err().to_string(), expected);
    }
}

#[test]
fn a_loop_over_bytes_runs_only_its_own_instructions() {
    // With this clock, `cpu_time` is about 50,000 instructions.
    let statements =
        "local s = ('a'):rep(3000) for i = 1, #s do local c = s:sub(i, i) .. s:byte(i) end";
    call(&script(statements, TICKING), GET).step.unwrap();
}
