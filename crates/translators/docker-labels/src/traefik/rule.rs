//! Parses the rule of a router.

/// Limits the alternatives and the nesting of a rule.
const MAX_ALTERNATIVES: usize = 64;

/// The matchers of versions 2 and 3.
const MATCHERS: &str = "ClientIP Header HeaderRegexp Headers HeadersRegexp Host HostHeader \
    HostRegexp Method Path PathPrefix PathRegexp Query QueryRegexp";

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Matcher<'r> {
    /// One of [`MATCHERS`], or a description of syntax that is not interpreted.
    pub(super) name: &'static str,
    pub(super) argument: &'r str,
    /// The second argument, for headers and query parameters.
    pub(super) value: Option<&'r str>,
    pub(super) is_negated: bool,
}

/// A rule holds if all matchers of one alternative do.
type Alternatives<'r> = Vec<Vec<Matcher<'r>>>;

pub(super) fn parse(rule: &str) -> Option<Alternatives<'_>> {
    let mut parser = Parser { rest: rule };
    parser.any(0).filter(|_| parser.rest.trim().is_empty())
}

/// For a rule that cannot be parsed: the hosts and paths that it mentions, each as an alternative.
pub(super) fn mentioned(rule: &str) -> Alternatives<'_> {
    let starts = rule.match_indices(['H', 'h', 'P', 'p']);
    let matchers = starts.filter_map(|(at, _)| Parser { rest: &rule[at..] }.matcher());
    let (mut hosts, mut others): (Vec<_>, Vec<_>) =
        matchers.flatten().partition(|terms| terms[0].name.starts_with("Host"));

    // Without `||`, each request has one of the hosts.
    if hosts.is_empty() || rule.contains("||") {
        others.retain(|terms| terms[0].name.starts_with("Path"));
        hosts.append(&mut others);
    }
    hosts
}

/// The arguments of each matcher with this name, also in a rule that cannot be parsed as a whole.
pub fn arguments_of<'r>(rule: &'r str, name: &'static str) -> Vec<&'r str> {
    let call = format!("{name}(");
    let calls = rule.split(&call).skip(1).filter_map(|rest| Parser { rest }.arguments(name));
    calls.flatten().map(|terms| terms[0].argument).collect()
}

/// Traefik accepts `PathPrefix`, `pathprefix`, `PATHPREFIX` and `Pathprefix`.
fn known_matcher(written: &str) -> Option<&'static str> {
    let name = MATCHERS.split(' ').find(|name| name.eq_ignore_ascii_case(written))?;
    let is_accepted = written == name
        || written.bytes().all(|byte| byte.is_ascii_uppercase())
        || written.bytes().skip(1).all(|byte| byte.is_ascii_lowercase());
    is_accepted.then_some(name)
}

/// The conjunction; `None` if it has too many alternatives.
fn both<'r>(left: &Alternatives<'r>, right: &Alternatives<'r>) -> Option<Alternatives<'r>> {
    let pairs =
        left.iter().flat_map(|one| right.iter().map(|other| [one.as_slice(), other].concat()));
    (left.len() * right.len() <= MAX_ALTERNATIVES).then(|| pairs.collect())
}

/// By De Morgan's laws, one matcher of each alternative must fail.
fn negated<'r>(alternatives: &Alternatives<'r>) -> Alternatives<'r> {
    let opposite = |one: &Matcher<'r>| vec![Matcher { is_negated: !one.is_negated, ..*one }];
    let result = alternatives
        .iter()
        .try_fold(vec![Vec::new()], |all, terms| both(&all, &terms.iter().map(opposite).collect()));
    result.unwrap_or_else(|| {
        vec![vec![Matcher { name: "so large a negation", ..Matcher::default() }]]
    })
}

struct Parser<'r> {
    rest: &'r str,
}

