//! Writes neighbouring routes that differ in one condition as one.

use evenkeel_translation::When;

use crate::request_set::{Field, RequestSet};
use crate::routes::Route;
use crate::table::{Block, Origin, Style};
use crate::values::{key, list, text};

/// The most entries of `when.host` and `when.path`.
const MAX_ENTRIES: usize = 64;
/// The most alternatives in the expression for another field, so that it stays readable.
const MAX_ALTERNATIVES: usize = 8;

/// `header` is like `[[site."a".route]]`. `listener` and `site` are positions in the draft.
pub(crate) fn route_blocks(
    header: &str,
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

        let mut block = joined(header, &routes[start..end], field.as_ref(), site.is_some(), style);
        block.origin = Origin::Routes { listener, site, routes: start..end };
        blocks.push(block);
        start = end;
    }
    blocks
}

fn only_difference(one: &Route, other: &Route) -> Option<Field> {
    let content = one.table.content();
    // The groups of a regular expression belong to their route.
    let has_groups = content.iter().any(|(_, value)| value.contains("${"));
    if one.order != other.order || has_groups || content != other.table.content() {
        return None;
    }

    let mut texts = one.when.texts.iter();
    let (field, own) = texts.find(|(field, own)| other.when.texts.get(field) != Some(own))?;

    let mut adapted = other.when.clone();
    adapted.texts.insert(field.clone(), own.clone())?;
    (adapted == one.when && !adapted.lists.contains(field)).then(|| field.clone())
}

fn joined(
    header: &str,
    alike: &[Route],
    field: Option<&Field>,
    is_of_site: bool,
    style: Style,
) -> Block {
    let Route { when, order, table } = &alike[0];
    let mut table = table.clone();
    for other in alike[1..].iter().filter(|_| style == Style::Annotated) {
        table.cite_lines(&other.table);
        other.table.mark_cited();
    }

    let mut head = format!("{header}\n");
    head.extend(order.map(|order| format!("order = {order}\n")));
    if *when != RequestSet::default() {
        let all: Vec<_> = alike.iter().map(|route| &route.when).collect();
        head += &format!("when = {}\n", inline_table(&when.when(field, &all)));
    } else if is_of_site {
        head += "when.from = [\"0.0.0.0/0\", \"::/0\"]  # All other requests. The site's own keys would apply to all its routes.\n";
    }
    table.block(head, style)
}

fn inline_table(when: &When) -> String {
    let mut pairs = Vec::new();
    for member in when.table().members() {
        let (name, data) = (&member.name, &member.value.data);
        if let Some(table) = data.as_table() {
            for entry in table.members() {
                let pattern = text(entry.value.data.as_str().unwrap_or_default());
                pairs.push(format!("{name}.{} = {pattern}", key(&entry.name)));
            }
        } else {
            let value = data.as_str().map_or_else(|| list(data.strings()), text);
            pairs.push(format!("{name} = {value}"));
        }
    }
    format!("{{ {} }}", pairs.join(", "))
}
