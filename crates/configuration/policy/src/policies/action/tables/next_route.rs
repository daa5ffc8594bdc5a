//! `next_route`: statuses, and the routes that respond instead.

use evenkeel_types::RouteName;

use evenkeel_schema::prelude::*;

pub(crate) fn read_entry(key: &str, item: &Item<'_>, name: &str) -> Option<(u16, RouteName)> {
    let status = match key.parse() {
        Ok(status @ 300..=599) if key.len() == 3 => status,
        _ => {
            let advice = "write a status from 300 to 599, such as next_route.404 = \"app\"";
            item.problem(
                format!("{key:?} is not a status that can be handed over"),
                Some(advice.into()),
            );
            return None;
        }
    };

    let name = RouteName::new(name).map_err(|error| item.problem(error.to_string(), None));
    Some((status, name.ok()?))
}
