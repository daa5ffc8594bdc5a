//! Finds routes of one listener that have the same name or the same conditions.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use evenkeel_route::RouteConditions;
use evenkeel_types::RouteName;

use crate::conditions::conditions_text;
use crate::route_keys::{ROUTE, RouteKeys};
use crate::routes::Route;
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::prelude::*;

/// Labels that stats use for requests not counted under a route of their own.
const RESERVED: [&str; 2] = [Route::NONE, Route::OTHER];

/// The names of a listener's routes so far.
#[derive(Default)]
pub(crate) struct RouteNames(HashMap<RouteName, Position>);

impl RouteNames {
    /// Reads a route's name, if any, and reports duplicates and reserved names.
    pub(crate) fn read(&mut self, reader: &Reader<'_, RouteKeys>) -> Option<RouteName> {
        let name = reader.parse(ROUTE.name)?;
        let position = reader.item(ROUTE.name)?.position;
        if RESERVED.contains(&name.as_str()) {
            let message = format!("a route cannot be called {:?}", name.as_str());
            let advice = "metrics use this name for requests that are not counted under any route; choose another name";
            reader.cx.add(PendingDiagnostic::new(&position, message).with_advice(advice));
        } else if let Some(other) = self.0.insert(name.clone(), position.clone()) {
            let message = format!("this listener already has a route {:?}", name.as_str());
            reader.cx.add(
                PendingDiagnostic::new(&position, message)
                    .with_advice("choose another name")
                    .with_related(&other),
            );
        }
        Some(name)
    }
}

/// The conditions of a listener's routes so far, each with one host and one path.
#[derive(Default)]
pub(crate) struct UsedConditions {
    first_spellings: HashMap<Box<RouteConditions>, FirstUse>,
    /// A file is valid with two spellings of the same conditions, such as `/**` and no path.
    other_spellings: HashMap<String, Position>,
}

/// The first route with certain normalized conditions.
struct FirstUse {
    position: Position,
    /// The route's conditions, if they differ from the normalized ones.
    written: Option<Box<RouteConditions>>,
}

/// An earlier route with the same conditions.
enum Repetition {
    SameSpelling(Position),
    /// The two also have the same precedence, so the earlier route wins.
    OtherSpelling,
}

impl UsedConditions {
    /// Adds the conditions of a route, and reports it if an earlier route has them. The same route
    /// would always win, so the other would never be reached.
    pub(crate) fn add(&mut self, when: &RouteConditions, reader: &Reader<'_, RouteKeys>) {
        let mut repetition = None;
        for one in when.expanded() {
            repetition = self.insert(&one, &reader.position).or(repetition);
            if matches!(repetition, Some(Repetition::SameSpelling(_))) {
                break;
            }
        }
        let Some(repetition) = repetition else { return };

        let message = if when.expanded().nth(1).is_some() {
            "a listed host or path is never reached: another route has the same conditions"
        } else {
            "this route is never reached: another one has the same conditions"
        };
        let Repetition::SameSpelling(earlier) = repetition else {
            let advice = "none of its keys apply there; give it a higher `rank`, such as rank = 10, or remove it";
            return reader.cx.hint(&reader.position, message, advice);
        };

        let advice = "remove it, or give it another condition";
        let diagnostic = PendingDiagnostic::new(&reader.position, message);
        reader.cx.add(diagnostic.with_advice(advice).with_related(&earlier));
    }

    fn insert(&mut self, when: &RouteConditions, position: &Position) -> Option<Repetition> {
        let mut entry = match self.first_spellings.entry(Box::new(when.normalized())) {
            Entry::Occupied(entry) => entry,
            Entry::Vacant(entry) => {
                let written = (**entry.key() != *when).then(|| Box::new(when.clone()));
                entry.insert(FirstUse { position: position.clone(), written });
                return None;
            }
        };

        let first = entry.get().written.as_ref().unwrap_or(entry.key());
        let text = conditions_text(when);
        if conditions_text(first) == text {
            let earlier = std::mem::replace(&mut entry.get_mut().position, position.clone());
            return Some(Repetition::SameSpelling(earlier));
        }

        if let Some(earlier) = self.other_spellings.insert(text, position.clone()) {
            return Some(Repetition::SameSpelling(earlier));
        }

        let has_same_precedence = !when.outranks(first) && !first.outranks(when);
        has_same_precedence.then_some(Repetition::OtherSpelling)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_spelling_of_a_regular_expression_may_occur_once() {
        let when = |pattern: &str| {
            let regex = evenkeel_types::Regex::whole(pattern).unwrap();
            let regex = regex.translated(|_| "a".to_owned()).unwrap();
            let header = ("x".to_owned(), evenkeel_route::ValueMatcher::Regex(regex));
            RouteConditions { headers: vec![header], ..RouteConditions::default() }
        };
        assert_eq!(when("a"), when("[a]"));

        let mut used = UsedConditions::default();
        let is_repeated = ["a", "[a]", "[a]", "a"].map(|pattern| {
            matches!(
                used.insert(&when(pattern), &Position::default()),
                Some(Repetition::SameSpelling(_))
            )
        });

        assert_eq!(is_repeated, [false, false, true, true]);
    }
}