impl<'r> Parser<'r> {
    fn any(&mut self, depth: usize) -> Option<Alternatives<'r>> {
        let mut alternatives = self.all(depth)?;
        while self.skip("||") {
            alternatives.extend(self.all(depth)?);
        }
        (alternatives.len() <= MAX_ALTERNATIVES).then_some(alternatives)
    }

    fn all(&mut self, depth: usize) -> Option<Alternatives<'r>> {
        let mut left = self.term(depth)?;
        while self.skip("&&") {
            left = both(&left, &self.term(depth)?)?;
        }
        Some(left)
    }

    fn term(&mut self, depth: usize) -> Option<Alternatives<'r>> {
        if depth > MAX_ALTERNATIVES {
            return None;
        }
        if self.skip("!") {
            return self.term(depth + 1).map(|inner| negated(&inner));
        }
        if self.skip("(") {
            return self.any(depth + 1).filter(|_| self.skip(")"));
        }
        self.matcher().filter(|_| self.skip(")"))
    }

    /// Reads a matcher up to its closing parenthesis.
    fn matcher(&mut self) -> Option<Alternatives<'r>> {
        let (name, rest) = self.rest.split_once('(')?;
        let name = known_matcher(name.trim())?;
        self.rest = rest;
        self.arguments(name)
    }

    fn arguments(&mut self, name: &'static str) -> Option<Alternatives<'r>> {
        // In version 2, a matcher takes several alternatives.
        let mut alternatives: Alternatives<'r> = Vec::new();
        let takes_value = name.starts_with("Header") || name.starts_with("Query");
        loop {
            let quote = ["`", "\""].into_iter().find(|quote| self.skip(quote))?;
            let (argument, rest) = self.rest.split_once(quote)?;
            self.rest = rest;
            let has_escape = quote == "\"" && argument.contains('\\');
            let name = if has_escape { "an escape in double quotes" } else { name };
            match alternatives.first_mut().map(|terms| &mut terms[0]) {
                Some(first) if takes_value && has_escape => first.name = name,
                Some(first) if takes_value && first.value.is_some() => {
                    first.name = "a third argument";
                }
                Some(first) if takes_value => first.value = Some(argument),
                _ => alternatives.push(vec![Matcher { name, argument, ..Matcher::default() }]),
            }
            if !self.skip(",") || self.rest.trim_start().starts_with(')') {
                return Some(alternatives);
            }
        }
    }

    fn skip(&mut self, token: &str) -> bool {
        self.rest.trim_start().strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expanded(rule: &str) -> Option<String> {
        let all = |terms: Vec<Matcher<'_>>| {
            terms
                .iter()
                .map(|one| {
                    format!(
                        "{}{}:{}",
                        if one.is_negated { "!" } else { "" },
                        one.name,
                        one.argument
                    )
                })
                .collect::<Vec<_>>()
                .join(" ")
        };
        parse(rule)
            .map(|alternatives| alternatives.into_iter().map(all).collect::<Vec<_>>().join(" | "))
    }

    #[test]
    fn rules_expand_to_alternatives() {
        for (rule, expected) in [
            ("Host(`a`)", "Host:a"),
            ("Host(`a`, \"b\")", "Host:a | Host:b"),
            ("Host(`a`) || Host(`b`) && Path(`/)`)", "Host:a | Host:b Path:/)"),
            (
                " ( Host(`a`)||Host(`b`) ) && PathPrefix(`/x`) ",
                "Host:a PathPrefix:/x | Host:b PathPrefix:/x",
            ),
            ("Host(`a`) && !(Path(`/x`) || Path(`/y`))", "Host:a !Path:/x !Path:/y"),
            ("!(Header(`a`, `b`) && !Host(`c`))", "!Header:a | Host:c"),
        ] {
            assert_eq!(expanded(rule).as_deref(), Some(expected));
        }
    }

    #[test]
    fn broken_and_oversized_rules_are_rejected() {
        let wide = ["(Host(`a`) || Host(`b`))"; 7].join(" && ");
        for rule in [
            "",
            "Host(a)",
            "pathPrefix(`/`)",
            "Host(`a`) || Hots(`b`)",
            "Host(`a`",
            "Host(`a`) &&",
            "Host(`a`) Path(`/`)",
            &"(".repeat(100_000),
            &wide,
        ] {
            assert_eq!(expanded(rule), None);
        }
    }
}
