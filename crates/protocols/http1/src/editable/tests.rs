use evenkeel_types::SplitMix64;

use super::*;

#[test]
fn the_start_line_is_read_back() {
    let mut head = Head::default();
    head.start_request("PUT", "/a?b");
    head.add("x", "y z");
    assert_eq!((head.method(), head.target(), head.status()), ("PUT", "/a?b", 0));
    head.start_response(404, b"Not\r\nFound");
    assert_eq!((head.status(), &*head.to_string()), (404, "HTTP/1.1 404 Not  Found\r\n\r\n"));
}

#[test]
fn no_edit_makes_a_head_malformed() {
    let mut head = Head::default();
    head.add("a", "1\r\nevil: 2");
    head.add("a b", "x");
    head.add("", "x");
    head.add_with("b", |out| out.extend_from_slice(b" 3\r\n\r\nGET "));
    head.add_with("blank", |out| out.extend_from_slice(b" \n"));
    head.add_with("c:", |out| out.push(b'x'));
    head.add_lines(b"c:\t4 \nno field\r\n\r\nd: body\r\n");
    head.set("C", "5\n6");
    assert_eq!(head.to_string(), "a: 1  evil: 2\r\nb: 3    GET\r\nc: 5 6\r\n\r\n");
}

#[test]
fn a_name_is_matched_whole() {
    for (name, is_same, is_read_as) in [
        ("X-a", true, true),
        ("x_A", false, true),
        ("x.a", false, true),
        ("x-ab", false, false),
        ("x", false, false),
        ("y-a", false, false),
    ] {
        let own = FieldName(name.as_bytes());
        assert_eq!((own.is("x-a"), own.is_read_as("x-a")), (is_same, is_read_as), "{name}");
    }
}

#[test]
fn edits_agree_with_a_list_of_pairs() {
    const NAMES: [&str; 5] = ["a", "A", "x-b", "content-type", "Content-Type"];
    for seed in 0..300 {
        let mut rng = SplitMix64::new(seed);
        let mut below = |limit: usize| rng.below(limit as u64) as usize;
        let start = ["", "GET / HTTP/1.1\r\n"][below(2)];
        let mut head = if start.is_empty() { Head::default() } else { Head::from_text(start) };
        let mut model: Vec<(&str, String)> = Vec::new();
        for _ in 0..40 {
            let name = NAMES[below(NAMES.len())];
            let value = "v".repeat(below(20));
            let is_it = |own: &str| own.eq_ignore_ascii_case(name);
            let first = model.iter().position(|(own, _)| is_it(own));
            match (below(5), first) {
                (0, _) => {
                    head.remove(name);
                    model.retain(|(own, _)| !is_it(own));
                }
                (1, Some(first)) => {
                    head.set(name, &value);
                    let spelling = model[first].0;
                    model.retain(|(own, _)| !is_it(own));
                    model.insert(first, (spelling, value));
                }
                (2, _) => {
                    head.map_values(name, |old| Some([old, value.as_bytes()].concat()));
                    let named = model.iter_mut().filter(|(own, _)| is_it(own));
                    named.for_each(|(_, old)| old.push_str(&value));
                }
                (3, _) => {
                    head.append(&Head::from_text(format!("HTTP/1.1 200 OK\r\n{name}:{value}\r\n")));
                    model.push((name, value));
                }
                _ => {
                    head.add(name, &value);
                    model.push((name, value));
                }
            }
            let lines: String =
                model.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
            assert_eq!(head.to_string(), format!("{start}{lines}\r\n"), "seed {seed}");
            assert_eq!(head.field_text(), lines.as_bytes(), "seed {seed}");
            let named = model.iter().filter(|(own, _)| is_it(own));
            let values: Vec<_> = named.map(|(_, value)| value.as_bytes()).collect();
            assert_eq!(head.get_all(name).collect::<Vec<_>>(), values, "seed {seed}");
            let mut scratch = HeaderScratch::new();
            let parsed: Vec<_> = head.as_fields(&mut scratch).find_all(name).collect();
            assert_eq!(parsed, values, "seed {seed}");
        }
    }
}

#[test]
fn names_get_their_usual_capitals() {
    let mut head = Head::from_text("GET /a HTTP/1.1\r\nx--a: b-c\r\nsec-websocket-key: k\r\n\r\n");
    head.capitalize_names();
    assert_eq!(head.as_bytes(), b"GET /a HTTP/1.1\r\nX--A: b-c\r\nSec-WebSocket-Key: k\r\n\r\n");
}
