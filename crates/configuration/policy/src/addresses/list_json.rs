//! Lists in JSON. Each publisher has its own layout, so every string that is a network counts.

use ipnet::IpNet;
use serde_json::{Deserializer, Value};

use super::list_text::{network, range};

/// The networks with all these labels, in one document or in one document per line.
///
/// The labels of a network are the names of the members that lead to it, and the other strings in the
/// objects around it.
pub(super) fn networks_in(text: &str, labels: &[String]) -> serde_json::Result<Vec<IpNet>> {
    let documents: Vec<Value> =
        Deserializer::from_str(text).into_iter().collect::<Result<_, _>>()?;
    let labels: Vec<_> = labels.iter().map(String::as_str).collect();

    let mut found = Vec::new();
    for document in &documents {
        collect(document, &labels, documents.len() > 1, &mut found);
    }
    Ok(found)
}

/// `missing` has the labels that were not found on the way to `value`. The parser bounds the depth.
fn collect(value: &Value, missing: &[&str], is_in_list: bool, found: &mut Vec<IpNet>) {
    match value {
        // An error message may name the address of its client.
        Value::String(text) if missing.is_empty() && (is_in_list || text.contains('/')) => {
            match text.split_once('-') {
                Some((first, last)) => found.extend(range(first, last).unwrap_or_default()),
                None => found.extend(network(text).ok()),
            }
        }
        Value::Array(items) => items.iter().for_each(|item| collect(item, missing, true, found)),
        Value::Object(members) => {
            let mut missing = missing.to_vec();
            missing.retain(|label| !members.values().any(|member| member == label));

            for (name, member) in members {
                let mut missing = missing.clone();
                missing.retain(|label| label != name);
                collect(member, &missing, is_in_list, found);
            }
        }
        _ => {}
    }
}
