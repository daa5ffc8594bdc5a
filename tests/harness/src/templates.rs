//! Properties that hold for any input. Run by the fuzz target `templates`, and on seeded mutations
//! by an ordinary test.

use std::sync::LazyLock;

use evenkeel_http_filters::{HeaderRules, QueryRules, Rewrite, Template, TemplateValues, Variable};
use evenkeel_http1::Head;
use evenkeel_types::Regex;

static REGEX: LazyLock<Regex> = LazyLock::new(|| Regex::anywhere("/(a)(?<name>b)?").unwrap());

/// A request of which every variable has this value.
struct ConstantValues<'s>(&'s [u8]);

impl TemplateValues for ConstantValues<'_> {
    fn write(&self, _: &Variable, out: &mut Vec<u8>) {
        out.extend_from_slice(self.0);
    }
}

/// The input is a template and, after a `|`, a value from the client. That value never escapes its
/// header, path or parameter.
pub fn template(data: &[u8]) {
    let mut halves = data.splitn(2, |byte| *byte == b'|');
    let text = String::from_utf8_lossy(halves.next().unwrap());
    let sent = ConstantValues(halves.next().unwrap_or_default());
    let literal =
        Template::parse(&text.replace('{', "{{").replace('}', "}}").replace('$', "$$"), None)
            .unwrap();
    assert_eq!(written(|out| literal.write(&sent, out)), text.as_bytes());
    let Ok(template) = Template::parse(&text, Some(&REGEX)) else { return };
    let set = vec![("x".into(), template.clone())];

    let rules = HeaderRules { set: set.clone(), ..HeaderRules::default() };
    let mut added = Head::default();
    rules.add_to(&mut added, &sent);
    let line = added.field_text();
    assert!(
        line.is_empty() || !line.strip_suffix(b"\r\n").unwrap().iter().any(u8::is_ascii_control)
    );
    let first = &b"PUT / HTTP/1.1\r\n"[..];
    let kept = &b"a-long-name: x\r\n"[..];
    let mut head = Head::from_text([first, line, kept, b"X: forged\r\n"].concat());
    head.remove_if(|own| rules.drops(|name| own.is(name)));
    head.append(&added);
    assert_eq!(head.as_bytes(), [first, kept, line, b"\r\n"].concat());
    // Whatever is added to a head, its text has exactly the fields of its index.
    head.add_lines(data);
    assert_eq!(head.as_bytes().split(|byte| *byte == b'\n').count(), head.iter().len() + 3);

    let has_none_of = |text: &[u8], marks: &[u8]| {
        text.iter().all(|byte| byte.is_ascii_graphic() && !marks.contains(byte))
    };
    let rewrite = Rewrite { regex: Some((REGEX.clone(), template)), ..Rewrite::default() };
    let path = written(|out| rewrite.write_path("/a/c", &sent, out));
    assert!(path.starts_with(b"/") && path.ends_with(b"/c") && has_none_of(&path, b"?#\\"));
    let query = written(|out| {
        QueryRules { set, remove: Vec::new() }.write(Some("%78=forged&y"), &sent, out);
    });
    assert!(has_none_of(query.strip_prefix(b"?y&x=").unwrap(), b"&=#;+"));
}

fn written(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    write(&mut out);
    out
}
