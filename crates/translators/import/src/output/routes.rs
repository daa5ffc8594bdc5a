//! Writes neighbouring routes that differ in one condition as one.

use crate::request_set::{Field, RequestSet};
use crate::routes::Route;
use crate::table::{Block, Header, Item, Origin, Style};

/// The most entries of `when.host` and `when.path`.
const MAX_ENTRIES: usize = 64;
/// The most alternatives in the expression for another field, so that it stays readable.
const MAX_ALTERNATIVES: usize = 8;

/// `listener` and `site` are positions in the draft.
pub(crate) fn route_blocks(
    header: &Header,
    routes: &[Route],
    (listener, site): (usize, Option<usize>),
    style: Style,
) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut start = 0;

    while let Some((first, others)) = routes[start..].split_first() {
        let field = others.first().and_then(|second| only_difference(first, second));
        // Joined routes share their rate limit, which must not depend on the style.
        let joins_any = style == Style::Brief || first.table.has(key!("rate_limit"));
        let field = field.filter(|field| joins_any || (site.is_some() && *field == Field::Path));

        let limit = if field > Some(Field::Path) { MAX_ALTERNATIVES } else { MAX_ENTRIES };
        let is_alike = |other: &&Route| field.is_some() && only_difference(first, other) == field;
        let end = start + 1 + others.iter().take(limit - 1).take_while(is_alike).count();

        let mut block = joined(header, &routes[start..end], field.as_ref(), style);
        block.origin = Origin::Routes { listener, site, routes: start..end };
        blocks.push(block);
        start = end;
    }
    blocks
}

fn only_difference(one: &Route, other: &Route) -> Option<Field> {
    if one.order != other.order || one.table != other.table || one.table.uses_groups() {
        return None;
    }

    let mut texts = one.when.texts.iter();
    let (field, own) = texts.find(|(field, own)| other.when.texts.get(field) != Some(own))?;

    let mut adapted = other.when.clone();
    adapted.texts.insert(field.clone(), own.clone())?;
    (adapted == one.when && !adapted.lists.contains(field)).then(|| field.clone())
}

fn joined(header: &Header, alike: &[Route], field: Option<&Field>, style: Style) -> Block {
    let Route { when, order, table } = &alike[0];
    let mut table = table.clone();
    if style == Style::Annotated {
        for other in &alike[1..] {
            table.cite_lines(&other.table);
            other.table.mark_cited();
        }
    }

    let mut block = table.block(header.clone(), style);
    block.leading.extend(order.map(|order| Item::new(key!("order"), order as u64)));
    if *when != RequestSet::default() {
        let all: Vec<_> = alike.iter().map(|route| &route.when).collect();
        let mut conditions = when.when(field, &all).table();
        if when.is_handed_over {
            conditions.set("handed_over", true);
        }

        // Conditions at the same position are printed in the order of their names.
        block.leading.push(Item::new(key!("when"), conditions.placed_at(&(0..0))));
    } else if matches!(header, Header::SiteRoute(_)) {
        let why = "All other requests. The site's own keys would apply to all its routes.";
        let from = Item::new(key!("when.from"), ["0.0.0.0/0", "::/0"]);
        block.leading.push(Item { comment: Some(why.to_owned()), ..from });
    }
    block
}
